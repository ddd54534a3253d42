//! Decides when a client probes the connected node, and when it leaves that node.

use super::{Backoff, Control};
use crate::MonotonicTime;
use crate::rng::SeededRng;
use std::time::Duration;

/// Time between probes, which also update the member list.
const REFRESH: Duration = Duration::from_secs(1);
/// The same inside a task. Its own node reports the next leader, and if that node dies, the task dies with it.
const REFRESH_IN_TASK: Duration = Duration::from_secs(10);
/// If tasks are pending and nothing arrives, the node is probed after this time. The time doubles up to `REFRESH`.
const TICK: Duration = Duration::from_millis(100);
/// The client leaves a node that misses this many probes in a row.
const MISSES: u32 = 3;

#[derive(Default)]
pub(super) struct Monitor {
    state: State,
    pub is_in_task: bool,
    /// A message has arrived since the last tick.
    has_heard: bool,
    probed: MonotonicTime,
    patience: Duration,
    misses: u32,
    retries: Backoff,
}

#[derive(Clone, Copy, Default)]
enum State {
    #[default]
    Disconnected,
    Ticking(MonotonicTime),
    /// Tasks were deferred; the node may not be the leader.
    BackingOff(MonotonicTime),
    Probing,
}

impl Monitor {
    pub(super) fn new(now: MonotonicTime, is_in_task: bool) -> Self {
        let state = State::Ticking(now.after(TICK));
        Monitor { state, is_in_task, probed: now, patience: TICK, ..Monitor::default() }
    }

    pub(super) fn next_deadline(&self) -> Option<MonotonicTime> {
        match self.state {
            State::Ticking(due) | State::BackingOff(due) => Some(due),
            State::Disconnected | State::Probing => None,
        }
    }

    pub(super) fn on_message(&mut self) {
        self.has_heard = true;
    }

    pub(super) fn on_deferred(&mut self, now: MonotonicTime, rng: &mut SeededRng) {
        if let State::Ticking(_) = self.state {
            self.state = State::BackingOff(now.after(self.retries.jittered(rng.draw())));
        }
    }

    pub(super) fn on_timer(&mut self, now: MonotonicTime, has_tasks: bool) -> Option<Control> {
        self.next_deadline().filter(|due| *due <= now)?;
        let is_silent = !std::mem::take(&mut self.has_heard) && has_tasks;
        if let State::Ticking(_) = self.state {
            self.retries.reset();
            let interval = match is_silent {
                _ if self.is_in_task => REFRESH_IN_TASK,
                true => self.patience,
                false => REFRESH,
            };
            if now.since(self.probed) < interval {
                self.state = State::Ticking(now.after(TICK));
                return None;
            }
            self.patience = if is_silent { (self.patience * 2).min(REFRESH) } else { TICK };
        }
        (self.state, self.probed) = (State::Probing, now);
        Some(Control::Probe { is_silent })
    }

    pub(super) fn on_probed(&mut self, now: MonotonicTime, has_answered: bool) -> Option<Control> {
        self.misses = if has_answered { 0 } else { self.misses + 1 };
        self.state = State::Ticking(now.after(TICK));
        (self.misses >= MISSES).then_some(Control::Disconnect)
    }
}
