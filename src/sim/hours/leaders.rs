//! Leaders, their leases, and how their proposals enter the log.

use super::actions::{Action, Input};
use super::{Broken, HoursSim};
use crate::bugs::distort;
use crate::driver::{id_of, machine_of};
use crate::invariants::LogEntry;
use hustings_core::MonotonicTime;
use hustings_core::ids::{NodeId, Term};
use hustings_core::messages::{Change, Event};
use hustings_core::state::command::Command;
use hustings_core::testing::{Entry, Proposal};
use std::time::Duration;

/// How long a leader may dispatch after it has lost its majority. No other is elected in this time.
const LEASE: Duration = Duration::from_millis(250);

impl HoursSim {
    /// The machine whose entries are committed.
    pub(super) fn leader(&self) -> Option<usize> {
        self.cluster.leader().map(machine_of)
    }

    /// The leader, unless it has lost its majority.
    pub(super) fn serving_leader(&self) -> Option<usize> {
        self.leader().filter(|leader| self.has_majority(*leader))
    }

    /// The term that a machine leads, or believes that it leads.
    fn term_of(&self, at: usize) -> Option<Term> {
        let node = self.node(at);
        node.leads().then(|| node.engine.scheduler().term())
    }

    /// True if a majority of the voters is together with this one.
    fn has_majority(&self, at: usize) -> bool {
        let is_here = |other: &usize| self.is_able(*other) && self.are_linked(at, *other);
        self.is_able(at) && (0..self.voters).filter(is_here).count() > self.voters / 2
    }

    /// Tells a machine whether it has the lease, before it takes a step.
    pub(super) fn renew_lease(&mut self, at: usize) {
        let has_lease = self.leader() == Some(at)
            && (self.cluster.now < self.lease_until || self.has_majority(at));
        self.cluster.node_mut(id_of(at)).process.has_lease = has_lease;
    }

    /// After a fault or its end: does the leader still have its majority, and who must hear of a newer one?
    pub(super) fn reconsider(&mut self) {
        let now = self.cluster.now;
        if let Some(leader) = self.serving_leader() {
            // Its timers and entries waited while it had no majority.
            self.cluster.expire_timer(leader);
            self.tell(leader, Duration::from_millis(1), Input::Wake);
            let (term, count) = (self.term_of(leader).unwrap_or(0), self.cluster.uncommitted());
            self.tell(leader, Duration::from_millis(2), Input::Committed { term, count });
            for at in (0..self.voters).filter(|at| *at != leader) {
                if let Some(term) = self.term_of(at).filter(|_| self.are_linked(at, leader)) {
                    let late = Duration::from_millis(1 + self.rng.below(500) as u64);
                    self.tell(at, late, Input::Deposed { term });
                }
            }
            return;
        }
        self.steady_since = now;
        self.lease_until = self.lease_until.min(now.after(LEASE));
        if !self.electing {
            self.electing = true;
            let wait = LEASE * 2 + self.about(Duration::from_millis(700));
            self.cluster.plan(wait, Action::Elect);
        }
    }

    /// Another voter leads, if a majority is together.
    pub(super) fn elect(&mut self) {
        self.electing = false;
        if self.serving_leader().is_none() {
            self.replace_leader();
        }
    }

    /// A voter other than the present leader wins an election. It restores its state from the stored log.
    pub(super) fn replace_leader(&mut self) {
        let may = |at: &usize| Some(*at) != self.leader() && self.has_majority(*at);
        let voters = self.pace.only_leader().map_or(0..self.voters, |only| only..only + 1);
        let able: Vec<usize> = voters.filter(may).collect();
        let Some(next) = able.get(self.rng.below(able.len())).copied() else { return };
        if let Some(term) = self.term_of(next) {
            self.depose(next, term);
        }
        let state = match self.log.restore() {
            Ok(state) => state,
            Err(problem) => return self.find(Broken::Differing, problem),
        };
        if std::mem::replace(self.cluster.state_mut(), state) != *self.cluster.state() {
            self.find(Broken::Differing, "a leader's state differs from its log".to_owned());
        }
        // Nobody knows which entries of the last leader its successor has received.
        let surviving = self.rng.below(self.cluster.uncommitted() + 1);
        self.cluster.end_term(surviving).iter().for_each(|entry| self.read(entry));
        self.run.leaders += 1;
        (self.steady_since, self.lease_until) = (self.cluster.now, MonotonicTime(u64::MAX));
        let voters = (0..self.voters).map(id_of).collect();
        self.cluster.handle(id_of(next), Event::VotersChanged { voters });
        self.cluster.elect(id_of(next));
        self.react(next);
        self.reconsider();
    }

