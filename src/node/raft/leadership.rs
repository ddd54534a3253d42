//! Claims and renews a script's leadership, as `hustings_core::leadership` decides. It has a loop of its own, which
//! runs only once a script has asked, so that neither elections nor tasks wait for it.

use super::Consensus;
use crate::platform::{lock, spawn};
use hustings_core::MonotonicTime;
use hustings_core::election::{RaftRole, RaftView};
use hustings_core::ids::{NodeId, Term};
use hustings_core::leadership::{Actions, Leadership, LeaseRecord, Situation};
use hustings_core::round_trips::Limit;
use hustings_core::state::command::{Batch, Command};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// Longest time between two checks of a waiting script. A lease may end while the node is frozen.
const CHECK_EVERY: Duration = Duration::from_millis(50);

pub(super) struct Shared {
    decisions: Mutex<Leadership>,
    is_wanted: AtomicBool,
    /// Wakes the loop.
    wake: Notify,
    /// Wakes the scripts that wait.
    changed: Notify,
}

impl Shared {
    pub(super) fn new(me: NodeId) -> Self {
        let (is_wanted, wake, changed) = Default::default();
        Shared { decisions: Mutex::new(Leadership::new(me)), is_wanted, wake, changed }
    }

    fn notify(&self) {
        self.wake.notify_one();
        self.changed.notify_waiters();
    }
}

impl Consensus {
    /// From now on, this node claims a leadership whenever it leads.
    pub fn want_leadership(self: &Arc<Self>) {
        if !self.leadership.is_wanted.swap(true, SeqCst) {
            self.elector().on_leadership_wanted();
            self.keep(spawn(self.clone().run_leadership()));
        }
    }

    /// The token of the leadership that this node holds right now. Any thread may ask, also while the node is frozen.
    pub fn held_leadership(&self) -> Option<u64> {
        let mut decisions = self.decisions();
        decisions.held(self.clock.lease_time())
    }

    /// Waits a moment for [`Consensus::held_leadership`] to differ from `known`. It may run in any runtime.
    pub async fn leadership_change(&self, known: Option<u64>) {
        let changed = self.leadership.changed.notified();
        if self.held_leadership() == known {
            let _ = tokio::time::timeout(CHECK_EVERY, changed).await;
        }
    }

    /// Ends the current leadership, if any. This node goes on leading, and claims a new one.
    pub fn expire_leadership(&self) {
        self.change_leadership(Leadership::expire);
    }

    /// See [`Leadership::begin_callbacks`].
    pub fn begin_callbacks(&self, token: u64) -> bool {
        self.decisions().begin_callbacks(self.clock.lease_time(), token)
    }

    pub fn end_callbacks(&self) {
        self.decisions().end_callbacks();
    }

    pub(crate) fn change_leadership(&self, change: fn(&mut Leadership)) {
        change(&mut self.decisions());
        self.leadership.notify();
    }

    pub(crate) fn decisions(&self) -> MutexGuard<'_, Leadership> {
        lock(&self.leadership.decisions)
    }

    /// This node stops, and holds no leadership again.
    pub(crate) fn end_leadership(&self) {
        self.change_leadership(Leadership::on_stopped);
    }

    /// Ends the leadership, and queues its release, so that it enters the log before the handover.
    pub(super) async fn release_leadership(&self) {
        let released = self.decisions().release();
        self.leadership.changed.notify_waiters();
        if let Some(record) = released {
            // If it is lost, the successor waits.
            drop(self.propose(self.raft_view().term, batch_of(record)).await);
        }
    }

    pub(super) fn highest_term(&self) -> Term {
        self.decisions().highest_term()
    }

    pub(super) fn note_term(&self, term: Term) {
        if self.decisions().on_term(term) {
            self.leadership.notify();
        }
    }

    pub(super) fn note_role(&self, view: &RaftView) {
        let mut decisions = self.decisions();
        // The time is read under the lock, so that it is later than every answer with the old term.
        if decisions.on_role(self.clock.lease_time(), view.term, view.role == RaftRole::Leader) {
            self.leadership.notify();
        }
    }

    pub(super) fn note_answer(&self, voter: NodeId, term: Term, sent: MonotonicTime, its: Term) {
        self.decisions().on_answer(voter, term, sent, its);
        self.leadership.wake.notify_one();
    }

    async fn run_leadership(self: Arc<Self>) {
        loop {
            let Some((term, actions)) = self.tick_leadership() else {
                self.leadership.wake.notified().await;
                continue;
            };
            if actions.ask_voters {
                self.network.news.notify_one();
            }
            if let Some(claim) = actions.propose {
                self.keep(spawn(self.clone().claim(term, claim)));
            }
            let _ = tokio::time::timeout(
                self.clock.stretch(actions.next),
                self.leadership.wake.notified(),
            )
            .await;
        }
    }

    /// Returns this leader's term, and what it has to do.
    fn tick_leadership(&self) -> Option<(Term, Actions)> {
        let term = Some(self.raft_view()).filter(|view| view.role == RaftRole::Leader)?.term;
        let length = self.config.election.leadership_lease;
        let length = self.quorum_limit(Limit::LEADERSHIP.at_least(length));
        let claim_timeout = self.quorum_limit(Limit::COMMIT);
        let voters = self.voter_sets();
        let (is_current, before) = (self.applied().0 == term, self.held_leadership());
        // A renewal must not wait for the state, which long work may have locked.
        let logged = (before.is_none() && is_current).then(|| self.state.lock().lease());
        let wall_ms = self.clock.today_us() / 1_000;
        let situation = Situation { term, logged, voters: &voters, length, claim_timeout, wall_ms };
        let actions = self.decisions().tick(self.clock.lease_time(), &situation)?;
        if self.held_leadership() != before {
            self.leadership.changed.notify_waiters();
        }
        Some((term, actions))
    }

    async fn claim(self: Arc<Self>, term: Term, claim: LeaseRecord) {
        match self.propose(term, batch_of(claim)).await.await {
            Ok(_) => self.leadership.wake.notify_one(),
            Err(_) => self.decisions().on_claim_lost(claim),
        }
    }
}

/// With the time 0, the entry does not move the clock of the log.
fn batch_of(record: LeaseRecord) -> Batch {
    Batch { at_ms: 0, commands: vec![Command::Lease(record)] }
}
