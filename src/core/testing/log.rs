//! The log and the leaders of the test cluster. Instead of Raft there is one state, which only the latest leader can
//! change.

use super::TestCluster;
use crate::ids::{LogIndex, NodeId, Term};
use crate::messages::{Change, Event};
use crate::state::ClusterState;
use crate::state::command::{Batch, Command};
use std::collections::VecDeque;

/// An entry that is not committed.
#[derive(Clone, Debug)]
pub struct Proposal {
    term: Term,
    /// The wall clock of the leader when it proposed the entry.
    pub wall_ms: u64,
    pub batch: Batch,
    /// The commands that the engine proposed, if a planted bug has replaced them.
    original: Option<Vec<Command>>,
}

impl Proposal {
    pub fn new(term: Term, wall_ms: u64, batch: Batch) -> Self {
        Proposal { term, wall_ms, batch, original: None }
    }

    /// Changes the entry without the knowledge of the engine.
    pub fn replace_commands(&mut self, commands: Vec<Command>) {
        self.original = Some(std::mem::replace(&mut self.batch.commands, commands));
    }

    /// The event that tells the engine of the end.
    fn ended(self, is_committed: bool) -> Event {
        let commands = self.original.unwrap_or(self.batch.commands);
        Event::ProposalEnded { term: self.term, commands, is_committed }
    }
}

/// An entry that is committed and applied.
#[derive(Debug)]
pub struct Entry {
    pub index: LogIndex,
    pub proposal: Proposal,
    pub changes: Vec<Change>,
}

impl TestCluster {
    /// The state after all committed entries.
    pub fn state(&self) -> &ClusterState {
        &self.state
    }

    /// Lets a test write what no leader proposed, or a state that it restored from a snapshot.
    pub fn state_mut(&mut self) -> &mut ClusterState {
        &mut self.state
    }

    /// The state as a node has it: that of a replaced leader is outdated.
    pub fn state_of(&self, id: NodeId) -> &ClusterState {
        self.node(id).process.stale_state.as_deref().unwrap_or(&self.state)
    }

    /// The node whose entries can be committed.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// The uncommitted entries of a node, oldest first. Planted bugs change them.
    pub fn proposals(&mut self, id: NodeId) -> &mut VecDeque<Proposal> {
        &mut self.node_mut(id).proposals
    }

    /// Number of entries that the next leader may have received, although they are not committed.
    pub fn uncommitted(&self) -> usize {
        self.leader.map_or(self.orphans.len(), |leader| self.node(leader).proposals.len())
    }

    /// Commits the oldest entry of the leader, and ends its step. Returns false if there is none.
    pub fn commit(&mut self) -> bool {
        self.apply_next().map(|entry| self.announce(entry)).is_some()
    }

    /// The first half of [`TestCluster::commit`]: the entry changes the state.
    pub fn apply_next(&mut self) -> Option<Entry> {
        let proposal = self.node_mut(self.leader?).proposals.pop_front()?;
        Some(self.apply(proposal))
    }

    /// The second half of [`TestCluster::commit`]: the leader hears of the entry.
    pub fn announce(&mut self, Entry { index, proposal, changes }: Entry) {
        let Some(leader) = self.leader else { return };
        self.handle(leader, Event::Applied { index, changes });
        self.step(leader, proposal.ended(true));
    }

    /// Ends the present term. The first `surviving` of its uncommitted entries enter the log, and are returned. The
    /// leader does not notice before [`TestCluster::step_down`].
    pub fn end_term(&mut self, surviving: usize) -> Vec<Entry> {
        let mut proposals = std::mem::take(&mut self.orphans);
        if let Some(leader) = self.leader.take() {
            let state = Box::new(self.state.clone());
            let node = self.node_mut(leader);
            (node.process.stale_state, node.process.has_lease) = (Some(state), false);
            proposals = node.proposals.iter().cloned().collect();
        }
        proposals.into_iter().take(surviving).map(|proposal| self.apply(proposal)).collect()
    }

    /// Makes a node the leader of the next term. Uncommitted entries are lost.
    pub fn elect(&mut self, id: NodeId) {
        self.end_term(0);
        self.step_down(id);
        // A follower hears of an entry when it is committed, or when it reads its log after a start.
        let (now, index) = (self.now, self.state.applied());
        self.now = self.last_commit.max(self.node(id).started);
        self.handle(id, Event::Applied { index, changes: Vec::new() });
        (self.now, self.term, self.leader) = (now, self.term + 1, Some(id));
        self.node_mut(id).process.has_lease = true;
        self.step(id, Event::LeadershipGained { term: self.term });
    }

    /// A leader learns that its term is over. It hears what became of its entries with
    /// [`TestCluster::fail_proposals`].
    pub fn step_down(&mut self, id: NodeId) {
        if !self.node(id).leads() {
            return;
        }
        self.abandon_proposals(id);
        self.step(id, Event::LeadershipLost);
        self.node_mut(id).process.stale_state = None;
        for node in self.nodes.values_mut() {
            node.requests.retain(|(leader, _)| *leader != id);
        }
    }

    /// Tells a node that the entries of its earlier terms are not known to be committed.
    pub fn fail_proposals(&mut self, id: NodeId) {
        for proposal in std::mem::take(&mut self.node_mut(id).abandoned) {
            self.step(id, proposal.ended(false));
        }
    }

    pub(super) fn abandon_proposals(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        let proposals = Vec::from(std::mem::take(&mut node.proposals));
        node.abandoned.extend(proposals.iter().cloned());
        if self.leader == Some(id) {
            (self.leader, self.orphans) = (None, proposals);
        }
    }

    fn apply(&mut self, proposal: Proposal) -> Entry {
        let index = self.state.applied() + 1;
        self.last_commit = self.now;
        Entry { index, changes: self.state.apply(index, &proposal.batch), proposal }
    }
}
