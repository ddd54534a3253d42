//! This node's end of the leader's AssignTask stream. The answers of one step are sent together.

use super::intake;
use crate::driver::Input;
use crate::net::succession::LeaderHint;
use crate::net::wire;
use crate::net::worker_transport::{LeaderTransport, WorkAsked};
use crate::proto as pb;
use crate::shared::Shared;
use futures::{Stream, StreamExt};
use hustings_core::MonotonicTime;
use hustings_core::batching::{HeldReports, is_enough};
use hustings_core::config::Limits;
use hustings_core::ids::{FencingToken, NodeId, TaskId, Term};
use hustings_core::messages::{Assignment, Ended, Event, NodeStatus};
use hustings_core::registry::Registry;
use hustings_core::state::command::{Function, Member};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

/// Target size of one message of reports in bytes.
const MESSAGE_BYTES: usize = 1 << 20;

/// The content of one message of the leader. The core must process the fields in this order.
pub struct Instructions {
    /// Drop the functions of earlier messages; the leader sends them again when they are needed.
    pub forget_functions: bool,
    /// Functions that the assignments need.
    pub functions: Vec<Arc<Function>>,
    /// The members, if they changed.
    pub members: Vec<Member>,
    /// Everything else.
    pub events: Vec<Event>,
}

/// Reads a message of the leader. Skips invalid parts; the leader sends them again after the next inventory.
pub fn words(request: pb::AssignTaskRequest, limits: &Limits) -> Instructions {
    let term = request.term;
    let mut events = Vec::new();
    let settled = wire::task_ids(&request.settled).unwrap_or_default();
    if !settled.is_empty() {
        events.push(Event::ReportsSettled { term, tasks: settled });
    }
    let revoked = wire::task_ids(&request.revoked).unwrap_or_default();
    if !revoked.is_empty() {
        events.push(Event::TasksRevoked { term, tasks: revoked });
    }
    let killed = wire::task_ids(&request.killed).unwrap_or_default();
    if !killed.is_empty() {
        events.push(Event::TasksKilled { term, tasks: killed });
    }
    let assignments = request.assignments.into_iter().map(Assignment::from_proto);
    let assignments: Vec<Assignment> = assignments.filter_map(Result::ok).collect();
    if !assignments.is_empty() {
        events.push(Event::TasksAssigned { term, assignments });
    }
    // Pickled functions are accepted here; the check whether they may run comes later.
    let functions = request.functions.into_iter().map(|f| intake::function_in(f, limits, true));
    let members = request.members.into_iter().map(wire::member_in);
    Instructions {
        forget_functions: request.forget_functions,
        functions: functions.filter_map(Result::ok).collect(),
        members: members.filter_map(Result::ok).collect(),
        events,
    }
}

/// Follows the leader whose greeting is `hello`: passes its further messages to the task loop until they end. Returns
/// this node's answers. `back` sends requests to the leader.
pub fn follow(
    shared: &Arc<Shared>,
    hello: &pb::AssignTaskRequest,
    messages: impl Stream<Item = pb::AssignTaskRequest> + Send + 'static,
    back: Arc<dyn LeaderTransport>,
) -> UnboundedReceiverStream<Result<pb::AssignTaskResponse, Status>> {
    let (outbox, answers) = mpsc::unbounded_channel();
    let stream = shared.number_stream();
    let upstream = Upstream::new(hello, shared.me.id, stream, outbox, back);
    let (term, node, address) = (upstream.term, upstream.leader, upstream.address.clone());
    shared.saw_leader(LeaderHint { term, node, address });
    shared.tell(Input::UpstreamOpened(Box::new(upstream)));
    note_connected(shared);
    let shared = shared.clone();
    tokio::spawn(async move {
        let limits = shared.config.limits.clone();
        let mut messages = std::pin::pin!(messages);
        let mut start = Vec::new();
        while let Some(mut message) = messages.next().await {
            start.extend_from_slice(&message.start);
            if !message.rest.is_empty() {
                start.extend_from_slice(&message.rest);
                let whole = bytes::Bytes::from(std::mem::take(&mut start));
                let Ok(whole) = prost::Message::decode(whole) else { break };
                message = whole;
            }
            shared.tell(Input::FromUpstream(stream, words(message, &limits)));
        }
        shared.tell(Input::UpstreamClosed(stream));
        note_connected(&shared);
    });
    UnboundedReceiverStream::new(answers)
}

/// Updates `connected`. Only the task loop knows in which order streams opened and ended.
fn note_connected(shared: &Arc<Shared>) {
    let inner = shared.clone();
    shared.look(move |task_loop| {
        inner.connected.store(task_loop.upstream.is_some(), Ordering::Release);
        if task_loop.upstream.is_none() {
            inner.parted.notify_one();
        }
    });
}

