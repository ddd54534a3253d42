//! Chooses the victim, and the tasks that a thief may steal from it. The *profit* of a steal is how much earlier the
//! victim's last task would finish on the thief.

use crate::ids::{NodeId, TaskId};
use crate::rng::SeededRng;
use crate::scheduler::assign::Durations;
use crate::scheduler::custom::{CustomSteal, WorkerView};
use crate::scheduler::nodes::{Held, WorkerState};
use crate::scheduler::{Scheduler, Step};
use crate::state::needs::{Needs, Taken};
use std::cmp::Reverse;
use strum::VariantArray;

/// Victims that are examined in each cell, those with most work first.
const LOOKS: usize = 32;
/// The same if distances are given by name, or if the victim is drawn at random. Then a single cell holds all nodes.
const MANY_LOOKS: usize = 1_024;
/// Victims that are checked for tasks that suit the thief, until one has some.
const VICTIMS: usize = 4;

/// Extra tasks of a victim that are examined, because some may run already or not suit the thief.
const LOOKS_BEYOND: usize = 64;

/// A node's request for work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkRequest {
    pub thief: NodeId,
    pub free_slots: u32,
    pub cpu_available: f64,
}

/// The tasks to ask back from a victim.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Steal {
    pub victim: NodeId,
    /// The newest assignments of the victim, because it would start them last.
    pub tasks: Vec<TaskId>,
}

/// Why an idle node gets nothing.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub(crate) enum StealRefusal {
    /// The node is no member, has no open session, or drains.
    NotEligible,
    /// The node has no free slot, work for it is on its way, or it is reserved for a wide task.
    NotIdle,
    /// Other processes use the node's CPU.
    CpuFloor,
    /// No work waits on any other node.
    NoVictim,
    /// Work waits only on nodes that are out of reach.
    OutOfReach,
    /// The thief does not meet the needs of the waiting tasks, or cannot run their functions.
    NeedsUnmet,
    /// The waiting tasks were stolen too often.
    StolenTooOften,
    /// The tasks would finish as soon where they are.
    NoProfit,
    /// A custom policy chose no steal.
    Declined,
    /// The victim had already started the task or no longer had it.
    Started,
    /// The thief is gone or drains. The tasks that the victim gave back are queued at the leader.
    ThiefGone,
}

impl Scheduler {
    /// Chooses a victim and tasks for a thief. The thief gets such a share of the waiting work that both nodes finish
    /// at the same time.
    pub(super) fn choose_steal(
        &self,
        step: &Step,
        request: WorkRequest,
        rng: &mut SeededRng,
    ) -> Result<Steal, StealRefusal> {
        let (thief, free) = self.idle_thief(request)?;
        let mut why_not = None;
        // The victim with most work may have nothing that suits the thief.
        for victim in self.victims_of(thief, rng)? {
            match self.select_tasks(step, victim, thief, free) {
                Ok(tasks) => return Ok(Steal { victim: victim.member.id, tasks }),
                Err(why) => why_not = why_not.or(Some(why)),
            }
        }
        Err(why_not.unwrap_or(StealRefusal::OutOfReach))
    }

    /// Like [`Scheduler::choose_steal`], for a given victim.
    pub(super) fn choose_steal_from(
        &self,
        step: &Step,
        victim: NodeId,
        request: WorkRequest,
    ) -> Result<Steal, StealRefusal> {
        let (thief, free) = self.idle_thief(request)?;
        let victim = self.workers.get(&victim).filter(|worker| worker.member.id != thief.member.id);
        let victim = victim.filter(|worker| worker.answers() && worker.queued() > 0);
        let victim = victim.ok_or(StealRefusal::NoVictim)?;
        if !self.reach.may_steal(&victim.member, &thief.member) {
            return Err(StealRefusal::OutOfReach);
        }
        let tasks = self.select_tasks(step, victim, thief, free)?;
        Ok(Steal { victim: victim.member.id, tasks })
    }

