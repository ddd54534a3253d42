//! Schedules: tasks that run again and again, once for the whole cluster. One command creates a run and sets the next
//! time, so a change of leader neither repeats nor loses a run.
//!
//! Here a *run* is the task that a schedule creates when it *fires*. The *pace* is an interval or a cron pattern.

use super::ClusterState;
use super::command::{Outcome, TaskSpec};
use super::journal::cleanup_id;
use super::needs::check_word;
use crate::convert::Convert;
use crate::ids::{FencingToken, SessionId, TaskId};
use crate::messages::Change;
use crate::proto as pb;
use crate::task::Lineage;
use crate::values::table::Use;
use std::sync::Arc;

/// Schedules of one cluster.
pub const MAX_SCHEDULES: usize = 1_000;
/// Bounds of `every`, in milliseconds: one second and 366 days.
const MIN_EVERY_MS: u64 = 1_000;
const MAX_EVERY_MS: u64 = 366 * 24 * 3_600_000;
/// Bytes of a cron pattern or of the name of a time zone.
const MAX_PATTERN: usize = 256;
/// Placeholder id of the task in a schedule.
const PATTERN: TaskId = TaskId(1);

#[derive(Clone, Debug, PartialEq)]
pub struct Schedule {
    /// Unique in the cluster.
    pub name: String,
    /// The task to run. Each run gets its own id.
    pub task: Arc<TaskSpec>,
    pub pace: Pace,
    /// What happens to missed runs.
    pub catch_up: CatchUp,
    /// What happens if the last run is not finished.
    pub overlap: Overlap,
    /// When a node declared the schedule, in milliseconds since 1970; 0: a client created it.
    pub declared_ms: u64,
    /// The module whose code declares the schedule; empty: unknown.
    pub module: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Interval in milliseconds, by the clock of the log.
    Every(u64),
    /// Times by the wall clock.
    Cron {
        /// Standard cron pattern of five fields.
        pattern: String,
        /// IANA name; empty: UTC.
        timezone: String,
    },
}

/// What happens to runs that were missed because there was no leader or no node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CatchUp {
    /// One run for all missed ones.
    #[default]
    Once,
    /// One run for each missed one.
    All,
    Never,
}

/// What happens to a run that is due while the last one is not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overlap {
    /// The new run is skipped.
    #[default]
    Skip,
    /// Both run.
    Allow,
    /// The last run is cancelled.
    Replace,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Scheduled {
    pub schedule: Arc<Schedule>,
    /// Next run, by the clock of the log; for [`Pace::Cron`] by the wall clock.
    pub due_ms: u64,
    /// Paused by an operator.
    pub paused: bool,
    /// The last run.
    pub last_run: Option<TaskId>,
    /// Creation time of the last run, by the clock of the log; 0: never.
    pub last_ms: u64,
    pub runs: u64,
    /// Runs that were skipped, because they were missed or the last run was not finished.
    pub skipped: u64,
}

/// A schedule is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fire {
    pub name: String,
    /// The `due_ms` that the leader saw. If it has changed since, the command is ignored.
    pub due_ms: u64,
    /// The run after this one.
    pub next_ms: u64,
    /// False: skip this run.
    pub run: bool,
    /// Id of a run that a client asked for, independent of `due_ms`.
    pub by_hand: Option<TaskId>,
    /// The time that the run stands for, in milliseconds since 1970; 0 below feature level 4.
    pub scheduled_for_ms: u64,
}

