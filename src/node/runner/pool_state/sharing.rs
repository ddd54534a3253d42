//! Runners that hold many calls at once. The worker has counted the slots of these calls, so they start at once here.
//!
//! A shared runner watches the timeouts of its calls itself. The node watches that its event loop runs.

use super::{KILL_AFTER, LOAD_LIMIT, PoolState, RunnerId, Timer};
use crate::runner::frame::{self, Frame};
use crate::runner::output::{AtWork, Tail};
use crate::runner::progress::LastProgress;
use crate::runner::slot::Running;
use crate::runner::slot::{Host, Job, KillReason, Slot};
use crate::runner::{Act, PoolOptions};
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::messages::Progress;
use hustings_core::task::Report;
use hustings_core::task::shares::{Share, Shares};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Time between two looks at the event loops. Looks are counted, so a machine that was suspended kills nothing.
const WATCH_EVERY: Duration = Duration::from_millis(500);
/// A runner that is silent for this long cannot end its only call itself.
const UNRESPONSIVE: Duration = Duration::from_secs(2);

pub(super) struct Sharing {
    /// The runners that have calls.
    groups: BTreeMap<RunnerId, Group>,
    /// Calls for which a runner starts, by group, and the number of runners that they fill.
    waiting: BTreeMap<u64, VecDeque<(Share, Job)>>,
    wanted: Shares,
    is_watching: bool,
    blocked_loop: Duration,
    output_limit: usize,
}

/// The calls in one runner, by the numbers of their runs.
#[derive(Default)]
struct Group {
    id: u64,
    weight: u64,
    calls: BTreeMap<u64, Call>,
    silence: Duration,
    is_loading: bool,
}

struct Call {
    job: Job,
    weight: u64,
    started: MonotonicTime,
    output: Tail,
    progress: LastProgress,
    is_cancelled: bool,
    /// How it has ended, while its runner is being killed.
    report: Option<Report>,
}

impl Sharing {
    pub(super) fn new(options: &PoolOptions) -> Self {
        let (groups, waiting, wanted) = Default::default();
        let (blocked_loop, output_limit) = (options.limits.blocked_loop, options.output_limit);
        Sharing { groups, waiting, wanted, is_watching: false, blocked_loop, output_limit }
    }

    pub(super) fn has(&self, id: RunnerId) -> bool {
        self.groups.contains_key(&id)
    }

    /// The numbers of runners that have calls, and that waiting calls need.
    pub(super) fn runners(&self) -> (usize, usize) {
        (self.groups.len(), self.wanted.slots() as usize)
    }

    pub(super) fn push(&mut self, share: Share, job: Job) {
        self.wanted.add(share);
        self.waiting.entry(share.group).or_default().push_back((share, job));
    }

    pub(super) fn take_waiting(&mut self) -> impl Iterator<Item = Job> + use<> {
        self.wanted = Shares::default();
        std::mem::take(&mut self.waiting).into_values().flatten().map(|(_, job)| job)
    }

    pub(super) fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.groups.values().flat_map(|group| group.calls.values()).map(|call| &call.job)
    }

    pub(super) fn job(&self, id: RunnerId, seq: u64) -> Option<&Job> {
        Some(&self.groups.get(&id)?.calls.get(&seq)?.job)
    }

    /// The calls in a runner, oldest first.
    pub(super) fn calls_in(&self, id: RunnerId) -> impl Iterator<Item = Running<'_>> {
        let calls = self.groups.get(&id).into_iter().flat_map(|group| &group.calls);
        calls.map(|(&seq, call)| Running {
            seq,
            job: &call.job,
            started: call.started,
            output: Some(&call.output),
        })
    }

    /// One of the calls in a runner. All have the same limit of memory.
    pub(super) fn any_job(&self, id: RunnerId) -> Option<&Job> {
        Some(&self.groups.get(&id)?.calls.values().next()?.job)
    }

    pub(super) fn take_progress(
        &mut self,
    ) -> impl Iterator<Item = (TaskId, FencingToken, Progress)> {
        let calls = self.groups.values_mut().flat_map(|group| group.calls.values_mut());
        calls.filter_map(|Call { job, progress, .. }| {
            Some((job.assignment.spec.id, job.assignment.token, progress.take_new()?))
        })
    }

    pub(super) fn on_loading(
        &mut self,
        now: MonotonicTime,
        (id, seq): (RunnerId, u64),
        is_over: bool,
    ) -> Vec<AtWork> {
        let Some(group) = self.groups.get_mut(&id) else { return Vec::new() };
        (group.is_loading, group.silence) = (!is_over, Duration::ZERO);
        let calls = group.calls.range_mut(seq..).map(|(_, call)| call);
        calls
            .filter_map(|call| {
                super::restart_clock(&mut call.started, now).then(|| call.job.at_work())
            })
            .collect()
    }

    fn call(&mut self, id: RunnerId, seq: u64) -> Option<&mut Call> {
        self.groups.get_mut(&id)?.calls.get_mut(&seq)
    }
}

