//! Attempts. A plain one takes virtual time, and ends. That of a task with a journal runs a [`Program`], which makes
//! one request to the leader after the other.

use super::actions::Input;
use super::workflows::Replay;
use super::workload::function;
use super::{Broken, HoursSim, resumes, rounds, strict_workflows, workflows, workload};
use crate::driver::AttemptId;
use crate::work::{raised, value};
use hustings_core::ids::SessionId;
use hustings_core::messages::{Assignment, Event, FromClient};
use hustings_core::state::command::{Report, TaskSpec};
use hustings_core::state::journal_command::WorkflowChange;
use hustings_core::state::journal_command::{Entry, JournalChange};
use std::sync::Arc;
use std::time::Duration;

/// The session of the attempts that submit children.
pub(super) const SESSION: SessionId = SessionId(2);
/// Time between two requests of an attempt, and until one is repeated.
pub(super) const NEXT: Duration = Duration::from_millis(30);
pub(super) const AGAIN: Duration = Duration::from_secs(5);

/// The code of a task with a journal, and how far its attempt is.
#[derive(Debug)]
pub(crate) enum Program {
    Replay(Replay),
    Workflow(strict_workflows::Attempt),
    Alerting,
    Round,
}

/// What a program does next. It then waits for the given time.
pub(super) enum Next {
    Pause(Duration),
    Store(Entry, Duration),
    Write(WorkflowChange, Duration),
    Submit(Box<TaskSpec>, Duration),
    End(Report),
    EndAfter(Report, Duration),
}

impl Next {
    pub(super) fn begin_workflow() -> Self {
        let change = WorkflowChange { begin: Some(Default::default()), ..Default::default() };
        Next::Write(change, AGAIN)
    }
}

impl HoursSim {
    /// An attempt begins. It takes virtual time, then returns, raises, or its runner dies.
    pub(super) fn begin(&mut self, machine: usize, assignment: &Assignment) {
        let (spec, attempt) = (&assignment.spec, (assignment.spec.id, assignment.token));
        self.run.attempts += 1;
        if let Some(problem) = self.inputs.start(spec.id) {
            self.find(Broken::BeforeInputs, problem);
        }
        if let Some(program) = self.begin_program(spec) {
            return self.tell(machine, Duration::ZERO, Input::Continue(attempt, program));
        }
        if self.begin_for_deploys(machine, assignment) || self.begin_request(machine, assignment) {
            return;
        }
        let took = self.about(workload::mean_of(&spec.payload));
        let report = match self.rng.below(100) {
            0..6 => raised(assignment.token),
            6..9 => Report::Crashed("simulated".to_owned()),
            _ => Report::Value(value(assignment.token)),
        };
        self.end_in(machine, took, attempt, report);
    }

    pub(super) fn end_in(&mut self, machine: usize, time: Duration, id: AttemptId, report: Report) {
        self.tell(machine, time, Input::AttemptEnded(id, report));
    }

    /// The task of an attempt, unless the log has replaced or ended that attempt.
    pub(super) fn live_spec(&self, (task, token): AttemptId) -> Option<Arc<TaskSpec>> {
        let live = self.cluster.state().live().get(&task)?;
        (live.token() == token).then(|| live.spec.clone())
    }

    fn begin_program(&mut self, spec: &TaskSpec) -> Option<Program> {
        match &*spec.payload {
            workflows::PAYLOAD if !spec.is_cleanup() => Some(Program::Replay(Replay::default())),
            payload if payload.starts_with(strict_workflows::PAYLOAD) && !spec.is_cleanup() => {
                Some(self.begin_workflow(spec.id))
            }
            resumes::PAYLOAD => Some(Program::Alerting),
            payload if payload.starts_with(rounds::PAYLOAD) => Some(self.begin_round(spec.id)),
            _ => None,
        }
    }

    /// The attempt makes its next request, or ends. It waits while its machine reaches no leader.
    pub(super) fn continue_attempt(&mut self, machine: usize, id: AttemptId, mut program: Program) {
        let Some(leader) = self.serving_leader().filter(|it| self.are_linked(*it, machine)) else {
            return self.tell(machine, AGAIN, Input::Continue(id, program));
        };
        let next = match &mut program {
            Program::Replay(replay) => self.next_of_replay(leader, id, replay),
            Program::Workflow(attempt) => self.next_of_workflow(id, attempt),
            Program::Alerting => self.next_of_alerting(id),
            Program::Round => self.next_of_round(id),
        };
        let pause = match next {
            Next::End(report) => return self.end_in(machine, NEXT, id, report),
            Next::EndAfter(report, time) => return self.end_in(machine, NEXT + time, id, report),
            Next::Pause(pause) => pause,
            Next::Store(entry, pause) => {
                self.write(leader, id.0, JournalChange::Store(id.1, entry));
                pause
            }
            Next::Write(change, pause) => {
                self.write(leader, id.0, JournalChange::Workflow(id.1, change));
                pause
            }
            Next::Submit(child, pause) => {
                let (functions, tasks) = (vec![function()], vec![Arc::from(child)]);
                let message = FromClient::Submit { functions, tasks };
                let event = Event::FromClient { session: SESSION, message };
                self.tell(leader, Duration::ZERO, Input::Asked(event));
                pause
            }
        };
        self.tell(machine, pause, Input::Continue(id, program));
    }
}
