//! The jobs that a launcher has requested from a batch system. They are in the log, so that a new leader finds them
//! and orders none twice.

use super::ClusterState;

/// All open requests. A change replaces the list as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeRequests {
    /// Number of changes so far.
    pub revision: u64,
    pub names: Vec<String>,
}

record! { NodeRequests = pb::NodeRequests { revision, names } }

impl ClusterState {
    pub fn node_requests(&self) -> &NodeRequests {
        &self.node_requests
    }

    /// Of two changes that build on the same revision, only the first counts.
    pub(super) fn request_nodes(&mut self, requests: &NodeRequests) {
        if requests.revision == self.node_requests.revision + 1 {
            self.node_requests = requests.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::command::{Batch, Command};

    #[test]
    fn only_the_next_revision_counts_and_it_survives_the_log_and_a_snapshot() {
        let requests = |revision, name: &str| NodeRequests { revision, names: vec![name.into()] };
        let commands = [(1, "a"), (1, "rival"), (3, "early"), (2, "b")]
            .map(|(revision, name)| Command::RequestNodes(requests(revision, name)));
        let batch = Batch { at_ms: 1, commands: commands.to_vec() };
        let mut state = ClusterState::default();
        state.apply(1, &Batch::decode(batch.encode()).unwrap());
        assert_eq!(*state.node_requests(), requests(2, "b"));
        let mut snapshot = Vec::new();
        state.encode(&mut snapshot).unwrap();
        assert_eq!(ClusterState::decode(&mut &snapshot[..]).unwrap(), state);
    }
}
