//! Effects of the core that reach beyond the task loop: connections to members, attempts in runners, queries about
//! single tasks.

use crate::driver::worker_links::{self, Instruction};
use crate::driver::{Input, LEAD_EVERY, TaskLoop};
use crate::net::peer_message_bytes;
use crate::net::succession::LeaderHint;
use crate::spans;
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::ids::{FencingToken, FunctionHash, NodeId, TaskId};
use hustings_core::messages::{Assignment, Ended, Event};
use hustings_core::scheduler::explanation::{self, Explanation};
use hustings_core::scheduler::schedules::{ScheduleChange, ScheduleRow};
use hustings_core::state::command::{Codec, Failure, Member, Report};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of members that a node is told of. In larger clusters, non-voters know all voters and some others.
const MEMBERS_TOLD: usize = 64;
/// Pause between two broadcasts of changed members, for each pair of node and member. Sending takes about a tenth of
/// that.
const TELL_MEMBER: Duration = Duration::from_micros(5);
/// Shortest time between two log messages about the same function that cannot be loaded, and the maximum number of such
/// messages to remember.
const LOADING_LOGGED: Duration = Duration::from_secs(60);
const MAX_LOGGED: usize = 64;

impl TaskLoop {
    /// Cancels tasks. The answer has the ids whose cancellation is committed; it is dropped if this node does not lead
    /// until then. Outcomes arrive as usual.
    pub fn cancel(&mut self, tasks: Vec<TaskId>, kill: bool) -> oneshot::Receiver<Vec<TaskId>> {
        let (answer, answered) = oneshot::channel();
        if self.leader.leads() {
            let request = self.cancel_answers.last_key_value().map_or(0, |(last, _)| last + 1);
            self.cancel_answers.insert(request, answer);
            let mut effects = Vec::new();
            self.feed(Event::CancelAsked { request, tasks, kill }, &mut effects);
            self.perform(&mut effects);
        }
        answered
    }

    /// Explains the present state of a task.
    pub fn explain(&self, task: TaskId) -> Explanation {
        let state = self.state.lock();
        explanation::explain(&self.leader, &state, self.clock.now(), task)
    }

    /// Proposes a client's change to a schedule, or returns the reason why it is invalid.
    pub fn change_schedule(&mut self, change: ScheduleChange) -> Result<(), String> {
        let state = self.state.clone();
        let state = state.lock();
        let commands = self.leader.change_schedule(self.clock.now(), &state, change)?;
        self.propose(commands);
        Ok(())
    }

    pub fn schedules(&mut self) -> Vec<ScheduleRow> {
        self.leader.schedule_rows(&self.state.lock())
    }

    pub(super) fn open_link(&mut self, member: Member) {
        self.next_link += 1;
        let (link, inputs) = (self.next_link, self.inputs.clone());
        let (words, heard) = mpsc::unbounded_channel();
        self.links.insert(member.id, (link, words));
        self.untold.push(member.id);
        let speaker = worker_links::Speaker {
            node: self.me.id,
            cluster_id: self.cluster_id.clone(),
            term: self.leader.term(),
            address: self.me.address.clone(),
            message_bytes: peer_message_bytes(&self.config.limits),
            clock: self.clock.clone(),
        };
        let report = Box::new(move |event| {
            let _ = inputs.send(Input::FromLink(link, event));
        });
        tokio::spawn(worker_links::run(speaker, self.lines.clone(), member, heard, report));
    }

    pub(super) fn say(&self, node: NodeId, word: Instruction) {
        if let Some((_, words)) = self.links.get(&node) {
            let _ = words.send(word);
        }
    }

    pub(super) fn send_assignments(&self, node: NodeId, assignments: Vec<Assignment>) {
        let functions = {
            let state = self.state.lock();
            let all = assignments.iter().map(|assignment| assignment.spec.function.hash);
            let mut wanted: Vec<FunctionHash> = all.filter(|hash| hash.0 != 0).collect();
            wanted.sort_unstable();
            wanted.dedup();
            wanted.iter().filter_map(|hash| state.functions().get(hash).cloned()).collect()
        };
        self.say(node, Instruction::Assign(assignments, functions));
    }

    /// The leader with its address for clients. The address is empty if this node knows none that clients can reach.
    pub(super) fn as_clients_know(&self, leader: LeaderHint) -> LeaderHint {
        let state = self.state.lock();
        let address = match state.members().get(&leader.node) {
            Some(member) => member.address_for_clients().to_owned(),
            None if self.me.client_address.is_empty() => leader.address,
            None => String::new(),
        };
        LeaderHint { address, ..leader }
    }

    /// Tells new members the member list at once, and all others when it changed. In a large cluster changes are sent
    /// rarely, since the cost grows with the square of the number of nodes.
    pub(super) fn tell_members(&mut self, now: MonotonicTime) {
        let untold = std::mem::take(&mut self.untold);
        if !self.leader.leads() {
            self.members_changed = false;
            return;
        }
        let all = self.members_changed && self.next_members <= now;
        if !all && untold.is_empty() {
            return;
        }
        let members = Arc::new(self.members_to_tell());
        if !all {
            for node in untold {
                self.say(node, Instruction::Members(members.clone()));
            }
            return;
        }
        self.members_changed = false;
        self.next_members = now.after(TELL_MEMBER * (self.links.len() * members.len()) as u32);
        for (_, words) in self.links.values() {
            let _ = words.send(Instruction::Members(members.clone()));
        }
    }

