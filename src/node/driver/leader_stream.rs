//! Receives the leader's stream to this node.

use crate::driver::TaskLoop;
use crate::driver::upstream::{Instructions, Upstream};
use hustings_core::ids::{NodeId, Term};
use hustings_core::messages::{Effect, Event};
use std::time::Duration;

/// How long a non-voter considers a silent leader as alive.
const LEAD_BELIEVED: Duration = Duration::from_millis(2_500);

impl TaskLoop {
    /// Term, id and address of the leader that this node is connected to, if it was heard of lately.
    pub fn heard_leader(&self) -> Option<(Term, NodeId, String)> {
        let upstream = self.upstream.as_ref()?;
        let heard = self.clock.now().since(self.heard_leader) <= LEAD_BELIEVED;
        heard.then(|| (upstream.term, upstream.leader, upstream.address.clone()))
    }

    pub(crate) fn on_upstream(&mut self, upstream: Upstream, effects: &mut Vec<Effect>) {
        if upstream.term < self.worker.term() {
            upstream.refuse_stale(self.worker.term());
            return;
        }
        let (term, leader): (Term, NodeId) = (upstream.term, upstream.leader);
        self.values.see_leader(leader, &upstream.address);
        self.upstream = Some(upstream);
        self.heard_leader = self.clock.now();
        self.followed = true;
        // The new leader sends again the functions that its assignments need.
        self.forget_functions();
        self.feed(Event::LeaderConnected { term, leader }, effects);
        self.next_status = self.clock.now();
    }

    /// Keeps only the functions that queued tasks need.
    fn forget_functions(&mut self) {
        let needed = self.worker.functions();
        self.functions.retain(|hash, _| needed.contains(hash));
    }

    pub(crate) fn on_words(&mut self, stream: u64, words: Instructions, effects: &mut Vec<Effect>) {
        if self.upstream.as_ref().is_none_or(|u| u.stream != stream) {
            return;
        }
        self.heard_leader = self.clock.now();
        if words.forget_functions {
            self.forget_functions();
        }
        let functions = words.functions.into_iter();
        self.functions.extend(functions.map(|function| (function.hash, function)));
        if !words.members.is_empty() {
            self.values.see_members(&words.members);
            self.told_members = words.members;
        }
        for event in words.events {
            if let (Event::ReportsSettled { tasks, .. }, Some(upstream)) =
                (&event, &mut self.upstream)
            {
                upstream.settled(tasks.len());
            }
            self.feed(event, effects);
        }
    }
}
