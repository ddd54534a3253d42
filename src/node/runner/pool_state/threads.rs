//! Attempts that run in threads of this process: matches them with threads, and abandons threads that ignore an
//! interrupt.

use super::{Phase, PoolState, Report, RunnerId};
use crate::platform::runners;
use crate::runner::gpus::Given;
use crate::runner::slot::{Host, Job, Slot};
use crate::runner::thread_slot::{Interrupt, ThreadSlot};
use crate::runner::{Act, Inner};
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::messages::Assignment;
use hustings_core::state::command::Failure;
use std::collections::BTreeSet;
use std::sync::Weak;

/// Maximum number of abandoned threads that still run. Beyond it, thread attempts are refused until some of these
/// threads have ended.
const MAX_GIVEN_UP: usize = 32;

/// The threads that run attempts.
#[derive(Default)]
pub(super) struct ThreadSlots {
    /// The pool that the threads belong to; `None`: this process has no interpreter.
    pool: Option<Weak<Inner>>,
    /// True once an attempt needed a thread.
    pub(super) are_used: bool,
    /// Free threads; the most recently used one is last.
    pub(super) idle: Vec<RunnerId>,
    pub(super) busy: usize,
    /// Threads that did not end after an interrupt.
    given_up: BTreeSet<RunnerId>,
}

impl ThreadSlots {
    pub(super) fn new(pool: Option<Weak<Inner>>) -> Self {
        ThreadSlots { pool, ..ThreadSlots::default() }
    }

    /// True if the attempt runs in a thread.
    pub(super) fn takes(&mut self, assignment: &Assignment) -> bool {
        let taken = self.pool.is_some() && (assignment.spec.in_thread || !runners::are_available());
        self.are_used |= taken;
        taken
    }

    /// Removes a thread's slot. With `is_at_work`, the thread itself still runs.
    pub(super) fn forget(&mut self, id: RunnerId, is_at_work: bool) {
        self.idle.retain(|other| *other != id);
        if is_at_work {
            self.given_up.insert(id);
        }
    }
}

impl PoolState {
    /// Creates seats for waiting attempts, as far as there are slots.
    pub(super) fn seat_threads(&mut self) {
        let Some(pool) = self.threads.pool.clone().filter(|_| self.phase != Phase::Closed) else {
            return;
        };
        let waiting = self.waiting.iter().filter(|job| job.in_thread).take(self.slots).count();
        let wanted = (self.threads.busy + waiting).min(self.slots);
        let mut live = self.threads.busy + self.threads.idle.len();
        while live < wanted {
            if self.threads.given_up.len() >= MAX_GIVEN_UP {
                return self.refuse_threads();
            }
            let id = self.number();
            let seat = ThreadSlot::new(id, pool.clone());
            self.runners.insert(id, Slot::of_thread(seat.clone()));
            self.threads.idle.push(id);
            self.acts.push(Act::ThreadSlot(seat));
            live += 1;
        }
    }

    fn refuse_threads(&mut self) {
        if self.threads.busy + self.threads.idle.len() > 0 {
            return; // The remaining threads continue.
        }
        let words = format!(
            "{MAX_GIVEN_UP} threads of this node did not end when they should, so it starts no more; run what cannot \
             be interrupted"
        );
        // After a crash the next attempt gets a process. Where there is none, it needs another node.
        let report = if runners::are_available() {
            Report::Crashed(format!("{words} with run_in=\"process\""))
        } else {
            Report::NotLoaded(Failure {
                type_name: "hustings.errors.PlatformError".into(),
                message: format!("{words} in WSL"),
                ..Failure::default()
            })
        };
        self.refuse_waiting(true, &report);
    }

    /// Ends all waiting attempts that need a thread, or those that need a process.
    pub(super) fn refuse_waiting(&mut self, in_thread: bool, report: &Report) {
        let all = std::mem::take(&mut self.waiting).into_iter();
        let (refused, rest): (Vec<Job>, Vec<Job>) = all.partition(|job| job.in_thread == in_thread);
        self.waiting = rest.into();
        self.acts.extend(refused.iter().map(|job| job.end_unbegun(report.clone())));
    }

    /// The first waiting attempt that a free runner or thread can run, and that runner's id.
    pub(super) fn match_waiting(&mut self) -> Option<(RunnerId, Job)> {
        if self.idle.is_empty() && self.threads.idle.is_empty() {
            return None;
        }
        // An attempt that waits for a runner with its code keeps a slot. Otherwise later ones could pass it for ever.
        let mut free = self.slots - self.busy;
        let mut waiting = self.waiting.iter().enumerate().take_while(|(_, job)| {
            free -= usize::from(self.needs_new_runner(job));
            free > 0
        });
        let (at, (place, gpus)) =
            waiting.find_map(|(at, job)| self.place_for(job).map(|place| (at, place)))?;
        let job = Job { gpus, ..self.waiting.remove(at)? };
        let idle = if job.in_thread { &mut self.threads.idle } else { &mut self.idle };
        Some((idle.remove(place), job))
    }

    /// The position of the idle runner that can run the attempt, and the attempt's GPUs.
    fn place_for(&self, job: &Job) -> Option<(usize, Given)> {
        let idle = if job.in_thread { &self.threads.idle } else { &self.idle };
        let last = idle.len().checked_sub(1)?;
        let wanted = job.wanted_gpus();
        let gpus = if wanted == 0 { Given::default() } else { self.gpus.find(wanted)? };
        let suits =
            |slot: &Slot| slot.has_code_of(job) && (wanted == 0 || slot.can_show(&gpus.names));
        let suits = |id: &RunnerId| self.runners.get(id).is_some_and(suits);
        let place = if job.in_thread { last } else { idle.iter().rposition(suits)? };
        Some((place, gpus))
    }

    /// Number of running and of waiting attempts in processes.
    pub(super) fn of_processes(&self) -> (usize, usize) {
        let busy = self.busy - self.threads.busy;
        if !self.threads.are_used {
            return (busy, self.waiting.len());
        }
        (busy, self.waiting.iter().filter(|job| !job.in_thread).count())
    }

    /// An attempt in a thread reached its timeout and is interrupted.
    pub(super) fn on_timeout(&mut self, id: RunnerId, seq: u64) {
        let slot = self.runners.get(&id).filter(|slot| slot.doom.is_none());
        if let Some(slot) = slot.filter(|slot| slot.busy.as_ref().is_some_and(|b| b.seq == seq))
            && let Some(Host::Thread(seat)) = &slot.host
        {
            self.acts.push(Act::Interrupt(seat.clone(), seq, Interrupt::TimedOut));
        }
    }

    /// The thread of `id` has ended.
    pub(in crate::runner) fn on_left(&mut self, now: MonotonicTime, id: RunnerId) {
        if !self.threads.given_up.remove(&id) {
            self.on_dead(now, id, ("its thread ended".into(), Bytes::new()));
        }
    }
}
