//! Workflows that charge, fail, and send an alert in their handler. An operator resumes each by force.
//!
//! Without force the resume must be refused. With it, the charge keeps its result (G20).

use super::actions::Action;
use super::attempts::{AGAIN, Next};
use super::workflows::final_failure;
use super::{Broken, HoursSim};
use crate::driver::AttemptId;
use crate::work::value;
use hustings_core::ids::TaskId;
use hustings_core::state::command::{Report, TaskSpec};
use hustings_core::state::journal_command::WorkflowChange;
use hustings_core::state::journal_command::{Entry, EntryState, Key};
use hustings_core::state::retries::{Plan, RetryRequest};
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

    pub(super) fn next_of_alerting(&mut self, id @ (task, token): AttemptId) -> Next {
        let Some(spec) = self.live_spec(id) else { return Next::End(Report::Stopped) };
        let Some(journal) = self.workflow_journal(&spec) else { return Next::begin_workflow() };
        let first = spec.journal();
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
            Next::Write(step(CHARGE), AGAIN)
        } else if first != task {
            self.run.forced_resumes += 1;
            Next::End(Report::Value(value(token)))
        } else if journal.get(ALERT).is_none() {
            let handler_calls = vec![ALERT];
            let change = WorkflowChange { has_compensated: true, handler_calls, ..step(ALERT) };
            Next::Write(change, AGAIN)
        } else {
            self.plan_in_about(REACTION, Action::Resume { task });
            Next::End(final_failure())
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
