//! Runs schedules. The leader proposes each run when it is due, and the log decides.
//!
//! `every` uses the clock of the log. `cron` uses the wall clock, which is read before each run and at least once a
//! minute. If the wall clock is set back, nothing runs twice. If it is set forward, the skipped runs count as missed.

use super::Extensions;
use super::calendar::{Plan, TimeZones};
use crate::MonotonicTime;
use crate::ids::{TaskId, Term};
use crate::outbox::Outbox;
use crate::record::{Record, RecordKind};
use crate::registry::Registry;
use crate::scheduler::nodes::Workers;
use crate::scheduler::{LogClock, Scheduler, Step, View};
use crate::state::ClusterState;
use crate::state::command::{Command, Function, TaskSpec};
use crate::state::schedules::{CatchUp, Fire, Overlap, Pace, Schedule, Scheduled};
use crate::task::CALLS_LEVEL;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Longest time between two checks of the schedules and readings of the wall clock.
const LOOK_AGAIN: Duration = Duration::from_mins(1);
/// When to check a schedule again that no node declares, or for which the queue has no space.
const HELD_UP: Duration = Duration::from_secs(1);
/// A run that is later than this counts as missed.
const GRACE_MS: u64 = 60_000;
/// With `catch_up="all"`, a run that is later than this waits for the one before, whatever `overlap` says.
const LATE_MS: u64 = 1_000;