record! {
    Schedule = pb::Schedule { name, declared_ms, module }
    write(it) {
        task: Some(pb::TaskSpec { task_id: "".into(), session_id: "".into(), ..it.task.write() }),
        catch_up: it.catch_up.write(),
        overlap: it.overlap.write();
        ..match it.pace.clone() {
            Pace::Every(every_ms) => pb::Schedule { every_ms, ..Default::default() },
            Pace::Cron { pattern: cron, timezone } => {
                pb::Schedule { cron, timezone, ..Default::default() }
            }
        }
    }
    read(it, keep) {
        task: {
            let task = it.task.ok_or("schedule.task: missing")?;
            let task = TaskSpec::read(pb::TaskSpec { task_id: PATTERN.write(), ..task }, keep)?;
            Arc::new(TaskSpec { session: SessionId::default(), lineage: None, ..task })
        },
        pace: match (it.every_ms, it.cron) {
            (0, pattern) if !pattern.is_empty() => Pace::Cron { pattern, timezone: it.timezone },
            (every_ms, pattern) if every_ms > 0 && pattern.is_empty() => Pace::Every(every_ms),
            _ => return Err("schedule: give either every_ms or cron".into()),
        },
        catch_up: Convert::read(it.catch_up, keep).unwrap_or(CatchUp::Once),
        overlap: Convert::read(it.overlap, keep).unwrap_or(Overlap::Skip)
    }
}
choice! { CatchUp = pb::CatchUp { All, Never; Unspecified as Once {} } }
choice! { Overlap = pb::Overlap { Allow, Replace; Unspecified as Skip {} } }

impl Schedule {
    /// Does not parse the cron pattern; the leader does that.
    pub fn check(&self) -> Result<(), String> {
        check_word("schedule.name", &self.name)?;
        match &self.pace {
            Pace::Every(ms) if !(MIN_EVERY_MS..=MAX_EVERY_MS).contains(ms) => {
                return Err(format!("every: {ms} ms; give 1 s to 366 days"));
            }
            Pace::Cron { pattern, timezone } if pattern.len().max(timezone.len()) > MAX_PATTERN => {
                return Err(format!("cron: longer than {MAX_PATTERN} bytes"));
            }
            Pace::Every(_) | Pace::Cron { .. } => {}
        }
        if !self.task.inputs.is_empty() {
            return Err("the runs of a schedule wait for no other tasks; leave out after=".into());
        }
        Ok(())
    }

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        super::active::spec_bytes(&self.task) as usize + self.name.len() + 96
    }
}

record! {
    Scheduled = pb::ScheduledTask { schedule, due_ms, paused, last_run, last_ms, runs, skipped }
}

record! {
    Fire = pb::FireSchedule { name, due_ms, next_ms, run, task_id as by_hand, scheduled_for_ms }
}

impl ClusterState {
    /// Adds or changes a schedule. If its pace stays the same, the next run does too.
    pub(super) fn put_schedule(&mut self, schedule: &Arc<Schedule>, due_ms: u64) {
        let known = self.schedules.get(&schedule.name);
        // The newest declaration wins, whatever order the nodes send theirs in.
        if known.is_some_and(|known| known.schedule.declared_ms > schedule.declared_ms)
            || (known.is_none() && self.schedules.len() >= MAX_SCHEDULES)
        {
            return;
        }
        let begun = Scheduled {
            schedule: schedule.clone(),
            due_ms,
            paused: false,
            last_run: None,
            last_ms: 0,
            runs: 0,
            skipped: 0,
        };
        let next = match known {
            None => begun,
            Some(known) => {
                let goes_on = known.schedule.pace == schedule.pace;
                let due_ms = if goes_on { known.due_ms } else { due_ms };
                Scheduled { schedule: schedule.clone(), due_ms, ..known.clone() }
            }
        };
        self.use_function(schedule.task.function.hash);
        schedule.task.blobs().for_each(|blob| self.hold_standing(blob));
        self.drop_schedule(&schedule.name);
        self.schedules.insert(schedule.name.clone(), next);
    }

    /// Removes a schedule. Its runs continue.
    pub(super) fn drop_schedule(&mut self, name: &str) {
        self.schedule_changes += 1;
        if let Some(scheduled) = self.schedules.remove(name) {
            self.leave_function(scheduled.schedule.task.function.hash);
            scheduled.schedule.task.blobs().for_each(|blob| self.blobs.release(blob, Use::Work));
        }
    }