    /// Like [`Scheduler::choose_steal`], with the victim and the number of tasks that `custom` chooses.
    pub(super) fn choose_custom_steal(
        &self,
        step: &Step,
        custom: &dyn CustomSteal,
        request: WorkRequest,
    ) -> Result<Steal, StealRefusal> {
        let (thief, _) = self.idle_thief(request)?;
        self.check_for_victims(thief)?;
        let is_near = |worker: &&WorkerState| {
            worker.member.id != thief.member.id
                && worker.answers()
                && self.reach.may_steal(&worker.member, &thief.member)
        };
        let view = |worker| WorkerView::of(worker, &self.durations);
        let near = Vec::from_iter(self.workers.values().filter(is_near).map(view));
        if near.iter().all(|victim| victim.load.waiting == 0) {
            return Err(StealRefusal::OutOfReach);
        }
        let refusals = self.idle_workers.refusals(request.thief);
        let (at, most) = custom.choose(&view(thief), &near, refusals).unwrap_or_default();
        let victim =
            near.get(at).filter(|_| most > 0).and_then(|it| self.workers.get(&it.member.id));
        let victim = victim.ok_or(StealRefusal::Declined)?;
        let tasks = self.take_newest(step, victim, thief, most, |_, _| Ok(true))?;
        Ok(Steal { victim: victim.member.id, tasks })
    }

    fn check_for_victims(&self, thief: &WorkerState) -> Result<(), StealRefusal> {
        let own = usize::from(thief.queued() > 0);
        if self.pools.victim_count() > own { Ok(()) } else { Err(StealRefusal::NoVictim) }
    }

    /// The thief and its number of free slots, if it may steal.
    fn idle_thief(&self, request: WorkRequest) -> Result<(&WorkerState, u64), StealRefusal> {
        let WorkRequest { thief, free_slots, cpu_available } = request;
        let thief = self.workers.get(&thief).filter(|worker| worker.eligible());
        let thief = thief.ok_or(StealRefusal::NotEligible)?;
        let free = thief.slots().saturating_sub(thief.holds.slots()).min(u64::from(free_slots));
        if free == 0 || self.reservations.has_node(thief.member.id) {
            return Err(StealRefusal::NotIdle);
        }
        // NaN counts as a busy CPU.
        if cpu_available.is_nan() || cpu_available < self.options.config.steal.cpu_floor {
            return Err(StealRefusal::CpuFloor);
        }
        Ok((thief, free))
    }

    /// The nodes within reach with most waiting work first; or a random one, if so configured.
    fn victims_of(
        &self,
        thief: &WorkerState,
        rng: &mut SeededRng,
    ) -> Result<Vec<&WorkerState>, StealRefusal> {
        self.check_for_victims(thief)?;
        let cells = self.reach.cells_around(self.reach.cell(thief.member.position));
        let is_random = self.options.config.steal.random_victim;
        let looks = if is_random || self.reach.is_by_name() { MANY_LOOKS } else { LOOKS };
        let near = self.pools.victims_around(&cells, looks).filter_map(|(work_us, node)| {
            let worker = self.workers.get(&node).filter(|_| node != thief.member.id)?;
            self.reach.may_steal(&worker.member, &thief.member).then_some((work_us, node, worker))
        });
        let mut near: Vec<(u64, NodeId, &WorkerState)> = near.collect();
        if is_random {
            let drawn = near.get(rng.below(near.len())).map(|(_, _, worker)| *worker);
            return drawn.map(|worker| vec![worker]).ok_or(StealRefusal::OutOfReach);
        }
        near.sort_unstable_by_key(|(us, node, _)| Reverse((*us, *node)));
        Ok(near.into_iter().take(VICTIMS).map(|(_, _, worker)| worker).collect())
    }

    /// The tasks that the victim gives. The number follows from the speed and slots of both nodes, rounded, but at
    /// least one.
    fn select_tasks(
        &self,
        step: &Step,
        victim: &WorkerState,
        thief: &WorkerState,
        free: u64,
    ) -> Result<Vec<TaskId>, StealRefusal> {
        let its = victim.slots() as f64 * victim.speed.ratio();
        let mine = free as f64 * thief.speed.ratio();
        let waiting_us = waiting_us(victim, &self.durations);
        let wanted_us = (waiting_us as f64 * mine / (mine + its)) as u64;
        let (mut given_us, most) = (0, self.options.config.steal.batch as usize);
        self.take_newest(step, victim, thief, most, |is_first, held| {
            let expected_us = self.durations.expected_us(held.cost.kind);
            if is_first && !self.is_worth_it(step, victim, thief, expected_us) {
                return Err(StealRefusal::NoProfit);
            }
            let is_wanted = is_first || given_us + expected_us / 2 <= wanted_us;
            given_us += expected_us;
            Ok(is_wanted)
        })
    }

