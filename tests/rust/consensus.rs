//! Tests real elections over loopback TCP. Every node has its own runtime: dropping it kills the node, and blocking it
//! freezes the node. `simulated_stability.rs` asserts who leads, and in which term.

mod guards;

use hustings_core::config::Config;
use hustings_core::election::handover::HandoverReason;
use hustings_core::error::Error;
use hustings_core::ids::{FunctionHash, LogIndex, NodeId, SessionId, TaskId, Term};
use hustings_core::load::Load;
use hustings_core::messages::Change;
use hustings_core::record::{Record, RecordKind};
use hustings_core::state::command::{Batch, Command, FunctionRef, Member, TaskSpec};
use hustings_node::clock::Clock;
use hustings_node::net::dialling::Dialler;
use hustings_node::net::grpc_raft_transport::GrpcRaftTransport;
use hustings_node::net::raft_transport::Lane;
use hustings_node::net::wire_raft;
use hustings_node::platform::spawn;
use hustings_node::proto;
use hustings_node::proto::peer_service_server::{PeerService, PeerServiceServer};
use hustings_node::raft::{Consensus, ConsensusOptions};
use hustings_node::storage::Stores;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio_stream::StreamExt;
use tonic::{Request, Response, Status, Streaming};

/// Longer steps count as hanging.
const PATIENCE: Duration = Duration::from_secs(30);
const MESSAGE_BYTES: usize = 8 << 20;

type Stream<T> = futures::stream::BoxStream<'static, Result<T, Status>>;

/// How many more answers to entries a node may send. Answers to heartbeats wait until it is `OPEN`.
type Answers = Arc<AtomicU64>;
const OPEN: u64 = u64::MAX;

/// The lane and the sender's address of each stream of appends that a node has accepted.
type Streams = Arc<Mutex<Vec<(Lane, SocketAddr)>>>;

struct Service(Arc<Consensus>, Answers, Streams);

