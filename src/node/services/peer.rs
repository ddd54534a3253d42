//! Serves `peer.proto`: checks the envelope and passes the message on.

use super::{Answers, Reply, unavailable, until_broken};
use crate::conditions::Leaving;
use crate::driver::{self, upstream};
use crate::log::names;
use crate::membership::Handles;
use crate::membership::admission::{self, AdmissionCalls, PROBE};
use crate::membership::envelope::EnvelopeCheck;
use crate::membership::renewal;
use crate::membership::seats::Seats;
use crate::net::address::{relayed, relayed_node};
use crate::net::delayed_stream::DelayedStream;
use crate::net::dialling;
use crate::net::fault_injector::HELD;
use crate::net::padding::Padding;
use crate::net::raft_transport::Lane;
use crate::net::worker_transport::GrpcLeaderTransport;
use crate::net::{access, tunnel, wire, wire_raft};
use crate::platform::spawn;
use crate::proto as pb;
use crate::proto::peer_service_server::PeerService;
use crate::raft::{Consensus, State};
use crate::tls::authority::Authority;
use futures::StreamExt;
use hustings_core::Convert;
use hustings_core::election::founding::Introduction;
use hustings_core::error::Error;
use hustings_core::ids::{ClusterId, NodeId};
use hustings_core::messages::{Event, ToLeader};
use hustings_core::record::{Record, RecordKind};
use hustings_core::round_trips::LONGEST_EXCHANGE;
use hustings_core::state::command::Member;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tonic::{Request, Response, Status, Streaming};

/// Longest wait until an admission is committed; shorter than the newcomer's wait for the answer.
const ADMITTED: Duration = Duration::from_millis(700);

/// The service for other nodes.
pub struct Peer {
    pub(crate) node: Arc<Handles>,
    pub(crate) envelopes: Arc<EnvelopeCheck>,
    /// Set if this node renews certificates.
    pub authority: Option<Arc<Authority>>,
    pub admission: Arc<AdmissionCalls>,
    pub(crate) seats: Arc<Seats>,
    pub(crate) leaving: Arc<Leaving>,
}

impl Peer {
    fn consensus(&self) -> Result<&Arc<Consensus>, Status> {
        self.node
            .consensus
            .as_ref()
            .ok_or_else(|| Status::failed_precondition("this node is a worker, it does not vote"))
    }

    /// Converts the error of a refused candidate and counts candidates that are not voters.
    fn unheard(&self, error: Error) -> Status {
        if !matches!(error, Error::InvalidPeers { .. }) {
            return internal(error);
        }
        self.envelopes.refusals.strangers.fetch_add(1, Ordering::Relaxed);
        Status::failed_precondition(error.to_string())
    }