    /// At `most` so many waiting tasks that suit the thief, while it `wants` the next. The newest come first, because
    /// the victim would start them last.
    fn take_newest(
        &self,
        step: &Step,
        victim: &WorkerState,
        thief: &WorkerState,
        most: usize,
        mut wants: impl FnMut(bool, &Held) -> Result<bool, StealRefusal>,
    ) -> Result<Vec<TaskId>, StealRefusal> {
        let (mut tasks, mut why_not) = (Vec::new(), StealRefusal::NoVictim);
        let mut taken = thief.holds.taken().clone();
        let batch = most.min(victim.queued());
        for (task, held) in victim.holds.newest_first().take(batch + LOOKS_BEYOND) {
            let asked_back = held.leaving || victim.revoking.contains_key(&task);
            if asked_back || victim.status.running.contains(&task) {
                continue;
            }
            if let Some(why) = self.why_not_stolen(step, task, held, thief, &taken) {
                why_not = why;
                continue;
            }
            if !wants(tasks.is_empty(), held)? || tasks.len() >= batch {
                break;
            }
            if let Some(needs) = &held.cost.needs {
                taken.take(needs);
            }
            tasks.push(task);
        }
        if tasks.is_empty() { Err(why_not) } else { Ok(tasks) }
    }

    /// Why the thief may not have this task; `None`: it may.
    fn why_not_stolen(
        &self,
        step: &Step,
        task: TaskId,
        held: &Held,
        thief: &WorkerState,
        taken: &Taken,
    ) -> Option<StealRefusal> {
        let Some(live) = step.task(task) else { return Some(StealRefusal::NoVictim) };
        if live.steals >= self.options.config.steal.per_task {
            return Some(StealRefusal::StolenTooOften);
        }
        let member = &thief.member;
        let is_met = |needs: &Needs| needs.is_met_by(member) && needs.fits(member, taken);
        let lacks_code = |node| self.failing_nodes.without_code().contains(&node);
        let is_able = held.cost.needs.as_deref().is_none_or(is_met)
            && thief.runs(&held.cost.code)
            && (!lacks_code(member.id)
                || live.holder.is_some_and(|victim| lacks_code(victim.node)))
            && member.lasts_until(self.needed_until(step.now, &live.spec))
            && !self.failing_nodes.cannot_load(&live.spec.function, member.id)
            && !self.failing_nodes.is_sick(&live.spec.function, member.id)
            && !self.refusals.has(task, thief)
            && live.spec.blob_bytes() <= member.capacity.input_bytes()
            && live.failed_on().all(|step| step.node != member.id);
        (!is_able).then_some(StealRefusal::NeedsUnmet)
    }

    /// True if the last task of the victim finishes earlier on the thief, by a multiple of the cost of a steal.
    fn is_worth_it(
        &self,
        step: &Step,
        victim: &WorkerState,
        thief: &WorkerState,
        last_us: u64,
    ) -> bool {
        if self.options.config.steal.profit <= 0.0 {
            return true;
        }
        let backlog_us = victim.backlog_by(step.now, &self.durations);
        let there = backlog_us.max(victim.time_us(last_us)) as f64;
        let gain = there - thief.time_us(last_us) as f64;
        gain >= self.options.config.steal.profit * self.steals.expected_cost_us() as f64
    }
}

/// Time for the tasks that wait on a victim and are not asked back, in microseconds of one slot at usual speed.
pub(crate) fn waiting_us(victim: &WorkerState, durations: &Durations) -> u64 {
    let held = (victim.holds.len() as u64).max(1);
    victim.holds.work_us(durations) / held * victim.queued() as u64
}

#[cfg(test)]
#[path = "stealing_tests.rs"]
mod tests;
