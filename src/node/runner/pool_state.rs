//! Decides which runner runs which attempt, when runners start, and what the end of a runner means.
//!
//! This module touches no process. Its methods queue [`Act`]s, which the pool performs after it has released the lock.
//! A slot is first marked as *doomed* and then killed, so that a late kill never hits the next attempt in the same
//! runner.

mod batches;
mod bundles;
mod pauses;
mod renewal;
mod sharing;
mod starts;
mod threads;
mod views;

use super::backoff::Backoff;
use super::frame::PROTOCOL;
use super::gpus::Gpus;
use super::output::{AtWork, last_line};
use super::slot::{Busy, Host, Job, KillReason, Slot};
use super::subprocess::Runner;
use super::thread_slot::{Interrupt, Work};
use super::timeline::Timeline;
use super::turns::Turn;
use super::{Act, Inner, PoolOptions};
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::messages::Assignment;
use hustings_core::state::command::{Function, Report};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

pub(super) use pauses::Resume;

/// Identifies a runner within its pool; never reused.
pub(super) type RunnerId = u64;

/// Maximum number of attempts that wait for a runner. The worker never passes so many.
const MAX_WAITING: usize = 4096;
/// Time between an attempt's timeout or cancellation and its kill. Meanwhile the runner raises an exception in the
/// task, which gives a traceback.
const KILL_AFTER: Duration = Duration::from_secs(1);
/// After a cancellation, a function may first end by itself for this long; `_runner/alarm.py` has the same time.
const CANCEL_AFTER: Duration = Duration::from_millis(500);
/// Longest time to load the function of an attempt with a timeout, including its module or script.
const LOAD_LIMIT: Duration = Duration::from_mins(10);
/// Shorter loads are not recorded, since each task may have a function of its own.
const RECORDED_LOAD: Duration = Duration::from_millis(10);
/// Longest time until a runner is ready; a cold disk can be slow.
const START_LIMIT: Duration = Duration::from_secs(30);
/// Longest time until a runner is ready if it first imports an application.
const SET_UP_LIMIT: Duration = Duration::from_mins(5);

enum Timer {
    Start(RunnerId),
    Attempt { id: RunnerId, seq: u64 },
    Interrupt { id: RunnerId, seq: u64 },
    Doomed(RunnerId),
    Restart,
    Weigh,
    Trim,
    Watch,
}

#[derive(PartialEq, Eq)]
enum Phase {
    Open,
    /// No new attempts.
    Draining,
    /// No attempts and no runners.
    Closed,
}

/// All slots, waiting attempts and timers.
pub(super) struct PoolState {
    slots: usize,
    start_limit: Duration,
    phase: Phase,
    runners: BTreeMap<RunnerId, Slot>,
    /// Ready and free runners. The most recently used one is last and is taken first, since its caches are warm.
    idle: Vec<RunnerId>,
    threads: threads::ThreadSlots,
    gpus: Gpus,
    renewal: renewal::Rules,
    /// Number of attempts that take a slot.
    busy: usize,
    pauses: pauses::Pauses,
    sharing: sharing::Sharing,
    waiting: VecDeque<Job>,
    timers: BTreeMap<(MonotonicTime, u64), Timer>,
    last_number: u64,
    backoff: Backoff,
    /// Number of idle runners to keep ready, as far as there are slots for them.
    ready: usize,
    /// True after a runner died during an attempt: from then on, one spare runner is kept ready.
    spare: bool,
    /// True once an attempt had a bundle.
    has_bundles: bool,
    pub(super) timeline: Timeline,
    /// Decided, but not yet performed. The caller takes them all before it releases the lock.
    pub(super) acts: Vec<Act>,
}

impl PoolState {
    pub(super) fn new(options: &PoolOptions, pool: Weak<Inner>) -> Self {
        PoolState {
            slots: options.slots.max(1),
            start_limit: if options.sets_up() { SET_UP_LIMIT } else { START_LIMIT },
            phase: Phase::Open,
            runners: BTreeMap::new(),
            idle: Vec::new(),
            threads: threads::ThreadSlots::new(options.threads.is_some().then_some(pool)),
            gpus: Gpus::new(options.gpus, &options.gpu_names()),
            renewal: renewal::Rules::new(options),
            busy: 0,
            pauses: pauses::Pauses::new(options.limits.waiting_parents),
            sharing: sharing::Sharing::new(options),
            waiting: VecDeque::new(),
            timers: BTreeMap::new(),
            last_number: 0,
            backoff: Backoff::default(),
            ready: 0,
            spare: false,
            has_bundles: false,
            timeline: Timeline::default(),
            acts: Vec::new(),
        }
    }