/// The AssignTask stream. The limit of tasks on this node (`limits.node_queue`) bounds its queue.
pub struct Upstream {
    /// The number of the stream.
    pub stream: u64,
    /// The leader's term.
    pub term: Term,
    pub leader: NodeId,
    /// The leader's address.
    pub address: String,
    pub me: NodeId,
    pub cluster_id: bytes::Bytes,
    outbox: mpsc::UnboundedSender<Result<pb::AssignTaskResponse, Status>>,
    pending: pb::AssignTaskResponse,
    pending_bytes: usize,
    held: HeldReports,
    /// When [`Upstream::flush_step`] must be called again.
    pub due: Option<MonotonicTime>,
    /// Number of reports that were sent but are not committed.
    unsettled: usize,
    back: Arc<dyn LeaderTransport>,
}

impl Upstream {
    /// A stream that the leader has just opened. `back` sends requests to the leader.
    pub fn new(
        hello: &pb::AssignTaskRequest,
        me: NodeId,
        stream: u64,
        outbox: mpsc::UnboundedSender<Result<pb::AssignTaskResponse, Status>>,
        back: Arc<dyn LeaderTransport>,
    ) -> Self {
        let envelope = hello.envelope.clone().unwrap_or_default();
        Upstream {
            stream,
            term: hello.term,
            leader: NodeId(envelope.from_node),
            address: hello.leader_address.clone(),
            me,
            cluster_id: envelope.cluster_id,
            outbox,
            pending: pb::AssignTaskResponse::default(),
            pending_bytes: 0,
            held: HeldReports::default(),
            due: None,
            unsettled: 0,
            back,
        }
    }

    /// Refuses a leader of an older term.
    pub fn refuse_stale(&self, term: Term) {
        let text = format!("term {} is over, this node follows term {term}", self.term);
        let _ = self.outbox.send(Err(Status::aborted(text)));
    }

    /// Sends the functions and schedules of this node.
    pub fn registry(&self, registry: &Registry) {
        let registry = Some(wire::registry_out(registry));
        self.send(pb::AssignTaskResponse { term: self.term, registry, ..Default::default() });
    }

    /// Sends all tasks that this node holds, and its status.
    pub fn inventory(
        &mut self,
        term: Term,
        incarnation: u64,
        held: &[(TaskId, FencingToken, bool)],
        status: &NodeStatus,
    ) {
        let held = held.iter().map(|(task, token, running)| pb::Held {
            task_id: wire::id_bytes(task.to_bytes()),
            token: token.0,
            running: *running,
        });
        let inventory = Some(pb::Inventory { held: held.collect(), incarnation });
        let status = Some(wire::status_out(status));
        self.send(pb::AssignTaskResponse { term, inventory, status, ..Default::default() });
    }

    /// Adds ended attempts to the next message.
    pub fn report(&mut self, now: MonotonicTime, reports: Vec<Ended>) {
        for ended in reports {
            self.pending_bytes += ended.report.size() + ended.output.len() + 64;
            self.held.add(now, ended.took);
            self.pending.reports.push(ended.to_proto());
            if self.pending_bytes > MESSAGE_BYTES {
                self.flush();
            }
        }
    }

    /// Adds revoked tasks: those that this node gives back, and those that it keeps because they have started.
    pub fn release(&mut self, released: &[TaskId], kept: &[TaskId]) {
        self.pending.released.extend(wire::task_ids_out(released));
        self.pending.kept.extend(wire::task_ids_out(kept));
    }

    pub fn status(&mut self, status: &NodeStatus) {
        self.pending.status = Some(wire::status_out(status));
    }

    /// Counts reports that are committed.
    pub fn settled(&mut self, count: usize) {
        self.unsettled = self.unsettled.saturating_sub(count);
    }

    /// Sends what was collected in a step. Reports wait for more of them while many are uncommitted, but no longer than
    /// until the next status; see also [`HeldReports`]. `queued` attempts have not started here.
    pub fn flush_step(&mut self, now: MonotonicTime, queued: usize) {
        self.due = self.held.until(now, queued);
        let pending = &self.pending;
        let reports_only =
            pending.status.is_none() && pending.released.is_empty() && pending.kept.is_empty();
        if !reports_only || (self.due.is_none() && is_enough(pending.reports.len(), self.unsettled))
        {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.unsettled += self.pending.reports.len();
        let pending = std::mem::take(&mut self.pending);
        (self.pending_bytes, self.held, self.due) = Default::default();
        if pending != pb::AssignTaskResponse::default() {
            self.send(pb::AssignTaskResponse { term: self.term, ..pending });
        }
    }

    fn send(&self, response: pb::AssignTaskResponse) {
        // The reader notices a closed stream and tells the task loop.
        let _ = self.outbox.send(Ok(response));
    }

    /// Asks the leader for work. There is no answer; new assignments arrive on the stream.
    pub fn ask_for_work(&self, free_slots: u32, cpu_available: f64) {
        self.back.ask_for_work(WorkAsked {
            thief: self.me,
            leader: self.leader,
            cluster_id: self.cluster_id.clone(),
            free_slots,
            cpu_available,
        });
    }
}
