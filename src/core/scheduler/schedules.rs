//! Runs schedules. The leader proposes each run when it is due, and the log decides.
//!
//! `every` uses the clock of the log. `cron` uses the wall clock, which is read before each run and at least once a
//! minute. If the wall clock is set back, nothing runs twice. If it is set forward, the skipped runs count as missed.

use super::Scheduler;
use super::calendar::Plan;
use super::intake::without_unused_code;
use crate::MonotonicTime;
use crate::feature::Feature;
use crate::ids::{FunctionHash, TaskId};
use crate::messages::{Effect, Refusal};
use crate::outbox::Outbox;
use crate::record::{Record, RecordKind};
use crate::registry::Registry;
use crate::state::ClusterState;
use crate::state::command::{Command, Function, FunctionRef, TaskSpec};
use crate::state::notes::Note;
use crate::state::schedules::{CatchUp, Fire, MAX_SCHEDULES, Overlap, Pace, Schedule, Scheduled};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Longest time between two checks of the schedules and readings of the wall clock.
const LOOK_AGAIN: Duration = Duration::from_secs(60);
/// When to check a schedule again that no node declares, or for which the queue has no space.
const HELD_UP: Duration = Duration::from_secs(1);
/// A run that is later than this counts as missed.
const GRACE_MS: u64 = 60_000;
/// With `catch_up="all"`, a run that is later than this waits for the one before, whatever `overlap` says.
const LATE_MS: u64 = 1_000;

/// The leader's data about schedules that is not in the log.
#[derive(Debug, Default)]
pub(super) struct Schedules {
    plans: BTreeMap<String, (Arc<Schedule>, Plan)>,
    /// `due_ms` of the runs that are proposed but not committed.
    proposed: BTreeMap<String, u64>,
    /// Runs whose end a missed run waits for.
    awaited: BTreeSet<TaskId>,
    /// When to check again.
    pub(super) next: Option<MonotonicTime>,
    /// What the history says of each schedule.
    told: BTreeMap<String, Told>,
    /// The last value of `ClusterState::schedule_changes`, and whether a node has declared schedules since.
    seen: u64,
    pub(super) declared: bool,
    /// Whether some schedule uses the wall clock, and its last reading.
    has_cron: bool,
    wall: Option<(MonotonicTime, u64)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Told {
    paused: bool,
    skipped: u64,
}

impl Schedules {
    /// What a new leader finds is no news.
    pub(super) fn taken_over(state: &ClusterState) -> Self {
        let told = state.schedules().iter().map(|(name, s)| (name.clone(), Told::of(s)));
        Schedules { told: told.collect(), ..Schedules::default() }
    }

    pub(super) fn on_finished(&mut self, task: TaskId) {
        if self.awaited.remove(&task) {
            self.next = Some(MonotonicTime(0));
        }
    }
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

impl Scheduler {
    /// True if [`Scheduler::see_wall`] must be called.
    pub(crate) fn wants_wall(&self, now: MonotonicTime) -> bool {
        let is_due = self.schedules.next.is_some_and(|next| next <= now);
        self.leading && ((self.schedules.has_cron && is_due) || self.next_load_record <= now)
    }

    /// Notes a reading of the wall clock, in milliseconds since 1970.
    pub(crate) fn see_wall(&mut self, now: MonotonicTime, wall_ms: u64, out: &mut Outbox) {
        self.schedules.wall = Some((now, wall_ms));
        if let Some(offset_ms) = self.log_clock.see_wall(now, wall_ms) {
            out.propose([Command::Note(Note::WallOffset(offset_ms))]);
        }
    }

    fn wall_now(&self, now: MonotonicTime) -> u64 {
        match self.schedules.wall {
            Some((read, wall_ms)) => wall_ms + now.since(read).as_millis() as u64,
            None => self.log_clock.wall_ms(now),
        }
    }