    pub(super) fn accept(
        &mut self,
        now: MonotonicTime,
        attempts: Vec<(Assignment, Arc<Function>)>,
    ) {
        for (assignment, function) in attempts {
            let in_thread = self.threads.takes(&assignment);
            self.has_bundles |= assignment.spec.bundle.is_some();
            let job = Job { assignment, function, in_thread, gpus: Default::default() };
            if self.phase != Phase::Open {
                // No crash: the task may come here again and again until the leader misses this node.
                self.acts.push(job.end_unbegun(Report::Stopped));
            } else if let Some(share) = job.assignment.spec.share().filter(|_| !in_thread) {
                self.sharing.push(share, job);
            } else if self.waiting.len() >= MAX_WAITING {
                let words = format!("{MAX_WAITING} attempts wait for a runner already");
                self.acts.push(job.end_unbegun(Report::Crashed(words)));
            } else {
                self.waiting.push_back(job);
            }
        }
        self.dispatch(now);
    }

    /// Keeps `count` idle runners ready from now on, as far as there are slots for them.
    pub(super) fn keep_ready(&mut self, now: MonotonicTime, count: usize) {
        self.ready = count;
        self.dispatch(now);
    }

    /// The process of `id` exists.
    pub(super) fn on_spawned(
        &mut self,
        now: MonotonicTime,
        id: RunnerId,
        (runner, turn): (Arc<Runner>, Turn),
    ) {
        match self.runners.get_mut(&id) {
            Some(slot) if slot.doom.is_none() => {
                (slot.host, slot.turn) = (Some(Host::Process(runner)), Some(turn));
                self.arm(now.after(self.start_limit), id, Timer::Start(id));
            }
            _ => self.acts.push(Act::Kill(Host::Process(runner))),
        }
    }

    pub(super) fn on_ready(&mut self, now: MonotonicTime, id: RunnerId, protocol: u16) {
        if protocol != PROTOCOL {
            let words = format!(
                "runner speaks protocol {protocol}, this node {PROTOCOL}; use the same hustings version for both"
            );
            return self.on_broken(id, words);
        }
        match self.runners.get_mut(&id) {
            Some(slot) if slot.ready => self.on_broken(id, "runner was ready twice".into()),
            Some(slot) => {
                (slot.ready, slot.turn) = (true, None);
                if slot.doom.is_none() {
                    // It has loaded no functions yet, so runners that have are taken first.
                    self.idle.insert(0, id);
                    if slot.is_old {
                        self.retire(now, id);
                    }
                    self.dispatch(now);
                    self.acts.push(Act::Announce);
                }
            }
            None => {}
        }
    }

    pub(super) fn on_done(
        &mut self,
        now: MonotonicTime,
        id: RunnerId,
        seq: u64,
        (report, output): (Report, Bytes),
    ) {
        if self.sharing.has(id) {
            return self.end_call(now, (id, seq), report);
        }
        self.close_batch(now, id);
        let Some(slot) = self.runners.get_mut(&id) else { return };
        let Some(busy) = slot.busy.take_if(|busy| busy.seq == seq) else {
            return self.on_broken(id, "runner answered what it was not asked".into());
        };
        (slot.served, slot.took) = (true, now.since(busy.started));
        let is_thread = slot.is_thread();
        let is_spent = !is_thread && (slot.is_old || self.renewal.is_spent(slot.begun));
        match (&slot.doom, &slot.host) {
            (None, _) if is_thread => self.threads.idle.push(id),
            (None, _) => self.idle.push(id),
            (Some(_), Some(host)) => self.acts.push(Act::Kill(host.clone())),
            (Some(_), None) => {}
        }
        if is_spent {
            self.retire(now, id);
        }
        if !is_thread {
            self.backoff.reset();
        }
        self.release(&busy);
        self.dispatch(now);
        self.timeline.add(id, &busy.job, &report, (busy.started, now));
        self.acts.push(busy.job.end(report, output, now.since(busy.started), busy.progress));
        self.announce_idle();
    }

    /// `id` violated the protocol.
    pub(super) fn on_broken(&mut self, id: RunnerId, words: String) {
        self.doom(id, KillReason::Broken(words));
    }

