//! The workload: schedules of every kind, workflows, and graphs of tasks that wait for each other.

use super::actions::{Action, Input};
use super::strict_workflows;
use super::{Broken, EPOCH_MS, HoursSim, clients, sweeps, workflows};
use crate::driver::id_of;
use hustings_core::ids::{SessionId, TaskId};
use hustings_core::messages::{Event, FromClient, Refusal, ToClient};
use hustings_core::scheduler::extensions::schedules::ScheduleChange;
use hustings_core::state::command::{Command, Function, FunctionSource, TaskSpec};
use hustings_core::state::schedules::{CatchUp, Overlap, Schedule};
use hustings_core::task::{CachedCall, Input as Awaited, KeyParts, Limit};
use hustings_core::task::{DedupKey, OnDuplicate};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const SESSION: SessionId = SessionId(1);
const RESEND: Duration = Duration::from_secs(10);
/// How long a leader must have been there before nothing may be overdue.
const STEADY: Duration = Duration::from_secs(90);
/// One in so many looks of the operator pauses the function.
const PAUSES_ONE_IN: usize = 60;
/// Half of the tasks have this timeout. None reaches it, but it decides where they may run.
const TIMEOUT_MS: u64 = 20 * 60_000;
/// Mean time of a task that no schedule made.
const SHORT: Duration = Duration::from_secs(3);

/// Key, how many at once, and how many thousandths start in a second. Half of the tasks have such a limit.
const LIMITS: &[(&str, u32, u64)] = &[("alone", 1, 0), ("pairs", 2, 0), ("slowly", 0, 1_000)];

/// Name, `every` in seconds or `cron`, rules, and the mean time of a run in seconds.
type Wanted = (&'static str, Result<u64, &'static str>, CatchUp, Overlap, u64);

/// The last two are rare enough for a sparse [`Pace`](super::pace::Pace).
const SCHEDULES: &[Wanted] = &[
    ("each minute", Ok(60), CatchUp::Once, Overlap::Skip, 25),
    ("each 95 s, all", Ok(95), CatchUp::All, Overlap::Allow, 5),
    ("each 5 min, never", Ok(300), CatchUp::Never, Overlap::Replace, 200),
    ("each 2 h", Ok(7_200), CatchUp::Once, Overlap::Replace, 1_200),
    ("every fifth minute", Err("*/5 * * * *"), CatchUp::Never, Overlap::Skip, 120),
    ("every tenth minute", Err("*/10 * * * *"), CatchUp::Once, Overlap::Allow, 5),
    ("each hour", Err("17 * * * *"), CatchUp::All, Overlap::Skip, 600),
    ("each day", Err("30 4 * * *"), CatchUp::All, Overlap::Allow, 60),
];

/// The mean time of a task, by its arguments.
pub(crate) fn mean_of(payload: &[u8]) -> Duration {
    let known = SCHEDULES.iter().find(|wanted| wanted.0.as_bytes() == payload);
    known.map_or(SHORT, |wanted| Duration::from_secs(wanted.4))
}

#[derive(Default)]
pub(crate) struct Workload {
    /// Submitted, and not known to be accepted.
    open: BTreeMap<TaskId, Arc<TaskSpec>>,
    /// The last tasks, for later ones to wait for.
    recent: Vec<TaskId>,
    paused: BTreeSet<&'static str>,
    closed: bool,
    /// Number of the last id.
    numbered: u16,
    /// Something will be sent again.
    resends: bool,
}

impl Workload {
    pub(crate) fn on_accepted(&mut self, tasks: &[TaskId]) {
        for task in tasks {
            self.open.remove(task);
        }
    }

    pub(crate) fn is_open(&self, task: TaskId) -> bool {
        self.open.contains_key(&task)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed
    }

    /// No more orders and schedules.
    pub(crate) fn close(&mut self) {
        self.closed = true;
    }
}

pub(super) fn function() -> Arc<Function> {
    let source = FunctionSource::Reference("simulated:work".to_owned());
    Arc::new(Function::new("work".to_owned(), source))
}

fn schedule(&(name, pace, catch_up, overlap, _): &Wanted) -> Schedule {
    let pace = pace.map(|seconds| seconds * 1_000);
    crate::timetable::schedule_of(function().to_ref(), &(name, pace, catch_up, overlap))
}

