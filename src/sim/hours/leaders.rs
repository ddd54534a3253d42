//! Leaders, and how their proposals enter the log.

use super::agenda::Input;
use super::machines::{id_of, machine_of};
use super::{Broken, HoursSim};
use crate::bugs::distort;
use crate::invariants::LogEntry;
use hustings_core::MonotonicTime;
use hustings_core::ids::{LogIndex, SessionId, Term};
use hustings_core::messages::{Change, Effect, Event};
use hustings_core::state::ClusterState;
use hustings_core::state::command::{Batch, Command};
use hustings_node::driver::proposals::{ENTRIES_IN_FLIGHT, PER_ENTRY};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How long a leader may dispatch after it has lost its majority. No other is elected in this time.
const LEASE: Duration = Duration::from_millis(250);
/// Leases of workers are looked at so often.
const LOOK_AGAIN: Duration = Duration::from_secs(20);
/// One in so many entries about runs and waiting tasks is followed by a fault of its leader within milliseconds.
const STRIKE_ONE_IN: usize = 40;

/// One term of a leader, until it hears of the next one.
pub struct Reign {
    pub term: Term,
    pub state: ClusterState,
    queue: VecDeque<Command>,
    in_flight: VecDeque<Flight>,
    proposed: u64,
    /// The stream to each machine.
    streams: BTreeMap<usize, u64>,
    wakes: Option<MonotonicTime>,
    lease_until: MonotonicTime,
}

/// An entry that no majority has confirmed.
#[derive(Clone)]
struct Flight {
    number: u64,
    wall_ms: u64,
    batch: Batch,
}

impl HoursSim {
    /// True if a majority of the voters is together with this one.
    pub(super) fn has_majority(&self, at: usize) -> bool {
        let mine = self.machines[at].side;
        let voters = || self.machines.iter().filter(|host| host.member.voter);
        let here = voters().filter(|host| host.is_able() && host.side == mine).count();
        self.machines[at].is_able() && here > voters().count() / 2
    }

    fn may_dispatch(&self, at: usize) -> bool {
        let lease = self.machines[at].reign.as_ref().map(|reign| reign.lease_until);
        self.chief == Some(at)
            && (self.has_majority(at) || lease.is_some_and(|until| self.now < until))
    }

    /// After a fault or its end: does the leader still have its majority, and who must hear of a newer one?
    pub(super) fn reconsider(&mut self) {
        let chief = self.chief.filter(|chief| self.has_majority(*chief));
        if let Some(chief) = chief {
            if let Some(reign) = &mut self.machines[chief].reign {
                // Its alarms did nothing while it had no majority.
                reign.wakes = Some(self.now);
                let (term, up_to) = (reign.term, reign.proposed);
                self.tell(chief, Duration::from_millis(1), Input::LeaderWakes);
                self.tell(chief, Duration::from_millis(2), Input::Committed { term, up_to });
            }
            for at in 0..self.machines.len() {
                let old = self.machines[at].reign.as_ref().map(|reign| reign.term);
                if let Some(term) = old.filter(|_| at != chief && self.are_linked(at, chief)) {
                    let late = Duration::from_millis(1 + self.chance.below(500) as u64);
                    self.tell(at, late, Input::Deposed { term });
                }
            }
            return;
        }
        self.steady_since = self.now;
        let lease_until = self.now.after(LEASE);
        if let Some(reign) = self.chief.and_then(|at| self.machines[at].reign.as_mut()) {
            reign.lease_until = reign.lease_until.min(lease_until);
        }
        if !self.electing {
            self.electing = true;
            let wait = LEASE * 2 + self.about(Duration::from_millis(700));
            self.agenda.add(self.now.after(wait), super::Happening::Elect);
        }
    }

    /// Another voter leads, if a majority is together.
    pub(super) fn elect(&mut self) {
        self.electing = false;
        if self.chief.is_some_and(|chief| self.has_majority(chief)) {
            return;
        }
        self.replace_chief();
    }

