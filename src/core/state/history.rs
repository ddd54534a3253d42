//! The history of one task, of bounded length. It is kept with the outcome.

use crate::ids::NodeId;
use crate::proto as pb;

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

impl StepKind {
    fn to_proto(self) -> pb::TaskStepKind {
        match self {
            StepKind::Assigned => pb::TaskStepKind::Assigned,
            StepKind::Stolen => pb::TaskStepKind::Stolen,
            StepKind::Failed => pb::TaskStepKind::Failed,
            StepKind::TimedOut => pb::TaskStepKind::TimedOut,
            StepKind::Crashed => pb::TaskStepKind::Crashed,
            StepKind::HandedBack => pb::TaskStepKind::HandedBack,
            StepKind::NodeLost => pb::TaskStepKind::NodeLost,
            StepKind::Replaced => pb::TaskStepKind::Replaced,
            StepKind::Copied => pb::TaskStepKind::Copied,
            StepKind::NotLoaded => pb::TaskStepKind::NotLoaded,
            StepKind::Suspended => pb::TaskStepKind::Suspended,
            StepKind::Cached => pb::TaskStepKind::Cached,
            StepKind::SignalsDropped => pb::TaskStepKind::SignalsDropped,
            StepKind::Paused => pb::TaskStepKind::Paused,
            StepKind::Requeued => pb::TaskStepKind::Requeued,
            StepKind::MatchedByPosition => pb::TaskStepKind::MatchedByPosition,
        }
    }

    fn from_proto(kind: pb::TaskStepKind) -> Result<Self, String> {
        Ok(match kind {
            pb::TaskStepKind::Assigned => StepKind::Assigned,
            pb::TaskStepKind::Stolen => StepKind::Stolen,
            pb::TaskStepKind::Failed => StepKind::Failed,
            pb::TaskStepKind::TimedOut => StepKind::TimedOut,
            pb::TaskStepKind::Crashed => StepKind::Crashed,
            pb::TaskStepKind::HandedBack => StepKind::HandedBack,
            pb::TaskStepKind::NodeLost => StepKind::NodeLost,
            pb::TaskStepKind::Replaced => StepKind::Replaced,
            pb::TaskStepKind::Copied => StepKind::Copied,
            pb::TaskStepKind::NotLoaded => StepKind::NotLoaded,
            pb::TaskStepKind::Suspended => StepKind::Suspended,
            pb::TaskStepKind::Cached => StepKind::Cached,
            pb::TaskStepKind::SignalsDropped => StepKind::SignalsDropped,
            pb::TaskStepKind::Paused => StepKind::Paused,
            pb::TaskStepKind::Requeued => StepKind::Requeued,
            pb::TaskStepKind::MatchedByPosition => StepKind::MatchedByPosition,
            pb::TaskStepKind::Unspecified => {
                return Err("a step of a task's history is of a later version".into());
            }
        })
    }

    /// The word shown to people.
    pub fn as_str(self) -> &'static str {
        match self {
            StepKind::Assigned => "assigned",
            StepKind::Stolen => "stolen",
            StepKind::Failed => "failed",
            StepKind::TimedOut => "timed_out",
            StepKind::Crashed => "crashed",
            StepKind::HandedBack => "handed_back",
            StepKind::NodeLost => "node_lost",
            StepKind::Replaced => "replaced",
            StepKind::Copied => "copied",
            StepKind::NotLoaded => "not_loaded",
            StepKind::Suspended => "suspended",
            StepKind::Cached => "cached",
            StepKind::SignalsDropped => "signals_dropped",
            StepKind::Paused => "paused",
            StepKind::Requeued => "requeued",
            StepKind::MatchedByPosition => "matched_by_position",
        }
    }
}

impl TaskHistory {
    pub(super) fn to_proto(&self) -> pb::TaskHistory {
        let step = |step: &Step| pb::TaskStep {
            at_ms: step.at_ms,
            node: step.node.0,
            attempt: step.attempt,
            kind: step.kind.to_proto() as i32,
        };
        pb::TaskHistory {
            submitted_ms: self.submitted_ms,
            steps: self.steps.iter().map(step).collect(),
            skipped: self.skipped,
        }
    }

    pub(super) fn from_proto(history: pb::TaskHistory) -> Result<Self, String> {
        let step = |step: &pb::TaskStep| {
            Ok(Step {
                at_ms: step.at_ms,
                node: NodeId(step.node),
                attempt: step.attempt,
                kind: StepKind::from_proto(step.kind())?,
            })
        };
        let steps = history.steps.iter().map(step).collect::<Result<_, String>>()?;
        Ok(TaskHistory { submitted_ms: history.submitted_ms, steps, skipped: history.skipped })
    }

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