impl HoursSim {
    pub(super) fn new_id(&mut self) -> TaskId {
        let ms = u128::from(EPOCH_MS + self.cluster.elapsed().as_millis() as u64);
        // Ids of one millisecond keep their order, so that inputs come before what waits for them.
        self.workload.numbered = (self.workload.numbered + 1) % (1 << 12);
        let number = u128::from(self.workload.numbered);
        let random = u128::from(self.rng.draw() >> 2);
        TaskId((ms << 80) | (7 << 76) | (number << 64) | (2 << 62) | random)
    }

    /// Now and then the operator pauses the function until the next look.
    fn pause_or_resume(&mut self, leader: usize) {
        let is_paused = !self.cluster.state().paused().is_empty();
        if is_paused || (!self.workload.closed && self.once_in(PAUSES_ONE_IN)) {
            let command =
                Command::PauseFunction { name: function().name.clone(), paused: !is_paused };
            self.send(leader, Input::Write(command));
        }
    }

    /// A new task that nothing waits for and nobody cancels.
    pub(super) fn add_task(&mut self, complete: impl FnOnce(TaskSpec) -> TaskSpec) -> TaskId {
        let id = self.new_id();
        self.inputs.expect(id, &[]);
        self.workload
            .open
            .insert(id, Arc::new(complete(TaskSpec::new(id, SESSION, function().to_ref()))));
        id
    }

    /// A new task that waits for `inputs`.
    fn new_task(&mut self, inputs: &[TaskId]) -> TaskId {
        let id = self.new_id();
        self.inputs.expect(id, inputs);
        let only_order = self.once_in(3);
        let awaited = |(at, task): (usize, &TaskId)| Awaited {
            position: if only_order { 0 } else { at as u32 + 1 },
            ..Awaited::of(*task)
        };
        let limit = LIMITS.get(self.rng.below(2 * LIMITS.len()));
        let limit = limit.map(|(key, concurrent, per_second)| {
            let (concurrent, per_second) = (*concurrent, *per_second);
            Arc::new(Limit { key: (*key).into(), concurrent, per_second })
        });
        if let Some(limit) = &limit {
            self.limits.expect(id, limit);
        }
        let spec = TaskSpec {
            limit,
            payload: self.rng.draw().to_be_bytes().to_vec().into(),
            retries: self.rng.below(2) as u32,
            backoff_ms: 500,
            timeout_ms: if id.0.is_multiple_of(2) { TIMEOUT_MS } else { 0 },
            inputs: inputs.iter().enumerate().map(awaited).collect(),
            ..TaskSpec::new(id, SESSION, function().to_ref())
        };
        self.workload.open.insert(id, Arc::new(spec));
        self.workload.recent.push(id);
        if self.once_in(25) {
            self.plan_in_about(SHORT * 2, Action::Cancel { task: id });
        }
        id
    }

    /// A new workflow, which gets its signal at any time, and may be cancelled.
    fn new_workflow(&mut self) {
        let task = self.new_task(&[]);
        let is_strict = self.once_in(2);
        let (payload, names): (_, &[_]) = match is_strict {
            true => (strict_workflows::PAYLOAD, &strict_workflows::SIGNALS),
            false => (workflows::PAYLOAD, &[workflows::SIGNAL]),
        };
        if let Some(spec) = self.workload.open.get_mut(&task).map(Arc::make_mut) {
            let key = DedupKey { key: task.to_string(), on_duplicate: OnDuplicate::Join };
            (spec.payload, spec.dedup_key) = (payload.into(), is_strict.then(|| key.into()));
        }
        let cancel = self.once_in(5).then_some(Action::Cancel { task });
        for action in cancel.into_iter().chain([Action::Signal { task, names }]) {
            let after = self.rng.below(workflows::LONGEST.as_secs() as usize) as u64;
            self.cluster.plan(Duration::from_secs(after), action);
        }
    }

    /// A cached call. Its argument is one of a few, which change every hour.
    fn new_cached_call(&mut self) {
        let task = self.new_task(&[]);
        let argument = self.cluster.elapsed().as_secs() / 3_600 + self.rng.below(3) as u64;
        self.sweeps.expect(task, argument);
        if let Some(spec) = self.workload.open.get_mut(&task).map(Arc::make_mut) {
            let parts =
                vec![KeyParts { subject: argument % 2, digests: argument.to_string().into() }];
            let call = CachedCall { digest: u128::from(argument) + 1, parts, ..Default::default() };
            (spec.session, spec.cache, spec.reserves_outcome) =
                (sweeps::SESSION, Some(call.into()), true);
        }
    }