    pub(super) fn pause_schedule(&mut self, name: &str, paused: bool, due_ms: u64) {
        self.schedule_changes += 1;
        if let Some(scheduled) = self.schedules.get_mut(name).filter(|s| s.paused != paused) {
            scheduled.paused = paused;
            if !paused {
                scheduled.due_ms = due_ms;
            }
        }
    }

    /// Sets the next time of a schedule and submits its run.
    pub(super) fn fire_schedule(
        &mut self,
        token: FencingToken,
        fire: &Fire,
        out: &mut Vec<Change>,
    ) {
        self.schedule_changes += 1;
        let Some(scheduled) = self.schedules.get_mut(&fire.name) else { return };
        let by_hand = fire.by_hand.is_some();
        if !by_hand && (scheduled.paused || scheduled.due_ms != fire.due_ms) {
            return;
        }
        if !by_hand {
            scheduled.due_ms = fire.next_ms;
        }
        let (schedule, last_run) = (scheduled.schedule.clone(), scheduled.last_run);
        let busy = last_run.filter(|task| self.live.contains_key(task));
        let is_left_out = !fire.run || (busy.is_some() && schedule.overlap == Overlap::Skip);
        if is_left_out && !by_hand {
            scheduled.skipped += 1;
            return;
        }
        let id = fire.by_hand.unwrap_or_else(|| run_id(&fire.name, self.clock_ms, token));
        // A client may repeat its request for a run.
        if last_run == Some(id) {
            return;
        }
        scheduled.runs += 1;
        (scheduled.last_run, scheduled.last_ms) = (Some(id), self.clock_ms);
        let mut replaced = None;
        if let Some(task) = busy.filter(|_| schedule.overlap == Overlap::Replace) {
            if let Some(live) = self.live.get_mut(&task) {
                live.note_replacement(self.clock_ms);
                replaced = live.when_replaced();
            }
            self.finish(task, Outcome::Cancelled, out);
        }
        let mut spec = TaskSpec { id, ..(*schedule.task).clone() };
        let lineage = Lineage { scheduled_for_ms: fire.scheduled_for_ms, ..spec.lineage() };
        spec.lineage = (fire.scheduled_for_ms > 0).then(|| Box::new(lineage));
        self.submit(token, &Arc::new(spec), None, out);
        // A workflow may finish its steps, so it is not killed.
        self.note_replaced(id, replaced.filter(|(task, _)| !self.knows(cleanup_id(*task))));
    }
}

