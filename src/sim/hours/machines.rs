//! Machines: each has a worker of the core, a leader of the core that is idle most of the time, and two clocks.

use super::agenda::{Happening, Input};
use super::leaders::Reign;
use super::{Broken, EPOCH_MS, HoursSim, WORKER_LEASE, workload};
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::config::Config;
use hustings_core::ids::{FencingToken, NodeId, TaskId};
use hustings_core::messages::{Assignment, Effect, Ended, Event, NodeStatus};
use hustings_core::scheduler::Scheduler;
use hustings_core::state::command::{Codec, Failure, Member, Payload, Report};
use hustings_core::worker::Worker;
use hustings_node::clock::START;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How long a machine waits before it asks again to join, at first and at most.
const JOIN_AGAIN: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(20));
const SLOTS: u32 = 4;

pub struct Machine {
    pub member: Member,
    pub up: bool,
    pub frozen: bool,
    /// Machines on different sides do not hear each other.
    pub side: u8,
    /// Counts the starts of its process.
    pub life: u64,
    pub booted: MonotonicTime,
    /// It has heard a leader since it started.
    pub followed: bool,
    /// How far its wall clock is beside the others.
    wall_offset_ms: i64,
    worker: Worker,
    running: BTreeSet<(TaskId, FencingToken)>,
    worker_wakes: Option<MonotonicTime>,
    /// The leader that it hears, and the number of the stream.
    pub stream: Option<(usize, u64)>,
    pub leader: Scheduler,
    /// While it leads, or has not noticed that another one does.
    pub reign: Option<Reign>,
    /// What came while it was frozen.
    pub held: Vec<Input>,
    /// When the last message of each machine arrives here. Later ones do not overtake it.
    pub heard_until: Vec<MonotonicTime>,
}

pub fn id_of(machine: usize) -> NodeId {
    NodeId(machine as u64 + 1)
}

pub fn machine_of(node: NodeId) -> usize {
    (node.0 as usize).wrapping_sub(1)
}

impl Machine {
    pub fn new(at: usize, voter: bool, config: &Arc<Config>) -> Self {
        let name = format!("n{}", at + 1);
        let member = Member {
            id: id_of(at),
            address: format!("{name}:1"),
            name,
            slots: SLOTS,
            voter,
            level: config.limits.feature_level,
            ..Member::default()
        };
        Machine {
            worker: Worker::new(SLOTS, config.steal.cooldown),
            leader: Scheduler::new(member.id, config.clone(), 0),
            member,
            up: false,
            frozen: false,
            side: 0,
            life: 0,
            booted: START,
            followed: false,
            wall_offset_ms: 0,
            running: BTreeSet::new(),
            worker_wakes: None,
            stream: None,
            reign: None,
            held: Vec::new(),
            heard_until: Vec::new(),
        }
    }

    pub fn is_able(&self) -> bool {
        self.up && !self.frozen
    }

    fn status(&self) -> Event {
        let status = NodeStatus {
            score: 0.9,
            queued: self.worker.queued() as u32,
            running: self.worker.running(),
            ..NodeStatus::default()
        };
        Event::StatusArrived { node: self.member.id, status }
    }
}

impl HoursSim {
    /// Starts the process of a machine. It has its data, but remembers no task.
    pub(super) fn start(&mut self, at: usize) {
        let offset_ms = if self.once_in(20) { 180_000 } else { 2_000 };
        let offset_ms = self.chance.below(2 * offset_ms) as i64 - offset_ms as i64;
        let (machines, seed) = (self.machines.len(), self.chance.draw());
        let host = &mut self.machines[at];
        (host.up, host.frozen, host.side) = (true, false, 0);
        (host.life, host.member.incarnation) = (host.life + 1, host.member.incarnation + 1);
        (host.booted, host.followed, host.wall_offset_ms) = (self.now, false, offset_ms);
        host.worker = Worker::new(SLOTS, self.config.steal.cooldown);
        host.leader = Scheduler::new(host.member.id, self.config.clone(), seed);
        host.heard_until = vec![START; machines];
        (host.worker_wakes, host.stream) = (None, None);
        self.tell(at, Duration::ZERO, Input::Status);
        self.tell(at, JOIN_AGAIN.0, Input::Join { again: 0 });
    }

    /// Its wall clock, in milliseconds since 1970.
    pub(super) fn wall_ms(&self, at: usize) -> u64 {
        let passed = self.now.since(START).as_millis() as u64;
        (EPOCH_MS + passed).saturating_add_signed(self.machines[at].wall_offset_ms)
    }

    pub(super) fn are_linked(&self, a: usize, b: usize) -> bool {
        let (one, other) = (&self.machines[a], &self.machines[b]);
        one.up && other.up && one.side == other.side
    }

