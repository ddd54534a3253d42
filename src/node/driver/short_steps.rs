//! Finds the steps of the task loop that are too short to delay a heartbeat. Passing the other async tasks to another
//! thread would take longer than such a step.
//!
//! Every other step passes them on, and so does a large entry: the end of one task reaches all that wait for it or
//! descend from it.

use super::handle::Input;
use hustings_core::messages::{Event, FromClient};
use hustings_core::state::ClusterState;

/// Changes of one entry that a follower reads without delaying anything.
const FEW_CHANGES: usize = 4_096;
/// Tasks, large values, schedules and changes that a leader's step may touch in all.
const FEW_ITEMS: usize = 1_024;
const FEW_MEMBERS: usize = 16;

/// True if a follower only runs tasks. That work does not grow with the cluster's state.
pub(super) fn on_follower(batch: &[Input]) -> bool {
    batch.iter().all(|input| match input {
        Input::Core(Event::Applied { changes, .. }) => changes.len() <= FEW_CHANGES,
        Input::FromUpstream(..) | Input::Core(Event::AttemptEnded(_) | Event::TimerFired) => true,
        _ => false,
    })
}

/// True if the leader of a small cluster with little work only accepts, assigns and ends tasks.
pub(super) fn on_leader(batch: &[Input], state: &ClusterState) -> bool {
    let stored = state.live().len() + state.blobs().len() + state.schedules().len();
    let items: Option<usize> = batch.iter().map(items_of).sum();
    state.members().len() <= FEW_MEMBERS && items.is_some_and(|new| stored + new <= FEW_ITEMS)
}

fn items_of(input: &Input) -> Option<usize> {
    match input {
        Input::Core(Event::Applied { changes, .. }) => Some(changes.len()),
        Input::Core(Event::ProposalEnded { commands, is_committed: true, .. }) => {
            Some(commands.len())
        }
        Input::Submitted(_, Event::FromClient { message, .. }) => match message {
            FromClient::Submit { tasks, .. } => Some(tasks.len()),
            _ => None,
        },
        Input::Core(Event::FromClient { message, .. }) => match message {
            FromClient::Acknowledge(tasks) => Some(tasks.len()),
            FromClient::Release(released) => Some(released.received.len() + released.dropped.len()),
            _ => None,
        },
        Input::FromLink { .. }
        | Input::FromUpstream(..)
        | Input::Permit(_)
        | Input::Core(Event::AttemptEnded(_)) => Some(1),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hustings_core::ids::{SessionId, TaskId};
    use hustings_core::messages::Change;

    fn applied(count: usize) -> Input {
        let (task, session) = (TaskId(1), SessionId(1));
        let change = |_| Change::ComputedAgain { task, session, parts: String::new() };
        Input::Core(Event::Applied {
            index: Default::default(),
            changes: (0..count).map(change).collect(),
        })
    }

    #[test]
    fn a_step_is_short_up_to_its_bound_and_only_with_known_inputs() {
        let state = ClusterState::default();
        assert!(on_leader(&[applied(FEW_ITEMS - 1), applied(1)], &state));
        assert!(!on_leader(&[applied(FEW_ITEMS), applied(1)], &state));
        assert!(!on_leader(&[applied(1), Input::Core(Event::TimerFired)], &state));
        let from_client =
            |message| Input::Core(Event::FromClient { session: SessionId(1), message });
        let read = |count| from_client(FromClient::Acknowledge(vec![TaskId(1); count]));
        assert!(
            on_leader(&[read(FEW_ITEMS)], &state) && !on_leader(&[read(FEW_ITEMS + 1)], &state)
        );
        assert!(!on_leader(&[from_client(FromClient::Closed)], &state));
        assert!(on_follower(&[applied(FEW_CHANGES)]));
        assert!(!on_follower(&[applied(FEW_CHANGES + 1)]));
        assert!(!on_follower(&[applied(1), Input::HandBack]));
    }
}