    /// The script ends. Its next run makes some of its calls again, and holds the others.
    pub(super) fn rerun(&mut self) {
        let Some(leader) = self.leader() else { return };
        let (session, message) = (sweeps::SESSION, FromClient::Closed);
        self.tell(leader, Duration::ZERO, Input::Asked(Event::FromClient { session, message }));
        let accepted = self.cluster.state().counters().accepted;
        self.sweeps.accepted = accepted;
        (0..2).for_each(|_| self.new_cached_call());
        self.submit_until_accepted();
        let (tasks, latency) = (self.sweeps.unfinished(), self.latency());
        self.tell(leader, latency, Input::Write(Command::Hold { tasks, accepted }));
    }

    /// Now and then the held calls continue, as when a script asks for one by its id.
    fn end_holds(&mut self, leader: usize) {
        let (mut tasks, live) = (self.sweeps.unfinished(), self.cluster.state().live());
        tasks.retain(|task| live.get(task).is_some_and(|live| live.is_held));
        if !tasks.is_empty() && self.once_in(10) {
            self.tell(leader, Duration::ZERO, Input::Write(Command::EndHold { tasks }));
        }
    }

    /// A client wants a graph: one task, some that wait for it, and one that waits for these.
    pub(super) fn order(&mut self) {
        if self.workload.closed {
            return;
        }
        self.plan_in_about(self.pace.orders, Action::Order);
        let old = self.workload.recent.get(self.rng.below(40)).copied();
        let old: Vec<TaskId> = old.filter(|_| self.once_in(4)).into_iter().collect();
        let root = self.new_task(&old);
        let width = self.rng.below(4);
        let middle: Vec<TaskId> = (0..width).map(|_| self.new_task(&[root])).collect();
        if !middle.is_empty() {
            self.new_task(&middle);
        }
        if self.once_in(4) {
            self.new_workflow();
        }
        if self.once_in(3) {
            self.order_requests();
        }
        if self.once_in(20) {
            (0..6).for_each(|_| self.new_cached_call());
            self.cluster.plan(SHORT / 3, Action::Rerun);
        }
        if self.once_in(20) {
            self.new_alerting_workflow();
        }
        self.order_for_deploys();
        let excess = self.workload.recent.len().saturating_sub(20);
        self.workload.recent.drain(..excess);
        self.submit_until_accepted();
    }

    pub(super) fn submit_task(&mut self, spec: Arc<TaskSpec>) {
        self.workload.open.insert(spec.id, spec);
        self.submit_until_accepted();
    }

    pub(super) fn submit_until_accepted(&mut self) {
        self.submit_open();
        if !std::mem::replace(&mut self.workload.resends, true) {
            self.cluster.plan(RESEND, Action::Resend);
        }
    }

    pub(super) fn ask(&mut self, event: Event) {
        if let Some(leader) = self.leader() {
            self.send(leader, Input::Asked(event));
        }
    }

    fn submit_open(&mut self) {
        let tasks = self.workload.open.values().cloned().collect();
        let message = FromClient::Submit { functions: vec![function()], tasks };
        self.ask(Event::FromClient { session: SESSION, message });
    }

    /// The leader on machine `at` answers a client.
    pub(super) fn on_answer(&mut self, at: usize, session: SessionId, message: ToClient) {
        match message {
            ToClient::Accepted(tasks) => self.workload.on_accepted(&tasks),
            ToClient::Rejected { task, refusal } => self.on_refused(task, &refusal),
            // Nobody waits for the runs of schedules.
            ToClient::Outcomes(_) if session == SessionId::default() => {}
            ToClient::Outcomes(_) if session == sweeps::SESSION => {}
            ToClient::Outcomes(_) if clients::forgets(session) => {}
            ToClient::Outcomes(outcomes) => {
                let message =
                    FromClient::Acknowledge(outcomes.iter().map(|one| one.task).collect());
                let event = Event::FromClient { session, message };
                self.tell(at, Duration::from_secs(1), Input::Asked(event));
            }
            // A resume is answered under the id of the failed task.
            ToClient::Joined { existing, .. } => self.workload.on_accepted(&[existing]),
            // These tasks report no progress and are not followed.
            ToClient::Progress { .. }
            | ToClient::Unknown(_)
            | ToClient::FollowInstead { .. }
            | ToClient::Recall(_)
            | ToClient::Diagnosis(_) => {}
        }
    }