    /// A voter other than the present leader wins an election.
    pub(super) fn replace_chief(&mut self) {
        let may = |at: &usize| {
            self.machines[*at].member.voter && Some(*at) != self.chief && self.has_majority(*at)
        };
        let able: Vec<usize> = (0..self.machines.len()).filter(may).collect();
        let Some(next) = able.get(self.chance.below(able.len())).copied() else { return };
        if let Some(term) = self.machines[next].reign.as_ref().map(|reign| reign.term) {
            self.depose(next, term);
        }
        let mut state = match self.log.restore() {
            Ok(state) => state,
            Err(problem) => return self.find(Broken::Differing, problem),
        };
        let last = self.fallen.take();
        let last = last.as_ref().or(self.chief.and_then(|at| self.machines[at].reign.as_ref()));
        let differs = last.is_some_and(|last| last.state != state);
        // Nobody knows which entries of the last leader its successor has received.
        let flights: Vec<Flight> =
            last.map_or_else(Vec::new, |l| l.in_flight.iter().cloned().collect());
        if differs {
            self.find(Broken::Differing, "a leader's state differs from its log".to_owned());
        }
        let survive = self.chance.below(flights.len() + 1);
        for Flight { batch, wall_ms, .. } in &flights[..survive] {
            let index = self.log.next();
            let changes = state.apply(index, batch);
            self.log.add(batch, &state);
            self.read(index, *wall_ms, batch, &changes);
        }
        self.term += 1;
        self.run.leaders += 1;
        (self.chief, self.steady_since) = (Some(next), self.now);
        let (term, wall_ms) = (self.term, self.wall_ms(next));
        let voters = self.machines.iter().filter(|host| host.member.voter);
        let voters = voters.map(|host| host.member.id).collect();
        let host = &mut self.machines[next];
        // A follower hears of an entry when it is committed, or when it reads its log after a start.
        let seen = self.log_seen.max(host.booted);
        host.leader.on_event(seen, &state, Event::TimerFired, &mut Vec::new());
        host.reign = Some(Reign {
            term,
            state,
            queue: VecDeque::new(),
            in_flight: VecDeque::new(),
            proposed: 0,
            streams: BTreeMap::new(),
            wakes: None,
            lease_until: MonotonicTime(u64::MAX),
        });
        let followed = host.followed;
        self.lead(next, Some(Event::LeadershipGained { term, wall_ms, followed, voters }));
        self.reconsider();
    }

    /// A leader hears that its term is over. What became of its last proposals it may hear much later.
    pub(super) fn depose(&mut self, at: usize, term: Term) {
        let host = &mut self.machines[at];
        if host.reign.as_ref().is_none_or(|reign| reign.term != term) {
            return;
        }
        if let Some(reign) = &host.reign {
            host.leader.on_event(self.now, &reign.state, Event::LeadershipLost, &mut Vec::new());
        }
        let Some(reign) = host.reign.take() else { return };
        for flight in reign.in_flight {
            let late = Duration::from_millis(self.chance.below(5_000) as u64);
            self.tell(at, late, Input::Failed { commands: flight.batch.commands });
        }
        for stream in reign.streams.into_values() {
            self.end_stream(stream);
        }
    }

    /// Gives the leader an event, lets it decide, and does what it wants.
    pub(super) fn lead(&mut self, at: usize, event: Option<Event>) {
        let (may, wall_ms) = (self.may_dispatch(at), self.wall_ms(at));
        let host = &mut self.machines[at];
        let Some(reign) = &host.reign else { return };
        let mut effects = Vec::new();
        if let Some(event) = event {
            host.leader.on_event(self.now, &reign.state, event, &mut effects);
        }
        if may {
            if host.leader.wants_wall(self.now) {
                host.leader.see_wall(self.now, wall_ms);
            }
            host.leader.flush(self.now, &reign.state, &mut effects);
        }
        for effect in effects {
            self.perform(at, effect);
        }
        self.propose(at);
        if may {
            self.set_alarm(at);
        }
    }