impl PoolState {
    /// Passes waiting calls to runners of their groups, or else to idle ones.
    pub(super) fn dispatch_calls(&mut self, now: MonotonicTime) {
        if self.sharing.waiting.is_empty() {
            return;
        }
        for (group, mut calls) in std::mem::take(&mut self.sharing.waiting) {
            while let Some(id) = calls.front().and_then(|(share, job)| self.runner_for(*share, job))
                && let Some((share, job)) = calls.pop_front()
            {
                self.sharing.wanted.remove(share);
                self.begin_call(now, id, share, job);
            }
            self.sharing.waiting.extend((!calls.is_empty()).then_some((group, calls)));
        }
        self.watch_soon(now);
    }

    fn runner_for(&self, share: Share, job: &Job) -> Option<RunnerId> {
        let suits = |id: &&RunnerId| {
            self.runners.get(id).is_some_and(|slot| {
                slot.doom.is_none() && !self.is_spent(slot) && slot.has_code_of(job)
            })
        };
        let has_room =
            |group: &Group| group.id == share.group && group.weight + share.weight <= Share::WHOLE;
        let shared =
            self.sharing.groups.iter().filter(|(_, group)| has_room(group)).map(|(id, _)| id);
        shared.chain(self.idle.iter().rev()).find(suits).copied()
    }

    fn is_spent(&self, slot: &Slot) -> bool {
        slot.is_old || self.renewal.is_spent(slot.begun)
    }

    fn begin_call(&mut self, now: MonotonicTime, id: RunnerId, share: Share, job: Job) {
        let seq = self.number();
        let Some(slot) = self.runners.get_mut(&id) else { return };
        match slot.begin(&job, seq) {
            Ok(frames) => queue(slot, &frames, &mut self.acts),
            Err(error) => return self.acts.push(job.end_unbegun(job.too_large(&error))),
        }
        self.idle.retain(|other| *other != id);
        if job.most_memory(self.renewal.memory) > 0 {
            self.weigh_soon(now);
        }
        let (weight, output) = (share.weight, Tail::new(self.sharing.output_limit));
        let group = self.sharing.groups.entry(id).or_default();
        (group.id, group.weight) = (share.group, group.weight + weight);
        group.calls.insert(
            seq,
            Call {
                job,
                weight,
                started: now,
                output,
                progress: Default::default(),
                is_cancelled: false,
                report: None,
            },
        );
    }

    pub(super) fn end_call(
        &mut self,
        now: MonotonicTime,
        (id, seq): (RunnerId, u64),
        report: Report,
    ) {
        let (Some(slot), Some(group)) =
            (self.runners.get_mut(&id), self.sharing.groups.get_mut(&id))
        else {
            return;
        };
        if let Some(call) = group.calls.get_mut(&seq).filter(|_| slot.doom.is_some()) {
            call.report = Some(report);
            return;
        }
        let Some(call) = group.calls.remove(&seq) else {
            return self.on_broken(id, "runner answered what it was not asked".into());
        };
        (group.weight, group.silence, group.is_loading) =
            (group.weight - call.weight, Duration::ZERO, false);
        slot.served = true;
        if group.calls.is_empty() {
            self.sharing.groups.remove(&id);
            self.idle.push(id);
            if self.runners.get(&id).is_some_and(|slot| self.is_spent(slot)) {
                self.retire(now, id);
            }
        }
        self.backoff.reset();
        self.dispatch(now);
        self.timeline.add(id, &call.job, &report, (call.started, now));
        self.acts.push(call.end(now, report));
        self.announce_idle();
    }

    /// Reports the calls of a runner that has died. `report` holds for a call that was alone.
    pub(super) fn end_group(
        &mut self,
        now: MonotonicTime,
        id: RunnerId,
        (report, output): (Option<Report>, Bytes),
    ) {
        let (Some(group), Some(report)) = (self.sharing.groups.remove(&id), report) else { return };
        let report = match (report, group.calls.len() as u32) {
            (Report::Crashed(words), calls @ 2..) => Report::CrashedTogether(words, calls),
            (Report::Failure(failure), calls @ 2..) => {
                Report::CrashedTogether(failure.message, calls)
            }
            (report, _) => report,
        };
        if let Report::CrashedTogether(words, calls) = &report {
            tracing::warn!(
                "a runner with {calls} calls has ended, and they run again in smaller groups: {words}"
            );
        }
        // The last words of the runner are about no particular call.
        let last_words = if group.calls.len() == 1 { output } else { Bytes::new() };
        for mut call in group.calls.into_values() {
            String::from_utf8_lossy(&last_words).lines().for_each(|line| call.output.add(line));
            let report = call.report.take().unwrap_or_else(|| report.clone());
            self.acts.push(call.end(now, report));
        }
        self.backoff.reset();
        self.spare = true;
    }