    pub(super) fn resend(&mut self) {
        self.workload.resends = !self.workload.open.is_empty();
        if self.workload.resends {
            self.submit_open();
            self.cluster.plan(RESEND, Action::Resend);
        }
    }

    fn on_refused(&mut self, task: TaskId, refusal: &Refusal) {
        match refusal {
            Refusal::NotLeader
            | Refusal::Unknown
            | Refusal::Gathering
            | Refusal::QueueFull { .. } => return,
            // What it waits for was refused, or ended too long ago. An outcome may be gone before it is asked for.
            Refusal::UnknownInput { .. } | Refusal::IdExpired | Refusal::OutcomeDropped => {}
            Refusal::Duplicate { detail, .. } if detail.contains("other arguments") => {}
            other => self.find(Broken::Lost, format!("{task} is refused: {other:?}")),
        }
        self.workload.open.remove(&task);
    }

    pub(super) fn cancel(&mut self, task: TaskId) {
        if let Some(leader) = self.leader().filter(|_| self.once_in(4)) {
            // An operator requeues it first.
            let commands = self.cluster.state().live().get(&task).map(|live| live.requeue());
            for command in commands.into_iter().flatten() {
                self.tell(leader, Duration::ZERO, Input::Write(command));
            }
            return self.cluster.plan(Duration::from_secs(20), Action::Cancel { task });
        }
        let kill = self.once_in(2);
        self.ask(Event::CancelAsked { request: self.cluster.now.0, tasks: vec![task], kill });
    }

    /// An operator sees to it that all schedules are there, and now and then changes one.
    pub(super) fn operate(&mut self) {
        self.cluster.plan(self.pace.looks, Action::Operate);
        let Some(leader) = self.serving_leader() else {
            return;
        };
        let (node, now) = (self.node(leader), self.cluster.now);
        let (log_ms, wall_ms) = (node.engine.scheduler().log_ms(now), node.process.wall_ms(now));
        if now.since(self.steady_since) > STEADY
            && let Some((kind, problem)) = self.schedules.be_steady(log_ms, wall_ms)
        {
            self.find(kind, problem);
        }
        self.pause_or_resume(leader);
        self.end_holds(leader);
        let mut changes = Vec::new();
        let schedules = &SCHEDULES[self.pace.skipped_schedules..];
        for wanted in schedules {
            let name = wanted.0;
            let paused = self.cluster.state().schedules().get(name).map(|known| known.paused);
            let is_paused = self.workload.paused.contains(name);
            changes.extend(match (paused, self.workload.closed) {
                (None, false) => Some(ScheduleChange::Put(schedule(wanted), vec![function()])),
                (Some(_), true) => Some(ScheduleChange::Remove(name.to_owned())),
                (Some(paused), false) if paused != is_paused => {
                    Some(ScheduleChange::Pause(name.to_owned(), is_paused))
                }
                _ => None,
            });
        }
        let name = schedules[self.rng.below(schedules.len())].0;
        match self.rng.below(600) {
            _ if self.workload.closed || !changes.is_empty() => {}
            0..=3 => drop(self.workload.paused.insert(name)),
            4 => changes.push(ScheduleChange::Remove(name.to_owned())),
            5..=7 => changes.push(ScheduleChange::Run(name.to_owned(), self.new_id())),
            8..=57 => self.workload.paused.clear(),
            _ => {}
        }
        self.change_schedules(leader, changes);
    }

    pub(super) fn change_schedules(&mut self, leader: usize, changes: Vec<ScheduleChange>) {
        self.renew_lease(leader);
        for change in changes {
            // A refused change is left out, as by a client that gives up.
            let _ = self.cluster.change_schedule(id_of(leader), change);
        }
        self.react(leader);
    }

    /// Nothing is left to do.
    pub(super) fn is_drained(&self) -> bool {
        let state = self.cluster.state();
        self.workload.open.is_empty() && state.live().is_empty() && state.schedules().is_empty()
    }

    /// Some of what is left, for a report.
    pub(super) fn left(&self) -> String {
        let live = self.cluster.state().live();
        let some =
            live.iter().map(|(task, live)| (task.to_string(), live.holder, live.is_blocked()));
        let some: Vec<_> = some.take(3).collect();
        format!("{} not accepted, {} live: {some:?}", self.workload.open.len(), live.len())
    }
}