    /// All voters, and other members up to [`MEMBERS_TOLD`].
    fn members_to_tell(&self) -> Vec<Member> {
        let state = self.state.lock();
        let mut room = MEMBERS_TOLD.saturating_sub(self.voters.len());
        let told = state.members().values().filter_map(|member| {
            let voter = self.voters.contains(&member.id);
            let has_room = voter || room > 0;
            room -= usize::from(!voter && has_room);
            has_room.then(|| Member { voter, ..member.clone() })
        });
        told.collect()
    }

    /// Tells all nodes regularly that this node leads. Non-voters have no other sign of it.
    pub(super) fn tell_lead(&mut self, now: MonotonicTime) {
        if now < self.next_lead || !self.may_dispatch() {
            return;
        }
        self.next_lead = now.after(LEAD_EVERY);
        for (_, words) in self.links.values() {
            let _ = words.send(Instruction::Lead);
        }
    }

    /// Takes queued attempts back from the runners, and tells the leader which were released and which have begun.
    pub(super) fn take_back(
        &mut self,
        staged: &[(TaskId, FencingToken)],
        mut released: Vec<TaskId>,
        mut kept: Vec<TaskId>,
    ) {
        self.start_attempts();
        for &(task, token) in staged {
            if self.executor.take_back(task, token) {
                self.worker.on_taken_back(task, token);
                released.push(task);
            } else {
                kept.push(task);
            }
        }
        if let Some(upstream) = &mut self.upstream {
            upstream.release(&released, &kept);
        }
    }

    /// Passes the attempts that this step collected to the executor.
    pub(super) fn start_attempts(&mut self) {
        if !self.runs.is_empty() {
            self.executor.run(std::mem::take(&mut self.runs));
        }
    }

    /// Logs that a function cannot be loaded on this node, but not for every task.
    pub(super) fn log_not_loaded(&mut self, now: MonotonicTime, failure: &Failure) {
        self.not_loaded.retain(|_, said| now.since(*said) < LOADING_LOGGED);
        let text = format!("{}: {}", failure.type_name, failure.message);
        if self.not_loaded.len() < MAX_LOGGED && !self.not_loaded.contains_key(&text) {
            let node = &self.me.name;
            tracing::warn!(
                %node,
                "a function could not be loaded here; its task goes elsewhere: {text}"
            );
            self.not_loaded.insert(text, now);
        }
    }

    /// Tells the leader which functions this node has.
    pub(crate) fn tell_registry(&mut self) {
        if let Some(upstream) = &mut self.upstream {
            upstream.registry(&self.own.registry());
        }
    }

    /// Hands running attempts back to the leader because the node stops.
    pub fn hand_back(&mut self) {
        self.start_attempts();
        self.executor.hand_back();
    }

    pub(super) fn kill_attempt(&mut self, task: TaskId, token: FencingToken) {
        self.start_attempts();
        self.executor.kill(task, token);
    }

    pub(super) fn run_attempt(&mut self, assignment: Assignment) {
        let spec = &assignment.spec;
        let (name, node) = (&spec.function.name, &self.me.name);
        let trusting = self.own.allows_pickle();
        let sent = || self.functions.get(&spec.function.hash).filter(|_| trusting).cloned();
        let function = self.own.find(&spec.function).or_else(sent);
        let (type_name, message) = match function {
            Some(function) if trusting || spec.codec != Codec::Pickle => {
                let assignment = match self.spans {
                    Some(_) => spans::within_run(assignment),
                    None => assignment,
                };
                return self.runs.push((assignment, function));
            }
            _ if !trusting && (spec.codec == Codec::Pickle || spec.function.hash.0 != 0) => {
                let remedy = "start it with allow_pickle=True (--allow-pickle)";
                let text = format!("node {node} runs only functions it registered; {remedy}");
                ("CodecRefusedError", text)
            }
            _ => ("TaskNotRegisteredError", format!("node {node} has no function {name:?}")),
        };
        let report = Report::NotLoaded(Failure {
            type_name: format!("hustings.errors.{type_name}"),
            message,
            traceback: String::new(),
            pickled: Bytes::new(),
            retry: Default::default(),
        });
        let (task, token) = (spec.id, assignment.token);
        let ended = Ended::without_start(task, token, report);
        let _ = self.inputs.send(Input::Core(Event::AttemptEnded(ended)));
    }
}

/// The node that sent this event over a link.
pub(super) fn node_of(event: &Event) -> Option<NodeId> {
    match event {
        Event::InventoryArrived { node, .. }
        | Event::StatusArrived { node, .. }
        | Event::RegistryArrived { node, .. }
        | Event::Reported { node, .. }
        | Event::Released { node, .. }
        | Event::Kept { node, .. }
        | Event::SessionBroken { node, .. } => Some(*node),
        _ => None,
    }
}
