//! Finds the [conditions](crate::conditions) of the cluster.
//!
//! No step of a task pays for this. Each check reads the next slice of the tasks and schedules, and again those that
//! had a condition.

use crate::MonotonicTime;
use crate::conditions::{Condition, Kind, MAX_ALIKE, Usage};
use crate::ids::TaskId;
use crate::scheduler::Scheduler;
use crate::scheduler::extensions::calendar::Plan;
use crate::state::ClusterState;
use crate::state::schedules::{Overlap, Pace, Scheduled};
use std::collections::{BTreeMap, BTreeSet};

const TASKS_PER_CHECK: usize = 4_096;
/// Few, since each may need its cron pattern and its time zone.
const SCHEDULES_PER_CHECK: usize = 32;
/// A schedule has stopped if it has started no run for this long.
const STOPPED_MS: u64 = 30_000;

/// What the next check reads of one collection.
#[derive(Debug, Default)]
struct Slice<K> {
    /// `None`: it begins at the start.
    next: Option<K>,
    found: BTreeSet<K>,
}

impl<K: Ord + Clone> Slice<K> {
    /// The keys to check: `count` of the `rest`, and those that were found last time.
    fn advance<'a>(&mut self, mut rest: impl Iterator<Item = &'a K>, count: usize) -> Vec<K>
    where
        K: 'a,
    {
        let found = std::mem::take(&mut self.found);
        let fresh = rest.by_ref().take(count).filter(|key| !found.contains(*key));
        let keys = found.iter().cloned().chain(fresh.cloned()).collect();
        self.next = rest.next().cloned();
        keys
    }
}

/// The position of the checks.
#[derive(Debug, Default)]
pub struct ConditionScan {
    tasks: Slice<TaskId>,
    schedules: Slice<String>,
}

impl Scheduler {
    /// Empty unless this node leads.
    pub fn conditions(
        &self,
        now: MonotonicTime,
        state: &ClusterState,
        scan: &mut ConditionScan,
    ) -> Vec<Condition> {
        if !self.leads() {
            return Vec::new();
        }
        let usage = state.usage(self.limits());
        let mut found = Vec::from_iter(usage.iter().filter_map(|it| it.condition("the cluster")));
        if self.is_overfull() {
            let text = "the limits have fallen below what is stored, with the free disk space of a voter, so work \
                        that needs more room is refused; make room there";
            found.push(Condition::new(Kind::DiskSpace, "limits", true, text.to_owned()));
        }
        found.extend(tasks_near_limits(state, &mut scan.tasks));
        let slice = &mut scan.schedules;
        let rest = state.schedules().range(slice.next.take().unwrap_or_default()..);
        for name in slice.advance(rest.map(|(name, _)| name), SCHEDULES_PER_CHECK) {
            if slice.found.len() < MAX_ALIKE
                && let Some(stopped) = self.stopped_schedule(now, state, &name)
            {
                found.push(stopped);
                slice.found.insert(name);
            }
        }
        found
    }

    fn stopped_schedule(
        &self,
        now: MonotonicTime,
        state: &ClusterState,
        name: &str,
    ) -> Option<Condition> {
        let row = self.schedule_rows(state, name).pop().filter(|row| !row.scheduled.paused)?;
        let stopped = |why: &str| {
            Condition::new(Kind::Schedule, name, true, format!("the schedule {name} {why}"))
        };
        let wall_ms = self.extensions.schedules.wall_now(now, &self.log_clock);
        if row.is_ahead {
            let why = "leaves out runs, since the clock was set back; pause and resume it";
            return Some(stopped(why));
        }
        let Scheduled { schedule, last_run, last_ms, due_ms, .. } = &row.scheduled;
        let log_ms = self.log_ms(now);
        let age_ms = log_ms.saturating_sub(*last_ms);
        let clock_ms = if matches!(schedule.pace, Pace::Every(_)) { log_ms } else { wall_ms };
        let is_late = clock_ms.saturating_sub(*due_ms) >= STOPPED_MS;
        if is_late && row.undeclared {
            return Some(stopped("does not run, since no node declares it; start one that does"));
        }
        if is_late && !self.has_room_for_runs(state) {
            return Some(stopped("does not run, since the queue is full"));
        }
        let run = last_run.filter(|run| state.live().contains_key(run))?;
        if schedule.overlap != Overlap::Skip || age_ms < STOPPED_MS {
            return None;
        }
        // The log does not tell since when runs are skipped, and the count must outlast a leader.
        let plan = Plan::new(&schedule.pace, self.extensions.schedules.time_zones).ok()?;
        let began_ms = wall_ms.saturating_sub(age_ms);
        let second_ms = plan.next(began_ms, plan.next(began_ms, began_ms)?)?;
        (second_ms <= wall_ms).then(|| {
            let (verb, remedy) = match state.live()[&run].holder {
                Some(_) => ("has not ended", "kill that, and give the task a timeout"),
                None => ("still waits", "hustings why says for what"),
            };
            let age_s = age_ms / 1_000;
            let why =
                format!("skips all runs, since its last one {verb} after {age_s} s; {remedy}");
            stopped(&why).of_task(run)
        })
    }
}

/// For each function and limit, the task that has used most.
fn tasks_near_limits(state: &ClusterState, slice: &mut Slice<TaskId>) -> Vec<Condition> {
    let rest = state.live().range(slice.next.unwrap_or(TaskId(0))..).map(|(id, _)| id);
    let mut nearest = BTreeMap::<(&str, &str), (Usage, TaskId)>::new();
    for id in slice.advance(rest, TASKS_PER_CHECK) {
        let Some(live) = state.live().get(&id) else { continue };
        for usage in state.usage_of(live).into_iter().filter(Usage::is_near) {
            let key = (live.spec.function.name.as_str(), usage.limit);
            if nearest.get(&key).is_none_or(|(known, _)| known.used < usage.used) {
                nearest.insert(key, (usage, id));
            }
        }
    }
    let mut found = Vec::new();
    for ((function, limit), (usage, id)) in nearest.into_iter().take(MAX_ALIKE) {
        slice.found.insert(id);
        let subject = format!("{limit} of {function}");
        let condition = usage.condition(&format!("a task of {function}"));
        found.extend(condition.map(|it| Condition { subject, ..it }.of_task(id)));
    }
    found
}