    /// The current time of the clock that the schedule uses.
    fn clock_of(&self, now: MonotonicTime, pace: &Pace) -> u64 {
        match pace {
            Pace::Every(_) => self.log_clock.log_ms(now),
            Pace::Cron { .. } => self.wall_now(now),
        }
    }

    /// Proposes the runs that are due.
    pub(super) fn check_schedules(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        out: &mut Outbox,
    ) {
        let is_said = self.schedules.declared && state.supports(Feature::Schedules);
        if is_said {
            self.schedules.declared = false;
            self.compare_declared(now, state, out);
        }
        let is_new = self.schedules.seen != state.schedule_changes();
        if is_new {
            self.record_changes(state, out);
        }
        if state.schedules().is_empty() {
            self.schedules.next = None;
            return;
        }
        let is_due = self.schedules.next.is_none_or(|next| next <= now);
        if !is_due && !is_new && !is_said {
            return;
        }
        if is_new {
            self.schedules.seen = state.schedule_changes();
            self.schedules.plans.retain(|name, _| state.schedules().contains_key(name));
            self.schedules.proposed.retain(|name, _| state.schedules().contains_key(name));
        }
        self.schedules.has_cron = false;
        let (mut next, mut commands) = (now.after(LOOK_AGAIN), Vec::new());
        for (name, scheduled) in state.schedules().iter().filter(|(_, s)| !s.paused) {
            let pace = &scheduled.schedule.pace;
            self.schedules.has_cron |= matches!(pace, Pace::Cron { .. });
            let clock_ms = self.clock_of(now, pace);
            if scheduled.due_ms > clock_ms {
                let left = Duration::from_millis(scheduled.due_ms - clock_ms);
                next = next.min(now.after(left));
            } else if self.schedules.proposed.get(name) == Some(&scheduled.due_ms) {
                // A run is proposed already, and the log will decide.
            } else if !self.is_declared(scheduled) || !self.has_room(state) {
                next = next.min(now.after(HELD_UP));
            } else if let Some(mut fire) = self.turn(name, scheduled, clock_ms) {
                if let Some(last) = self.awaited_run(now, state, scheduled, &fire) {
                    self.schedules.awaited.insert(last);
                    next = next.min(now.after(HELD_UP));
                    continue;
                }
                if !state.has_journals() {
                    fire.scheduled_for_ms = 0;
                }
                self.schedules.proposed.insert(name.clone(), scheduled.due_ms);
                commands.push(Command::FireSchedule(fire));
            }
        }
        self.schedules.next = Some(next);
        if !commands.is_empty() {
            out.propose(commands);
        }
    }

