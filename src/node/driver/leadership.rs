//! Tracks who leads, and tells the task loop when this node gains or loses leadership.

use super::handle::{DriverHandle, Input};
use crate::net::succession::LeaderHint;
use crate::platform::lock;
use crate::raft::Consensus;
use crate::raft::view::Acks;
use hustings_core::election::RaftRole;
use hustings_core::ids::NodeId;
use hustings_core::messages::Event;
use hustings_core::state::command::Member;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Longest time between two checks of the quorum's lease while a caller waits for it.
const LEASE_LOOK: Duration = Duration::from_millis(5);
/// Longest time between two checks for a leader while a caller waits for one.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// This node's view of the leader.
pub struct LeaderTracker {
    me: NodeId,
    address: String,
    /// `None` on nodes that may not vote.
    consensus: Option<Arc<Consensus>>,
    /// The task loop knows that this node leads. [`LeaderTracker::leads()`] also checks the lease.
    leads: AtomicBool,
    hint: Mutex<Option<LeaderHint>>,
    /// The leader's AssignTask stream is open.
    connected: AtomicBool,
    /// Notified when the leader or its address changes.
    pub moved: Notify,
    /// Notified when the last AssignTask stream has ended.
    pub(crate) parted: Notify,
}

impl LeaderTracker {
    pub fn new(me: &Member, consensus: Option<Arc<Consensus>>) -> Arc<Self> {
        let (leads, hint, connected, moved, parted) = Default::default();
        let (me, address) = (me.id, me.address.clone());
        Arc::new(LeaderTracker { me, address, consensus, leads, hint, connected, moved, parted })
    }

    /// Follows Raft on a voter, until it stops.
    pub async fn follow(self: Arc<Self>, driver: DriverHandle) {
        let Some(consensus) = &self.consensus else { return };
        // `led`: the term in which this node may dispatch. `kept`: the term of its scheduler, also without a lease.
        let (mut changes, mut led, mut kept) = (consensus.subscribe(), None, None);
        loop {
            let view = consensus.view();
            driver.handle(Event::VotersChanged { voters: view.voters.keys().copied().collect() });
            let leads = view.ready.then_some(view.term);
            // Clients are refused before the task loop learns of a loss, and accepted only after it knows of a gain.
            let is_over = |term: &mut u64| *term != view.term || view.role != RaftRole::Leader;
            if kept.take_if(is_over).is_some() {
                self.leads.store(false, Ordering::Release);
                driver.tell(Input::LeadLost(view.successor()));
            } else if led != leads && led.is_some() {
                self.leads.store(false, Ordering::Release);
                driver.tell(Input::LeaseLapsed);
            }
            if let Some(term) = leads.filter(|_| led != leads) {
                driver.handle(Event::LeadershipGained { term });
                self.leads.store(true, Ordering::Release);
            }
            (led, kept) = (leads, leads.or(kept));
            if let Some(node) = view.leader.filter(|_| !view.leader_address.is_empty()) {
                self.saw_leader(LeaderHint { term: view.term, node, address: view.leader_address });
            }
            self.moved.notify_waiters();
            if !changes.wait().await {
                return;
            }
        }
    }

    /// True if this node is the leader and has its quorum's lease right now.
    pub fn leads(&self) -> bool {
        self.leads.load(Ordering::Acquire)
            && self.consensus.as_ref().is_some_and(|consensus| consensus.may_dispatch())
    }

    /// The leader of the newest term that this node knows.
    pub(crate) fn hint(&self) -> Option<LeaderHint> {
        lock(&self.hint).clone()
    }

    /// The same, unless it is this node.
    pub fn other(&self) -> Option<LeaderHint> {
        self.hint().filter(|leader| leader.node != self.me)
    }

    /// True if a leader's AssignTask stream to this node is open.
    pub fn is_connected(&self) -> bool {
        self.connected.load(Ordering::Acquire)
    }

    pub(super) fn set_connected(&self, is_connected: bool) {
        self.connected.store(is_connected, Ordering::Release);
        if !is_connected {
            self.parted.notify_one();
        }
    }

    /// Records the leader and its address. An older term never replaces a newer one.
    pub(super) fn saw_leader(&self, seen: LeaderHint) {
        let mut hint = lock(&self.hint);
        if hint.as_ref().is_none_or(|known| known.term <= seen.term) {
            *hint = Some(seen);
            drop(hint);
            self.moved.notify_waiters();
        }
    }

    /// Waits until this node leads or learns of a leader with a term after `term`, for at most `patience`.
    pub(crate) async fn wait_newer_leader(&self, term: u64, patience: Duration) {
        let newer = async {
            let mut acks = self.acks();
            loop {
                // Registered before the check, so that no notification is missed.
                let moved = pin!(self.moved.notified());
                let elsewhere = self.hint().is_some_and(|l| l.term > term && l.node != self.me);
                if self.leads() || elsewhere {
                    return;
                }
                self.await_news(moved, &mut acks).await;
            }
        };
        let _ = tokio::time::timeout(patience, newer).await;
    }

    fn acks(&self) -> Option<Acks> {
        self.consensus.as_ref().map(|consensus| consensus.acks())
    }

    /// Waits for `moved`. A leader that only lacks its quorum's lease also waits for acknowledgements.
    async fn await_news(&self, moved: Pin<&mut Notified<'_>>, acks: &mut Option<Acks>) {
        match acks.as_mut().filter(|_| self.leads.load(Ordering::Acquire)) {
            Some(acks) => {
                let acked = pin!(async {
                    if !acks.wait().await {
                        // Raft has stopped; there will be no more acknowledgements.
                        std::future::pending::<()>().await;
                    }
                });
                let either = futures::future::select(moved, acked);
                let _ = tokio::time::timeout(LEASE_LOOK, either).await;
            }
            None => moved.await,
        }
    }

    /// Waits at most `patience` for a leader.
    pub async fn wait_leader(&self, patience: Duration) -> Option<LeaderHint> {
        let waiting = async {
            let mut acks = self.acks();
            loop {
                let moved = pin!(self.moved.notified());
                if self.leads() {
                    let address = self.address.clone();
                    return LeaderHint { term: 0, node: self.me, address };
                }
                if let Some(leader) = self.other() {
                    return leader;
                }
                // A lost wake-up delays this by one round instead of forever.
                let _ = tokio::time::timeout(LOOK_AGAIN, self.await_news(moved, &mut acks)).await;
            }
        };
        tokio::time::timeout(patience, waiting).await.ok()
    }
}