/// The leader's data about schedules that is not in the log.
#[derive(Debug, Default)]
pub(crate) struct Schedules {
    pub(crate) time_zones: TimeZones,
    plans: BTreeMap<String, (Arc<Schedule>, Plan)>,
    /// `due_ms` of the runs that are proposed but not committed.
    proposed: BTreeMap<String, u64>,
    /// Runs whose end a missed run waits for.
    awaited: BTreeSet<TaskId>,
    /// When to check again.
    next: Option<MonotonicTime>,
    /// What the history says of each schedule.
    told: BTreeMap<String, Told>,
    /// The last value of `ClusterState::schedule_changes`, and whether a node has declared schedules since.
    seen: u64,
    declared: bool,
    /// Whether some schedule uses the wall clock, and its last reading.
    has_cron: bool,
    wall: Option<(MonotonicTime, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Told {
    paused: bool,
    skipped: u64,
}

impl Told {
    fn of(scheduled: &Scheduled) -> Self {
        Told { paused: scheduled.paused, skipped: scheduled.skipped }
    }
}

#[derive(Clone, Debug)]
pub enum ScheduleChange {
    /// Add or change a schedule.
    Put(Schedule, Vec<Arc<Function>>),
    Remove(String),
    /// True: pause; false: resume.
    Pause(String, bool),
    /// Run the schedule now, under this task id.
    Run(String, TaskId),
}

#[derive(Clone, Debug)]
pub struct ScheduleRow {
    pub scheduled: Scheduled,
    /// Milliseconds since 1970.
    pub next_ms: u64,
    /// The schedule waits, because no connected node declares it.
    pub undeclared: bool,
    /// The wall clock was set back, and the schedule leaves out the times that had come before.
    pub is_ahead: bool,
    /// Milliseconds since 1970; 0: never.
    pub last_ms: u64,
}

impl Schedules {
    /// What a new leader finds is no news.
    pub(crate) fn take_over(&mut self, state: &ClusterState) {
        let told = state.schedules().iter().map(|(name, s)| (name.clone(), Told::of(s)));
        self.told = told.collect();
    }

    pub(crate) fn on_finished(&mut self, task: TaskId) {
        if self.awaited.remove(&task) {
            self.next = Some(MonotonicTime(0));
        }
    }

    pub(crate) fn next(&self) -> Option<MonotonicTime> {
        self.next
    }

    /// A node has sent its declarations. They are compared with the log only if schedules exist.
    pub(crate) fn on_registry(&mut self, state: &ClusterState, registry: &Registry) {
        self.declared |= !(registry.schedules().is_empty() && state.schedules().is_empty());
    }

    pub(crate) fn wants_wall(&self, now: MonotonicTime) -> bool {
        self.has_cron && self.next.is_some_and(|next| next <= now)
    }

    pub(crate) fn see_wall(&mut self, now: MonotonicTime, wall_ms: u64) {
        self.wall = Some((now, wall_ms));
    }

    pub(crate) fn wall_now(&self, now: MonotonicTime, log_clock: &LogClock) -> u64 {
        match self.wall {
            Some((read, wall_ms)) => wall_ms + now.since(read).as_millis() as u64,
            None => log_clock.wall_ms(now),
        }
    }

    /// The current time of the clock that the schedule uses.
    fn clock_of(&self, now: MonotonicTime, log_clock: &LogClock, pace: &Pace) -> u64 {
        match pace {
            Pace::Every(_) => log_clock.log_ms(now),
            Pace::Cron { .. } => self.wall_now(now, log_clock),
        }
    }

    /// Proposes the runs that are due, if the queue `has_room`.
    pub(crate) fn check(&mut self, view: View<'_>, term: Term, has_room: bool, out: &mut Outbox) {
        let View { now, state, workers, log_clock } = view;
        let is_said = self.declared;
        if is_said {
            self.declared = false;
            self.compare_declared(view, out);
        }
        let is_new = self.seen != state.schedule_changes();
        if is_new {
            self.record_changes(term, state, out);
        }
        if state.schedules().is_empty() {
            self.next = None;
            return;
        }
        let is_due = self.next.is_none_or(|next| next <= now);
        if !is_due && !is_new && !is_said {
            return;
        }
        if is_new {
            self.seen = state.schedule_changes();
            self.plans.retain(|name, _| state.schedules().contains_key(name));
            self.proposed.retain(|name, _| state.schedules().contains_key(name));
        }
        self.has_cron = false;
        let (mut next, mut commands) = (now.after(LOOK_AGAIN), Vec::new());
        for (name, scheduled) in state.schedules().iter().filter(|(_, s)| !s.paused) {
            let pace = &scheduled.schedule.pace;
            self.has_cron |= matches!(pace, Pace::Cron { .. });
            let clock_ms = self.clock_of(now, log_clock, pace);
            if scheduled.due_ms > clock_ms {
                let left = Duration::from_millis(scheduled.due_ms - clock_ms);
                next = next.min(now.after(left));
            } else if self.proposed.get(name) == Some(&scheduled.due_ms) {
                // A run is proposed already, and the log will decide.
            } else if !Self::is_declared(workers, scheduled) || !has_room {
                next = next.min(now.after(HELD_UP));
            } else if let Some(fire) = self.turn(log_clock, name, scheduled, clock_ms) {
                if let Some(last) = self.awaited_run(view, scheduled, &fire) {
                    self.awaited.insert(last);
                    next = next.min(now.after(HELD_UP));
                    continue;
                }
                self.proposed.insert(name.clone(), scheduled.due_ms);
                commands.push(Command::FireSchedule(fire));
            }
        }
        self.next = Some(next);
        out.propose(commands);
    }

    /// The unfinished run that a missed one must wait for, so that `catch_up="all"` makes each.
    fn awaited_run(
        &self,
        View { now, state, log_clock, .. }: View<'_>,
        scheduled: &Scheduled,
        fire: &Fire,
    ) -> Option<TaskId> {
        let schedule = &scheduled.schedule;
        let last = scheduled.last_run.filter(|task| state.live().contains_key(task))?;
        let late_ms = self.clock_of(now, log_clock, &schedule.pace).saturating_sub(fire.due_ms);
        let age_ms = log_clock.log_ms(now).saturating_sub(scheduled.last_ms);
        // A run counts as missed if its due time precedes the creation of the last run.
        let is_missed = late_ms > age_ms || late_ms > LATE_MS;
        let waits = match schedule.overlap {
            Overlap::Skip => true,
            Overlap::Allow => false,
            // Each run has as much time as it would have had.
            Overlap::Replace => age_ms < fire.next_ms - fire.due_ms,
        };
        (schedule.catch_up == CatchUp::All && is_missed && waits).then_some(last)
    }

    /// Adds to the history which schedules changed, and which left out runs.
    fn record_changes(&mut self, term: Term, state: &ClusterState, out: &mut Outbox) {
        let mut record = |kind, value: u64, detail: String| {
            let record = Record::new(kind).term(term).value(value as f64).detail(detail);
            out.record(record);
        };
        let told = &mut self.told;
        for (name, scheduled) in state.schedules() {
            let now = Told::of(scheduled);
            let Some(last) = told.get_mut(name) else {
                told.insert(name.clone(), now);
                record(RecordKind::ScheduleChanged, 0, format!("{name}: added"));
                continue;
            };
            let before = std::mem::replace(last, now);
            if before.paused != now.paused {
                let how = if now.paused { "paused" } else { "resumed" };
                record(RecordKind::ScheduleChanged, 0, format!("{name}: {how}"));
            }
            if before.skipped < now.skipped {
                let count = now.skipped - before.skipped;
                record(RecordKind::ScheduleSkipped, count, name.clone());
            }
        }
        told.retain(|name, _| {
            let stays = state.schedules().contains_key(name);
            if !stays {
                record(RecordKind::ScheduleChanged, 0, format!("{name}: removed"));
            }
            stays
        });
    }

    /// Decides whether a due schedule runs or is skipped, and when it is due next.
    fn turn(
        &mut self,
        log_clock: &LogClock,
        name: &str,
        scheduled: &Scheduled,
        now_ms: u64,
    ) -> Option<Fire> {
        let (schedule, due_ms) = (&scheduled.schedule, scheduled.due_ms);
        let known = self.plans.get(name).is_some_and(|(of, _)| of.pace == schedule.pace);
        if !known {
            let plan = Plan::new(&schedule.pace, self.time_zones).ok()?;
            self.plans.insert(name.to_owned(), (schedule.clone(), plan));
        }
        let (_, plan) = self.plans.get(name)?;
        let latest_ms = plan.latest(due_ms, now_ms);
        let (after_ms, run) = match schedule.catch_up {
            CatchUp::All => (due_ms, true),
            CatchUp::Once => (latest_ms, true),
            CatchUp::Never => (latest_ms, now_ms - latest_ms.min(now_ms) <= GRACE_MS),
        };
        // A pattern that never occurs again gets a time in the far future.
        let next_ms = plan.next(due_ms, after_ms).unwrap_or(u64::MAX);
        let scheduled_for_ms = match schedule.pace {
            Pace::Every(_) => log_clock.on_the_wall(after_ms),
            Pace::Cron { .. } => after_ms,
        };
        Some(Fire { name: name.to_owned(), due_ms, next_ms, run, by_hand: None, scheduled_for_ms })
    }

    /// True if a client created the schedule, or a connected node declares it.
    fn is_declared(workers: &Workers, scheduled: &Scheduled) -> bool {
        let schedule = &scheduled.schedule;
        let says = |registry: &Arc<Registry>| {
            registry.schedules().iter().any(|declared| declared.name == schedule.name)
        };
        schedule.declared_ms == 0
            || workers.values().any(|w| w.open && w.registry.as_ref().is_some_and(says))
    }

    /// Compares the schedules that nodes declare with the log. Writes the newest declaration of each, and removes those
    /// that newer code no longer declares.
    fn compare_declared(
        &self,
        View { now, state, workers, log_clock }: View<'_>,
        out: &mut Outbox,
    ) {
        let mut newest: BTreeMap<&str, &Arc<Schedule>> = BTreeMap::new();
        let registries = || workers.values().filter_map(|w| w.registry.as_deref());
        for schedule in registries().flat_map(Registry::schedules) {
            let known = newest.entry(&schedule.name).or_insert(schedule);
            if known.declared_ms < schedule.declared_ms {
                *known = schedule;
            }
        }
        let mut commands = Vec::new();
        for (name, schedule) in &newest {
            let known = state.schedules().get(*name).map(|known| known.schedule.declared_ms);
            if known.is_none_or(|known_ms| known_ms < schedule.declared_ms)
                && let Some(due_ms) = self.first_due(now, log_clock, &schedule.pace)
            {
                let has_stored_rules = state.level() < CALLS_LEVEL;
                let task = Arc::new(TaskSpec { has_stored_rules, ..(*schedule.task).clone() });
                let schedule = Arc::new(Schedule { task, ..Schedule::clone(schedule) });
                commands.push(Command::PutSchedule { schedule, due_ms });
            }
        }
        for (name, Scheduled { schedule, .. }) in state.schedules() {
            let function = &schedule.task.function.name;
            // Earlier releases did not store the module, but the default name of a function begins with it.
            let prefix = function.rsplit_once('.').map_or("", |(module, _)| module);
            let module = if schedule.module.is_empty() { prefix } else { &schedule.module };
            let has_code = |registry: &&Registry| {
                registry.functions().contains_key(function) || registry.modules().contains(module)
            };
            let known_ms = registries().filter(has_code).map(Registry::declared_ms).max();
            let is_over = (1..known_ms.unwrap_or(0)).contains(&schedule.declared_ms);
            if is_over && !newest.contains_key(name.as_str()) {
                commands.push(Command::DropSchedule { name: name.clone() });
            }
        }
        out.propose(commands);
    }

    /// The first run of a schedule that is created now.
    pub(crate) fn first_due(
        &self,
        now: MonotonicTime,
        log_clock: &LogClock,
        pace: &Pace,
    ) -> Option<u64> {
        let clock_ms = self.clock_of(now, log_clock, pace);
        Plan::new(pace, self.time_zones).ok()?.next(clock_ms, clock_ms)
    }
}

impl Scheduler {
    /// The schedule of this name; all for an empty one.
    pub fn schedule_rows(&self, state: &ClusterState, name: &str) -> Vec<ScheduleRow> {
        let Scheduler { workers, log_clock, extensions: Extensions { schedules, .. }, .. } = self;
        let row = |scheduled: &Scheduled| {
            let due_ms = scheduled.due_ms;
            let next_ms = match scheduled.schedule.pace {
                Pace::Every(_) => log_clock.on_the_wall(due_ms),
                Pace::Cron { .. } => due_ms,
            };
            let last = (scheduled.last_ms > 0).then_some(scheduled.last_ms);
            // The clocks of two leaders may differ a little.
            let soon = schedules.wall.map(|(read, _)| read.after(Duration::from_millis(GRACE_MS)));
            let first_ms = soon
                .and_then(|soon| schedules.first_due(soon, log_clock, &scheduled.schedule.pace));
            ScheduleRow {
                is_ahead: !scheduled.paused && first_ms.is_some_and(|first_ms| first_ms < due_ms),
                next_ms,
                undeclared: !Schedules::is_declared(workers, scheduled),
                last_ms: last.map_or(0, |ms| log_clock.on_the_wall(ms)),
                scheduled: scheduled.clone(),
            }
        };
        match name {
            "" => state.schedules().values().map(row).collect(),
            name => state.schedules().get(name).into_iter().map(row).collect(),
        }
    }

    pub(crate) fn has_room_for_runs(&self, state: &ClusterState) -> bool {
        let (tasks, bytes) = self.proposals.unfinished(state);
        tasks < self.options.config.limits.queued_tasks
            && bytes < self.options.config.limits.queued_bytes
    }

    pub(crate) fn check_schedules(&mut self, step: &mut Step) {
        let has_room = self.has_room_for_runs(step.state);
        let Scheduler { workers, log_clock, extensions, .. } = self;
        let view = View { now: step.now, state: step.state, workers, log_clock };
        extensions.schedules.check(view, self.term, has_room, step.out);
    }
}
