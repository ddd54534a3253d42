//! Read access to the roster: counts, timers, and the present attempts of runners.

use super::super::output::AtWork;
use super::super::slot::{Host, Slot};
use super::{Phase, Roster, RunnerId};
use crate::core::Moment;
use crate::core::boundary::{Assignment, Progress};
use crate::core::ids::{TaskId, Token};
use crate::core::task::TaskSpec;
use crate::core::tasks::command::Codec;
use std::sync::Arc;

impl Roster {
    pub(in crate::node::runners) fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    pub(in crate::node::runners) fn has_runners(&self) -> bool {
        !self.runners.is_empty()
    }

    pub(in crate::node::runners) fn has_work(&self) -> bool {
        self.busy + self.pauses.count + self.waiting.len() > 0
    }

    pub(in crate::node::runners) fn idle_slots(&self) -> usize {
        self.slots.saturating_sub(self.busy + self.waiting.len())
    }

    pub(in crate::node::runners) fn running(&self) -> Vec<TaskId> {
        self.begun().into_iter().map(|(task, _)| task).collect()
    }

    /// The attempts that runners work on. Of an open batch, that is the first one.
    pub(in crate::node::runners) fn begun(&self) -> Vec<(TaskId, Token)> {
        let busy = self.runners.values().filter_map(|slot| slot.busy.as_ref());
        busy.map(|busy| (busy.job.assignment.spec.id, busy.job.assignment.token)).collect()
    }

    /// Stores the progress of an attempt.
    pub(in crate::node::runners) fn on_progress(&mut self, id: RunnerId, progress: Progress) {
        if let Some(busy) = self.runners.get_mut(&id).and_then(|slot| slot.busy.as_mut()) {
            busy.progress = Some(progress);
        }
    }

    /// Returns the progress reported since the last call.
    pub(in crate::node::runners) fn take_progress(&mut self) -> Vec<(TaskId, Token, Progress)> {
        let busy = self.runners.values_mut().filter_map(|slot| slot.busy.as_mut());
        let told = busy.filter_map(|busy| {
            let Assignment { spec, token, .. } = &busy.job.assignment;
            Some((spec.id, *token, busy.progress.take()?))
        });
        told.collect()
    }

    /// The present attempt of a runner.
    pub(in crate::node::runners) fn at_work(&self, id: RunnerId) -> Option<AtWork> {
        let busy = self.runners.get(&id)?.busy.as_ref()?;
        let Assignment { spec, attempt, .. } = &busy.job.assignment;
        let function = busy.job.function.name.as_str().into();
        Some(AtWork { function, task: spec.id, attempt: *attempt })
    }

    /// The attempt in a runner if its run has this number, and the encoding of its results.
    pub(in crate::node::runners) fn spec_in(
        &self,
        id: RunnerId,
        seq: u64,
    ) -> Option<Arc<TaskSpec>> {
        let busy = self.runners.get(&id)?.busy.as_ref().filter(|busy| busy.seq == seq)?;
        Some(busy.job.assignment.spec.clone())
    }

    /// The attempt that is the run `seq` of a runner.
    pub(in crate::node::runners) fn attempt_in(
        &self,
        id: RunnerId,
        seq: u64,
    ) -> Option<(TaskId, Token, Codec)> {
        let busy = self.runners.get(&id)?.busy.as_ref().filter(|busy| busy.seq == seq)?;
        let Assignment { spec, token, .. } = &busy.job.assignment;
        Some((spec.id, *token, spec.codec))
    }

    /// Number of started runners, busy or idle.
    pub(in crate::node::runners) fn started(&self) -> usize {
        let live = |slot: &&Slot| slot.ready && slot.doom.is_none() && !slot.is_thread();
        self.runners.values().filter(live).count()
    }

    /// True if an attempt waits for a runner.
    pub(in crate::node::runners) fn is_waited_for(&self) -> bool {
        self.of_processes().1 > 0
    }

    /// True if runners are being started or will be.
    pub(in crate::node::runners) fn is_starting(&self) -> bool {
        let starting = |slot: &Slot| !slot.ready && slot.doom.is_none();
        self.phase == Phase::Open && self.runners.values().any(starting)
    }

    pub(in crate::node::runners) fn processes(&self) -> Vec<u32> {
        let hosts = self.runners.values().filter_map(|slot| slot.host.as_ref());
        let process = |host: &Host| match host {
            Host::Process(runner) => Some(runner.process()),
            Host::Thread(_) => None,
        };
        hosts.filter_map(process).collect()
    }

    pub(in crate::node::runners) fn threads(&self) -> Vec<u32> {
        let hosts = self.runners.values().filter_map(|slot| slot.host.as_ref());
        let thread = |host: &Host| match host {
            Host::Process(_) => None,
            Host::Thread(seat) => Some(seat.control().native).filter(|native| *native > 0),
        };
        hosts.filter_map(thread).collect()
    }

    /// When [`Roster::expire`] must be called next.
    pub(in crate::node::runners) fn next_timer(&self) -> Option<Moment> {
        self.timers.keys().next().map(|(at, _)| *at)
    }
}
