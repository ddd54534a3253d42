//! Runs the leader's AssignTask streams: one async task for each member connects, sends a greeting, and passes messages
//! in both directions.

use super::handle::{DriverHandle, Input};
use crate::clock::Clock;
use crate::net::wire;
use crate::net::worker_transport::{End, WorkerTransport};
use crate::platform::spawn;
use crate::proto as pb;
use crate::raft::Replica;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::OptionFuture;
use hustings_core::ids::{FunctionHash, NodeId, Term};
use hustings_core::messages::{Ended, Event, NodeStatus, ToLeader, ToWorker};
use hustings_core::round_trips::{LONGEST_EXCHANGE, Limit};
use hustings_core::state::active::spec_bytes;
use hustings_core::state::command::{Function, Member};
use hustings_core::task::LastTask;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Status;

/// After this many refused connections in a row, the node counts as gone.
const REFUSALS: u32 = 3;
/// Pause after a refused connection.
const REFUSED_WAIT: Duration = Duration::from_millis(10);
/// Pause after another kind of failure.
const REDIAL_WAIT: Duration = Duration::from_millis(50);
/// Maximum number of functions that a node is assumed to have. Beyond it, the node drops all functions and gets the
/// needed ones again.
const SENT_FUNCTIONS: usize = 10_000;
/// Longest time that the news of committed reports waits for another message to the same node.
const SETTLED_WAIT: Duration = Duration::from_millis(20);
/// So many committed reports are told at once. The node holds back new reports while 8 or more are open.
const SETTLED_FULL: usize = 4;
/// Longest time to open a stream; enough for a connection and a second in each direction on a slow network.
const OPEN: Duration = Duration::from_millis(2_500);
/// A smaller change in the time of an exchange is not reported.
const NOTICEABLE: Duration = Duration::from_millis(100);

type Instruction = (ToWorker, Attached);

/// What the driver adds to a message of the core.
#[derive(Default)]
struct Attached {
    /// Those that its assignments need.
    functions: Vec<Arc<Function>>,
    failed: Option<Box<pb::LoggedFailure>>,
}

/// The leader's links to the members.
pub(super) struct Links {
    speaker: Speaker,
    transport: Arc<dyn WorkerTransport>,
    driver: DriverHandle,
    /// The number and the queue of each link.
    open: BTreeMap<NodeId, (u64, mpsc::UnboundedSender<Instruction>)>,
}

impl Links {
    pub(super) fn new(
        speaker: Speaker,
        transport: Arc<dyn WorkerTransport>,
        driver: DriverHandle,
    ) -> Self {
        Links { speaker, transport, driver, open: BTreeMap::new() }
    }

    /// Opens a link, which replaces an earlier one to the same member.
    pub(super) fn open(&mut self, member: Member, term: Term) {
        let (node, link, driver) = (member.id, self.driver.number_stream(), self.driver.clone());
        let (queue, instructions) = mpsc::unbounded_channel();
        self.open.insert(node, (link, queue));
        let (speaker, transport) =
            (Speaker { term, ..self.speaker.clone() }, self.transport.clone());
        let report = Box::new(move |event| driver.tell(Input::FromLink { node, link, event }));
        spawn(run(Link { speaker, transport, member, report }, instructions));
    }

    pub(super) fn close(&mut self, node: NodeId) {
        self.open.remove(&node);
    }

    /// False if the link was closed or replaced.
    pub(super) fn is_current(&self, node: NodeId, link: u64) -> bool {
        self.open.get(&node).is_some_and(|(current, _)| *current == link)
    }

    pub(super) fn send(&self, node: NodeId, message: ToWorker, state: &Replica) {
        let Some((_, queue)) = self.open.get(&node) else { return };
        let mut functions = Vec::new();
        if let ToWorker::Assign(assignments) = &message {
            let all = assignments.iter().map(|assignment| assignment.spec.function.hash);
            let mut wanted: Vec<FunctionHash> = all.filter(|hash| hash.0 != 0).collect();
            wanted.sort_unstable();
            wanted.dedup();
            let state = state.lock();
            functions.extend(wanted.iter().filter_map(|hash| state.functions().get(hash).cloned()));
        }
        let _ = queue.send((message, Attached { functions, failed: None }));
    }

