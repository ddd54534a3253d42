//! Sends all heartbeats to one peer over a single long stream. Answers arrive in the order of the heartbeats.
//!
//! ```text
//!  send ──▶ [waiting callers, oldest first] ──one stream──▶ peer      each answer goes to the oldest caller
//!           too many waiting, or the stream ends ──▶ none gets an answer; the next heartbeat opens a new stream
//! ```
//!
//! So a late answer reaches its own heartbeat's caller, who may have given up, and never another one.

use crate::net::raft_transport::{AppendReplies, PeerError, Reply};
use crate::platform::{lock, spawn};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use hustings_core::proto as pb;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio_stream::wrappers::UnboundedReceiverStream;

/// Maximum number of unanswered heartbeats. With more, the peer is frozen or the stream broken, and the stream is
/// closed.
pub(crate) const MAX_WAITING: usize = 100;

pub(crate) type Answer = Result<pb::AppendResult, PeerError>;
/// Receives the answer to one heartbeat. It is dropped if the stream ends without an error.
pub(crate) type OnAnswer = Box<dyn FnOnce(Answer) + Send>;

/// Callers that wait for answers, oldest first; `None` once the stream has ended.
type Waiting = Arc<Mutex<Option<VecDeque<OnAnswer>>>>;

/// The stream to one peer. A heartbeat opens it if there is none.
pub(crate) struct Beats {
    linger: Duration,
    line: Option<Line>,
}

struct Line {
    // `MAX_WAITING` bounds this channel.
    requests: mpsc::UnboundedSender<pb::AppendEntries>,
    waiting: Waiting,
    pump: AbortHandle,
    _in_use: oneshot::Sender<()>,
}

impl Beats {
    /// After it is dropped, the last heartbeats have `linger` to arrive.
    pub(crate) fn new(linger: Duration) -> Self {
        Beats { linger, line: None }
    }