    /// Something reaches the process after this time, if it still lives.
    pub(super) fn tell(&mut self, machine: usize, after: Duration, input: Input) {
        let life = self.machines[machine].life;
        self.agenda
            .add(self.now.after(after), Happening::To { machine, life, input: Box::new(input) });
    }

    /// Sends a message on a stream, behind all earlier ones.
    pub(super) fn send(&mut self, from: usize, to: usize, input: Input) {
        let at = self.now.after(self.latency());
        let until = &mut self.machines[to].heard_until[from];
        *until = at.max(*until);
        let after = until.since(self.now);
        self.tell(to, after, input);
    }

    pub(super) fn reach(&mut self, machine: usize, life: u64, input: Input) {
        let host = &mut self.machines[machine];
        if !host.up || host.life != life {
            return;
        }
        // A broken stream loses what is on its way. What has arrived at a frozen process is read later.
        let on = match &input {
            Input::FromLeader { stream, .. } | Input::FromWorker { stream, .. } => Some(stream),
            _ => None,
        };
        if on.is_some_and(|stream| !self.streams.contains_key(stream)) {
            return;
        }
        match host.frozen {
            true => host.held.push(input),
            false => self.take(machine, input),
        }
    }

    pub(super) fn take(&mut self, machine: usize, input: Input) {
        match input {
            Input::Hello { leader, term, stream } => self.greet(machine, leader, (term, stream)),
            Input::FromLeader { stream, event } => {
                if self.machines[machine].stream.is_some_and(|(_, mine)| mine == stream) {
                    self.work(machine, event);
                }
            }
            Input::FromWorker { stream, event } => self.hear(machine, stream, event),
            Input::StreamEnded { stream } => self.lose_leader(machine, stream),
            Input::Broken { worker, stream, refused } => {
                self.miss(machine, worker, stream, refused)
            }
            Input::Committed { term, up_to } => self.commit(machine, term, up_to),
            Input::Failed { commands } => {
                self.lead(machine, Some(Event::ProposalFailed { commands }));
            }
            Input::Deposed { term } => self.depose(machine, term),
            Input::Asked(event) => self.answer(machine, event),
            Input::AttemptEnded(ended) => {
                if self.machines[machine].running.remove(&(ended.task, ended.token)) {
                    self.work(machine, Event::AttemptEnded(ended));
                }
            }
            Input::LeaderWakes => self.wake_leader(machine),
            Input::WorkerWakes => {
                let host = &mut self.machines[machine];
                if host.worker_wakes.is_some_and(|at| at <= self.now) {
                    host.worker_wakes = None;
                    self.work(machine, Event::TimerFired);
                }
            }
            Input::Status => {
                let status = self.machines[machine].status();
                self.say(machine, vec![status]);
                self.tell(machine, WORKER_LEASE / 3, Input::Status);
            }
            Input::Join { again } => self.join(machine, again),
        }
    }

    fn greet(&mut self, machine: usize, leader: usize, (term, stream): (u64, u64)) {
        if !self.streams.contains_key(&stream) {
            return;
        }
        if term < self.machines[machine].worker.term() {
            return self.end_stream(stream);
        }
        let host = &mut self.machines[machine];
        (host.stream, host.followed) = (Some((leader, stream)), true);
        self.work(machine, Event::LeaderConnected { term, leader: id_of(leader) });
    }

    fn lose_leader(&mut self, machine: usize, stream: u64) {
        let host = &mut self.machines[machine];
        if host.stream.is_some_and(|(_, mine)| mine == stream) {
            host.stream = None;
            host.worker.on_disconnected();
            self.tell(machine, JOIN_AGAIN.0, Input::Join { again: 0 });
        }
    }

    fn join(&mut self, machine: usize, again: u32) {
        if self.machines[machine].stream.is_some() && self.is_admitted(machine) {
            return;
        }
        if let Some(chief) = self.chief.filter(|chief| self.are_linked(*chief, machine)) {
            let member = self.machines[machine].member.clone();
            let latency = self.latency();
            self.tell(chief, latency, Input::Asked(Event::JoinAsked { member }));
        }
        let wait = (JOIN_AGAIN.0 * 2u32.pow(again.min(6))).min(JOIN_AGAIN.1);
        self.tell(machine, wait, Input::Join { again: again + 1 });
    }

    /// True if the log has the machine as it is since its last start. A node asks until then, also if a leader speaks
    /// to it already.
    fn is_admitted(&self, machine: usize) -> bool {
        let reign = self.chief.and_then(|chief| self.machines[chief].reign.as_ref());
        let Member { id, incarnation, .. } = &self.machines[machine].member;
        let known = reign.and_then(|reign| reign.state.members().get(id));
        known.is_some_and(|known| known.incarnation == *incarnation)
    }

