//! The leaders of the scenario, and their log, which commits after a delay.

use super::actions::Action;
use super::figures::Calls;
use super::meter::Phase;
use super::{FAILOVER, Machine, SchedulerSim, draw, id_of};
use hustings_core::ids::Term;
use hustings_core::messages::{Change, Event};
use hustings_core::state::command::AssignCause;

impl SchedulerSim<'_> {
    /// Passes an event to the leader, if there is one.
    pub(super) fn tell_leader(&mut self, event: Event) {
        if let Some(leader) = self.cluster.leader() {
            self.measure(Phase::Decide, |cluster| cluster.step(leader, event));
            self.react(self.leader);
        }
    }

    /// Results of the requests for work to all leaders so far.
    pub(super) fn calls(&self) -> Calls {
        let steals = self.cluster.machine(self.leader).engine.scheduler().steals();
        let mut calls = self.tally.calls.clone();
        calls.asked += steals.asked();
        for (why, count) in steals.refused() {
            *calls.refused.entry(why).or_default() += count;
        }
        calls
    }

    pub(super) fn on_proposed(&mut self) {
        let at = self.cluster.now.after(draw(&mut self.wires, self.spec.commit));
        self.committed_until = at.max(self.committed_until);
        self.cluster.plan_at(self.committed_until, Action::Committed { term: self.term });
    }

    pub(super) fn commit(&mut self, term: Term) {
        if self.term != term {
            return;
        }
        let Some(entry) = self.measure(Phase::Apply, |cluster| cluster.apply_next()) else {
            return;
        };
        self.tally.figures.entries += 1;
        entry.changes.iter().for_each(|change| self.count(change));
        if self.spec.detail {
            entry.changes.iter().for_each(|change| self.watch_order(change));
            self.starving.see_waiting(self.cluster.now, self.tally.waiting > 0);
        }
        self.measure(Phase::Decide, |cluster| cluster.announce(entry));
        self.react(self.leader);
    }

    fn count(&mut self, change: &Change) {
        let tally = &mut self.tally;
        match change {
            Change::Submitted { .. } | Change::Requeued { .. } => tally.waiting += 1,
            Change::Assigned { cause: AssignCause::Copied, .. } => tally.figures.copies += 1,
            Change::Assigned { from: None, .. } => tally.waiting = tally.waiting.saturating_sub(1),
            Change::Assigned { cause: AssignCause::Stolen, .. } => tally.figures.steals += 1,
            Change::Finished { from: None, .. } => tally.waiting = tally.waiting.saturating_sub(1),
            Change::LateCompletion { .. } => tally.figures.late += 1,
            _ => {}
        }
    }

    fn watch_order(&mut self, change: &Change) {
        let now = self.cluster.now;
        match change {
            Change::Submitted { spec } | Change::Requeued { spec, .. } => {
                self.overtaking.see_queued(now, self.client.job(spec.id).client, spec.id);
            }
            Change::Assigned { spec, from: None, .. } => {
                let job = self.client.job(spec.id);
                let waited = self.overtaking.see_taken(now, job.client, spec.id);
                self.tally.wide_waits.extend((job.slots > 1).then_some(waited));
            }
            _ => {}
        }
    }

    /// The leader dies, but its machine continues. Uncommitted entries are lost, and the streams end.
    pub(super) fn depose(&mut self) {
        self.tally.calls = self.calls();
        self.cluster.step_down(id_of(self.leader));
        self.cluster.fail_proposals(id_of(self.leader));
        self.react(self.leader);
        self.cluster.plan(FAILOVER, Action::Elected);
    }

    /// The next machine that is up becomes leader.
    pub(super) fn elect(&mut self) {
        let (count, last) = (self.machines.len(), self.leader);
        let first = if self.term == 0 { last } else { last + 1 };
        let next = (first..count).chain(0..first).find(|m| self.cluster.machine(*m).is_up());
        (self.leader, self.term) = (next.unwrap_or(last), self.term + 1);
        let origin = self.machines[self.leader].member.position;
        let within =
            |at: &Machine| at.member.position.distance(&origin) <= self.spec.config.assign_reach;
        self.starving.see_reach(self.cluster.now, self.machines.iter().map(within).collect());
        // Two deaths in a row leave the leader that was elected after the first.
        self.cluster.step_down(id_of(last));
        self.cluster.fail_proposals(id_of(last));
        self.cluster.elect(id_of(self.leader));
        self.overtaking.see_death(self.cluster.now);
        self.react(self.leader);
        self.submit_again();
    }
}
