//! Applies link faults to a stream: messages may be late, but arrive complete and in order. Without faults, messages
//! pass directly.

use crate::net::fault_injector::{Direction, FaultInjector, RECHECK};
use crate::net::faults::Passage;
use futures::{Stream, StreamExt};
use hustings_core::MonotonicTime;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Sleep;

/// Maximum number of delayed messages. Beyond it, the inner stream is not read.
pub(crate) const MAX_HELD: usize = 256;
/// A lost message is sent again after this time: TCP's minimum retransmission timeout.
pub(crate) const RESEND: Duration = Duration::from_millis(200);

/// A stream whose messages suffer the faults of a link.
pub(crate) struct DelayedStream<S: Stream> {
    inner: S,
    injector: FaultInjector,
    direction: Direction,
    held: VecDeque<Held<S::Item>>,
    ended: bool,
    timer: Option<Pin<Box<Sleep>>>,
}

struct Held<T> {
    word: T,
    due: MonotonicTime,
    /// The message is sent again at `due`, instead of arriving.
    lost: bool,
}

// The timer is boxed, so no field needs pinning.
impl<S: Stream + Unpin> Unpin for DelayedStream<S> {}

impl<S: Stream + Unpin> DelayedStream<S> {
    pub(crate) fn new(injector: FaultInjector, direction: Direction, inner: S) -> Self {
        DelayedStream {
            inner,
            injector,
            direction,
            held: VecDeque::new(),
            ended: false,
            timer: None,
        }
    }

    /// Reads the messages that are ready. Returns one if nothing delays it.
    fn take_in(&mut self, context: &mut Context<'_>) -> Option<S::Item> {
        while !self.ended && self.held.len() < MAX_HELD {
            match self.inner.poll_next_unpin(context) {
                Poll::Ready(Some(word)) if self.held.is_empty() && self.injector.is_quiet() => {
                    return Some(word);
                }
                Poll::Ready(Some(word)) => {
                    let (due, lost) = self.send();
                    self.held.push_back(Held { word, due, lost });
                }
                Poll::Ready(None) => self.ended = true,
                Poll::Pending => return None,
            }
        }
        None
    }

    /// Decides when a message sent now arrives, or when it is sent again because it was lost.
    fn send(&self) -> (MonotonicTime, bool) {
        let now = self.injector.clock.now();
        let Direction { from, to, .. } = self.direction;
        match self.injector.draw(self.direction) {
            Passage::After(delay) => (now.after(delay), false),
            // After a cut ends, messages pass at once; a real connection may need longer.
            Passage::Lost if self.injector.table.fault(from, to).cut => (now.after(RECHECK), true),
            Passage::Lost => (now.after(RESEND), true),
        }
    }

    /// Returns the first delayed message if it is due.
    fn let_out(&mut self) -> Option<S::Item> {
        if !self.injector.is_quiet() {
            let now = self.injector.clock.now();
            while let Some(first) = self.held.front().filter(|first| first.due <= now) {
                if !first.lost {
                    break;
                }
                let (due, lost) = self.send();
                if let Some(first) = self.held.front_mut() {
                    (first.due, first.lost) = (due, lost);
                }
            }
            if self.held.front().is_some_and(|first| first.due > now) {
                return None;
            }
        }
        self.held.pop_front().map(|held| held.word)
    }
}

impl<S: Stream + Unpin> Stream for DelayedStream<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let this = &mut *self;
        if let Some(word) = this.take_in(context) {
            return Poll::Ready(Some(word));
        }
        loop {
            if let Some(word) = this.let_out() {
                this.timer = None;
                return Poll::Ready(Some(word));
            }
            let Some(first) = this.held.front() else {
                return if this.ended { Poll::Ready(None) } else { Poll::Pending };
            };
            // Wakes up at least this often, to notice early that a fault was removed.
            let wait = first.due.since(this.injector.clock.now()).clamp(MS, RECHECK);
            let timer = this.timer.insert(Box::pin(tokio::time::sleep(wait)));
            if timer.as_mut().poll(context).is_pending() {
                return Poll::Pending;
            }
        }
    }
}