    /// Sends one heartbeat. `open` is called if there is no stream.
    pub(crate) fn send(
        &mut self,
        beat: pb::AppendEntries,
        open: impl FnOnce(BoxStream<'static, pb::AppendEntries>) -> Reply<AppendReplies>,
        on_answer: OnAnswer,
    ) {
        if self.unanswered().is_none_or(|count| count >= MAX_WAITING) {
            self.close();
        }
        let line = self.line.get_or_insert_with(|| Line::open(open, self.linger));
        if let Some(waiting) = lock(&line.waiting).as_mut() {
            waiting.push_back(on_answer);
            let _ = line.requests.send(beat);
        }
    }

    /// The number of heartbeats that wait for their answers; `None` without a stream.
    pub(crate) fn unanswered(&self) -> Option<usize> {
        lock(&self.line.as_ref()?.waiting).as_ref().map(VecDeque::len)
    }

    /// Gives up the stream and its unanswered heartbeats.
    pub(crate) fn close(&mut self) {
        if let Some(line) = self.line.take() {
            line.pump.abort();
        }
    }
}

impl Line {
    fn open(
        open: impl FnOnce(BoxStream<'static, pb::AppendEntries>) -> Reply<AppendReplies>,
        linger: Duration,
    ) -> Self {
        let ((requests, outgoing), (_in_use, dropped)) =
            (mpsc::unbounded_channel(), oneshot::channel());
        let waiting: Waiting = Arc::new(Mutex::new(Some(VecDeque::new())));
        let answers = pump(open(UnboundedReceiverStream::new(outgoing).boxed()), waiting.clone());
        let pump = spawn(async move {
            tokio::select! { biased;
                () = answers => {}
                () = dropped.then(|_| tokio::time::sleep(linger)) => {}
            }
        });
        Line { requests, waiting, pump: pump.abort_handle(), _in_use }
    }
}

/// Passes each answer to the caller that waits longest. When the stream ends, passes its error to all.
async fn pump(replies: Reply<AppendReplies>, waiting: Waiting) {
    let problem = match replies.await {
        Ok(mut replies) => loop {
            match replies.next().await {
                Some(Ok(answer)) => {
                    let asked = lock(&waiting).as_mut().and_then(VecDeque::pop_front);
                    // An answer without a waiting caller ends the stream.
                    let Some(on_answer) = asked else { break None };
                    on_answer(Ok(answer));
                }
                Some(Err(problem)) => break Some(problem),
                None => break None,
            }
        },
        Err(problem) => Some(problem),
    };
    let unanswered = lock(&waiting).take().unwrap_or_default();
    if let Some(problem) = problem {
        unanswered.into_iter().for_each(|on_answer| on_answer(Err(problem.clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The other end of each stream that was opened.
    #[derive(Clone, Default)]
    struct Peer {
        streams: Arc<Mutex<Vec<FarEnd>>>,
    }

    struct FarEnd {
        asked: BoxStream<'static, pb::AppendEntries>,
        answers: mpsc::UnboundedSender<Answer>,
    }

    impl Peer {
        fn opener(
            &self,
        ) -> impl FnOnce(BoxStream<'static, pb::AppendEntries>) -> Reply<AppendReplies> + use<>
        {
            let streams = self.streams.clone();
            move |asked| {
                let (answers, replies) = mpsc::unbounded_channel();
                lock(&streams).push(FarEnd { asked, answers });
                async move { Ok(UnboundedReceiverStream::new(replies).boxed()) }.boxed()
            }
        }

        fn opened(&self) -> usize {
            lock(&self.streams).len()
        }

        fn next_asked(&self, stream: usize) -> Option<pb::AppendEntries> {
            lock(&self.streams)[stream].asked.next().now_or_never().flatten()
        }

        fn answer(&self, stream: usize, answer: Answer) {
            let _ = lock(&self.streams)[stream].answers.send(answer);
        }
    }

    fn beats() -> Beats {
        Beats::new(Duration::from_secs(2))
    }

    /// A heartbeat that its term identifies.
    fn beat(term: u64) -> pb::AppendEntries {
        let vote = pb::Vote { term, ..pb::Vote::default() };
        pb::AppendEntries { vote: Some(vote), ..pb::AppendEntries::default() }
    }

    fn result(index: u64) -> pb::AppendResult {
        let matching = Some(pb::LogId { term: 1, index });
        pb::AppendResult { matching, ..pb::AppendResult::default() }
    }

    fn ask(beats: &mut Beats, peer: &Peer, n: u64) -> oneshot::Receiver<Answer> {
        let (sender, answer) = oneshot::channel();
        beats.send(beat(n), peer.opener(), Box::new(|answer| drop(sender.send(answer))));
        answer
    }

    #[tokio::test(start_paused = true)]
    async fn all_share_one_stream_and_each_gets_its_own_answer() {
        let (mut beats, peer) = (beats(), Peer::default());
        let mut asking = Vec::new();
        for n in 0..5 {
            asking.push(ask(&mut beats, &peer, n));
            tokio::task::yield_now().await;
        }
        for n in 0..5 {
            assert_eq!(peer.next_asked(0), Some(beat(n)));
            peer.answer(0, Ok(result(n + 100)));
        }
        for (n, asked) in asking.into_iter().enumerate() {
            assert_eq!(asked.await.unwrap(), Ok(result(n as u64 + 100)));
        }
        assert_eq!(peer.opened(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_answer_is_nobody_elses() {
        let (mut beats, peer) = (beats(), Peer::default());
        drop(ask(&mut beats, &peer, 1));
        let late = ask(&mut beats, &peer, 2);
        tokio::task::yield_now().await;
        peer.answer(0, Ok(result(101)));
        peer.answer(0, Ok(result(102)));
        assert_eq!(late.await.unwrap(), Ok(result(102)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_broken_stream_fails_all_who_wait_and_the_next_one_opens_another() {
        let (mut beats, peer) = (beats(), Peer::default());
        let asking = [ask(&mut beats, &peer, 1), ask(&mut beats, &peer, 2)];
        tokio::task::yield_now().await;
        let problem = PeerError::Unreachable { address: "there:1".into(), reason: "reset".into() };
        peer.answer(0, Err(problem.clone()));
        for asked in asking {
            assert_eq!(asked.await.unwrap(), Err(problem.clone()));
        }
        let again = ask(&mut beats, &peer, 3);
        tokio::task::yield_now().await;
        assert_eq!((peer.opened(), peer.next_asked(1)), (2, Some(beat(3))));
        peer.answer(1, Ok(result(103)));
        assert_eq!(again.await.unwrap(), Ok(result(103)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_peer_is_not_sent_more_than_a_bounded_number() {
        let (mut beats, peer) = (beats(), Peer::default());
        let mut asking = Vec::new();
        for n in 0..=MAX_WAITING as u64 {
            asking.push(ask(&mut beats, &peer, n));
            tokio::task::yield_now().await;
        }
        assert_eq!(peer.opened(), 2, "given up and opened anew");
        peer.answer(1, Ok(result(200)));
        let last = asking.pop().unwrap();
        assert_eq!(last.await.unwrap(), Ok(result(200)));
        for asked in asking {
            assert!(asked.await.is_err());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_dropped_stream_takes_answers_for_a_while_and_then_ends() {
        let (mut beats, peer) = (beats(), Peer::default());
        let [first, second] = [1, 2].map(|n| ask(&mut beats, &peer, n));
        drop(beats);
        tokio::task::yield_now().await;
        peer.answer(0, Ok(result(101)));
        assert_eq!(first.await.unwrap(), Ok(result(101)));
        assert!(second.await.is_err());
    }
}