    /// The unfinished run that a missed one must wait for, so that `catch_up="all"` makes each.
    fn awaited_run(
        &self,
        now: MonotonicTime,
        state: &ClusterState,
        scheduled: &Scheduled,
        fire: &Fire,
    ) -> Option<TaskId> {
        let schedule = &scheduled.schedule;
        let last = scheduled.last_run.filter(|task| state.live().contains_key(task))?;
        let late_ms = self.clock_of(now, &schedule.pace).saturating_sub(fire.due_ms);
        let age_ms = self.log_clock.log_ms(now).saturating_sub(scheduled.last_ms);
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
    fn record_changes(&mut self, state: &ClusterState, out: &mut Outbox) {
        let mut record = |kind, value: u64, detail: String| {
            let record = Record::new(kind).term(self.term).value(value as f64).detail(detail);
            out.push(Effect::Record(record));
        };
        let told = &mut self.schedules.told;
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
    fn turn(&mut self, name: &str, scheduled: &Scheduled, now_ms: u64) -> Option<Fire> {
        let (schedule, due_ms) = (&scheduled.schedule, scheduled.due_ms);
        let known = self.schedules.plans.get(name).is_some_and(|(of, _)| of.pace == schedule.pace);
        if !known {
            let plan = Plan::new(&schedule.pace, self.time_zones).ok()?;
            self.schedules.plans.insert(name.to_owned(), (schedule.clone(), plan));
        }
        let (_, plan) = self.schedules.plans.get(name)?;
        let latest_ms = plan.latest(due_ms, now_ms);
        let (after_ms, run) = match schedule.catch_up {
            CatchUp::All => (due_ms, true),
            CatchUp::Once => (latest_ms, true),
            CatchUp::Never => (latest_ms, now_ms - latest_ms.min(now_ms) <= GRACE_MS),
        };
        // A pattern that never occurs again gets a time in the far future.
        let next_ms = plan.next(due_ms, after_ms).unwrap_or(u64::MAX);
        let scheduled_for_ms = match schedule.pace {
            Pace::Every(_) => self.log_clock.on_the_wall(after_ms),
            Pace::Cron { .. } => after_ms,
        };
        Some(Fire { name: name.to_owned(), due_ms, next_ms, run, by_hand: None, scheduled_for_ms })
    }

    /// True if a client created the schedule, or a connected node declares it.
    fn is_declared(&self, scheduled: &Scheduled) -> bool {
        let schedule = &scheduled.schedule;
        let says = |registry: &Arc<Registry>| {
            registry.schedules().iter().any(|declared| declared.name == schedule.name)
        };
        schedule.declared_ms == 0
            || self.workers.values().any(|w| w.open && w.registry.as_ref().is_some_and(says))
    }

    fn has_room(&self, state: &ClusterState) -> bool {
        let limits = &self.config.limits;
        state.live().len() as u64 + self.in_flight < limits.queued_tasks
            && state.live_bytes() + self.in_flight_bytes < limits.queued_bytes
    }

    /// Compares the schedules that nodes declare with the log. Writes the newest declaration of each, and removes those
    /// that newer code no longer declares.
    fn compare_declared(&self, now: MonotonicTime, state: &ClusterState, out: &mut Outbox) {
        let mut newest: BTreeMap<&str, &Arc<Schedule>> = BTreeMap::new();
        let registries = || self.workers.values().filter_map(|w| w.registry.as_deref());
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
                && let Some(due_ms) = self.first_due(now, &schedule.pace)
            {
                commands.push(Command::PutSchedule { schedule: (*schedule).clone(), due_ms });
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
        if !commands.is_empty() {
            out.propose(commands);
        }
    }

    /// The first run of a schedule that is created now.
    fn first_due(&self, now: MonotonicTime, pace: &Pace) -> Option<u64> {
        let clock_ms = self.clock_of(now, pace);
        let plan = Plan::new(pace, self.time_zones).ok()?;
        match plan {
            Plan::Every(every) => Some(clock_ms + every),
            Plan::Cron(..) => plan.next(clock_ms, clock_ms),
        }
    }

    /// The commands for a change that a client asked for, or an error text.
    pub fn change_schedule(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        change: ScheduleChange,
    ) -> Result<Vec<Command>, String> {
        if !state.supports(Feature::Schedules) {
            return Err("schedules need feature level 2: all nodes must run this release".into());
        }
        let find = |name: &str| {
            state.schedules().get(name).ok_or_else(|| {
                let known = state.schedules().keys().map(String::as_str);
                format!("no schedule {name:?}{}", crate::config::did_you_mean(name, known))
            })
        };
        match change {
            ScheduleChange::Put(schedule, functions) => {
                schedule.check()?;
                Plan::new(&schedule.pace, self.time_zones)?;
                if schedule.task.has_blobs() && !state.lists_uploads() {
                    return Err("arguments of a schedule over limits.payload_bytes need feature level 3: all nodes \
                                must run this release"
                        .into());
                }
                if schedule.task.bundle.is_some() && !state.supports(Feature::Bundles) {
                    return Err(format!(
                        "code that travels with its tasks needs feature level {}",
                        Feature::Bundles.level()
                    ));
                }
                self.check_timeout(&schedule.task)
                    .map_err(|_| "its timeout is over limits.longest_timeout_s")?;
                if schedule.task.blobs().any(|blob| state.lacks(blob)) {
                    return Err("its large arguments are not stored; make the call again".into());
                }
                let known = state.schedules().get(&schedule.name);
                if known.is_some_and(|known| known.schedule.declared_ms > 0) {
                    let name = &schedule.name;
                    return Err(format!(
                        "schedule {name:?} is declared by the nodes' own code; change it there, or give name="
                    ));
                }
                if known.is_none() && state.schedules().len() >= MAX_SCHEDULES {
                    return Err(format!("there are {MAX_SCHEDULES} schedules; remove some first"));
                }
                let due_ms = self.first_due(now, &schedule.pace);
                let due_ms = due_ms.ok_or("cron: that time never comes")?;
                let (mut commands, hash) = self.bring(now, state, &functions, &schedule.task)?;
                let function = FunctionRef { name: schedule.task.function.name.clone(), hash };
                let task = Arc::new(TaskSpec { function, ..(*schedule.task).clone() });
                let task = without_unused_code(state, task);
                let schedule = Arc::new(Schedule { task, ..schedule });
                commands.push(Command::PutSchedule { schedule, due_ms });
                Ok(commands)
            }
            ScheduleChange::Remove(name) => {
                find(&name)?;
                Ok(vec![Command::DropSchedule { name }])
            }
            ScheduleChange::Pause(name, paused) => {
                let pace = &find(&name)?.schedule.pace;
                let due_ms = self.first_due(now, pace).unwrap_or(u64::MAX);
                Ok(vec![Command::PauseSchedule { name, paused, due_ms }])
            }
            ScheduleChange::Run(name, task) => {
                find(&name)?;
                let by_hand = Some(task);
                let scheduled_for_ms = if state.has_journals() { self.wall_now(now) } else { 0 };
                let fire =
                    Fire { name, due_ms: 0, next_ms: 0, run: true, by_hand, scheduled_for_ms };
                Ok(vec![Command::FireSchedule(fire)])
            }
        }
    }

    /// Registers the function of a schedule, and returns how its runs refer to it.
    fn bring(
        &mut self,
        now: MonotonicTime,
        state: &ClusterState,
        functions: &[Arc<Function>],
        task: &TaskSpec,
    ) -> Result<(Vec<Command>, FunctionHash), String> {
        let brought = self.brought(state, functions);
        let hash =
            self.bind(now, state, &brought, &task.function).map_err(|refusal| match refusal {
                Refusal::UnknownFunction { name, hint } => {
                    format!("no node knows a function {name:?}{hint}")
                }
                other => format!("function {:?}: {other:?}", task.function.name),
            })?;
        let kept = brought.into_iter().filter(|(known, _)| *known == hash);
        Ok((kept.map(|(_, function)| self.register(function)).collect(), hash))
    }

    pub fn schedule_rows(&self, state: &ClusterState) -> Vec<ScheduleRow> {
        let row = |scheduled: &Scheduled| {
            let due_ms = scheduled.due_ms;
            let next_ms = match scheduled.schedule.pace {
                Pace::Every(_) => self.log_clock.on_the_wall(due_ms),
                Pace::Cron { .. } => due_ms,
            };
            let last = (scheduled.last_ms > 0).then_some(scheduled.last_ms);
            // The clocks of two leaders may differ a little.
            let soon =
                self.schedules.wall.map(|(read, _)| read.after(Duration::from_millis(GRACE_MS)));
            let first_ms = soon.and_then(|soon| self.first_due(soon, &scheduled.schedule.pace));
            ScheduleRow {
                is_ahead: !scheduled.paused && first_ms.is_some_and(|first_ms| first_ms < due_ms),
                next_ms,
                undeclared: !self.is_declared(scheduled),
                last_ms: last.map_or(0, |ms| self.log_clock.on_the_wall(ms)),
                scheduled: scheduled.clone(),
            }
        };
        state.schedules().values().map(row).collect()
    }
}