/// The id of a run: a UUIDv7 that is the same on every node.
fn run_id(name: &str, clock_ms: u64, token: FencingToken) -> TaskId {
    let chance = xxhash_rust::xxh3::xxh3_128_with_seed(name.as_bytes(), token.0);
    let (high, low) = ((chance >> 64) & 0xfff, chance & ((1 << 62) - 1));
    TaskId(u128::from(clock_ms) << 80 | 0x7 << 76 | high << 64 | 0b10 << 62 | low)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::cluster_state::tests::{A, Log, spec, value};
    use crate::state::command::Command;

    fn schedule(overlap: Overlap, declared_ms: u64) -> Arc<Schedule> {
        let task = Arc::new(TaskSpec {
            id: PATTERN,
            session: SessionId::default(),
            ..(*spec(1, 0)).clone()
        });
        let (name, pace) = ("report".to_owned(), Pace::Every(60_000));
        let catch_up = CatchUp::Once;
        Arc::new(Schedule {
            name,
            task,
            pace,
            catch_up,
            overlap,
            declared_ms,
            module: String::new(),
        })
    }

    fn put(log: &mut Log, schedule: &Arc<Schedule>) {
        let due_ms = log.now_ms + 60_000;
        log.say(Command::PutSchedule { schedule: schedule.clone(), due_ms });
    }

    fn fire(log: &mut Log, due_ms: u64) -> Vec<Change> {
        let (name, next_ms) = ("report".to_owned(), due_ms + 60_000);
        let fire = Fire { name, due_ms, next_ms, run: true, by_hand: None, scheduled_for_ms: 0 };
        log.say(Command::FireSchedule(fire))
    }

    #[test]
    fn a_run_and_the_next_time_are_one_step_which_happens_once() {
        let mut log = Log::new();
        put(&mut log, &schedule(Overlap::Allow, 0));
        let due_ms = log.state.schedules()["report"].due_ms;
        std::assert_matches!(fire(&mut log, due_ms)[..], [Change::Submitted { .. }]);
        assert_eq!(fire(&mut log, due_ms), [], "another leader proposed the same");
        std::assert_matches!(fire(&mut log, due_ms + 60_000)[..], [Change::Submitted { .. }]);
        let ids: Vec<_> = log.state.live().keys().map(|id| id.time_ms()).collect();
        assert_eq!(ids, [Some(log.now_ms); 2]);
        assert_eq!(log.state.schedules()["report"].runs, 2);
    }

    #[test]
    fn a_run_that_is_busy_is_left_alone_accompanied_or_replaced() {
        for (overlap, live, skipped) in
            [(Overlap::Skip, 1, 1), (Overlap::Allow, 2, 0), (Overlap::Replace, 1, 0)]
        {
            let mut log = Log::new();
            put(&mut log, &schedule(overlap, 0));
            let due_ms = log.state.schedules()["report"].due_ms;
            fire(&mut log, due_ms);
            let first = *log.state.live().keys().next().unwrap();
            fire(&mut log, due_ms + 60_000);
            assert_eq!(log.state.live().len(), live, "{overlap:?}");
            assert_eq!(log.state.schedules()["report"].skipped, skipped);
            let is_replaced = overlap == Overlap::Replace;
            assert_eq!(log.state.outcome(first).is_some(), is_replaced);
        }
    }

    #[test]
    fn the_newest_declaration_holds_and_goes_on_where_the_last_one_was() {
        let mut log = Log::new();
        put(&mut log, &schedule(Overlap::Allow, 20));
        let due_ms = log.state.schedules()["report"].due_ms;
        fire(&mut log, due_ms);
        log.now_ms += 5;
        put(&mut log, &schedule(Overlap::Skip, 10));
        assert_eq!(log.state.schedules()["report"].schedule.overlap, Overlap::Allow);
        put(&mut log, &schedule(Overlap::Skip, 30));
        let found = &log.state.schedules()["report"];
        assert_eq!((found.schedule.overlap, found.due_ms), (Overlap::Skip, due_ms + 60_000));
        assert_eq!(found.runs, 1);
    }

    #[test]
    fn what_is_paused_is_only_run_by_hand_and_once_for_an_id() {
        let mut log = Log::new();
        put(&mut log, &schedule(Overlap::Allow, 0));
        let due_ms = log.state.schedules()["report"].due_ms;
        let pause =
            |paused| Command::PauseSchedule { name: "report".into(), paused, due_ms: due_ms + 7 };
        log.say(pause(true));
        assert_eq!(fire(&mut log, due_ms), []);
        let by_hand = Some(TaskId(77));
        let (name, next_ms) = ("report".to_owned(), 0);
        let now = Fire { name, due_ms: 0, next_ms, run: true, by_hand, scheduled_for_ms: 0 };
        assert!(!log.say(Command::FireSchedule(now.clone())).is_empty());
        assert_eq!(log.say(Command::FireSchedule(now)), []);
        log.say(pause(false));
        assert_eq!(log.state.schedules()["report"].due_ms, due_ms + 7);
        log.say(Command::DropSchedule { name: "report".into() });
        assert!(log.state.schedules().is_empty());
        assert_eq!(log.state.live().len(), 1, "its run goes on");
        log.say(crate::state::command::Command::Assign {
            task: TaskId(77),
            to: A,
            cause: crate::state::command::AssignCause::Placed,
            replaces: FencingToken(0),
        });
        let token = log.token(77);
        assert!(!log.complete(77, token, A, value("1")).is_empty());
    }
}
