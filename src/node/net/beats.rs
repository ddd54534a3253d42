//! Sends all heartbeats to one peer over a single long stream. Answers arrive in the order of the heartbeats.
//!
//! ```text
//!   ask ──▶ [waiting callers, oldest first] ──one stream──▶ peer      each answer goes to the oldest caller
//!           too many waiting, or the stream ends ──▶ all of them get an error; the next heartbeat opens a new stream
//! ```
//!
//! So a late answer reaches its own heartbeat's caller, who may have given up, and never another one.

use crate::net::grpc_raft_transport::unreachable;
use crate::net::raft_transport::{AppendReplies, PeerError, Reply, Target};
use crate::platform::spawn;
use futures::StreamExt;
use futures::stream::BoxStream;
use hustings_core::proto as pb;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio_stream::wrappers::UnboundedReceiverStream;

/// Maximum number of unanswered heartbeats. With more, the peer is frozen or the stream broken, and the stream is
/// closed.
pub(crate) const MAX_WAITING: usize = 16;
/// Longest wait for an answer; as long as a connection may leave data unacknowledged.
const ANSWER_TTL: Duration = Duration::from_secs(2);

type Answer = Result<pb::AppendResult, PeerError>;

/// Callers that wait for answers, oldest first; `None` once the stream has ended.
type Waiting = Arc<Mutex<Option<VecDeque<oneshot::Sender<Answer>>>>>;

/// The stream to one peer. A heartbeat opens it if there is none.
pub(crate) struct Beats {
    to: Target,
    line: Mutex<Option<Line>>,
}

struct Line {
    // `MAX_WAITING` bounds this channel.
    requests: mpsc::UnboundedSender<pb::AppendEntries>,
    waiting: Waiting,
    pump: AbortHandle,
}

impl Drop for Line {
    fn drop(&mut self) {
        self.pump.abort();
    }
}

// Each value changes in one step, so it is valid even after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Beats {
    pub(crate) fn new(to: Target) -> Self {
        Beats { to, line: Mutex::default() }
    }

    /// Sends one heartbeat and waits for its answer, at most [`ANSWER_TTL`]. `open` is called if there is no stream.
    pub(crate) async fn ask(
        &self,
        beat: pb::AppendEntries,
        open: impl FnOnce(BoxStream<'static, pb::AppendEntries>) -> Reply<AppendReplies>,
    ) -> Answer {
        let answer = self.send(beat, open);
        match tokio::time::timeout(ANSWER_TTL, answer).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(unreachable(&self.to, "the stream of heartbeats broke")),
            Err(_) => Err(unreachable(&self.to, &format!("no answer within {ANSWER_TTL:?}"))),
        }
    }

    fn send(
        &self,
        beat: pb::AppendEntries,
        open: impl FnOnce(BoxStream<'static, pb::AppendEntries>) -> Reply<AppendReplies>,
    ) -> oneshot::Receiver<Answer> {
        let (answer, answered) = oneshot::channel();
        // The lock covers both steps, so that callers wait in the order of their heartbeats.
        let mut line = lock(&self.line);
        if line.as_ref().is_some_and(|line| !line.has_room()) {
            *line = None;
        }
        let line = line.get_or_insert_with(|| Line::open(open));
        if let Some(waiting) = lock(&line.waiting).as_mut() {
            waiting.push_back(answer);
            let _ = line.requests.send(beat);
        }
        answered
    }
}

impl Line {
    fn open(
        open: impl FnOnce(BoxStream<'static, pb::AppendEntries>) -> Reply<AppendReplies>,
    ) -> Self {
        let (requests, outgoing) = mpsc::unbounded_channel();
        let waiting: Waiting = Arc::new(Mutex::new(Some(VecDeque::with_capacity(MAX_WAITING))));
        let replies = open(UnboundedReceiverStream::new(outgoing).boxed());
        let pump = spawn(pump(replies, waiting.clone())).abort_handle();
        Line { requests, waiting, pump }
    }

    fn has_room(&self) -> bool {
        lock(&self.waiting).as_ref().is_some_and(|waiting| waiting.len() < MAX_WAITING)
    }
}

/// Passes each answer to the caller that waits longest. When the stream ends, passes its error to all.
async fn pump(replies: Reply<AppendReplies>, waiting: Waiting) {
    let problem = match replies.await {
        Ok(mut replies) => loop {
            match replies.next().await {
                Some(Ok(answer)) => {
                    let asked = lock(&waiting).as_mut().and_then(VecDeque::pop_front);
                    // The send fails if the caller gave up. An answer without a waiting caller ends the stream.
                    let Some(asked) = asked else { break None };
                    let _ = asked.send(Ok(answer));
                }
                Some(Err(problem)) => break Some(problem),
                None => break None,
            }
        },
        Err(problem) => Some(problem),
    };
    for asked in lock(&waiting).take().unwrap_or_default() {
        if let Some(problem) = &problem {
            let _ = asked.send(Err(problem.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use hustings_core::ids::NodeId;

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

    fn beats() -> Arc<Beats> {
        Arc::new(Beats::new(Target {
            node: NodeId(2),
            name: "b".into(),
            address: "there:1".into(),
        }))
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

    fn ask(beats: &Arc<Beats>, peer: &Peer, n: u64) -> tokio::task::JoinHandle<Answer> {
        let (beats, open) = (beats.clone(), peer.opener());
        spawn(async move { beats.ask(beat(n), open).await })
    }

    #[tokio::test(start_paused = true)]
    async fn all_share_one_stream_and_each_gets_its_own_answer() {
        let (beats, peer) = (beats(), Peer::default());
        let mut asking = Vec::new();
        for n in 0..5 {
            asking.push(ask(&beats, &peer, n));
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
        let (beats, peer) = (beats(), Peer::default());
        let early = ask(&beats, &peer, 1);
        assert!(early.await.unwrap().is_err(), "no answer in time");
        let late = ask(&beats, &peer, 2);
        tokio::task::yield_now().await;
        peer.answer(0, Ok(result(101)));
        peer.answer(0, Ok(result(102)));
        assert_eq!(late.await.unwrap(), Ok(result(102)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_broken_stream_fails_all_who_wait_and_the_next_one_opens_another() {
        let (beats, peer) = (beats(), Peer::default());
        let asking = [ask(&beats, &peer, 1), ask(&beats, &peer, 2)];
        tokio::task::yield_now().await;
        let problem = unreachable(&beats.to, "reset");
        peer.answer(0, Err(problem.clone()));
        for asked in asking {
            assert_eq!(asked.await.unwrap(), Err(problem.clone()));
        }
        let again = ask(&beats, &peer, 3);
        tokio::task::yield_now().await;
        assert_eq!((peer.opened(), peer.next_asked(1)), (2, Some(beat(3))));
        peer.answer(1, Ok(result(103)));
        assert_eq!(again.await.unwrap(), Ok(result(103)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_frozen_peer_is_not_sent_more_than_a_bounded_number() {
        let (beats, peer) = (beats(), Peer::default());
        let mut asking = Vec::new();
        for n in 0..=MAX_WAITING as u64 {
            asking.push(ask(&beats, &peer, n));
            tokio::task::yield_now().await;
        }
        assert_eq!(peer.opened(), 2, "given up and opened anew");
        peer.answer(1, Ok(result(200)));
        let last = asking.pop().unwrap();
        assert_eq!(last.await.unwrap(), Ok(result(200)));
        for asked in asking {
            assert!(asked.await.unwrap().is_err());
        }
    }
}
