//! Decides which node gives way when two clusters claim the same seat, or continue the same log. A *seat* is the name
//! and address of a voter. *Twins* are two clusters that were recovered from the same log.

use crate::ids::{ClusterId, NodeId};
use crate::state::ClusterState;

/// A voter that a voter of another cluster lists by its name and address.
#[derive(Clone, Copy, Debug)]
pub struct Listed {
    pub node: NodeId,
    /// It was started without the address of any other node.
    pub founds_alone: bool,
    /// It has taken part in founding its cluster since it started.
    pub has_founded: bool,
    /// It had no log when it started.
    pub began_empty: bool,
    /// It leads as the only voter.
    pub leads_alone: bool,
}

impl Listed {
    /// True if it gives up its cluster, whose state is `state`, because that may have been founded by mistake. A
    /// recovery is no mistake.
    pub fn must_yield(self, state: &ClusterState) -> bool {
        // The note of a recovery comes before the admission of this node.
        let is_original = self.has_founded
            || (state.members().contains_key(&self.node) && state.recoveries().is_empty());
        is_original
            && match self.founds_alone {
                true => self.began_empty || self.leads_alone,
                false => self.began_empty && accepted_work(state) == (0, 0),
            }
    }
}

/// The numbers of tasks and of schedules that clients have given to a cluster. A node that yields stops if there are
/// any, and otherwise joins the other cluster.
pub fn accepted_work(state: &ClusterState) -> (u64, usize) {
    let given = state.schedules().values().filter(|it| it.schedule.declared_ms == 0);
    (state.counters().accepted, given.count())
}

/// The reaction of a node to a second cluster that continues the same log, and so runs the same tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Twin {
    Stop,
    Warn,
}

/// A voter of a recovered cluster.
#[derive(Clone, Copy, Debug)]
pub struct Successor<'a> {
    /// The cluster that its own continues.
    pub former: ClusterId,
    pub voters: usize,
    pub address: &'a str,
}

impl Successor<'_> {
    /// An only voter stops if the `other` cluster has more voters, or one with a lower address.
    pub fn judge(self, other: Successor<'_>) -> Option<Twin> {
        let is_twin = self.former == other.former && self.voters <= 1;
        let stops = other.voters > 1 || self.address > other.address;
        is_twin.then_some(if stops { Twin::Stop } else { Twin::Warn })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::cluster_state::tests::spec;
    use crate::state::command::{Batch, Command, Member};
    use crate::state::notes::{Note, Recovery};

    const RECOVERY: Recovery = Recovery { former: ClusterId(1), last_log: (1, 1), wall_ms: 0 };
    const JOINED: Listed = Listed {
        node: NodeId(1),
        founds_alone: false,
        has_founded: false,
        began_empty: true,
        leads_alone: false,
    };
    const FIRST: Listed = Listed { founds_alone: true, ..JOINED };

    fn state(mut commands: Vec<Command>) -> ClusterState {
        commands.push(Command::Admit(Member { id: JOINED.node, ..Member::default() }));
        let mut state = ClusterState::default();
        state.apply(1, &Batch { at_ms: 1, commands });
        state
    }

    #[test]
    fn a_cluster_with_work_is_given_up_only_by_a_node_that_founded_it_alone() {
        let busy = state(vec![Command::Submit { spec: spec(1, 0), to: None }]);
        assert_eq!(accepted_work(&busy), (1, 0));
        assert!(FIRST.must_yield(&busy) && !JOINED.must_yield(&busy));
        assert!(JOINED.must_yield(&state(Vec::new())));
    }

    #[test]
    fn a_node_that_started_with_its_log_yields_only_while_it_is_alone() {
        let (idle, restarted) = (state(Vec::new()), Listed { began_empty: false, ..FIRST });
        assert!(Listed { leads_alone: true, ..restarted }.must_yield(&idle));
        assert!(!restarted.must_yield(&idle));
        assert!(!Listed { began_empty: false, ..JOINED }.must_yield(&idle));
    }

    #[test]
    fn a_cluster_that_is_or_may_be_recovered_is_not_given_up() {
        assert!(!FIRST.must_yield(&state(vec![Command::Note(Note::Recovered(RECOVERY))])));
        assert!(!FIRST.must_yield(&ClusterState::default()));
        assert!(Listed { has_founded: true, ..JOINED }.must_yield(&ClusterState::default()));
    }

    #[test]
    fn exactly_one_of_two_twins_stops() {
        let a = Successor { former: ClusterId(1), voters: 1, address: "a:1" };
        let b = Successor { address: "b:1", ..a };
        assert_eq!((a.judge(b), b.judge(a)), (Some(Twin::Warn), Some(Twin::Stop)));
        let grown = Successor { voters: 3, ..b };
        assert_eq!((a.judge(grown), grown.judge(a)), (Some(Twin::Stop), None));
        assert_eq!(b.judge(Successor { former: ClusterId(2), ..a }), None);
    }
}
