//! Applies link faults to all messages between nodes. Without faults, this costs one atomic read for each message.
//!
//! Single requests and answers can be lost. Messages on a stream arrive late, but complete and in order, because TCP
//! sends lost data again (see [`DelayedStream`]).

use crate::clock::Clock;
use crate::net::delayed_stream::DelayedStream;
use crate::net::faults::{FaultTable, Passage};
use futures::Stream;
use hustings_core::ids::NodeId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Time between checks whether a cut link is open again.
pub(crate) const RECHECK: Duration = Duration::from_millis(20);
/// How long an answer over a cut link is held back. The caller has given up long before.
pub(crate) const HELD: Duration = Duration::from_mins(1);
/// Maximum number of delayed requests whose sender no longer waits. Further ones are lost.
const LATE: usize = 1_024;

/// The faults on all links of one node.
#[derive(Clone, Debug)]
pub(crate) struct FaultInjector {
    me: NodeId,
    pub(crate) table: Arc<FaultTable>,
    pub(super) clock: Clock,
    late: Arc<Semaphore>,
}

/// One direction of a link, and which end this node is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Direction {
    pub from: NodeId,
    pub to: NodeId,
    /// True if this node is the sender. Only the sender applies delays and losses, so that they do not count twice; the
    /// receiver applies cuts only.
    pub(crate) speaks: bool,
}

impl FaultInjector {
    pub(crate) fn new(me: NodeId, table: Arc<FaultTable>) -> Self {
        // A separate clock: a fault of the node's clock must not change the network's delays.
        FaultInjector { me, table, clock: Clock::start(), late: Arc::new(Semaphore::new(LATE)) }
    }

    pub(crate) fn is_quiet(&self) -> bool {
        self.table.is_quiet()
    }

    /// Decides what happens to this node's next message to `to`.
    pub(crate) fn passage(&self, to: NodeId) -> Passage {
        self.table.passage(self.me, to)
    }

    /// The additional delay of messages from `other` to this node.
    pub(crate) fn way_back(&self, other: NodeId) -> Duration {
        self.table.fault(other, self.me).delay
    }

    /// True if no message of this node reaches `to`.
    pub(crate) fn is_mute(&self, to: NodeId) -> bool {
        !self.is_quiet() && self.table.fault(self.me, to).cut
    }

    /// True if the link to `other` is cut in at least one direction. A successful connection attempt then proves
    /// nothing.
    pub(crate) fn is_cut(&self, other: NodeId) -> bool {
        let cut = |from, to| self.table.fault(from, to).cut;
        !self.is_quiet() && (cut(self.me, other) || cut(other, self.me))
    }

    /// A permit for a delayed request whose sender no longer waits; `None` if there are too many.
    pub(crate) fn late_permit(&self) -> Option<tokio::sync::OwnedSemaphorePermit> {
        self.late.clone().try_acquire_owned().ok()
    }

    /// Waits for the delay of a message to `to`. Returns false if the message is lost; the sender must not learn that.
    pub(crate) async fn speak(&self, to: NodeId) -> bool {
        match self.passage(to) {
            Passage::After(delay) if delay.is_zero() => true,
            Passage::After(delay) => {
                tokio::time::sleep(delay).await;
                true
            }
            Passage::Lost => false,
        }
    }

    /// Waits until messages from `from` arrive here. Returns false after [`HELD`].
    pub(crate) async fn hear(&self, from: NodeId) -> bool {
        self.wait_while_cut(from, self.me).await
    }

    /// Waits until an answer can reach `to`. Returns false if the answer is lost; nobody may learn that.
    pub(crate) async fn answer(&self, to: NodeId) -> bool {
        self.wait_while_cut(self.me, to).await && self.speak(to).await
    }

    /// A stream of messages from `from`, with the faults that the receiver applies.
    pub(crate) fn heard<S: Stream + Unpin>(&self, from: NodeId, words: S) -> DelayedStream<S> {
        let direction = Direction { from, to: self.me, speaks: false };
        DelayedStream::new(self.clone(), direction, words)
    }

    /// The answers of `to` on a stream of this node. They stall while `to` gets nothing, as TCP's do without
    /// acknowledgements.
    pub(crate) fn acknowledged<S: Stream + Unpin>(
        &self,
        to: NodeId,
        answers: S,
    ) -> DelayedStream<S> {
        DelayedStream::new(self.clone(), Direction { from: self.me, to, speaks: false }, answers)
    }

    /// A stream of messages to `to`, with the faults that the sender applies.
    pub(crate) fn spoken<S: Stream + Unpin>(&self, to: NodeId, words: S) -> DelayedStream<S> {
        let direction = Direction { from: self.me, to, speaks: true };
        DelayedStream::new(self.clone(), direction, words)
    }

    pub(super) fn draw(&self, direction: Direction) -> Passage {
        let Direction { from, to, speaks } = direction;
        match speaks {
            true => self.table.passage(from, to),
            false if !self.is_quiet() && self.table.fault(from, to).cut => Passage::Lost,
            false => Passage::After(Duration::ZERO),
        }
    }

    async fn wait_while_cut(&self, from: NodeId, to: NodeId) -> bool {
        if self.is_quiet() {
            return true;
        }
        let until = self.clock.now().after(HELD);
        while self.table.fault(from, to).cut {
            if self.clock.now() >= until {
                return false;
            }
            tokio::time::sleep(RECHECK).await;
        }
        true
    }
}
