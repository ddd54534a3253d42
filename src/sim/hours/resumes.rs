//! Workflows that charge, fail, and send an alert in their handler. An operator resumes each by force.
//!
//! Without force the resume must be refused. With it, the charge keeps its result (G20).

use super::actions::{Action, Input};
use super::workflows::{AGAIN, NEXT};
use super::{Broken, HoursSim};
use crate::work::value;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::state::command::{Failure, Report, TaskSpec};
use hustings_core::state::journal::entry::{Entry, EntryState, JournalChange, Key};
use hustings_core::state::journal::workflow_change::WorkflowChange;
use hustings_core::state::retries::{Plan, RetryRequest};
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

pub(super) const PAYLOAD: &[u8] = b"alerting";
const CHARGE: Key = Key(1 << 127);
const ALERT: Key = Key(CHARGE.0 + 1);
/// Mean time until the operator acts. Outcomes may expire sooner.
const REACTION: Duration = Duration::from_mins(15);

impl HoursSim {
    pub(super) fn new_alerting_workflow(&mut self) {
        self.add_task(|spec| TaskSpec { payload: PAYLOAD.into(), ..spec });
    }

    /// The attempt makes its next request, or ends.
    pub(super) fn continue_alerting(&mut self, machine: usize, task: TaskId, token: FencingToken) {
        if let Some(leader) = self.leader_for(machine) {
            match self.next_alerting(task, token) {
                Continue(change) => {
                    self.write(leader, task, JournalChange::Workflow(token, change))
                }
                Break(report) => {
                    return self.tell(machine, NEXT, Input::AttemptEnded((task, token), report));
                }
            }
        }
        self.tell(machine, AGAIN, Input::Alerting(task, token));
    }

    fn next_alerting(
        &mut self,
        task: TaskId,
        token: FencingToken,
    ) -> ControlFlow<Report, WorkflowChange> {
        let state = self.cluster.state();
        let Some(live) = state.live().get(&task).filter(|live| live.token() == token) else {
            return Break(Report::Stopped);
        };
        let (first, journal) = (live.spec.journal(), state.journal_of(&live.spec).cloned());
        let Some(journal) = journal.filter(|journal| journal.workflow().is_some()) else {
            return Continue(WorkflowChange {
                begin: Some(Default::default()),
                ..Default::default()
            });
        };
        let charged = journal.get(CHARGE).and_then(|entry| entry.state.value());
        if let Some(problem) = self.journals.step(first, CHARGE, charged) {
            self.find(Broken::AgainstJournal, problem);
        }
        let step = |key| WorkflowChange {
            entries: vec![Entry::new(key, "step", EntryState::Returned(value(token)))],
            seen: journal.next_order(),
            ..Default::default()
        };
        if charged.is_none() {
            Continue(step(CHARGE))
        } else if first != task {
            self.run.forced_resumes += 1;
            Break(Report::Value(value(token)))
        } else if journal.get(ALERT).is_none() {
            let handler_calls = vec![ALERT];
            Continue(WorkflowChange { has_compensated: true, handler_calls, ..step(ALERT) })
        } else {
            let at = self.cluster.now.after(self.about(REACTION));
            self.agenda.add(at, Action::Resume { task });
            Break(Report::Failure(Failure::final_error("TaskError", String::new())))
        }
    }

    pub(super) fn resume(&mut self, task: TaskId) {
        let state = self.cluster.state();
        let Some(failed) = state.failures().get(task) else { return };
        let [unforced, forced] = [false, true].map(|force| {
            let session = failed.spec.session;
            let request = RetryRequest { nonce: 1, session, resume: true, force, is_named: true };
            state.plan_retries(&[failed], request).pop()
        });
        if let Some((_, Plan::Submit(_))) = unforced {
            self.find(
                Broken::AgainstJournal,
                format!("{task} resumes after its handler, unforced"),
            );
        }
        if let Some((_, Plan::Submit(spec))) = forced {
            self.submit_task(spec);
        }
    }
}