    pub(super) fn send_failure(&self, node: NodeId, failure: Box<pb::LoggedFailure>) {
        let Some((_, queue)) = self.open.get(&node) else { return };
        let attached = Attached { failed: Some(failure), ..Attached::default() };
        let _ = queue.send((ToWorker::Heartbeat, attached));
    }

    pub(super) fn broadcast(&self, message: &ToWorker) {
        for (_, queue) in self.open.values() {
            let _ = queue.send((message.clone(), Attached::default()));
        }
    }
}

/// The leader's data for the start of each stream.
#[derive(Clone, Debug)]
pub(crate) struct Speaker {
    pub node: NodeId,
    /// Set once the cluster is known.
    pub cluster_id: Arc<OnceLock<Bytes>>,
    pub term: Term,
    pub address: String,
    /// Maximum size of a message in either direction.
    pub(crate) message_bytes: usize,
    pub clock: Clock,
}

/// The leader's link to one member.
struct Link {
    speaker: Speaker,
    transport: Arc<dyn WorkerTransport>,
    member: Member,
    /// Passes an event of a link to the task loop. The link's number is part of the closure, so events of a replaced
    /// link are recognised.
    report: Box<dyn Fn(Event) + Send + Sync>,
}

/// The messages for one member.
struct Queue {
    instructions: mpsc::UnboundedReceiver<Instruction>,
    /// The last list of members. Each new stream repeats it, since no inventory shows that a node has missed one.
    members: Option<ToWorker>,
}

impl Queue {
    async fn recv(&mut self) -> Option<Instruction> {
        let instruction = self.instructions.recv().await;
        if let Some((members @ ToWorker::Members(_), _)) = &instruction {
            self.members = Some(members.clone());
        }
        instruction
    }
}

/// Serves one member until `instructions` is closed. Reports each broken connection. If the node's process is gone, the
/// link ends.
async fn run(link: Link, instructions: mpsc::UnboundedReceiver<Instruction>) {
    let Link { speaker, transport, member, report } = &link;
    let (mut refusals, mut instructions) = (0, Queue { instructions, members: None });
    let (mut patience, mut told) = (OPEN, Duration::ZERO);
    loop {
        let exchange = transport.quickest_exchange(member);
        if exchange.abs_diff(told) >= NOTICEABLE {
            report(Event::SessionMeasured { node: member.id, exchange });
            told = exchange;
        }
        patience = patience.max(Limit::CALL.of(exchange));
        match serve(&link, &mut patience, &mut instructions).await {
            End::Closed => return,
            End::Gone => refusals = REFUSALS,
            End::Refused => refusals += 1,
            End::Broken => refusals = 0,
        }
        let refused = refusals >= REFUSALS;
        report(Event::SessionBroken { node: member.id, refused });
        if refused {
            return;
        }
        let wait = if refusals > 0 { REFUSED_WAIT } else { REDIAL_WAIT };
        tokio::select! {
            biased;
            () = closed(&mut instructions) => return,
            () = speaker.clock.sleep(wait) => {}
        }
    }
}

/// Drops messages while there is no connection, until the link is closed. The next inventory shows what the node lacks.
async fn closed(instructions: &mut Queue) {
    while instructions.recv().await.is_some() {}
}

