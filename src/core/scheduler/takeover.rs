//! The beginning and the end of a leadership.
//!
//! A new leader rebuilds the scheduler from the log. Each node then reports what it holds, and a task that the log
//! assigned to a node which does not hold it is sent again. A leader whose lease lapses within its term keeps all
//! parts.

use super::nodes::{Voters, WorkerOutbox, WorkerState};
use super::rules::FittedLimits;
use super::{Scheduler, Step};
use crate::ids::{NodeId, Term};
use crate::messages::Effect;
use crate::outbox::Outbox;
use crate::state::command::Command;
use std::collections::BTreeSet;

impl Scheduler {
    /// Rebuilds the scheduler from the log; the waiting tasks follow in slices.
    /// For `wall_ms` and `followed`, see [`LogClock::begin`](super::LogClock::begin).
    pub(crate) fn on_gained(
        &mut self,
        step: &mut Step,
        term: Term,
        voters: BTreeSet<NodeId>,
        wall_ms: u64,
        followed: bool,
    ) {
        if self.leading && self.term == term {
            return self.on_lease_renewed(step);
        }
        let (now, state) = (step.now, step.state);
        self.log_clock.begin(now, state, wall_ms, followed);
        let voters = Voters::new(voters, now.after(self.options.config.limits.worker_lease), state);
        *self =
            Scheduler { term, voters, leading: true, rebuilt_at: state.applied(), ..self.afresh() };
        self.next_load_record = now;
        self.extensions.schedules.take_over(state);
        state.paused().iter().for_each(|function| self.pending.pause(function));
        for member in state.members().values() {
            self.add_worker(WorkerState::new(member.clone(), now));
            if state.open_recovery().is_none() {
                step.out.open_session(member.clone());
            }
        }
        self.scan.accepted = state.counters().accepted;
        self.scan.restart();
        for live in state.assigned() {
            self.deadlines.track(now, &self.log_clock, live);
            for holder in live.holder.into_iter().chain(live.copy) {
                self.hold(now, &live.spec, (holder.node, holder.token), live.copy == Some(holder));
                if !self.workers.contains_key(&holder.node) {
                    step.out.propose([Command::release_lost(live.spec.id, holder.token)]);
                }
            }
            self.watch_attempt(step, live.spec.id);
        }
        if let Some(recovery) = state.open_recovery() {
            self.give_up_former_members(step, recovery);
        }
        self.limits = FittedLimits::new(&self.options.config, state.rules().copied());
        self.adopt_limits(step, None);
    }

    /// Closes the sessions, so that the nodes look for another leader. All else stays for [`Self::on_lease_renewed`].
    pub(crate) fn on_lease_lapsed(&mut self, step: &mut Step) {
        self.has_lapsed = true;
        for node in self.workers.keys().collect::<Vec<_>>() {
            self.on_broken(step, node, false);
            step.out.push(Effect::CloseSession { node });
        }
    }

    fn on_lease_renewed(&mut self, step: &mut Step) {
        // The inventories will show what the nodes have missed.
        (self.has_lapsed, self.to_workers) = (false, WorkerOutbox::default());
        for node in self.workers.keys().collect::<Vec<_>>() {
            if let Some(worker) = self.workers.get_mut(&node).filter(|worker| !worker.lost) {
                (worker.heard, worker.open) = (step.now, false);
                step.out.open_session(worker.member.clone());
            }
        }
    }

    pub(crate) fn on_lost(&mut self, out: &mut Outbox) {
        for node in self.workers.keys() {
            out.push(Effect::CloseSession { node });
        }
        *self = self.afresh();
    }

    /// A leader without any knowledge of tasks or nodes.
    fn afresh(&self) -> Self {
        let fresh = Scheduler::new(self.me, self.options.clone(), 0);
        Scheduler { rng: self.rng.clone(), log_clock: self.log_clock, ..fresh }
    }
}
