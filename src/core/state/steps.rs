//! Results of the steps of unfinished tasks. A task calls a function as a step (`ctx.step` in Python); its next
//! attempts get the stored result instead of calling the function again. The results are dropped together with the
//! task.

use super::ClusterState;
use super::active::ActiveTask;
use super::command::Payload;
use crate::ids::{FencingToken, TaskId};
use crate::proto as pb;
use crate::values::table::Use;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Steps of one task.
pub const MAX_STEPS: u32 = 10_000;

/// The results by the numbers of their steps. `None` for the many tasks without steps. Shared with clones of the state.
pub(crate) type Steps = Option<Arc<BTreeMap<u32, StepResult>>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepResult {
    /// Place among the steps of the task, from 0.
    pub number: u32,
    /// Name of the function.
    pub name: String,
    pub value: Payload,
    /// True if `value` describes an exception that the task caught before it went on.
    pub raised: bool,
}

impl StepResult {
    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        self.name.len() + self.value.body.len() + 128
    }

    pub fn from_proto(step: pb::StepResult) -> Result<Self, String> {
        let value = Payload::from_proto(step.value.ok_or("step.value: missing")?)?;
        Ok(StepResult { number: step.number, name: step.name, value, raised: step.raised })
    }

    pub fn to_proto(&self) -> pb::StepResult {
        let (name, value) = (self.name.clone(), Some(self.value.to_proto()));
        pb::StepResult { number: self.number, name, value, raised: self.raised }
    }
}

impl ActiveTask {
    /// The finished steps from a number on, in their order.
    pub fn steps_from(&self, number: u32) -> impl DoubleEndedIterator<Item = &StepResult> {
        self.steps.iter().flat_map(move |steps| steps.range(number..)).map(|(_, step)| step)
    }

    pub(super) fn steps_bytes(&self) -> u64 {
        self.steps_from(0).map(|step| step.size() as u64).sum()
    }
}

impl ClusterState {
    /// Stores the result of a step. Ignored if the attempt was replaced, or its large value is not stored. Of two
    /// attempts that run at the same time, the first to finish the step counts.
    pub(super) fn store_step(&mut self, task: TaskId, token: FencingToken, step: &StepResult) {
        if step.value.blob.is_some_and(|blob| self.lacks(blob)) {
            return;
        }
        let live = self.live.get_mut(&task).filter(|live| live.attempt_of(token).is_some());
        let Some(live) = live else { return };
        let steps = Arc::make_mut(live.steps.get_or_insert_default());
        if let std::collections::btree_map::Entry::Vacant(free) = steps.entry(step.number) {
            free.insert(step.clone());
            self.live_bytes += step.size() as u64;
            step.value.blob.into_iter().for_each(|blob| self.blobs.hold(blob, Use::Work));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{BlobId, BlobRef};
    use crate::state::cluster_state::tests::{A, B, Log, failure, spec, value};
    use crate::state::command::{AssignCause, Codec, Command, ReleaseCause};
    use bytes::Bytes;

    const TASK: TaskId = TaskId(1);

    fn step(number: u32, text: &'static str) -> StepResult {
        let value = Payload::inline(Codec::Json, Bytes::from_static(text.as_bytes()));
        StepResult { number, name: "f".into(), value, raised: false }
    }

    fn store(log: &mut Log, token: FencingToken, step: StepResult) {
        log.say(Command::StoreStep { task: TASK, token, step });
    }

    fn stored(log: &Log) -> Vec<(u32, Bytes)> {
        let steps = log.state.live()[&TASK].steps_from(0);
        steps.map(|step| (step.number, step.value.body.clone())).collect()
    }

    #[test]
    fn steps_live_as_long_as_their_task_is_unfinished() {
        let mut log = Log::new();
        log.submit(&spec(1, 1), Some(A));
        let without = log.state.live_bytes();
        let first = log.token(1);
        let blob = BlobRef { id: BlobId([7; 32]), size: 9 };
        let value = Payload { blob: Some(blob), ..step(1, "").value };
        store(&mut log, first, StepResult { value, ..step(1, "") });
        store(&mut log, first, step(0, "10"));
        assert!(log.state.live_bytes() > without && log.state.blobs().needs(blob.id));
        log.complete(1, first, A, failure());
        log.now_ms += 20 * 24 * 3_600_000;
        let (cause, replaces) = (AssignCause::Placed, FencingToken(0));
        log.say(Command::Assign { task: TASK, to: B, cause, replaces });
        assert_eq!(stored(&log), [(0, "10".into()), (1, "".into())]);
        log.complete(1, log.token(1), B, self::value("4"));
        assert_eq!(log.state.live_bytes(), 0);
        assert!(!log.state.blobs().needs(blob.id));
    }

    #[test]
    fn an_attempt_that_was_replaced_stores_nothing() {
        let mut log = Log::new();
        log.submit(&spec(1, 0), Some(A));
        let lost = log.token(1);
        let cause = ReleaseCause::NodeLost { started: true };
        log.say(Command::Release { task: TASK, replaces: lost, cause });
        store(&mut log, lost, step(0, "late"));
        let (cause, replaces) = (AssignCause::Placed, FencingToken(0));
        log.say(Command::Assign { task: TASK, to: B, cause, replaces });
        store(&mut log, lost, step(0, "later"));
        assert_eq!(stored(&log), []);
    }

    #[test]
    fn of_two_attempts_at_once_the_first_result_counts() {
        let mut log = Log::new();
        log.submit(&spec(1, 0), Some(A));
        let main = log.token(1);
        log.say(Command::Assign { task: TASK, to: B, cause: AssignCause::Copied, replaces: main });
        let copy = log.state.live()[&TASK].copy.map(|copy| copy.token).unwrap();
        store(&mut log, copy, step(0, "copy"));
        store(&mut log, main, step(0, "main"));
        store(&mut log, main, step(1, "main"));
        assert_eq!(stored(&log), [(0, "copy".into()), (1, "main".into())]);
    }
}
