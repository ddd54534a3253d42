//! Workflows. Each attempt replays [`SCRIPT`], as a runner does. Some find code that does not fit, and some are
//! cancelled during their step.

use super::actions::Action;
use super::attempts::{AGAIN, Next, Program};
use super::workflows::{child_of, suspended};
use super::{Broken, HoursSim, deploys};
use crate::driver::AttemptId;
use crate::invariants::g20_journals::Journals;
use crate::work::value;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::state::command::{Report, TaskSpec};
use hustings_core::state::journal::Journal;
use hustings_core::state::journal_command::WorkflowChange;
use hustings_core::state::journal_command::{Entry, EntryState, Key, NEVER_MS};
use hustings_core::task::Timing;
use std::time::Duration;

/// The arguments of the first round. Those of the second begin alike.
pub(super) const PAYLOAD: &[u8] = b"strict";
const SECOND_ROUND: &[u8] = b"strict, again";
/// They are sent in this order. The first round takes one, and the second round the other.
pub(super) const SIGNALS: [&str; 2] = ["add", "checkout"];
const STEP_TAKES: Duration = Duration::from_secs(20);
pub(super) const STEP: Key = Key(1 << 127);

#[derive(Clone, Copy)]
enum Call {
    Step,
    Child,
    /// A wait for the first of both signals.
    Either,
    NextRound,
}

const SCRIPT: [Call; 4] = [Call::Step, Call::Child, Call::Either, Call::NextRound];

/// An attempt of a workflow.
#[derive(Debug)]
pub(crate) struct Attempt {
    /// False if its replay differs from the journal.
    fits: bool,
    /// The order that the journal had when this attempt asked to begin the step.
    began_at: Option<u32>,
    /// Its requests after its cancellation.
    sent_late: u32,
}

impl HoursSim {
    pub(super) fn begin_workflow(&mut self, task: TaskId) -> Program {
        let attempt = Attempt { fits: !self.once_in(10), began_at: None, sent_late: 0 };
        if self.once_in(20) {
            self.cluster.plan(STEP_TAKES / 2, Action::Cancel { task });
        }
        Program::Workflow(attempt)
    }

    /// The journal of a workflow, once it has begun.
    pub(super) fn workflow_journal(&self, spec: &TaskSpec) -> Option<Journal> {
        self.cluster.state().journal_of(spec).filter(|it| it.workflow().is_some()).cloned()
    }

    /// A worker kills an attempt.
    pub(super) fn check_kill(&mut self, task: TaskId, token: FencingToken) {
        if self.cluster.state().finishing(task, token).is_some() {
            self.find(
                Broken::AgainstJournal,
                format!("a step of {task} is killed within its grace"),
            );
        }
    }

    pub(super) fn next_of_workflow(&mut self, id: AttemptId, attempt: &mut Attempt) -> Next {
        if self.once_in(150) {
            return Next::End(Report::Crashed("simulated".to_owned()));
        }
        let ((task, token), state) = (id, self.cluster.state());
        let Some(spec) = self.live_spec(id) else {
            let finishing = state.finishing(task, token).filter(|_| attempt.began_at.is_some());
            let next = finishing.and_then(|journal| step(journal, token, attempt));
            attempt.sent_late += 1;
            if let Some(problem) = Journals::finish_step(task, attempt.sent_late) {
                self.find(Broken::AgainstJournal, problem);
            }
            return next.unwrap_or(Next::End(Report::Stopped));
        };
        let Some(journal) = self.workflow_journal(&spec) else { return Next::begin_workflow() };
        if !attempt.fits {
            let change = WorkflowChange { difference: "other code".to_owned(), ..change(&journal) };
            return journal
                .difference()
                .map_or(Next::Write(change, AGAIN), |_| Next::End(suspended()));
        }
        if let Some(round) = deploys::argument(&spec, deploys::ORDER) {
            let next = self.next_of_order(&spec, round, &journal);
            return next.unwrap_or_else(|| Next::End(Report::Value(value(token))));
        }
        let found = journal.get(STEP).and_then(|entry| entry.state.value());
        let round = usize::from(spec.payload == SECOND_ROUND);
        let taken = journal
            .entries_from(STEP)
            .find(|entry| matches!(entry.state, EntryState::Signalled(_)));
        let overtaken = taken
            .filter(|entry| entry.name != SIGNALS[round])
            .map(|_| format!("a signal for {task} has overtaken another"));
        if let Some(problem) = self.journals.step(task, STEP, found).or(overtaken) {
            self.find(Broken::AgainstJournal, problem);
        }
        let next = SCRIPT.iter().find_map(|call| match (call, round) {
            (Call::Step, _) => step(&journal, token, attempt),
            (Call::Child, 0) => {
                let timing = Timing { delay_ms: 60_000, ..Timing::default() };
                let child = TaskSpec { timing, ..child_of(task, 0) };
                let entry = Entry::new(Key(child.id.0), "child", EntryState::Child);
                submit(&journal, child).or_else(|| wait(&journal, vec![entry]))
            }
            (Call::Either, _) => {
                let state = EntryState::Waiting { until_ms: NEVER_MS };
                let entry =
                    |(at, name): (u128, &str)| Entry::new(Key(STEP.0 + at), name, state.clone());
                wait(&journal, (1..).zip(SIGNALS.into_iter().rev()).map(entry).collect())
            }
            (Call::NextRound, 0) => {
                let (payload, dedup_key) = (SECOND_ROUND.into(), spec.dedup_key.clone());
                let round = TaskSpec { payload, dedup_key, workflow: true, ..child_of(task, 1) };
                submit(&journal, round)
            }
            (Call::Child | Call::NextRound, _) => None,
        });
        next.unwrap_or_else(|| Next::End(Report::Value(value(token))))
    }
}

pub(super) fn change(journal: &Journal) -> WorkflowChange {
    WorkflowChange { seen: journal.next_order(), ..Default::default() }
}

fn step(journal: &Journal, token: FencingToken, attempt: &mut Attempt) -> Option<Next> {
    let (state, pause) = match journal.get(STEP) {
        Some(entry) if entry.state.is_step() => return None,
        Some(entry) if attempt.began_at == Some(entry.order) => {
            (EntryState::Returned(value(token)), AGAIN)
        }
        _ => {
            attempt.began_at = Some(journal.next_order());
            (EntryState::Running, STEP_TAKES)
        }
    };
    Some(Next::Write(
        WorkflowChange { entries: vec![Entry::new(STEP, "step", state)], ..change(journal) },
        pause,
    ))
}

pub(super) fn submit(journal: &Journal, child: TaskSpec) -> Option<Next> {
    journal.child(Key(child.id.0)).is_none().then(|| Next::Submit(Box::new(child), AGAIN))
}

/// Waits for the first of these calls.
pub(super) fn wait(journal: &Journal, mut entries: Vec<Entry>) -> Option<Next> {
    if entries
        .iter()
        .any(|entry| journal.get(entry.key).is_some_and(|known| known.state != entry.state))
    {
        return None;
    }
    if journal.open().next().is_some() {
        return Some(Next::End(suspended()));
    }
    let awaited = entries.iter().map(|entry| entry.key).collect();
    entries.retain(|entry| journal.get(entry.key).is_none());
    Some(Next::Write(WorkflowChange { entries, awaited, ..change(journal) }, AGAIN))
}