    pub(super) fn kill_call(&mut self, task: TaskId, token: FencingToken) {
        for calls in self.sharing.waiting.values_mut() {
            let at = calls.iter().position(|(_, job)| job.is(task, token));
            if let Some((share, job)) = at.and_then(|at| calls.remove(at)) {
                self.sharing.wanted.remove(share);
                self.acts.push(job.end_unbegun(Report::Crashed("cancelled".into())));
                return self.announce_idle();
            }
        }
        for (id, group) in &mut self.sharing.groups {
            if let Some((seq, call)) =
                group.calls.iter_mut().find(|(_, call)| call.job.is(task, token))
            {
                call.is_cancelled = true;
                return interrupt(self.runners.get(id), *seq, false, &mut self.acts);
            }
        }
    }

    /// A call that waits for other tasks frees its part of a slot, but not of its runner.
    pub(in crate::runner) fn pause_call(&mut self, (id, seq): (RunnerId, u64), paused: bool) {
        let Some(job) = self.sharing.job(id, seq) else { return };
        if paused && self.sharing.groups.len() > self.slots + self.pauses.most {
            return interrupt(self.runners.get(&id), seq, true, &mut self.acts);
        }
        self.acts.push(job.pause(paused));
    }

    pub(in crate::runner) fn on_beat(&mut self, id: RunnerId) {
        if let Some(group) = self.sharing.groups.get_mut(&id) {
            group.silence = Duration::ZERO;
        }
    }

    /// Keeps a line that a call has printed, and returns its attempt.
    pub(in crate::runner) fn on_call_output(
        &mut self,
        id: RunnerId,
        seq: u64,
        line: &str,
    ) -> Option<AtWork> {
        let call = self.sharing.call(id, seq)?;
        call.output.add(line);
        Some(call.job.at_work())
    }

    pub(in crate::runner) fn on_call_progress(
        &mut self,
        id: RunnerId,
        seq: u64,
        progress: Progress,
    ) {
        if let Some(call) = self.sharing.call(id, seq) {
            call.progress.set(progress);
        }
    }

    fn watch_soon(&mut self, now: MonotonicTime) {
        if !self.sharing.groups.is_empty()
            && !std::mem::replace(&mut self.sharing.is_watching, true)
        {
            self.set_timer(now.after(WATCH_EVERY), Timer::Watch);
        }
    }

    /// Kills the runners whose event loops stay blocked.
    pub(super) fn watch_loops(&mut self, now: MonotonicTime) {
        let Sharing { groups, blocked_loop, is_watching, .. } = &mut self.sharing;
        *is_watching = false;
        let blocked = groups
            .iter_mut()
            .filter_map(|(id, group)| Some((*id, group.watch(now, *blocked_loop)?)));
        for (id, reason) in blocked.collect::<Vec<_>>() {
            self.doom(id, reason);
        }
        self.watch_soon(now);
    }
}

impl Call {
    fn end(mut self, now: MonotonicTime, report: Report) -> Act {
        self.job.end(report, self.output.take(), now.since(self.started), self.progress)
    }
}

impl Group {
    /// Returns why the runner must be killed. A call that is alone may block for as long as any other task.
    fn watch(&mut self, now: MonotonicTime, blocked_loop: Duration) -> Option<KillReason> {
        self.silence += WATCH_EVERY;
        if self.silence < if self.is_loading { LOAD_LIMIT } else { UNRESPONSIVE } {
            return None;
        }
        if self.calls.len() > 1 {
            let words =
                format!("its event loop was blocked for {blocked_loop:?} (limits.blocked_loop_s)");
            return (self.silence > blocked_loop).then_some(KillReason::Broken(words));
        }
        let call = self.calls.values().next()?;
        let ms = call.job.assignment.spec.timeout_ms;
        let is_late = ms > 0 && now.since(call.started) > Duration::from_millis(ms) + KILL_AFTER;
        call.is_cancelled
            .then_some(KillReason::Cancelled)
            .or(is_late.then_some(KillReason::TimedOut(ms)))
    }
}

fn interrupt(slot: Option<&Slot>, seq: u64, may_not_wait: bool, acts: &mut Vec<Act>) {
    let mut encoded = Vec::new();
    if let (Some(slot), Ok(())) =
        (slot, frame::encode(&Frame::Interrupt { seq, may_not_wait }, frame::SLACK, &mut encoded))
    {
        queue(slot, &encoded, acts);
    }
}

/// Several threads perform the acts, and a run must not overtake its function.
fn queue(slot: &Slot, frames: &[u8], acts: &mut Vec<Act>) {
    if let Some(Host::Process(runner)) = &slot.host
        && runner.queue(frames)
    {
        acts.push(Act::Flush(runner.clone()));
    }
}
