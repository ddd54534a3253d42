//! Rolling deploys and rollbacks, the work that they must not harm, and its promises (G32 and G33).
//!
//! - A refusal counts as a failure only if each version that the leader knows has refused the call. A call that no
//!   version takes must end like any other, before the cluster is drained.
//! - The retry of a step runs its failed child again, with the same identity. G20 covers a child that has succeeded.
//! - A signal with its sender's id is received once, although it is repeated in each later round.

use super::actions::Action;
use super::attempts::{AGAIN, Next};
use super::strict_workflows::{STEP, change, submit, wait};
use super::workflows::{child_of, final_failure, next_round_of};
use super::workload::function;
use super::{Broken, HoursSim};
use crate::driver::id_of;
use crate::work::value;
use hustings_core::MonotonicTime;
use hustings_core::ids::{FencingToken, NodeId, TaskId};
use hustings_core::messages::{Assignment, Change};
use hustings_core::registry::{Project, Registry};
use hustings_core::state::command::Command;
use hustings_core::state::journal::Journal;
use hustings_core::state::journal_command::WorkflowChange;
use hustings_core::state::journal_command::{
    Entry, EntryState, JournalChange, Key, NEVER_MS, Signal,
};
use hustings_core::task::{DedupKey, Failure, OnDuplicate, Outcome, Report, TaskSpec};
use std::collections::BTreeMap;
use std::time::Duration;

/// The arguments of a call, before a byte with one bit for each version that takes it.
pub(super) const CALL: &[u8] = b"versioned";
/// The arguments of a workflow, before a byte with its round. `strict_workflows.rs` runs its attempts.
pub(super) const ORDER: &[u8] = b"strict order";
const CHILD: &[u8] = b"child of a step";
/// Each deploy has a new version, which takes the same calls as that of so many deploys before.
const VERSIONS: u64 = 3;
/// Mean time between the restarts of two machines.
const NEXT_MACHINE: Duration = Duration::from_mins(3);
/// Mean time of a restart, and of an attempt.
const TAKES: Duration = Duration::from_secs(3);
const STEP_ATTEMPTS: u32 = 3;
/// A step has submitted its child so often to a leader with a majority, when that child must have run again.
const MAX_SUBMISSIONS: u32 = 20;
/// A round knows all signals of the one before, so only the third one needs the ids of their sender.
const LAST_ROUND: u8 = 2;
const SIGNAL: &str = "paid";
const REPEAT: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(super) struct Deploys {
    /// The version with which each machine starts next, from 0.
    installed: BTreeMap<usize, u64>,
    /// The version that is being deployed, and the one before.
    target: u64,
    former: u64,
    /// For each unfinished call, one bit for each version that has refused it, and the end of the last refusal.
    refused: BTreeMap<TaskId, (u8, MonotonicTime)>,
    /// When each member was admitted last.
    admitted: BTreeMap<NodeId, MonotonicTime>,
    /// By the workflow.
    steps: BTreeMap<TaskId, Step>,
}

/// A step and its child.
#[derive(Default)]
struct Step {
    /// Submissions since the step has failed last.
    sent: u32,
    first: Option<TaskId>,
    /// The unfinished run of the child.
    running: Option<TaskId>,
    /// The failures of the step when the latest run was submitted.
    failures: u32,
    has_succeeded: bool,
}

impl Deploys {
    /// Gives a machine the target. Returns false if it had that version.
    pub(super) fn install(&mut self, machine: usize) -> bool {
        self.installed.insert(machine, self.target).unwrap_or(0) != self.target
    }

    pub(super) fn registry(&self, machine: usize) -> Registry {
        let code_version = 1 + self.installed.get(&machine).copied().unwrap_or(0);
        let function = function();
        Registry::new([(function.name.clone(), function.hash)].into(), true)
            .with_project(Project { code_version, ..Project::default() })
    }
}

fn bit_of(registry: &Registry) -> u8 {
    1 << ((registry.project().code_version - 1) % VERSIONS)
}

/// The byte after `prefix` in the arguments.
pub(super) fn argument(spec: &TaskSpec, prefix: &[u8]) -> Option<u8> {
    spec.payload.strip_prefix(prefix)?.first().copied()
}

