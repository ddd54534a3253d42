//! Tells the task loop when this node gains or loses leadership, and keeps the leader's address current.

use crate::driver::Input;
use crate::net::succession::LeaderHint;
use crate::raft::View;
use crate::shared::Shared;
use hustings_core::ids::{NodeId, Term};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The term in which this node may dispatch, as the task loop was told last.
#[derive(Debug, Default)]
pub struct Leadership(Option<Term>);

impl Leadership {
    /// The inputs that tell the task loop about a change of leadership in `view`.
    pub fn follow(&mut self, view: &View) -> Vec<Input> {
        let (before, now) = (self.0, view.ready.then_some(view.term));
        self.0 = now;
        if before == now {
            return Vec::new();
        }
        let lost = before.map(|_| Input::LeadLost(view.successor()));
        let gained = now.map(Input::LeadGained);
        lost.into_iter().chain(gained).collect()
    }
}

/// Follows Raft on a voter: updates the leader's address and tells the task loop when this node gains or loses
/// leadership.
pub async fn follow_leadership(shared: Arc<Shared>) {
    let Some(consensus) = shared.consensus.clone() else { return };
    let mut reign = Leadership::default();
    let mut changes = consensus.subscribe();
    loop {
        let view = consensus.view();
        let voters: BTreeSet<NodeId> = view.voters.keys().copied().collect();
        shared.look(move |task_loop| task_loop.see_voters(voters));
        for input in reign.follow(&view) {
            // Clients are accepted only after the task loop knows of the leadership, and refused before it learns of
            // the loss.
            let gained = matches!(input, Input::LeadGained(_));
            shared.leads.fetch_and(gained, Ordering::AcqRel);
            shared.tell(input);
            shared.leads.store(gained, Ordering::Release);
        }
        if let Some(node) = view.leader.filter(|_| !view.leader_address.is_empty()) {
            shared.saw_leader(LeaderHint { term: view.term, node, address: view.leader_address });
        }
        shared.moved.notify_waiters();
        if !changes.wait().await {
            return;
        }
    }
}