    /// The process of `id` was reaped, or could not be started.
    pub(super) fn on_dead(
        &mut self,
        now: MonotonicTime,
        id: RunnerId,
        (words, output): (String, Bytes),
    ) {
        self.close_batch(now, id);
        let Some(slot) = self.runners.remove(&id) else { return };
        self.idle.retain(|other| *other != id);
        let is_thread = slot.is_thread();
        self.threads.forget(id, is_thread && slot.busy.is_some());
        let report = match slot.doom {
            Some(KillReason::Cancelled) => Some(Report::Crashed("cancelled".into())),
            Some(KillReason::TimedOut(ms)) => Some(Report::TimedOut(ms)),
            Some(KillReason::Broken(words)) => Some(Report::Crashed(words)),
            Some(KillReason::TooLarge { bytes, limit }) => Some(renewal::too_large(bytes, limit)),
            Some(KillReason::Stopped) => Some(Report::Stopped),
            Some(KillReason::Retired | KillReason::Closed) => None,
            None => Some(Report::Crashed(words)),
        };
        match slot.busy {
            Some(busy) => {
                self.release(&busy);
                if !is_thread {
                    self.backoff.reset();
                    self.spare = true;
                }
                if let Some(report) = report {
                    self.timeline.add(id, &busy.job, &report, (busy.started, now));
                    self.acts.push(busy.job.end(
                        report,
                        output,
                        now.since(busy.started),
                        busy.progress,
                    ));
                }
            }
            None if self.sharing.has(id) => self.end_group(now, id, (report, output)),
            None if !slot.served => self.start_failed(now, report, last_line(&output)),
            None => {}
        }
        self.dispatch(now);
        self.announce_idle();
    }

    /// Kills an attempt, waiting or running.
    pub(super) fn kill(&mut self, now: MonotonicTime, task: TaskId, token: FencingToken) {
        let was_in_batch = self.close_batch_of(now, (task, token));
        self.kill_call(task, token);
        let is_meant = |job: &Job| job.is(task, token);
        if let Some(at) = self.waiting.iter().position(is_meant) {
            if let Some(job) = self.waiting.remove(at) {
                self.acts.push(job.end_unbegun(Report::Crashed("cancelled".into())));
            }
            self.announce_idle();
        }
        let found = self
            .runners
            .iter()
            .find(|(_, slot)| slot.busy.as_ref().is_some_and(|busy| is_meant(&busy.job)));
        if let Some((&id, _)) = found {
            self.ask_to_end(now, id);
        }
        if was_in_batch {
            self.dispatch(now);
        }
    }

    /// Takes back an attempt that has not begun.
    pub(super) fn take_back(
        &mut self,
        now: MonotonicTime,
        task: TaskId,
        token: FencingToken,
    ) -> bool {
        let was_in_batch = self.close_batch_of(now, (task, token));
        let at = self.waiting.iter().position(|job| job.is(task, token));
        let is_back = at.and_then(|at| self.waiting.remove(at)).is_some();
        if was_in_batch {
            self.dispatch(now);
        }
        is_back
    }

