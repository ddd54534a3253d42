//! This node's end of the leader's AssignTask stream. The answers of one step are sent together.

use super::handle::{DriverHandle, Input};
use super::intake;
use crate::net::succession::LeaderHint;
use crate::net::wire;
use crate::net::worker_transport::{LeaderTransport, WorkAsked};
use crate::platform::spawn;
use crate::proto as pb;
use futures::{Stream, StreamExt};
use hustings_core::MonotonicTime;
use hustings_core::batching::{HeldReports, is_enough};
use hustings_core::config::Limits;
use hustings_core::ids::{NodeId, Term};
use hustings_core::messages::{Assignment, Ended, ToLeader, ToWorker};
use hustings_core::state::command::Function;
use hustings_core::task::LastTask;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

/// Target size of one message of reports in bytes. Only a whole message renews the lease of a node, also on a slow
/// link.
const MESSAGE_BYTES: usize = 128 << 10;

/// The content of one message of the leader. The task loop must process the fields in this order.
pub struct Instructions {
    pub term: Term,
    /// Drop the functions of earlier messages; the leader sends them again when they are needed.
    pub(crate) forget_functions: bool,
    /// Functions that the assignments need.
    pub functions: Vec<Arc<Function>>,
    pub messages: Vec<ToWorker>,
}

/// Reads a message of the leader. Skips invalid parts; the leader sends them again after the next inventory.
pub fn instructions(request: pb::AssignTaskRequest, limits: &Limits) -> Instructions {
    let ids = |ids: &[bytes::Bytes]| wire::task_ids(ids).unwrap_or_default();
    let members = request.members.into_iter().map(wire::member_in).filter_map(Result::ok);
    let mut last = LastTask::default();
    let assignments =
        request.assignments.into_iter().map(|message| Assignment::from_proto(message, &mut last));
    let messages = [
        unless_empty(members.collect(), |members| ToWorker::Members(Arc::new(members))),
        unless_empty(ids(&request.settled), ToWorker::Settle),
        unless_empty(ids(&request.revoked), ToWorker::Revoke),
        unless_empty(ids(&request.killed), ToWorker::Kill),
        unless_empty(wire::attempts(&request.abandoned).unwrap_or_default(), ToWorker::Abandon),
        request
            .hold_parents_below
            .map(|below| ToWorker::HoldParents { below: below.min(10) as u8 }),
        unless_empty(assignments.filter_map(Result::ok).collect(), ToWorker::Assign),
    ];
    // Pickled functions are accepted here; the check whether they may run comes later.
    let functions = request.functions.into_iter().map(|f| intake::function_in(f, limits, true));
    Instructions {
        term: request.term,
        forget_functions: request.forget_functions,
        functions: functions.filter_map(Result::ok).collect(),
        messages: messages.into_iter().flatten().collect(),
    }
}

fn unless_empty<T>(items: Vec<T>, message: fn(Vec<T>) -> ToWorker) -> Option<ToWorker> {
    (!items.is_empty()).then(|| message(items))
}

/// Follows the leader whose greeting is `hello`: passes its further messages to the task loop until they end. Returns
/// this node's answers. `back` sends requests to the leader.
pub fn follow(
    (driver, limits): (DriverHandle, Limits),
    hello: &pb::AssignTaskRequest,
    messages: impl Stream<Item = pb::AssignTaskRequest> + Send + 'static,
    back: Arc<dyn LeaderTransport>,
) -> UnboundedReceiverStream<Result<pb::AssignTaskResponse, Status>> {
    let (outbox, answers) = mpsc::unbounded_channel();
    let stream = driver.number_stream();
    driver.tell(Input::UpstreamOpened(Box::new(Upstream::new(hello, stream, outbox, back))));
    spawn(async move {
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
            message.failed.take().into_iter().for_each(crate::log::failures::log);
            driver.tell(Input::FromUpstream(stream, instructions(message, &limits)));
        }
        driver.tell(Input::UpstreamClosed(stream));
    });
    UnboundedReceiverStream::new(answers)
}

/// The AssignTask stream. The limit of tasks on this node (`limits.node_queue`) bounds its queue.
pub struct Upstream {
    /// The number of the stream.
    pub stream: u64,
    pub leader: LeaderHint,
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
        stream: u64,
        outbox: mpsc::UnboundedSender<Result<pb::AssignTaskResponse, Status>>,
        back: Arc<dyn LeaderTransport>,
    ) -> Self {
        let envelope = hello.envelope.clone().unwrap_or_default();
        let (node, address) = (NodeId(envelope.from_node), hello.leader_address.clone());
        Upstream {
            stream,
            leader: LeaderHint { term: hello.term, node, address },
            me: NodeId(envelope.to_node),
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
    pub(crate) fn refuse_stale(&self, term: Term) {
        let text = format!("term {} is over, this node follows term {term}", self.leader.term);
        let _ = self.outbox.send(Err(Status::aborted(text)));
    }

    /// Sends a message, or adds it to those that are sent together.
    pub fn send(&mut self, now: MonotonicTime, message: ToLeader) {
        match message {
            ToLeader::Registry(registry) => {
                let registry = Some(wire::registry_out(&registry));
                self.write(pb::AssignTaskResponse { registry, ..Default::default() });
            }
            ToLeader::Status(status) => self.pending.status = Some(status.to_proto()),
            ToLeader::Inventory { incarnation, held } => {
                let inventory =
                    Some(pb::Inventory { held: wire::attempts_out(&held), incarnation });
                let status = self.pending.status.take();
                self.write(pb::AssignTaskResponse { inventory, status, ..Default::default() });
            }
            ToLeader::Reports(reports) => reports.iter().for_each(|ended| self.report(now, ended)),
            ToLeader::Released(tasks) => self.pending.released.extend(wire::task_ids_out(&tasks)),
            ToLeader::Kept(tasks) => self.pending.kept.extend(wire::task_ids_out(&tasks)),
            // There is no answer; new assignments arrive on the stream.
            ToLeader::AskForWork { free_slots, cpu_available } => {
                self.back.ask_for_work(WorkAsked {
                    thief: self.me,
                    leader: self.leader.node,
                    cluster_id: self.cluster_id.clone(),
                    free_slots,
                    cpu_available,
                })
            }
        }
    }

    fn report(&mut self, now: MonotonicTime, ended: &Ended) {
        self.pending_bytes += ended.report.size() + ended.output.len() + 64;
        self.pending_bytes += ended.progress.as_ref().map_or(0, |last| last.note.len());
        self.held.add(now, ended.took);
        self.pending.reports.push(ended.to_proto());
        if self.pending_bytes > MESSAGE_BYTES {
            self.flush();
        }
    }

    /// Counts reports that are committed.
    pub fn settled(&mut self, count: usize) {
        self.unsettled = self.unsettled.saturating_sub(count);
    }

    /// Sends what was collected in a step. Reports wait for more of them while many are uncommitted, but no longer than
    /// until the next status; see also [`HeldReports`]. `queued` attempts have not started here.
    pub(crate) fn flush_step(&mut self, now: MonotonicTime, queued: usize) {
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
            self.write(pending);
        }
    }

    fn write(&self, response: pb::AssignTaskResponse) {
        // The reader notices a closed stream and tells the task loop.
        let _ = self.outbox.send(Ok(pb::AssignTaskResponse { term: self.leader.term, ..response }));
    }
}