/// `patience` is the time to open the stream. It doubles while that is too short.
async fn serve(link: &Link, patience: &mut Duration, instructions: &mut Queue) -> End {
    let Link { speaker, transport, member, .. } = link;
    let (outbox, requests) = mpsc::unbounded_channel();
    // The receiver is still here, so the send cannot fail.
    let _ = outbox.send(hello(speaker, member));
    let requests = tokio_stream::wrappers::UnboundedReceiverStream::new(requests);
    let within = speaker.clock.stretch(*patience);
    let mut answers = match tokio::time::timeout(within, transport.open(member, requests)).await {
        Ok(Ok(answers)) => answers,
        Ok(Err(end)) => return end,
        Err(_) => {
            *patience = (*patience * 2).min(LONGEST_EXCHANGE);
            return End::Broken;
        }
    };
    *patience = OPEN;
    let mut sent = BTreeSet::new();
    if let Some(members) = instructions.members.clone() {
        let requests = encode((members, Attached::default()), speaker, &mut sent);
        if requests.into_iter().any(|request| outbox.send(request).is_err()) {
            return End::Broken;
        }
    }
    let (mut settled, mut settled_due) = (Vec::new(), None);
    loop {
        let waited = OptionFuture::from(settled_due.map(tokio::time::sleep_until));
        let instruction = tokio::select! {
            biased;
            instruction = instructions.recv() => {
                let Some(instruction) = instruction else { return End::Closed };
                instruction
            }
            answer = answers.next() => match answer {
                Some(Ok(answer)) => {
                    if hear(link, answer).is_err() {
                        return End::Broken;
                    }
                    continue;
                }
                Some(Err(end)) => return end,
                None => return End::Broken,
            },
            // The committed reports go with any message, and no other came.
            Some(()) = waited => (ToWorker::Heartbeat, Attached::default()),
        };
        if let (ToWorker::Settle(tasks), _) = &instruction {
            settled.extend(tasks);
            if settled.len() < SETTLED_FULL {
                let clock = &speaker.clock;
                settled_due.get_or_insert_with(|| clock.instant(clock.now().after(SETTLED_WAIT)));
                continue;
            }
        }
        let mut requests = encode(instruction, speaker, &mut sent);
        if let Some(first) = requests.first_mut() {
            first.settled = wire::task_ids_out(&std::mem::take(&mut settled));
            settled_due = None;
        }
        for request in requests.into_iter().flat_map(|request| split(request, speaker)) {
            if outbox.send(request).is_err() {
                return End::Broken;
            }
        }
    }
}

/// Splits a message that is too long, as that of a task with many inputs may be.
fn split(request: pb::AssignTaskRequest, speaker: &Speaker) -> Vec<pb::AssignTaskRequest> {
    let is_long = !request.assignments.is_empty() && request.encoded_len() > speaker.message_bytes;
    if !is_long {
        return vec![request];
    }
    let (mut rest, mut pieces) = (Bytes::from(request.encode_to_vec()), Vec::new());
    let blank = || pb::AssignTaskRequest { term: speaker.term, ..Default::default() };
    while rest.len() > speaker.message_bytes / 2 {
        pieces.push(pb::AssignTaskRequest {
            start: rest.split_to(speaker.message_bytes / 2),
            ..blank()
        });
    }
    pieces.push(pb::AssignTaskRequest { rest, ..blank() });
    pieces
}

fn hello(speaker: &Speaker, member: &Member) -> pb::AssignTaskRequest {
    pb::AssignTaskRequest {
        envelope: Some(pb::Envelope {
            cluster_id: speaker.cluster_id.get().cloned().unwrap_or_default(),
            from_node: speaker.node.0,
            to_node: member.id.0,
            ..Default::default()
        }),
        term: speaker.term,
        leader_address: speaker.address.clone(),
        ..Default::default()
    }
}

fn encode(
    (message, Attached { functions, failed }): Instruction,
    speaker: &Speaker,
    sent: &mut BTreeSet<FunctionHash>,
) -> Vec<pb::AssignTaskRequest> {
    let blank = || pb::AssignTaskRequest { term: speaker.term, ..Default::default() };
    let (mut requests, mut last) = (Vec::with_capacity(1), blank());
    match message {
        // `serve` adds the committed reports, as to any message.
        ToWorker::Heartbeat | ToWorker::Settle(_) => last.failed = failed,
        ToWorker::Revoke(tasks) => last.revoked = wire::task_ids_out(&tasks),
        ToWorker::Kill(tasks) => last.killed = wire::task_ids_out(&tasks),
        ToWorker::Abandon(attempts) => last.abandoned = wire::attempts_out(&attempts),
        ToWorker::HoldParents { below } => last.hold_parents_below = Some(below.into()),
        ToWorker::Members(members) => last.members = members.iter().map(Member::to_proto).collect(),
        ToWorker::Assign(assignments) => {
            last.forget_functions = sent.len() >= SENT_FUNCTIONS;
            if last.forget_functions {
                sent.clear();
            }
            let mut bytes = 0;
            // Half of the maximum size; the envelope and the framing need room too.
            let full = speaker.message_bytes / 2;
            let mut make_room = |last: &mut pb::AssignTaskRequest, size: usize, overhead: usize| {
                if bytes > 0 && bytes + size > full {
                    requests.push(std::mem::replace(last, blank()));
                    bytes = 0;
                }
                bytes += size + overhead;
            };
            for function in functions.iter().filter(|f| sent.insert(f.hash)) {
                make_room(&mut last, function.source.size(), 64);
                last.functions.push(function.to_proto());
            }
            let mut previous = LastTask::default();
            for assignment in &assignments {
                make_room(&mut last, spec_bytes(&assignment.spec) as usize, 160);
                last.assignments.push(assignment.to_proto(&mut previous));
            }
        }
    }
    requests.push(last);
    requests
}