    /// Adds commands of an operator to the next entry.
    pub(super) fn command(&mut self, at: usize, commands: Vec<Command>) {
        self.perform(at, Effect::Propose(commands));
        self.lead(at, None);
    }

    fn perform(&mut self, at: usize, effect: Effect) {
        let Some(reign) = &mut self.machines[at].reign else { return };
        let term = reign.term;
        let (node, event) = match effect {
            Effect::Propose(commands) => return reign.queue.extend(commands),
            Effect::OpenSession { member } => return self.open_stream(at, machine_of(member.id)),
            Effect::CloseSession { node } => {
                if let Some(stream) = reign.streams.remove(&machine_of(node)) {
                    self.end_stream(stream);
                }
                return;
            }
            Effect::Assign { node, assignments } => {
                (node, Event::TasksAssigned { term, assignments })
            }
            Effect::Revoke { node, tasks } => (node, Event::TasksRevoked { term, tasks }),
            Effect::Kill { node, tasks } => (node, Event::TasksKilled { term, tasks }),
            Effect::Settle { node, tasks } => (node, Event::ReportsSettled { term, tasks }),
            Effect::Accept { tasks, .. } => return self.orders.on_accepted(&tasks),
            Effect::Reject { task, refusal, .. } => return self.on_refused(task, &refusal),
            Effect::Deliver { session, outcomes } if session == SessionId::default() => {
                // The runs of schedules: nobody waits for them.
                return drop(outcomes);
            }
            Effect::Deliver { session, outcomes } => {
                let tasks = outcomes.iter().map(|finished| finished.task).collect();
                let received = Event::Acknowledged { session, tasks };
                return self.tell(at, Duration::from_secs(1), Input::Asked(received));
            }
            _ => return,
        };
        let to = machine_of(node);
        if let Some(stream) = reign.streams.get(&to).copied() {
            self.send(at, to, Input::FromLeader { stream, event });
        }
    }

    fn open_stream(&mut self, leader: usize, worker: usize) {
        self.next_stream += 1;
        let stream = self.next_stream;
        let Some(reign) = &mut self.machines[leader].reign else { return };
        let term = reign.term;
        let before = reign.streams.insert(worker, stream);
        self.streams.insert(stream, (leader, worker));
        if let Some(before) = before {
            self.end_stream(before);
        }
        match self.are_linked(leader, worker) {
            true => self.send(leader, worker, Input::Hello { leader, term, stream }),
            false => self.end_stream(stream),
        }
    }

    /// A worker speaks to a leader.
    pub(super) fn hear(&mut self, at: usize, stream: u64, event: Event) {
        let mut streams = self.machines[at].reign.iter().flat_map(|reign| reign.streams.values());
        if streams.any(|mine| *mine == stream) {
            self.lead(at, Some(event));
        }
    }

    /// The leader notices that a stream has ended.
    pub(super) fn miss(&mut self, at: usize, worker: usize, stream: u64, refused: bool) {
        let Some(reign) = &mut self.machines[at].reign else { return };
        if reign.streams.get(&worker) == Some(&stream) {
            reign.streams.remove(&worker);
            self.lead(at, Some(Event::SessionBroken { node: id_of(worker), refused }));
        }
    }

    /// A client or a newcomer speaks to a leader.
    pub(super) fn answer(&mut self, at: usize, event: Event) {
        let host = &self.machines[at];
        if let (Event::JoinAsked { member }, Some(reign)) = (&event, &host.reign)
            && host.leader.refuse_newcomer(&reign.state, member).is_some()
        {
            return;
        }
        self.lead(at, Some(event));
    }