    /// A leader hears that its term is over. What became of its last proposals it may hear much later.
    pub(super) fn depose(&mut self, at: usize, term: Term) {
        if self.term_of(at) == Some(term) {
            self.cluster.step_down(id_of(at));
            let late = Duration::from_millis(self.rng.below(5_000) as u64);
            self.tell(at, late, Input::Failed);
        }
    }

    /// A client or a newcomer speaks to a leader.
    pub(super) fn answer(&mut self, at: usize, event: Event) {
        let (scheduler, state) =
            (self.node(at).engine.scheduler(), self.cluster.state_of(id_of(at)));
        let is_refused = |member| scheduler.refuse_newcomer(state, member).is_some();
        if !matches!(&event, Event::JoinAsked { member } if is_refused(member)) {
            self.cluster.step(id_of(at), event);
        }
    }

    /// A leader has proposed `count` entries in one step.
    pub(super) fn on_proposed(&mut self, at: usize, count: usize) {
        let mut proposals = std::mem::take(self.cluster.proposals(id_of(at)));
        if let Some((term, last)) = self.term_of(at).zip(proposals.back()) {
            self.schedules.note_proposal(term, last.batch.at_ms, proposals.len());
        }
        let mut is_delicate = false;
        for proposal in proposals.iter_mut().rev().take(count) {
            if let Some(bug) = self.bug {
                let (state, batch) = (self.cluster.state_of(id_of(at)), &proposal.batch);
                let wrong = |command: &Command| distort(bug, state, batch.at_ms, command.clone());
                proposal.replace_commands(batch.commands.iter().flat_map(wrong).collect());
            }
            is_delicate |= proposal.batch.commands.iter().any(|command| match command {
                Command::FireSchedule(_) | Command::Journal { .. } => true,
                Command::Submit { spec, .. } => !spec.inputs.is_empty(),
                _ => false,
            });
        }
        *self.cluster.proposals(id_of(at)) = proposals;
        self.check_refusals(at, count);
        let slow = if self.once_in(200) { 1_000_000 } else { 4_000 };
        let takes = Duration::from_micros(500 + self.rng.below(slow) as u64);
        self.tell(at, takes, Input::Committed { term: self.term_of(at).unwrap_or(0), count });
        if is_delicate && self.once_in(self.pace.strike_one_in) {
            self.strike(at);
        }
    }

    /// A majority holds the oldest `count` entries.
    pub(super) fn commit(&mut self, at: usize, term: Term, count: usize) {
        if self.leader() != Some(at) || self.term_of(at) != Some(term) || !self.has_majority(at) {
            return;
        }
        for _ in 0..count {
            let Some(entry) = self.cluster.apply_next() else { return };
            self.read(&entry);
            self.log.compact(self.cluster.state());
            self.cluster.announce(entry);
            self.react(at);
        }
    }

    /// Stores and checks a committed entry. Promises about what the log holds belong here.
    fn read(&mut self, entry: &Entry) {
        let Entry { index, proposal: Proposal { wall_ms, batch, .. }, changes } = entry;
        self.log.add(batch);
        self.run.entries += 1;
        for change in changes {
            if let Change::Submitted { spec } = change {
                self.run.tasks += 1;
                self.run.waiting += u64::from(!spec.inputs.is_empty());
            }
        }
        self.read_for_deploys(changes);
        self.read_rounds(changes);
        let state = self.cluster.state();
        let entry = LogEntry { index: *index, wall_ms: *wall_ms, batch, changes };
        let takes_all = |leader: &NodeId| {
            let banned = self.cluster.node(*leader).engine.scheduler().banned_nodes();
            state.members().contains_key(leader) && banned.keys().all(|(_, node)| node != leader)
        };
        let leader = self.cluster.leader().filter(takes_all);
        let of_kind = |kind: Broken, all: Vec<String>| all.into_iter().map(move |it| (kind, it));
        let mut flaws = self.sweeps.read(batch.at_ms, changes);
        flaws.extend(self.services.read(changes));
        flaws.extend(self.sweeps.check_unread(state));
        flaws.extend(self.sweeps.check_held(state));
        flaws.extend(self.given_ids.read(changes, state));
        flaws.extend(super::joins::check(batch, changes, state));
        flaws.extend(self.schedules.read(&entry));
        flaws.extend(of_kind(Broken::BeforeInputs, self.inputs.read(&entry)));
        flaws.extend(of_kind(Broken::AgainstJournal, self.journals.read(&entry)));
        flaws.extend(of_kind(Broken::AgainstRule, self.retries.read(&entry, leader)));
        flaws.extend(of_kind(Broken::OverLimit, self.limits.read(&entry)));
        flaws.extend(of_kind(Broken::OverLimit, self.time_left.read(&entry)));
        for (kind, problem) in flaws {
            self.find(kind, problem);
        }
    }
}