/// Passes the parts of a node's answer to the task loop in the required order.
fn hear(link: &Link, answer: pb::AssignTaskResponse) -> Result<(), Status> {
    let Link { transport, member, report, .. } = link;
    let tell = |message| report(Event::FromWorker { node: member.id, message });
    // The status comes first: a draining node must get no tasks, even if its inventory has free slots.
    if let Some(status) = answer.status {
        let round_trip = transport.round_trip(member);
        let status = NodeStatus { round_trip, ..wire::status_in(status)? };
        tell(ToLeader::Status(Box::new(status)));
    }
    if let Some(registry) = answer.registry {
        let registry = Arc::new(wire::registry_in(registry)?);
        tell(ToLeader::Registry(registry));
    }
    if let Some(inventory) = answer.inventory {
        let (incarnation, held) = (inventory.incarnation, wire::attempts(&inventory.held)?);
        tell(ToLeader::Inventory { incarnation, held });
    }
    if !answer.reports.is_empty() {
        let reports =
            answer.reports.into_iter().map(Ended::from_proto).collect::<Result<Vec<_>, _>>();
        let reports = reports.map_err(Status::invalid_argument)?;
        tell(ToLeader::Reports(reports));
    }
    if !answer.released.is_empty() {
        tell(ToLeader::Released(wire::task_ids(&answer.released)?));
    }
    if !answer.kept.is_empty() {
        tell(ToLeader::Kept(wire::task_ids(&answer.kept)?));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::worker_transport::{Answers, LeaderMessage, LeaderMessages};
    use futures::future::BoxFuture;
    use futures::{FutureExt, future, stream};
    use hustings_core::ids::TaskId;

    /// A member that listens and says nothing.
    struct Listener(mpsc::UnboundedSender<LeaderMessage>);

    impl WorkerTransport for Listener {
        fn open(
            &self,
            _: &Member,
            said: LeaderMessages,
        ) -> BoxFuture<'static, Result<Answers, End>> {
            let heard = self.0.clone();
            spawn(said.for_each(move |message| {
                let _ = heard.send(message); // fails only after the test
                future::ready(())
            }));
            future::ready(Ok(stream::pending().boxed())).boxed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn committed_reports_are_told_with_the_next_message_or_soon() {
        let (listener, mut heard) = mpsc::unbounded_channel();
        let (say, instructions) = mpsc::unbounded_channel();
        let clock = Clock::start();
        let speaker = Speaker {
            node: NodeId(1),
            cluster_id: Arc::default(),
            term: 3,
            address: String::new(),
            message_bytes: 1 << 20,
            clock: clock.clone(),
        };
        let transport = Arc::new(Listener(listener));
        let link = Link { speaker, transport, member: Member::default(), report: Box::new(|_| {}) };
        spawn(run(link, instructions));
        assert!(heard.recv().await.is_some(), "no greeting");
        let settle = |tasks: std::ops::Range<u128>| ToWorker::Settle(tasks.map(TaskId).collect());
        let steps = [
            (vec![settle(1..2), ToWorker::Heartbeat], 1, Duration::ZERO),
            (vec![settle(2..6)], 4, Duration::ZERO),
            (vec![settle(6..8)], 2, SETTLED_WAIT),
        ];
        for (instructions, told, after) in steps {
            let began = clock.now();
            assert!(
                instructions
                    .into_iter()
                    .all(|instruction| say.send((instruction, Attached::default())).is_ok())
            );
            assert_eq!(heard.recv().await.map(|message| message.settled.len()), Some(told));
            let waited = clock.now().since(began);
            assert!(waited >= after && (after > Duration::ZERO || waited < SETTLED_WAIT));
        }
    }
}