    /// Sends messages to the leader that the machine hears.
    fn say(&mut self, machine: usize, events: Vec<Event>) {
        let Some((leader, stream)) = self.machines[machine].stream else { return };
        for event in events {
            self.send(machine, leader, Input::FromWorker { stream, event });
        }
    }

    /// Gives the worker an event, and does what it wants.
    pub(super) fn work(&mut self, machine: usize, event: Event) {
        let host = &mut self.machines[machine];
        let (node, incarnation) = (host.member.id, host.member.incarnation);
        let (mut effects, mut said) = (Vec::new(), Vec::new());
        let mut moved = matches!(event, Event::AttemptEnded(_));
        host.worker.on_event(self.now, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Run(assignment) => {
                    moved = true;
                    self.begin(machine, &assignment);
                }
                Effect::KillRunner { task, token } => {
                    let report = Report::Crashed("killed".to_owned());
                    let (output, took) = (Bytes::new(), Duration::ZERO);
                    let ended = Ended { task, token, report, output, took };
                    self.tell(machine, Duration::from_millis(5), Input::AttemptEnded(ended));
                }
                Effect::SendInventory { held, .. } => {
                    let held = held.into_iter().map(|(task, token, _)| (task, token)).collect();
                    said.push(Event::InventoryArrived { node, incarnation, held });
                }
                Effect::SendReports { reports } => said.push(Event::Reported { node, reports }),
                Effect::SendRelease { released, kept } => {
                    said.push(Event::Released { node, tasks: released });
                    said.push(Event::Kept { node, tasks: kept });
                }
                Effect::AskForWork { free_slots } => {
                    said.push(Event::WorkAsked { thief: node, free_slots, cpu_available: 0.9 });
                }
                _ => {}
            }
        }
        if moved {
            said.push(self.machines[machine].status());
        }
        self.say(machine, said);
        let host = &mut self.machines[machine];
        let wakes = host.worker.next_deadline().map(|at| at.max(self.now));
        if let Some(at) = wakes.filter(|at| host.worker_wakes.is_none_or(|known| *at < known)) {
            host.worker_wakes = Some(at);
            self.tell(machine, at.since(self.now), Input::WorkerWakes);
        }
    }

    /// An attempt begins. It takes virtual time, then returns, raises, or its runner dies.
    fn begin(&mut self, machine: usize, assignment: &Assignment) {
        let (task, token) = (assignment.spec.id, assignment.token);
        self.run.attempts += 1;
        if let Some(problem) = self.inputs.start(task) {
            self.find(Broken::BeforeInputs, problem);
        }
        self.machines[machine].running.insert((task, token));
        let took = self.about(workload::mean_of(&assignment.spec.payload));
        let report = match self.chance.below(100) {
            0..6 => Report::Failure(Failure {
                type_name: "ValueError".to_owned(),
                message: token.0.to_string(),
                traceback: String::new(),
                pickled: Bytes::new(),
                retry: Default::default(),
            }),
            6..9 => Report::Crashed("imagined".to_owned()),
            _ => Report::Value(Payload::inline(Codec::Json, token.0.to_string().into())),
        };
        let ended = Ended { task, token, report, output: Bytes::new(), took };
        self.tell(machine, took, Input::AttemptEnded(ended));
    }

    /// The process ends without a word.
    pub(super) fn kill(&mut self, at: usize) {
        let host = &mut self.machines[at];
        (host.up, host.frozen, host.stream) = (false, false, None);
        host.held.clear();
        host.running.clear();
        let reign = host.reign.take();
        if self.chief == Some(at) {
            (self.chief, self.fallen) = (None, reign);
        }
        let mine = |(leader, worker): &(usize, usize)| *leader == at || *worker == at;
        let streams = self.streams.iter().filter(|(_, ends)| mine(ends)).map(|(number, _)| *number);
        for stream in streams.collect::<Vec<_>>() {
            self.end_stream(stream);
        }
    }

    /// A stream breaks. Both ends notice it later: soon if a process is gone, late if nothing comes any more.
    pub(super) fn end_stream(&mut self, stream: u64) {
        let Some((leader, worker)) = self.streams.remove(&stream) else { return };
        let refused = !self.machines[worker].up;
        let late = match self.are_linked(leader, worker) || refused {
            true => Duration::from_millis(20),
            false => Duration::from_millis(1_000 + self.chance.below(4_000) as u64),
        };
        self.tell(leader, late, Input::Broken { worker, stream, refused });
        self.tell(worker, late, Input::StreamEnded { stream });
    }
}