impl HoursSim {
    /// Installs the target on a machine. One that has a fault keeps its code until its next start.
    pub(super) fn deploy(&mut self, machine: usize) {
        // The versions stay mixed while the cluster is drained.
        if self.cluster.now >= self.end {
            return;
        }
        let Deploys { target, former, .. } = self.deploys;
        let is_new = self.deploys.install(machine) && !self.pace.keeps_process(machine);
        if is_new && self.is_able(machine) && self.node(machine).side() == 0 {
            *self.run.faults.entry("deploys").or_default() += 1;
            self.kill(machine);
            self.plan_in_about(TAKES, Action::Repair { machine });
            self.reconsider();
        }
        let (next, machine, pause) = if self.once_in(15) {
            (former, 0, NEXT_MACHINE)
        } else if machine + 1 < self.permanent {
            (target, machine + 1, NEXT_MACHINE)
        } else {
            (target + 1, 0, self.pace.deploys)
        };
        if next != target {
            (self.deploys.target, self.deploys.former) = (next, target);
        }
        self.plan_in_about(pause, Action::Deploy { machine });
    }

    /// Adds a call, and now and then a workflow, to the tasks that the client submits.
    pub(super) fn order_for_deploys(&mut self) {
        let payload = [CALL, &[self.rng.below(1 << VERSIONS) as u8]].concat().into();
        let retries = self.rng.below(2) as u32;
        self.add_task(|spec| TaskSpec { payload, retries, backoff_ms: 500, ..spec });
        if self.once_in(8) {
            let task = self.add_task(|spec| {
                let key = DedupKey { key: spec.id.to_string(), on_duplicate: OnDuplicate::Join };
                let payload = [ORDER, &[0]].concat().into();
                TaskSpec { payload, dedup_key: Some(key.into()), ..spec }
            });
            self.cluster.plan(AGAIN, Action::RepeatSignals { task });
        }
    }

    /// Begins an attempt of a call or of a step's child. Returns false for any other.
    pub(super) fn begin_for_deploys(
        &mut self,
        machine: usize,
        Assignment { spec, token, .. }: &Assignment,
    ) -> bool {
        let own = self.node(machine).process.registry.as_ref().map_or(0, bit_of);
        let report = match argument(spec, CALL) {
            Some(takers) if takers & own == 0 => {
                self.run.refusals += 1;
                self.deploys.refused.entry(spec.id).or_default().0 |= own;
                let type_name = "TypeError".to_owned();
                Report::Failure(Failure { type_name, is_refusal: true, ..Failure::default() })
            }
            None if spec.payload != CHILD => return false,
            None if self.once_in(2) => final_failure(),
            _ => Report::Value(value(*token)),
        };
        let took = self.about(TAKES);
        if let Some((_, ended)) = self.deploys.refused.get_mut(&spec.id) {
            *ended = self.cluster.now.after(took);
        }
        self.end_in(machine, took, (spec.id, *token), report);
        true
    }

    /// Checks the last `count` proposals of a leader. The log cannot tell which versions it knew.
    pub(super) fn check_refusals(&mut self, at: usize, count: usize) {
        let proposals = self.cluster.proposals(id_of(at)).iter().rev().take(count);
        let failed = |command: &Command| match command {
            Command::Complete { task, token, report: Report::Failure(_), .. } => {
                Some((*task, *token))
            }
            _ => None,
        };
        for (task, token) in
            Vec::from_iter(proposals.flat_map(|it| &it.batch.commands).filter_map(failed))
        {
            let live = self.cluster.state_of(id_of(at)).live().get(&task);
            let counts = live.is_some_and(|live| live.attempt_of(token).is_some());
            let Some((refused, ended)) = self.deploys.refused.get(&task).filter(|_| counts) else {
                continue;
            };
            // A decision may wait for earlier entries, and one of these may admit a member.
            let is_newer = |node| self.deploys.admitted.get(&node).is_some_and(|at| at >= ended);
            let untried = self.node(at).engine.scheduler().workers().values().find(|worker| {
                !worker.lost
                    && !is_newer(worker.member.id)
                    && worker.registry.as_ref().is_none_or(|it| bit_of(it) & refused == 0)
            });
            if let Some(node) = untried.map(|worker| worker.member.id) {
                let problem = format!("a refusal of {task} counts before {node}'s code has had it");
                self.find(Broken::AgainstRule, problem);
            }
        }
    }

