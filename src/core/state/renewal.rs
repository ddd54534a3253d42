//! Runs a call again under an id that the client chose. If its last task ended without a usable value, a new submission
//! gets an id derived from the old one. So all clients that submit the same id meet at the same new task. That is a
//! *renewal*.

use super::ClusterState;
use super::active::has_fingerprint;
use crate::ids::TaskId;
use crate::task::{GivenId, Lineage, Outcome, TaskSpec};
use std::sync::Arc;

/// How often one id can be run again while the cluster remembers it.
const MAX_RENEWALS: u64 = 10_000;

impl TaskSpec {
    /// The id in the client's submission.
    pub fn asked_as(&self) -> TaskId {
        self.given_id.as_ref().and_then(|given| given.renews).unwrap_or(self.id)
    }

    fn renewed_as(&self, id: TaskId) -> Self {
        let given = self.given_id.as_deref().cloned().unwrap_or_default();
        let given_id = Some(Box::new(GivenId { renews: Some(self.id), ..given }));
        TaskSpec { id, given_id, ..self.clone() }
    }
}

impl ClusterState {
    /// Returns the submission with the id of a later run, if its call runs under another id by now. This is decided
    /// when the log is applied, as the old task may end while the submission is on its way.
    pub(super) fn renewed(&self, spec: &Arc<TaskSpec>) -> Option<Arc<TaskSpec>> {
        spec.given_id.as_deref().filter(|given| given.renew)?;
        let is_over = |nth| self.is_over(nth_id(spec.id, nth), spec);
        let is_later_known = |nth| self.knows(nth_id(spec.id, nth + 1));
        let nth = (0..MAX_RENEWALS).find(|nth| !is_over(*nth) && !is_later_known(*nth));
        let id = nth_id(spec.id, nth.unwrap_or(MAX_RENEWALS));
        (id != spec.id).then(|| Arc::new(spec.renewed_as(id)))
    }

    /// Returns a child that runs again, with the journal of `before`, which ran its call last.
    pub(super) fn run_again(&self, spec: &TaskSpec, before: TaskId, restarts: bool) -> TaskSpec {
        let mut again = spec.renewed_as(derived_id(before, !self.applied));
        if let Some(failed) = self.failures.get(before) {
            again.workflow |= failed.spec.workflow;
            // An operator has judged only the failures that came before the forced resume.
            let parent = spec.parent.as_ref().and_then(|parent| self.live.get(&parent.task));
            let is_forced = parent.is_some_and(|it| {
                it.spec.lineage().is_forced && failed.done.finished_ms <= it.story.submitted_ms
            });
            let lineage = self.next_lineage(&failed.spec, again.id);
            again.lineage = Some(Box::new(Lineage { restarts, is_forced, ..lineage }));
        }
        again
    }

    /// True if the same call ran under `id` and left no value that is still kept.
    fn is_over(&self, id: TaskId, spec: &TaskSpec) -> bool {
        let id = self.joined_task(id);
        if self.live().contains_key(&id) {
            return false;
        }
        if let Some(done) = self.done(id) {
            return !matches!(done.finished.outcome, Outcome::Value(_));
        }
        match self.retention().fingerprint(id) {
            Some(known) => has_fingerprint(spec, known, self.level()),
            None if self.journals.has_child(id) => true,
            None => {
                let memory_ms = self.rules.map_or(u64::MAX, |rules| rules.id_memory_ms);
                let oldest_ms = self.clock_ms.saturating_sub(memory_ms);
                let is_old = id.time_ms().is_some_and(|made_ms| made_ms < oldest_ms);
                is_old || self.retention().may_be_forgotten(id)
            }
        }
    }
}

/// The id of the `nth` run after the first.
fn nth_id(first: TaskId, nth: u64) -> TaskId {
    if nth == 0 { first } else { derived_id(first, nth) }
}

/// An id that follows from another one and a number: a UUIDv8, which contains no time.
pub(super) fn derived_id(from: TaskId, number: u64) -> TaskId {
    let hash = xxhash_rust::xxh3::xxh3_128_with_seed(&from.0.to_be_bytes(), number);
    let (version, variant) = (0xf_u128 << 76, 0b11_u128 << 62);
    TaskId((hash & !version & !variant) | (8 << 76) | (0b10 << 62))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{FunctionHash, SessionId};
    use crate::state::command::{Batch, Command, Rules};
    use crate::task::FunctionRef;

    const ID: TaskId = TaskId(7);

    #[test]
    fn stable_digests_decide_only_if_both_calls_have_one() {
        let spec = |(call, stable)| {
            let given_id = Some(Box::new(GivenId { call, stable, ..GivenId::default() }));
            TaskSpec { given_id, ..(*submission(call)).clone() }
        };
        let joins = |stored, again| {
            let known = crate::state::active::fingerprint(&spec(stored));
            has_fingerprint(&spec(again), known, crate::state::levels::LATEST_LEVEL)
        };
        assert!(joins((1, 0), (1, 7)) && joins((1, 7), (1, 0)) && joins((1, 7), (2, 7)));
        assert!(!joins((1, 0), (2, 7)) && !joins((1, 7), (2, 0)) && !joins((1, 7), (1, 8)));
    }

    fn submission(call: u128) -> Arc<TaskSpec> {
        let function = FunctionRef::new("f".into(), FunctionHash(0));
        let given_id = Some(Box::new(GivenId { call, renew: true, ..GivenId::default() }));
        Arc::new(TaskSpec { given_id, ..TaskSpec::new(ID, SessionId::default(), function) })
    }

    fn apply(state: &mut ClusterState, command: Command) {
        let batch = Batch { at_ms: 1, commands: vec![command] };
        state.apply(state.applied() + 1, &batch);
    }

    #[test]
    fn an_id_runs_anew_only_once_its_task_has_ended_badly() {
        let mut state = ClusterState::default();
        let mut ids = vec![];
        for _ in 0..3 {
            for _ in 0..2 {
                apply(&mut state, Command::Submit { spec: submission(1), to: None });
                assert_eq!(state.live().len(), 1, "the second submission joins the first");
            }
            let (id, live) = state.live().iter().next().unwrap();
            assert_eq!(live.spec.asked_as(), ID);
            ids.push(*id);
            let cancel = Command::Cancel { task: *id };
            apply(&mut state, cancel);
        }
        assert_eq!(ids[0], ID);
        assert!(ids[1] != ID && ids[2] != ID && ids[1] != ids[2]);
        assert!(ids[1..].iter().all(|id| id.time_ms().is_none()));
    }

    #[test]
    fn an_old_id_that_nobody_knows_any_more_runs_anew() {
        let made_ms = 5_u128;
        let dated = TaskId((made_ms << 80) | (7 << 76) | (0b10 << 62));
        let spec = Arc::new(TaskSpec { id: dated, ..(*submission(1)).clone() });
        let rules = Rules { id_memory_ms: 10, ..Rules::default() };
        let mut state = ClusterState { rules: Some(rules), clock_ms: 15, ..Default::default() };
        assert!(state.renewed(&spec).is_none());
        state.clock_ms = 16;
        assert!(state.renewed(&spec).is_some());
    }
}