/// Shortest sleep of tokio's timers.
const MS: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::faults::{FaultTable, LinkFault};
    use futures::stream;
    use hustings_core::ids::NodeId;
    use std::sync::Arc;

    const A: NodeId = NodeId(1);
    const B: NodeId = NodeId(2);

    fn fault(change: impl FnOnce(&mut LinkFault)) -> LinkFault {
        let mut fault = LinkFault::default();
        change(&mut fault);
        fault
    }

    fn injector() -> (Arc<FaultTable>, FaultInjector) {
        let board = Arc::new(FaultTable::default());
        (board.clone(), FaultInjector::new(A, board))
    }

    /// The numbers that arrive within `ms` milliseconds.
    async fn arrived<S: Stream<Item = u32> + Unpin>(stream: &mut S, ms: u64) -> Vec<u32> {
        let mut words = Vec::new();
        let _ = tokio::time::timeout(Duration::from_millis(ms), async {
            while let Some(word) = stream.next().await {
                words.push(word);
            }
        })
        .await;
        words
    }

    #[tokio::test(start_paused = true)]
    async fn without_a_fault_it_is_the_stream_itself() {
        let (_, injector) = injector();
        assert_eq!(
            injector.spoken(B, stream::iter(0..5)).collect::<Vec<_>>().await,
            [0, 1, 2, 3, 4]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_delay_moves_the_whole_stream_and_keeps_its_order() {
        let (board, injector) = injector();
        let slow = |f: &mut LinkFault| (f.delay, f.jitter) = (MS * 100, MS * 50);
        board.set(A, B, fault(slow)).unwrap();
        let mut words = injector.spoken(B, stream::iter(0..5));
        assert!(arrived(&mut words, 99).await.is_empty());
        // All were sent at the same time, so their delays do not add up.
        assert_eq!(arrived(&mut words, 52 + 2).await, [0, 1, 2, 3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cut_holds_words_back_and_a_bound_holds_the_speaker_back() {
        let (board, injector) = injector();
        board.set(A, B, fault(|f| f.cut = true)).unwrap();
        let mut words = injector.spoken(B, stream::iter(0..1_000));
        assert!(arrived(&mut words, 5_000).await.is_empty());
        assert_eq!(words.held.len(), MAX_HELD);
        board.heal();
        assert_eq!(arrived(&mut words, 5_000).await.len(), 1_000);
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_lost_is_sent_again() {
        let (board, injector) = injector();
        board.set(A, B, fault(|f| f.drop_ratio = 0.5)).unwrap();
        let mut words = injector.spoken(B, stream::iter(0..20));
        assert_eq!(arrived(&mut words, 60_000).await, (0..20).collect::<Vec<_>>());
    }

    #[tokio::test(start_paused = true)]
    async fn a_listener_is_deaf_to_whom_it_is_cut_from_and_counts_no_delay_twice() {
        let (board, injector) = injector();
        board.set(B, A, fault(|f| (f.cut, f.delay) = (true, MS * 500))).unwrap();
        let mut words = injector.heard(B, stream::iter(0..5));
        assert!(arrived(&mut words, 1_000).await.is_empty());
        board.set(B, A, fault(|f| f.delay = MS * 500)).unwrap();
        assert_eq!(arrived(&mut words, 50).await, [0, 1, 2, 3, 4]);
    }

    #[tokio::test(start_paused = true)]
    async fn lone_messages_pass_late_or_not_at_all() {
        let (board, injector) = injector();
        assert!(injector.speak(B).await && injector.hear(B).await && injector.answer(B).await);
        board.set(A, B, fault(|f| f.cut = true)).unwrap();
        assert!(!injector.speak(B).await && injector.hear(B).await && !injector.answer(B).await);
        assert!(injector.is_cut(B));
        board.set(A, B, fault(|f| f.delay = MS * 5)).unwrap();
        let before = injector.clock.now();
        assert!(injector.speak(B).await);
        assert!(injector.clock.now().since(before) >= MS * 5);
        assert!(!injector.is_cut(B));
    }
}