async fn await_turn(allowed: Answers, lane: Lane) {
    let take = |count: u64| match count {
        OPEN => Some(OPEN),
        _ => count.checked_sub(1).filter(|_| lane == Lane::Replication),
    };
    while allowed.try_update(SeqCst, SeqCst, take).is_err() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

fn status(error: Error) -> Status {
    Status::internal(error.to_string())
}

#[tonic::async_trait]
impl PeerService for Service {
    async fn request_vote(
        &self,
        request: Request<proto::RequestVoteRequest>,
    ) -> Result<Response<proto::RequestVoteResponse>, Status> {
        let vote = request.into_inner().vote.unwrap_or_default();
        let vote = Some(self.0.on_request_vote(vote).await.map_err(status)?);
        Ok(Response::new(proto::RequestVoteResponse { vote }))
    }

    async fn poll(
        &self,
        request: Request<proto::PollRequest>,
    ) -> Result<Response<proto::PollResponse>, Status> {
        let answer = self.0.on_poll(&wire_raft::poll_question(request.get_ref()));
        let (term, answer) = answer.map_err(status)?;
        Ok(Response::new(wire_raft::poll_response(term, answer)))
    }

    type AppendStream = Stream<proto::AppendResponse>;

    async fn append(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (from, mut requests) = (request.remote_addr().unwrap(), request.into_inner());
        let first = requests.message().await?.ok_or_else(|| Status::invalid_argument("empty"))?;
        let lane = if first.heartbeat { Lane::Heartbeat } else { Lane::Replication };
        self.2.lock().unwrap().push((lane, from));
        let requests =
            futures::stream::iter([Ok(first)]).chain(requests).map(|message| match message {
                Ok(message) => Ok(message.append.unwrap_or_default()),
                Err(status) => Err(Error::Consensus { problem: status.to_string() }),
            });
        let answers = self.0.on_append(lane, Box::pin(requests));
        let allowed = self.1.clone();
        let answers = answers.then(move |result| {
            let turn = await_turn(allowed.clone(), lane);
            async move { (turn.await, result).1 }
        });
        let answers = answers.map(|result| match result {
            Ok(result) => Ok(proto::AppendResponse { result: Some(result) }),
            Err(error) => Err(status(error)),
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<proto::InstallSnapshotRequest>>,
    ) -> Result<Response<proto::InstallSnapshotResponse>, Status> {
        let mut stream = request.into_inner();
        let head = stream.message().await?.ok_or_else(|| Status::invalid_argument("empty"))?;
        let pieces = stream.map(|piece| match piece {
            Ok(piece) => Ok(piece.data),
            Err(status) => Err(Error::Consensus { problem: status.to_string() }),
        });
        let head = head.head.unwrap_or_default();
        let vote = self.0.on_install_snapshot(head, Box::pin(pieces)).await.map_err(status)?;
        Ok(Response::new(proto::InstallSnapshotResponse { vote: Some(vote) }))
    }

    async fn transfer_leader(
        &self,
        request: Request<proto::TransferLeaderRequest>,
    ) -> Result<Response<proto::TransferLeaderResponse>, Status> {
        let transfer = request.into_inner().transfer.unwrap_or_default();
        let result = Some(self.0.on_transfer_leader(transfer).await.map_err(status)?);
        Ok(Response::new(proto::TransferLeaderResponse { result }))
    }

    async fn heartbeat(
        &self,
        request: Request<proto::HeartbeatRequest>,
    ) -> Result<Response<proto::HeartbeatResponse>, Status> {
        let reply = self.0.on_heartbeat(wire_raft::heartbeat(request.get_ref()));
        Ok(Response::new(wire_raft::heartbeat_response(&reply)))
    }

    type TetherStream = Stream<proto::TetherResponse>;

    async fn tether(
        &self,
        _request: Request<proto::TetherRequest>,
    ) -> Result<Response<Self::TetherStream>, Status> {
        Ok(Response::new(self.0.on_tether()))
    }

    async fn probe(
        &self,
        _request: Request<proto::ProbeRequest>,
    ) -> Result<Response<proto::ProbeResponse>, Status> {
        Ok(Response::new(wire_raft::probe_response(self.0.on_probe())))
    }

    async fn meet(
        &self,
        _: Request<proto::MeetRequest>,
    ) -> Result<Response<proto::MeetResponse>, Status> {
        Err(Status::unimplemented("meet"))
    }

    async fn leave(
        &self,
        _: Request<proto::LeaveRequest>,
    ) -> Result<Response<proto::LeaveResponse>, Status> {
        Err(Status::unimplemented("leave"))
    }

    async fn renew(
        &self,
        _: Request<proto::RenewRequest>,
    ) -> Result<Response<proto::RenewResponse>, Status> {
        Err(Status::unimplemented("renew"))
    }

    async fn join(
        &self,
        _: Request<proto::JoinRequest>,
    ) -> Result<Response<proto::JoinResponse>, Status> {
        Err(Status::unimplemented("join"))
    }

    type AssignTaskStream = Stream<proto::AssignTaskResponse>;

    async fn assign_task(
        &self,
        _: Request<Streaming<proto::AssignTaskRequest>>,
    ) -> Result<Response<Self::AssignTaskStream>, Status> {
        Err(Status::unimplemented("assign_task"))
    }

    async fn work_request(
        &self,
        _: Request<proto::WorkRequestRequest>,
    ) -> Result<Response<proto::WorkRequestResponse>, Status> {
        Err(Status::unimplemented("work_request"))
    }
}

struct TestNode {
    member: Member,
    score: f64,
    consensus: Arc<Consensus>,
    runtime: Option<Runtime>,
    answers: Answers,
    streams: Streams,
    applied: Mutex<UnboundedReceiver<(LogIndex, Vec<Change>)>>,
}

/// A task that waits for ever and only marks a place in the log.
fn task(id: u128) -> TaskSpec {
    TaskSpec::new(TaskId(id), SessionId(1), FunctionRef::new("mark".into(), FunctionHash(1)))
}

/// All leaders by term. No term may have two.
type Leaders = Arc<Mutex<BTreeMap<Term, BTreeSet<NodeId>>>>;

struct Group {
    nodes: BTreeMap<NodeId, TestNode>,
    leaders: Leaders,
    records: Records,
    wait: Runtime,
    written: u128,
}

fn start_node(
    profile: &str,
    id: u64,
    score: f64,
    leaders: &Leaders,
    records: &Records,
) -> TestNode {
    let config = Arc::new(Config::profile(profile).unwrap());
    let me = NodeId(id);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (sender, applied) = unbounded_channel();
    let (leaders, records) = (leaders.clone(), records.clone());
    let answers = Arc::new(AtomicU64::new(OPEN));
    let streams = Streams::default();
    let (allowed, accepted) = (answers.clone(), streams.clone());
    let (consensus, address) = runtime.block_on(async move {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let consensus = Consensus::start(ConsensusOptions {
            me,
            address: address.clone(),
            config,
            clock: Clock::start(),
            peers: Arc::new(GrpcRaftTransport::new(me, MESSAGE_BYTES, Dialler::default())),
            stores: Stores::default(),
            records: Arc::new(move |record: Record| {
                if record.kind == RecordKind::BecameLeader {
                    leaders.lock().unwrap().entry(record.term).or_default().insert(me);
                }
                records.lock().unwrap().push((me, Clock::wall_us(), record));
            }),
            applied: sender,
        })
        .await
        .unwrap();
        let service = PeerServiceServer::new(Service(consensus.clone(), allowed, accepted))
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        let incoming =
            tonic::transport::server::TcpIncoming::from(listener).with_nodelay(Some(true));
        let server = tonic::transport::Server::builder().add_service(service);
        spawn(server.serve_with_incoming(incoming));
        (consensus, address)
    });
    consensus.set_score(score, Load::default());
    let member =
        Member { id: me, name: format!("n{id}"), address, voter: true, ..Member::default() };
    TestNode {
        member,
        score,
        consensus,
        runtime: Some(runtime),
        answers,
        streams,
        applied: Mutex::new(applied),
    }
}

/// The rows of history with their writer and wall time in microseconds.
type Records = Arc<Mutex<Vec<(NodeId, u64, Record)>>>;

impl Group {
    fn found(scores: &[f64]) -> Self {
        Group::found_as("ci", scores)
    }

    fn found_as(profile: &str, scores: &[f64]) -> Self {
        let (leaders, records) = (Leaders::default(), Records::default());
        let nodes = scores.iter().enumerate().map(|(i, score)| {
            let id = i as u64 + 1;
            (NodeId(id), start_node(profile, id, *score, &leaders, &records))
        });
        let nodes: BTreeMap<_, _> = nodes.collect();
        let wait = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let group = Group { nodes, leaders, records, wait, written: 0 };
        let members: BTreeMap<_, _> =
            group.nodes.iter().map(|(id, n)| (*id, n.member.clone())).collect();
        for node in group.nodes.values() {
            let found = node.consensus.found(members.clone());
            node.runtime.as_ref().unwrap().block_on(found).unwrap();
        }
        group
    }

    /// Waits until `condition` returns a value.
    fn until<T>(&self, what: &str, mut condition: impl FnMut(&Self) -> Option<T>) -> T {
        let polled = async {
            loop {
                if let Some(value) = condition(self) {
                    return value;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let result = self.wait.block_on(async { tokio::time::timeout(PATIENCE, polled).await });
        result.unwrap_or_else(|_| {
            let views: Vec<_> = self.live().map(|(id, n)| (id, n.consensus.view())).collect();
            panic!("{what} did not happen\n{views:#?}\n{}", self.story())
        })
    }

    /// The history of the nodes, for error messages.
    fn story(&self) -> String {
        let mut story = String::new();
        for (node, at, r) in self.records.lock().unwrap().iter() {
            if r.kind != RecordKind::Scored {
                let (kind, by) = (r.kind.into_str(), node.0);
                let about = format!("t{} n{} rank {} {}", r.term, r.subject.0, r.rank, r.detail);
                story += &format!("{:>8} n{by} {kind} {about}\n", at % 100_000_000);
            }
        }
        story
    }

    fn live(&self) -> impl Iterator<Item = (NodeId, &TestNode)> {
        self.nodes.iter().filter(|(_, n)| n.runtime.is_some()).map(|(id, n)| (*id, n))
    }

    /// The live node that leads and may dispatch. A frozen leader still claims that, so the latest term counts.
    fn leader(&self) -> Option<(NodeId, Term)> {
        let ready = self.live().filter_map(|(id, n)| {
            let view = n.consensus.view();
            view.ready.then_some((id, view.term))
        });
        ready.max_by_key(|(_, term)| *term)
    }

    /// Waits until all live nodes follow the leader, have its whole log, and have its table with all live nodes caught
    /// up. A voter that lacks the last entry may rightly lose an election despite a good score.
    fn settle(&self) -> NodeId {
        self.until("agreement on leader and table", |group| {
            let (leader, term) = group.leader()?;
            let end = group.nodes[&leader].consensus.view().last_log;
            let agrees = |node: &TestNode| {
                let view = node.consensus.view();
                let table = node.consensus.table();
                (view.term, view.leader, view.last_log) == (term, Some(leader), end)
                    && group.live().all(|(id, other)| {
                        let row = table.iter().find(|row| row.node == id);
                        row.is_some_and(|r| r.caught_up && (r.score - other.score).abs() < 1e-9)
                    })
            };
            group.live().all(|(_, node)| agrees(node)).then_some(leader)
        })
    }

    /// Writes through the leader, and through its successor if the write is lost, until it is committed.
    fn write(&mut self) -> LogIndex {
        self.written += 1;
        let command = Command::Submit { spec: Arc::new(task(self.written)), to: None };
        for _ in 0..10 {
            let (leader, term) = self.until("a leader", Group::leader);
            let (node, commands) = (&self.nodes[&leader], vec![command.clone()]);
            let write =
                async { node.consensus.propose(term, Batch { at_ms: 1, commands }).await.await };
            if let Ok(index) = node.runtime.as_ref().unwrap().block_on(write) {
                return index;
            }
        }
        panic!("no leader committed the write\n{}", self.story())
    }

    fn kill(&mut self, id: NodeId) {
        let runtime = self.nodes.get_mut(&id).unwrap().runtime.take().unwrap();
        runtime.shutdown_background();
    }

    /// Blocks the runtime of `id` until the sender is dropped.
    fn freeze(&self, id: NodeId) -> Sender<()> {
        let (thaw, frozen) = channel::<()>();
        let (ready, is_ready) = channel();
        self.nodes[&id].runtime.as_ref().unwrap().spawn(async move {
            ready.send(()).unwrap();
            let _ = frozen.recv();
        });
        is_ready.recv().unwrap();
        thaw
    }

    fn best_but(&self, lost: &[NodeId]) -> NodeId {
        let others = self.live().filter(|(id, _)| !lost.contains(id));
        others.max_by(|a, b| a.1.score.total_cmp(&b.1.score)).unwrap().0
    }

    /// Checks that every live node has every acknowledged write, once and in order.
    fn check_writes(&self) {
        for (id, node) in self.live() {
            let expected: Vec<u128> = (1..=self.written).collect();
            self.until(&format!("{id} to hold all {} writes", self.written), |_| {
                let state = node.consensus.state();
                let state = state.lock();
                let held: Vec<u128> = state.live().keys().map(|task| task.0).collect();
                assert!(held.len() <= expected.len(), "{held:?}");
                (held == expected).then_some(())
            });
        }
    }

    fn check_leaders(&self) {
        for (term, leaders) in self.leaders.lock().unwrap().iter() {
            assert_eq!(leaders.len(), 1, "term {term} had leaders {leaders:?}");
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        for node in self.nodes.values_mut() {
            if let Some(runtime) = node.runtime.take() {
                runtime.shutdown_background();
            }
        }
    }
}

#[test]
fn five_nodes_lose_nothing_in_two_kills() {
    let mut group = Group::found(&[0.5, 0.9, 0.6, 0.8, 0.7]);
    for _ in 0..2 {
        for _ in 0..10 {
            group.write();
        }
        group.kill(group.settle());
        group.write();
        group.check_writes();
    }
    group.check_leaders();
}

#[test]
fn plain_raft_elects_by_its_timer_alone() {
    let mut group = Group::found_as("raft", &[0.1, 0.9, 0.5]);
    group.write();
    group.kill(group.settle());
    group.write();
    group.check_writes();
    group.check_leaders();
    let records = group.records.lock().unwrap();
    let has = |kind| records.iter().any(|(_, _, record)| record.kind == kind);
    assert!(has(RecordKind::Campaigned) && !has(RecordKind::Polled));
}

#[test]
fn a_frozen_leader_is_replaced_and_follows_when_it_thaws() {
    let mut group = Group::found(&[0.5, 0.7, 0.6]);
    group.write();
    let old = group.settle();
    let thaw = group.freeze(old);
    group.until("a new leader", |it| it.leader().filter(|(id, _)| *id != old));
    group.write();
    drop(thaw);
    group.settle();
    group.check_writes();
    group.check_leaders();
}

#[test]
fn after_a_handover_a_stale_proposal_is_refused() {
    let mut group = Group::found(&[0.5, 0.9, 0.7]);
    let index = group.write();
    let old = group.settle();
    let node = &group.nodes[&old];
    let old_term = node.consensus.view().term;
    let moved = node.consensus.transfer_leader(None, HandoverReason::Requested);
    node.runtime.as_ref().unwrap().block_on(moved).unwrap();
    group.until("a newer term", |it| it.leader().filter(|(_, term)| *term > old_term));
    for (id, node) in group.live() {
        let refused = async { node.consensus.propose(old_term, Batch::default()).await.await };
        let refused = node.runtime.as_ref().unwrap().block_on(refused);
        assert!(refused.is_err(), "{id} took a proposal of an old term");
    }
    assert!(group.write() > index);
    group.check_writes();
    group.check_leaders();
}

#[test]
fn a_handover_to_a_frozen_or_dead_voter_is_repaired_and_loses_nothing() {
    for dead in [false, true] {
        let mut group = Group::found(&[0.5, 0.9, 0.7, 0.6, 0.8]);
        group.write();
        let old = group.settle();
        let target = group.best_but(&[old]);
        let thaw = (!dead).then(|| group.freeze(target));
        if dead {
            group.kill(target);
        }
        let node = &group.nodes[&old];
        let term = node.consensus.view().term;
        let moved = node.consensus.transfer_leader(Some(target), HandoverReason::Requested);
        let told = node.runtime.as_ref().unwrap().block_on(moved);
        assert!(!told.is_ok_and(|successor| successor == target || successor == old));
        group.until("a newer term", |it| it.leader().filter(|(_, newer)| *newer > term));
        group.write();
        drop(thaw);
        group.check_writes();
        group.check_leaders();
    }
}

/// Large entries would delay heartbeats on a shared connection.
#[test]
fn heartbeats_and_entries_use_different_connections() {
    let mut group = Group::found(&[0.5, 0.7, 0.6]);
    group.write();
    let follower = &group.nodes[&group.best_but(&[group.settle()])];
    let (heartbeats, entries): (Vec<_>, Vec<_>) = group.until("streams of both lanes", |_| {
        let streams = follower.streams.lock().unwrap().clone();
        let found: (Vec<_>, Vec<_>) = streams.iter().partition(|it| it.0 == Lane::Heartbeat);
        (!found.0.is_empty() && !found.1.is_empty()).then_some(found)
    });
    let is_shared = |(_, from): &(Lane, SocketAddr)| entries.contains(&(Lane::Replication, *from));
    assert!(!heartbeats.iter().any(is_shared), "{heartbeats:?}, {entries:?}");
}

#[test]
fn proposals_enter_the_log_in_the_order_they_were_made_and_are_told_in_it() {
    let group = Group::found(&[0.5]);
    let leader = group.settle();
    let node = &group.nodes[&leader];
    let term = node.consensus.view().term;
    let runtime = node.runtime.as_ref().unwrap();
    let indexes: Vec<LogIndex> = runtime.block_on(async {
        let mut proposals = Vec::new();
        for n in 1..=500 {
            let commands = vec![Command::Cancel { task: TaskId(n) }];
            proposals.push(node.consensus.propose(term, Batch { at_ms: 1, commands }).await);
        }
        let mut indexes = Vec::new();
        for proposal in proposals {
            indexes.push(proposal.await.unwrap());
        }
        indexes
    });
    assert!(indexes.windows(2).all(|pair| pair[0] + 1 == pair[1]));
    let mut applied = node.applied.lock().unwrap();
    let mut told = Vec::new();
    while let Ok((index, _)) = applied.try_recv() {
        told.push(index);
    }
    assert!(told.ends_with(&indexes));
    let many = vec![Command::Cancel { task: TaskId(1) }; (1 << 16) + 1];
    let refused = runtime.block_on(async {
        node.consensus.propose(term, Batch { at_ms: 1, commands: many }).await.await
    });
    assert!(refused.unwrap_err().reason.contains("65536"));
}

#[test]
fn a_lost_voter_is_replaced_and_the_new_one_counts() {
    let mut group = Group::found(&[0.7, 0.5, 0.6]);
    group.write();
    let leader = group.settle();
    let lost = *group.nodes.keys().find(|id| **id != leader).unwrap();
    group.kill(lost);
    let new = start_node("ci", 9, 0.8, &group.leaders, &group.records);
    let id = new.member.id;
    let member = Member { name: group.nodes[&lost].member.name.clone(), ..new.member.clone() };
    group.nodes.insert(id, new);
    let node = &group.nodes[&leader];
    let odd = node.runtime.as_ref().unwrap().block_on(node.consensus.seat(member)).unwrap();
    assert_eq!(odd, None, "three voters are odd");
    group.settle();
    assert!(!node.consensus.voters().contains_key(&lost));
    group.check_writes();
    // The next write has a majority only with the new voter.
    group.kill(leader);
    group.write();
    group.check_writes();
    group.check_leaders();
}

#[test]
fn a_voter_gets_no_seat_during_or_after_its_removal() {
    let group = Group::found(&[0.7, 0.5, 0.6]);
    let leader = group.settle();
    let (_, other) = group.nodes.iter().find(|(id, _)| **id != leader).unwrap();
    let (node, member) = (&group.nodes[&leader], &other.member);
    let refusal = async || node.consensus.seat(member.clone()).await.unwrap_err().to_string();
    node.runtime.as_ref().unwrap().block_on(async {
        let unseated = node.consensus.unseat(member.id).await.unwrap();
        assert!(refusal().await.contains("under way"));
        let batch = Batch { at_ms: 1, commands: vec![Command::Expel { node: member.id }] };
        node.consensus.propose(node.consensus.view().term, batch).await.await.unwrap();
        drop(unseated);
        assert!(refusal().await.contains("was removed"));
    });
    assert_eq!(node.consensus.voters().len(), 2);
}

#[test]
fn a_founders_list_that_cannot_be_right_is_refused_with_the_reason() {
    let node = start_node("ci", 1, 0.5, &Leaders::default(), &Records::default());
    let runtime = node.runtime.as_ref().unwrap();
    let refused = |members: Vec<Member>| {
        let members = members.into_iter().map(|m| (m.id, m)).collect();
        runtime.block_on(node.consensus.found(members)).unwrap_err().to_string()
    };
    assert!(refused(vec![]).contains("between 1 and 7"));
    let other = Member { id: NodeId(2), ..node.member.clone() };
    assert!(refused(vec![other]).contains("not among the founders"));
    let elsewhere = Member { address: "127.0.0.1:1".into(), ..node.member.clone() };
    assert!(refused(vec![elsewhere]).contains("127.0.0.1:1"));
    node.runtime.unwrap().shutdown_background();
}
