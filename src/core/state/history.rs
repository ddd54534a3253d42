//! The history of one task, of bounded length. It is kept with the outcome. Here a *step* is one event of the task,
//! such as an assignment, and not a step of a journal.

use crate::ids::NodeId;

/// Steps kept of one task: the first and the last ones.
pub const MAX_STEPS: usize = 32;
/// How many of them are first steps.
const FIRST_STEPS: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskHistory {
    /// When the task was accepted, by the clock of the log.
    pub submitted_ms: u64,
    /// Oldest first.
    pub steps: Vec<Step>,
    /// Number of steps dropped after the first ones.
    pub skipped: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// By the clock of the log.
    pub at_ms: u64,
    /// `NodeId(0)`: no node.
    pub node: NodeId,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    pub kind: StepKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum StepKind {
    /// An attempt was assigned to a node.
    Assigned,
    /// An idle node took the task from another one.
    Stolen,
    /// User code raised an exception.
    Failed,
    /// The attempt exceeded its timeout.
    TimedOut,
    /// The runner died.
    Crashed,
    /// The node gave the attempt back: it was not started, or the node was shut down in order.
    HandedBack,
    NodeLost,
    /// Another task took over the key.
    Replaced,
    /// The attempt took too long, and a second node got a copy.
    Copied,
    /// The node could not load the function.
    NotLoaded,
    /// The task gave back its runner to sleep or to wait for a signal.
    Suspended,
    /// The task got the outcome of an equal call.
    Cached,
    /// The replay of a workflow differed from its journal.
    Paused,
    /// A step got the result that was stored for other arguments.
    MatchedByPosition,
    /// A workflow ended with signals that it had not waited for.
    SignalsDropped,
    /// An operator has ended the attempt.
    Requeued,
}

choice! {
    StepKind = pb::TaskStepKind {
        Assigned, Stolen, Failed, TimedOut, Crashed, HandedBack, NodeLost, Replaced, Copied,
        NotLoaded, Suspended, Cached, SignalsDropped, Paused, Requeued, MatchedByPosition
    }
}

record! { Step = pb::TaskStep { at_ms, node, attempt, kind } }
record! { TaskHistory = pb::TaskHistory { submitted_ms, steps, skipped } }

impl TaskHistory {
    pub fn begin(submitted_ms: u64) -> Self {
        TaskHistory { submitted_ms, ..TaskHistory::default() }
    }

    /// The time of the first assignment since the task last ran, if it has only changed nodes after that.
    pub(crate) fn first_tried_ms(&self) -> Option<u64> {
        use StepKind::{Assigned, NotLoaded, Stolen};
        let is_move = |step: &&Step| matches!(step.kind, Assigned | Stolen | NotLoaded);
        self.steps.iter().rev().take_while(is_move).last().map(|step| step.at_ms)
    }

    pub fn note(&mut self, step: Step) {
        if self.steps.len() >= MAX_STEPS {
            self.steps.remove(FIRST_STEPS);
            self.skipped += 1;
        }
        // Most tasks have one step. Exact allocation saves memory for millions of tasks.
        self.steps.reserve_exact(1);
        self.steps.push(step);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_story_keeps_its_beginning_and_its_end() {
        let mut story = TaskHistory::begin(1);
        for attempt in 1..=100 {
            let kind = StepKind::Assigned;
            story.note(Step { at_ms: 2, node: NodeId(1), attempt, kind });
        }
        let attempts: Vec<u32> = story.steps.iter().map(|step| step.attempt).collect();
        assert_eq!(attempts.len(), MAX_STEPS);
        assert_eq!((attempts[0], attempts[7], attempts[8], attempts[31]), (1, 8, 77, 100));
        assert_eq!(story.skipped, 68);
    }
}