    fn propose(&mut self, at: usize) {
        let wall_ms = self.wall_ms(at);
        let host = &mut self.machines[at];
        let Some(reign) = &mut host.reign else { return };
        let (before, mut is_delicate) = (reign.proposed, false);
        while !reign.queue.is_empty() && reign.in_flight.len() < ENTRIES_IN_FLIGHT {
            let count = reign.queue.len().min(PER_ENTRY);
            let mut commands: Vec<Command> = reign.queue.drain(..count).collect();
            let at_ms = host.leader.log_ms(self.now);
            if let Some(bug) = self.bug {
                let wrong = |command| distort(bug, &reign.state, at_ms, command);
                commands = commands.into_iter().flat_map(wrong).collect();
            }
            is_delicate |= commands.iter().any(|command| match command {
                Command::FireSchedule(_) => true,
                Command::Submit { spec, .. } => !spec.inputs.is_empty(),
                _ => false,
            });
            reign.proposed += 1;
            let batch = Batch { at_ms, commands };
            reign.in_flight.push_back(Flight { number: reign.proposed, wall_ms, batch });
        }
        let (term, up_to) = (reign.term, reign.proposed);
        if up_to == before {
            return;
        }
        let slow = if self.once_in(200) { 1_000_000 } else { 4_000 };
        let takes = Duration::from_micros(500 + self.chance.below(slow) as u64);
        self.tell(at, takes, Input::Committed { term, up_to });
        if is_delicate && self.once_in(STRIKE_ONE_IN) {
            self.strike(at);
        }
    }

    /// A majority holds the entries up to this one.
    pub(super) fn commit(&mut self, at: usize, term: Term, up_to: u64) {
        loop {
            let commits = self.chief == Some(at) && self.has_majority(at);
            let Some(reign) =
                self.machines[at].reign.as_mut().filter(|r| commits && r.term == term)
            else {
                return;
            };
            if reign.in_flight.front().is_none_or(|flight| flight.number > up_to) {
                return;
            }
            let Some(Flight { batch, wall_ms, .. }) = reign.in_flight.pop_front() else { return };
            let index = self.log.next();
            let changes = reign.state.apply(index, &batch);
            self.log.add(&batch, &reign.state);
            self.read(index, wall_ms, &batch, &changes);
            self.lead(at, Some(Event::Applied { index, changes }));
        }
    }

    /// Checks an entry that is in the log now. Promises about what the log holds belong here.
    fn read(&mut self, index: LogIndex, wall_ms: u64, batch: &Batch, changes: &[Change]) {
        self.log_seen = self.now;
        self.run.entries += 1;
        for change in changes {
            if let Change::Submitted { spec } = change {
                self.run.tasks += 1;
                self.run.waiting += u64::from(!spec.inputs.is_empty());
            }
        }
        let entry = LogEntry { index, wall_ms, batch, changes };
        for flaw in self.schedules.read(&entry) {
            self.find_run(flaw);
        }
        for problem in self.inputs.read(&entry) {
            self.find(Broken::BeforeInputs, problem);
        }
        for problem in self.limits.read(&entry) {
            self.find(Broken::OverLimit, problem);
        }
    }

    fn set_alarm(&mut self, at: usize) {
        let host = &mut self.machines[at];
        let Some(reign) = &mut host.reign else { return };
        let next = host.leader.next_due().unwrap_or(MonotonicTime(u64::MAX));
        let soonest = self.now.after(Duration::from_millis(1));
        let next = next.min(self.now.after(LOOK_AGAIN)).max(soonest);
        if reign.wakes.is_none_or(|wakes| next < wakes || wakes < self.now) {
            reign.wakes = Some(next);
            let after = next.since(self.now);
            self.tell(at, after, Input::LeaderWakes);
        }
    }

    pub(super) fn wake_leader(&mut self, at: usize) {
        let now = self.now;
        let Some(reign) = &mut self.machines[at].reign else { return };
        if reign.wakes.is_some_and(|wakes| wakes <= now) {
            reign.wakes = None;
            self.lead(at, None);
        }
    }
}