    /// Reads the changes of the next entry.
    pub(super) fn read_for_deploys(&mut self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Submitted { spec } if spec.payload == CHILD => {
                    let Some(parent) = &spec.parent else { continue };
                    let step = self.deploys.steps.entry(parent.task).or_default();
                    self.run.children_again += u64::from(step.first.is_some());
                    (step.running, step.failures) = (Some(spec.id), parent.step_failures);
                    if *step.first.get_or_insert(spec.id) != spec.lineage().first {
                        let problem = format!("the child of {} has a new identity", parent.task);
                        self.find(Broken::AgainstJournal, problem);
                    }
                }
                Change::Admitted { member } => {
                    self.deploys.admitted.insert(member.id, self.cluster.now);
                }
                Change::Finished { finished, .. } => {
                    self.deploys.refused.remove(&finished.task);
                    self.deploys.steps.remove(&finished.task);
                    let mut steps = self.deploys.steps.values_mut();
                    if let Some(step) = steps.find(|step| step.running == Some(finished.task)) {
                        step.running = None;
                        step.has_succeeded = matches!(finished.outcome, Outcome::Value(_));
                    }
                }
                _ => {}
            }
        }
    }

    /// The next request of a workflow. Its first round has a step, and each takes the signal with its number.
    pub(super) fn next_of_order(
        &mut self,
        spec: &TaskSpec,
        round: u8,
        journal: &Journal,
    ) -> Option<Next> {
        if round == 0
            && let Some(next) = self.next_of_step(spec.id, journal)
        {
            return Some(next);
        }
        let key = Key(STEP.0 + u128::from(STEP_ATTEMPTS));
        let waiting = Entry::new(key, SIGNAL, EntryState::Waiting { until_ms: NEVER_MS });
        if let Some(next) = wait(journal, vec![waiting]) {
            return Some(next);
        }
        // No later signal has been sent yet, so an unread one is a repetition too.
        let own = EntryState::Signalled(value(FencingToken(round.into())));
        if journal.get(key)?.state != own || !journal.unread_signals().is_empty() {
            self.find(Broken::AgainstJournal, format!("{} receives a signal again", spec.id));
        }
        if round == LAST_ROUND {
            self.run.last_rounds += 1;
            return None;
        }
        let (payload, dedup_key) = ([ORDER, &[round + 1]].concat().into(), spec.dedup_key.clone());
        submit(journal, TaskSpec { payload, dedup_key, workflow: true, ..next_round_of(spec.id) })
    }

    /// Each attempt of the step submits the child, and fails when that has ended, in whichever way.
    fn next_of_step(&mut self, task: TaskId, journal: &Journal) -> Option<Next> {
        let key = |failures: u32| Key(STEP.0 + u128::from(failures));
        let failures = (0..STEP_ATTEMPTS).find(|failures| journal.get(key(*failures)).is_none())?;
        let step = self.deploys.steps.entry(task).or_default();
        let has_ended = step.first.is_some() && step.running.is_none();
        if has_ended && step.sent > 0 && (step.has_succeeded || step.failures == failures) {
            step.sent = 0;
            let raised = EntryState::Raised(value(FencingToken(0)));
            let entries = vec![Entry::new(key(failures), "step", raised)];
            return Some(Next::Write(WorkflowChange { entries, ..change(journal) }, AGAIN));
        }
        step.sent = if has_ended { step.sent + 1 } else { 1 };
        if step.sent == MAX_SUBMISSIONS {
            let problem = format!("the failed child of {task} does not run again with its step");
            self.find(Broken::AgainstJournal, problem);
            return Some(Next::End(final_failure()));
        }
        let mut child = TaskSpec { payload: CHILD.into(), ..child_of(task, 0) };
        child.parent.iter_mut().for_each(|parent| parent.step_failures = failures);
        Some(Next::Submit(Box::new(child), AGAIN))
    }

    /// A sender that never hears an answer sends the signals of all rounds so far, until the last one has ended.
    pub(super) fn repeat_signals(&mut self, task: TaskId) {
        let state = self.cluster.state();
        let receiver = state.receiver_of(task, SIGNAL);
        let round = state.live().get(&receiver).and_then(|live| argument(&live.spec, ORDER));
        if let Some((leader, round)) = self.leader().zip(round) {
            for number in 0..=round {
                let (id, content) =
                    (Key(1 + u128::from(number)), value(FencingToken(number.into())));
                let signal = Signal { has_own_id: true, ..Signal::new(id, SIGNAL, content) };
                self.write(leader, receiver, JournalChange::Signal(signal));
            }
        }
        if round.is_some() || self.workload.is_open(task) {
            self.plan_in_about(REPEAT, Action::RepeatSignals { task });
        }
    }
}