    /// Fires all timers that are due.
    pub(super) fn expire(&mut self, now: MonotonicTime) {
        while let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= now) {
            match entry.remove() {
                Timer::Start(id) => {
                    if self.runners.get(&id).is_some_and(|slot| !slot.ready) {
                        let words =
                            format!("runner was not ready after {} s", self.start_limit.as_secs());
                        self.doom(id, KillReason::Broken(words));
                    }
                }
                Timer::Interrupt { id, seq } => self.on_timeout(id, seq),
                Timer::Attempt { id, seq } => {
                    self.end_batch(now, id);
                    let busy = self.runners.get(&id).and_then(|slot| slot.busy.as_ref());
                    if let Some(busy) = busy.filter(|busy| busy.seq == seq) {
                        let ms = busy.job.assignment.spec.timeout_ms;
                        self.doom(id, KillReason::TimedOut(ms));
                    }
                }
                Timer::Doomed(id) => {
                    let host = self.runners.get(&id).and_then(|slot| slot.host.clone());
                    self.acts.extend(host.map(Act::Kill));
                }
                Timer::Watch => self.watch_loops(now),
                Timer::Trim => self.trim(now),
                Timer::Restart => {
                    self.backoff.cool();
                    self.dispatch(now);
                }
                Timer::Weigh => self.weigh(),
            }
        }
    }

    /// Accepts no more attempts; the present ones continue.
    pub(super) fn drain(&mut self) {
        if self.phase == Phase::Open {
            self.phase = Phase::Draining;
        }
    }

    /// Accepts no more attempts and kills the present ones, which end as [`Report::Stopped`].
    pub(super) fn hand_back(&mut self, now: MonotonicTime) {
        self.drain();
        self.close_batches(now);
        let waiting = self.waiting.drain(..).chain(self.sharing.take_waiting());
        self.acts.extend(waiting.map(|job| job.end_unbegun(Report::Stopped)));
        let at_work =
            self.runners.iter().filter(|(id, slot)| slot.busy.is_some() || self.sharing.has(**id));
        let at_work: Vec<RunnerId> = at_work.map(|(id, _)| *id).collect();
        for id in at_work {
            self.doom(id, KillReason::Stopped);
        }
        self.announce_idle();
    }

    /// Ends all runners: idle ones exit by themselves unless `abort` is set, busy ones are killed. Returns the
    /// interrupted attempts, which are not reported.
    pub(super) fn close(&mut self, now: MonotonicTime, abort: bool) -> Vec<TaskId> {
        self.close_batches(now);
        self.phase = Phase::Closed;
        let waiting = self
            .waiting
            .drain(..)
            .chain(self.sharing.take_waiting())
            .map(|job| job.assignment.spec.id);
        let mut cut: Vec<TaskId> = waiting.collect();
        cut.extend(self.running());
        self.idle.clear();
        self.threads.idle.clear();
        self.timers.clear();
        for (id, slot) in &mut self.runners {
            slot.doom = Some(KillReason::Closed);
            let Some(host) = slot.host.clone() else { continue };
            let gentle = !abort && slot.ready && slot.busy.is_none() && !self.sharing.has(*id);
            self.acts.push(if gentle { Act::Close(host) } else { Act::Kill(host) });
        }
        self.acts.push(Act::Announce);
        cut
    }

    /// Passes waiting attempts to idle runners, then starts runners for the rest.
    fn dispatch(&mut self, now: MonotonicTime) {
        self.let_resume();
        if self.threads.are_used {
            self.seat_threads();
        }
        while self.busy < self.slots
            && let Some((id, job)) = self.match_waiting()
        {
            self.begin(now, id, job);
        }
        if self.phase == Phase::Closed {
            return;
        }
        self.dispatch_calls(now);
        self.make_way(now);
        let (shared, to_share) = self.sharing.runners();
        // Runners that are idle while calls wait have other code.
        let unsuited = if to_share > 0 { self.idle.len() } else { 0 };
        let extra = self.extra_for_code(now).max(unsuited) + to_share;
        // Runners are started in advance only if the last start worked.
        let ahead = self.phase == Phase::Open && self.backoff.is_clear();
        let (ready, spare) = if ahead { (self.ready, usize::from(self.spare)) } else { (0, 0) };
        let (busy, waiting) = self.of_processes();
        let ready = ready.min(self.slots.saturating_sub(busy + waiting + shared + to_share));
        let wanted = (busy + waiting + ready).min(self.slots) + spare + extra;
        let processes = self
            .runners
            .iter()
            .filter(|(id, slot)| !slot.is_thread() && !slot.is_paused() && !self.sharing.has(**id));
        let (mut all, mut live) = (0, 0);
        processes.for_each(|(_, slot)| {
            all += 1;
            live += usize::from(slot.doom.is_none());
        });
        while live < wanted && all <= self.slots + extra && self.backoff.allows() {
            self.start(now);
            (all, live) = (all + 1, live + 1);
        }
        self.watch_idle(now);
    }

    fn begin(&mut self, now: MonotonicTime, id: RunnerId, job: Job) {
        let seq = self.number();
        let slot = self.runners.get_mut(&id);
        let Some((slot, host)) = slot.and_then(|slot| slot.host.clone().map(|host| (slot, host)))
        else {
            return self.waiting.push_front(job);
        };
        self.gpus.take(&job.gpus);
        let send = match host {
            Host::Thread(seat) => Act::Hand(seat, Work { seq, job: job.clone() }),
            Host::Process(runner) => match slot.begin(&job, seq) {
                Ok(frames) => Act::Send(runner, frames),
                Err(error) => {
                    self.idle.push(id);
                    self.gpus.give_back(&job.gpus);
                    return self.acts.push(job.end_unbegun(job.too_large(&error)));
                }
            },
        };
        let in_thread = job.in_thread;
        if !job.gpus.names.is_empty() {
            slot.gpus.clone_from(&job.gpus.names);
        }
        let is_weighed = job.most_memory(self.renewal.memory) > 0 && !in_thread;
        let (timers, paused) = ([None; 2], false);
        slot.busy = Some(Busy {
            seq,
            job,
            started: now,
            timers,
            progress: Default::default(),
            paused,
            is_loading: false,
        });
        self.busy += 1;
        self.threads.busy += usize::from(in_thread);
        self.time(now, (id, seq));
        if is_weighed {
            self.weigh_soon(now);
        }
        self.acts.push(send);
    }

    /// An attempt loads its function first; its time starts afterwards. Returns the attempts that begin late for that.
    pub(super) fn on_loading(
        &mut self,
        now: MonotonicTime,
        (id, seq): (RunnerId, u64),
        is_over: bool,
    ) -> Vec<AtWork> {
        let mut delayed = self.sharing.on_loading(now, (id, seq), is_over);
        let busy = self.runners.get_mut(&id).and_then(|slot| slot.busy.as_mut());
        if let Some(busy) = busy.filter(|busy| busy.seq == seq) {
            busy.is_loading = !is_over;
            if is_over {
                delayed.extend(restart_clock(&mut busy.started, now).then(|| busy.job.at_work()));
            }
        }
        let since = if is_over { now } else { now.after(LOAD_LIMIT) };
        self.time(since, (id, seq));
        delayed
    }

    /// Sets the timers of an attempt whose time starts at `since`.
    fn time(&mut self, since: MonotonicTime, (id, seq): (RunnerId, u64)) {
        let busy = self.runners.get_mut(&id).and_then(|slot| slot.busy.as_mut());
        let Some(busy) = busy.filter(|busy| busy.seq == seq) else { return };
        let timeout = Duration::from_millis(busy.job.assignment.spec.timeout_ms);
        let timer = |wait| (!timeout.is_zero()).then(|| (since.after(wait), seq));
        // Only threads need this timer; a runner process interrupts its task itself.
        let interrupt = timer(timeout).filter(|_| busy.job.in_thread);
        let end = timer(timeout.saturating_add(KILL_AFTER));
        let before = std::mem::replace(&mut busy.timers, [interrupt, end]);
        for timer in before.iter().flatten() {
            self.timers.remove(timer);
        }
        if let Some((at, _)) = interrupt {
            self.arm(at, seq, Timer::Interrupt { id, seq });
        }
        if let Some((at, _)) = end {
            self.arm(at, seq, Timer::Attempt { id, seq });
        }
    }

    /// Asks a runner to end its attempt, and kills it if that takes too long.
    fn ask_to_end(&mut self, now: MonotonicTime, id: RunnerId) {
        let Some(slot) = self.runners.get_mut(&id).filter(|slot| slot.doom.is_none()) else {
            return;
        };
        slot.doom = Some(KillReason::Cancelled);
        let seq = slot.busy.as_ref().map_or(0, |busy| busy.seq);
        self.acts.extend(slot.host.clone().map(|host| match host {
            Host::Process(runner) => Act::Ask(runner),
            Host::Thread(seat) => Act::Interrupt(seat, seq, Interrupt::Cancelled),
        }));
        self.set_timer(now.after(CANCEL_AFTER + KILL_AFTER), Timer::Doomed(id));
    }

    fn doom(&mut self, id: RunnerId, doom: KillReason) {
        let Some(slot) = self.runners.get_mut(&id) else { return };
        if slot.doom.is_some() {
            return;
        }
        slot.doom = Some(doom);
        self.idle.retain(|other| *other != id);
        self.acts.extend(slot.host.clone().map(|host| match (host, &slot.doom) {
            (Host::Process(runner), Some(KillReason::TimedOut(_))) => Act::KillAfterStack(runner),
            (host, _) => Act::Kill(host),
        }));
    }

    fn release(&mut self, busy: &Busy) {
        self.gpus.give_back(&busy.job.gpus);
        if busy.paused {
            self.pauses.count -= 1;
        } else {
            self.busy -= 1;
            self.threads.busy -= usize::from(busy.job.in_thread);
        }
        for timer in busy.timers.iter().flatten() {
            self.timers.remove(timer);
        }
    }

    /// Sets a timer that is never cancelled.
    fn set_timer(&mut self, at: MonotonicTime, timer: Timer) {
        let number = self.number();
        self.arm(at, number, timer);
    }

    fn arm(&mut self, at: MonotonicTime, number: u64, timer: Timer) {
        if self.next_timer().is_none_or(|first| at < first) {
            self.acts.push(Act::Rearm);
        }
        self.timers.insert((at, number), timer);
    }

    fn announce_idle(&mut self) {
        if self.phase != Phase::Open && (!self.has_work() || !self.has_runners()) {
            self.acts.push(Act::Announce);
        }
    }

    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

/// Sets `started` to `now`. Returns true if the time between them is worth a record.
fn restart_clock(started: &mut MonotonicTime, now: MonotonicTime) -> bool {
    now.since(std::mem::replace(started, now)) >= RECORDED_LOAD
}