    /// Serves a member of this cluster whose call is meant for this node.
    async fn serve<T>(
        &self,
        envelope: Option<pb::Envelope>,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Reply<T> {
        let checked = self.envelopes.check_member(envelope.as_ref());
        self.exchange(envelope, checked, work).await
    }

    /// Serves a caller that may not have a cluster yet, but has no other one.
    async fn welcome<T>(
        &self,
        envelope: Option<pb::Envelope>,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Reply<T> {
        let checked = self.envelopes.check_anybody(envelope.as_ref());
        self.exchange(envelope, checked, work).await
    }

    /// Serves a request, subject to the faults on the link.
    async fn exchange<T>(
        &self,
        envelope: Option<pb::Envelope>,
        checked: Result<(), Status>,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Reply<T> {
        let from = sender(envelope.as_ref());
        self.node.injector.hear(from).await;
        let answer = match checked {
            Ok(()) => work.await,
            Err(refused) => Err(refused),
        };
        if !self.node.injector.answer(from).await {
            // The answer is lost. The caller must not notice that, so nothing is sent until it has given up.
            tokio::time::sleep(HELD).await;
            return Err(Status::unavailable("the answer was lost"));
        }
        answer.map(Response::new)
    }

    /// Reads the first message of a stream. Returns it with its sender and the rest of the stream.
    async fn open<T: Send + 'static>(
        &self,
        mut requests: Streaming<T>,
        envelope: impl FnOnce(&T) -> Option<pb::Envelope>,
    ) -> Result<(T, NodeId, DelayedStream<Streaming<T>>), Status> {
        let first = requests.message().await?;
        let first = first.ok_or_else(|| Status::invalid_argument("empty stream"))?;
        let envelope = envelope(&first);
        let from = sender(envelope.as_ref());
        self.node.injector.hear(from).await;
        self.envelopes.check_member(envelope.as_ref())?;
        Ok((first, from, self.node.injector.heard(from, requests)))
    }
}

fn sender(envelope: Option<&pb::Envelope>) -> NodeId {
    NodeId(envelope.map_or(0, |envelope| envelope.from_node))
}

#[tonic::async_trait]
impl PeerService for Peer {
    async fn request_vote(
        &self,
        request: Request<pb::RequestVoteRequest>,
    ) -> Reply<pb::RequestVoteResponse> {
        let request = request.into_inner();
        let work = async {
            let vote = request.vote.unwrap_or_default();
            let vote = self.consensus()?.on_request_vote(vote).await;
            let vote = vote.map_err(|error| self.unheard(error))?;
            Ok(pb::RequestVoteResponse { vote: Some(vote) })
        };
        self.serve(request.envelope, work).await
    }

    async fn poll(&self, request: Request<pb::PollRequest>) -> Reply<pb::PollResponse> {
        let request = request.into_inner();
        let question = wire_raft::poll_question(&request);
        let work = async {
            let answer = self.consensus()?.on_poll(&question);
            let (term, answer) = answer.map_err(|error| self.unheard(error))?;
            Ok(wire_raft::poll_response(term, answer))
        };
        self.serve(request.envelope, work).await
    }

    type AppendStream = Answers<pb::AppendResponse>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Reply<Answers<pb::AppendResponse>> {
        let (first, from, requests) =
            self.open(request.into_inner(), |first| first.envelope.clone()).await?;
        let lane = if first.heartbeat { Lane::Heartbeat } else { Lane::Replication };
        let append = |request: pb::AppendRequest| request.append.unwrap_or_default();
        let rest = requests.map(move |request| request.map(append).map_err(broken));
        let first = futures::stream::once(async move { Ok(append(first)) });
        let answers = self.consensus()?.on_append(lane, Box::pin(first.chain(rest)));
        let answers = answers.map(|answer| {
            let answer = answer.map(|result| pb::AppendResponse { result: Some(result) });
            answer.map_err(internal)
        });
        Ok(Response::new(Box::pin(self.node.injector.spoken(from, answers))))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::InstallSnapshotRequest>>,
    ) -> Reply<pb::InstallSnapshotResponse> {
        let (first, _, requests) =
            self.open(request.into_inner(), |first| first.envelope.clone()).await?;
        let data = requests.map(|request| request.map(|request| request.data).map_err(broken));
        let work = async {
            let head = first.head.unwrap_or_default();
            let installed = self.consensus()?.on_install_snapshot(head, Box::pin(data)).await;
            Ok(pb::InstallSnapshotResponse { vote: Some(installed.map_err(internal)?) })
        };
        self.serve(first.envelope, work).await
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Reply<pb::TransferLeaderResponse> {
        let request = request.into_inner();
        let work = async {
            let transfer = request.transfer.unwrap_or_default();
            let result = self.consensus()?.on_transfer_leader(transfer).await;
            Ok(pb::TransferLeaderResponse { result: Some(result.map_err(internal)?) })
        };
        self.serve(request.envelope, work).await
    }

    async fn heartbeat(
        &self,
        request: Request<pb::HeartbeatRequest>,
    ) -> Reply<pb::HeartbeatResponse> {
        let request = request.into_inner();
        let heartbeat = wire_raft::heartbeat(&request);
        let work =
            async { Ok(wire_raft::heartbeat_response(&self.consensus()?.on_heartbeat(heartbeat))) };
        self.serve(request.envelope, work).await
    }

    type TetherStream = Answers<pb::TetherResponse>;

    async fn tether(
        &self,
        request: Request<pb::TetherRequest>,
    ) -> Reply<Answers<pb::TetherResponse>> {
        let envelope = request.into_inner().envelope;
        self.node.injector.hear(sender(envelope.as_ref())).await;
        self.envelopes.check_member(envelope.as_ref())?;
        // A tether carries no messages, so link faults do not apply.
        Ok(Response::new(self.consensus()?.on_tether()))
    }

    async fn probe(&self, request: Request<pb::ProbeRequest>) -> Reply<pb::ProbeResponse> {
        let pb::ProbeRequest { envelope, padding } = request.into_inner();
        let work = async {
            let delays = wire_raft::probe_response(self.consensus()?.on_probe());
            Ok(pb::ProbeResponse { padding, ..delays })
        };
        self.serve(envelope, work).await
    }

    async fn meet(&self, request: Request<pb::MeetRequest>) -> Reply<pb::MeetResponse> {
        let mut request = request.into_inner();
        let envelope = request.envelope.take();
        let cluster = envelope.as_ref().and_then(|e| ClusterId::from_bytes(&e.cluster_id));
        // The caller may be of another cluster, so this comes before the check of its envelope.
        if let Some(cluster) = cluster.filter(|_| request.seat_name == self.node.me.name) {
            self.node.injector.hear(sender(envelope.as_ref())).await;
            let caller = wire::member_in(request.me.clone().unwrap_or_default())?;
            access::check_name(&caller.name)?;
            self.seats.on_listed(&caller, cluster);
        }
        self.welcome(envelope, async { self.on_meet(request, cluster) }).await
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Reply<pb::JoinResponse> {
        let mut request = request.into_inner();
        let envelope = request.envelope.take();
        self.welcome(envelope, self.on_join(request)).await
    }

    async fn leave(&self, request: Request<pb::LeaveRequest>) -> Reply<pb::LeaveResponse> {
        let node = self.envelopes.check_sender(request.get_ref().envelope.as_ref())?;
        self.leaving.add(node);
        self.node.history.push(Record::new(RecordKind::PeerStopping).subject(node));
        Ok(Response::new(pb::LeaveResponse {}))
    }

    async fn renew(&self, request: Request<pb::RenewRequest>) -> Reply<pb::RenewResponse> {
        let (Some(authority), access::Caller::Known(them)) = (&self.authority, access::caller())
        else {
            return Err(Status::failed_precondition("this node has no authority (--ca)"));
        };
        // Otherwise the key of a node that was removed would never lose its use.
        if self.node.view.holder_of(&them.name).is_none() {
            return Err(Status::not_found(format!("{:?} is no member", them.name)));
        }
        let certificate = renewal::issue_again(authority, &them, &request.into_inner());
        let certificate =
            certificate.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(pb::RenewResponse { certificate }))
    }

    type AssignTaskStream = Answers<pb::AssignTaskResponse>;

    async fn assign_task(
        &self,
        request: Request<Streaming<pb::AssignTaskRequest>>,
    ) -> Reply<Answers<pb::AssignTaskResponse>> {
        let (hello, leader, requests) =
            self.open(request.into_inner(), |hello| hello.envelope.clone()).await?;
        let back = dialling::endpoint(&hello.leader_address)
            .map_err(|e| Status::invalid_argument(format!("leader_address: {e}")))?;
        let back = self.node.dialler.lazily(&back);
        let back =
            Arc::new(GrpcLeaderTransport { channel: back, injector: self.node.injector.clone() });
        // A broken stream ends here.
        let requests = until_broken(requests);
        let answers = upstream::follow(
            (self.node.driver.clone(), self.node.config.limits.clone()),
            &hello,
            requests,
            back,
        );
        let mut padding = (!hello.padding.is_empty()).then(Padding::default);
        let answers = answers.map(move |answer| {
            let padding = padding.as_mut().map(Padding::of_next_message).unwrap_or_default();
            Ok(pb::AssignTaskResponse { padding, ..answer? })
        });
        Ok(Response::new(Box::pin(self.node.injector.spoken(leader, answers))))
    }

    async fn work_request(
        &self,
        request: Request<pb::WorkRequestRequest>,
    ) -> Reply<pb::WorkRequestResponse> {
        let request = request.into_inner();
        let thief = sender(request.envelope.as_ref());
        let work = async {
            let asked = self.node.leader.leads();
            if asked {
                let cpu = request.cpu_available;
                let cpu_available = if cpu.is_finite() { cpu.clamp(0.0, 1.0) } else { 0.0 };
                let free_slots = request.free_slots;
                let asked = Event::FromWorker {
                    node: thief,
                    message: ToLeader::AskForWork { free_slots, cpu_available },
                };
                self.node.driver.handle(asked);
            }
            Ok(pb::WorkRequestResponse { asked })
        };
        self.serve(request.envelope, work).await
    }
}

impl Peer {
    /// Handles the introduction of another founder, which may belong to `cluster` already.
    fn on_meet(
        &self,
        request: pb::MeetRequest,
        cluster: Option<ClusterId>,
    ) -> Result<pb::MeetResponse, Status> {
        admission::check_protocol(request.protocol, request.oldest_protocol)?;
        let member = wire::member_in(request.me.unwrap_or_default())?;
        access::check_name(&member.name)?;
        names::learn(member.id, &member.name);
        self.hear_address(&member);
        let is_founded = self.node.view.cluster().is_some();
        let ours = self.admission.founding.lock().addresses().to_vec();
        let differ = !ours.is_empty() && ours != request.founders;
        if differ && !(is_founded && self.may_differ(&ours, &request.founders, &member)) {
            return Err(Status::failed_precondition(format!(
                "founders differ: {} was given [{}], {} was given [{}]; give every founder the same --join list",
                self.node.me.address,
                ours.join(", "),
                member.address,
                request.founders.join(", "),
            )));
        }
        if !is_founded {
            let (score, addresses) = (request.score, request.founders);
            let them =
                Introduction { member, score, addresses, cluster, ..Introduction::default() };
            self.admission.founding.on_called(&self.node.me, &them);
        }
        let me = self.admission.introduce();
        let known = |id: &NodeId| pb::Member { id: id.0, ..Default::default() };
        Ok(pb::MeetResponse {
            cluster_id: me.cluster.map(|id| id.write()).unwrap_or_default(),
            me: Some(me.member.to_proto()),
            founders: me.addresses,
            met: me.met.iter().map(known).collect(),
            score: me.score,
            formula: me.formula.as_str().to_owned(),
            list: me.list.iter().map(Member::to_proto).collect(),
            lacks_log: me.lacks_log,
        })
    }

    /// True if a node with other founders may enter this cluster, which exists already: it has a seat here or replaces
    /// a voter, or the cluster began with one node. Any other founder would become one more voter, and a mistyped list
    /// could cost the cluster its quorum.
    fn may_differ(&self, ours: &[String], theirs: &[String], member: &Member) -> bool {
        let has_seat = self.node.view.voters().iter().any(|(id, voter)| {
            *id == member.id || voter.name == member.name || voter.address == member.address
        });
        ours.len() == 1 || theirs.is_empty() || has_seat
    }

    /// Handles a node's request to join.
    async fn on_join(&self, request: pb::JoinRequest) -> Result<pb::JoinResponse, Status> {
        admission::check_protocol(request.protocol, request.oldest_protocol)?;
        let member = wire::member_in(request.me.unwrap_or_default())?;
        access::check_name(&member.name)?;
        self.check_worker(&member)?;
        self.hear_address(&member);
        let mut response = pb::JoinResponse {
            cluster_id: self.node.view.cluster_bytes(),
            node: self.node.me.id.0,
            address: self.node.me.address.clone(),
            ..Default::default()
        };
        if !self.node.leader.leads() {
            let leader = self.node.leader.other();
            let address = leader
                .map(|leader| self.node.view.address_of(leader.node).unwrap_or(leader.address));
            response.leader_address = address.unwrap_or_default();
            return Ok(response);
        }
        match self.check_newcomer(&member).await? {
            None => {}
            Some(Error::Removed { .. }) => {
                response.removed = true;
                return Ok(response);
            }
            Some(refused) => return Err(unwelcome(&refused)),
        }
        // An admission displaces the member with the same address, so the word of a worker is not enough.
        let extra = Duration::from_millis(request.probe_extra_ms.into());
        if (request.probe || access::calling_worker().is_some())
            && !self.reaches(&member, extra).await
        {
            response.unreachable = true;
            return Ok(response);
        }
        self.node.driver.handle(Event::JoinAsked { member: member.clone() });
        if member.voter {
            let (consensus, member) = (self.consensus()?.clone(), member.clone());
            // After a failure, the node's next Join asks for the change again.
            spawn(async move { consensus.seat_or_move(member).await });
        }
        self.await_admission(&member).await?;
        response.admitted = true;
        Ok(response)
    }

    /// Notes where a voter is now, if it speaks for itself.
    fn hear_address(&self, member: &Member) {
        let is_own = match access::caller() {
            access::Caller::Known(_) => self.node.view.holder_of(&member.name) == Some(member.id),
            access::Caller::Local => true,
            access::Caller::Stranger(_) | access::Caller::Nobody => false,
        };
        if is_own {
            self.node.view.hear_address(member.id, &member.address);
        }
    }

    /// Refuses what a certificate of the role `worker` does not allow.
    fn check_worker(&self, member: &Member) -> Result<(), Status> {
        if access::calling_worker().is_none() {
            return Ok(());
        }
        self.envelopes.check_id(member.id)?;
        let name = &member.name;
        let is_voter = self.node.view.voters().values().any(|voter| voter.name == *name);
        let problem = if member.voter || is_voter {
            "may have neither the seat nor the name of a voter"
        } else if !member.client_address.is_empty() {
            "may have no listener for clients"
        } else if relayed_node(&member.address).is_some() && member.address != relayed(member.id) {
            "may not have the address of another worker"
        } else {
            return Ok(());
        };
        Err(Status::failed_precondition(format!(
            "{name:?} has the certificate of a worker, and {problem}"
        )))
    }

    /// True if the newcomer itself answers at its address, or needs none.
    async fn reaches(&self, member: &Member, extra: Duration) -> bool {
        if relayed_node(&member.address).is_some() {
            return true;
        }
        let dialler = self.node.dialler.to_member(Some(&member.name)).directly();
        let head = pb::TunnelRequest { to_node: member.id.0, ..Default::default() };
        let most = PROBE + extra.min(LONGEST_EXCHANGE);
        let opened = tokio::time::timeout(most, tunnel::open(&dialler, &member.address, head));
        matches!(opened.await, Ok(Ok(_)))
    }

    /// Waits until the log has the newcomer. A node that was admitted does not ask again, so the next leader must know
    /// that it was started again: otherwise its earlier attempts would never end.
    async fn await_admission(&self, newcomer: &Member) -> Result<(), Status> {
        let is_known = |state: &State| {
            let known = state.members().get(&newcomer.id);
            known.is_some_and(|known| known.incarnation >= newcomer.incarnation)
        };
        match self.consensus()?.state().wait(ADMITTED, is_known).await {
            true => Ok(()),
            false => Err(Status::unavailable("no majority has stored the admission yet")),
        }
    }

    /// Asks the scheduler whether the node may join.
    async fn check_newcomer(&self, member: &Member) -> Result<Option<Error>, Status> {
        if member.voter {
            let seat = self.consensus()?.check_seat(member);
            seat.map_err(|e| Status::failed_precondition(e.to_string()))?;
        }
        let request = |answer| driver::Request::CheckNewcomer(member.clone(), answer);
        self.node.driver.ask(request).await.map_err(unavailable)
    }
}

/// Converts the reason why a node may not join. The status code tells the node whether to ask again.
fn unwelcome(error: &Error) -> Status {
    let text = error.to_string();
    match error {
        Error::BelowLevel { .. } => Status::out_of_range(text),
        Error::NodeIdInUse { .. } => Status::already_exists(text),
        Error::IncarnationMismatch { .. } => Status::aborted(text),
        _ => Status::failed_precondition(text),
    }
}

fn internal(error: Error) -> Status {
    Status::internal(error.to_string())
}

fn broken(status: Status) -> Error {
    Error::Consensus { problem: status.to_string() }
}
