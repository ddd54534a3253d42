//! The calls with which a node joins or founds a cluster.

use super::Handles;
use super::envelope;
use super::founding::{FounderTransport, FoundingState};
use super::lifecycle::Reason;
use crate::net::dialling::{self, Dialler};
use crate::net::peer_message_bytes;
use crate::net::{describe, wire};
use crate::proto as pb;
use crate::proto::peer_service_client::PeerServiceClient;
use crate::tls::verify::A_VOTER;
use hustings_core::election::formulas::Formula;
use hustings_core::election::founding::Introduction;
use hustings_core::error::Error;
use hustings_core::ids::{ClusterId, NodeId};
use hustings_core::state::rivals::{Successor, Twin};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

/// Protocol versions that this node speaks (`proto/hustings/v1`, log entries and snapshots included). New fields and
/// commands need only a new feature level; a new protocol version is for changes that an older node would misread.
pub const PROTOCOLS: RangeInclusive<u32> = 4..=4;
/// Timeout of one call to a nearby node.
pub const CALL: Duration = Duration::from_millis(1_000);

/// How long a node that stops waits for a voter to note that.
const LEAVE: Duration = Duration::from_millis(500);
/// How long a leader tries to reach a new worker at its address.
pub(crate) const PROBE: Duration = Duration::from_secs(2);

/// Why a call failed.
pub enum Refused {
    /// Another attempt will not help.
    ForGood(Error),
    /// A node of another cluster uses the address.
    Stranger(Error),
    /// Another node uses this node's id, or did until a moment ago.
    InUse(Error),
    /// No answer yet. The text says what was tried.
    ForNow(String),
}

/// Refuses a caller that shares no protocol version with this node. The caller speaks the versions from `oldest` to
/// `newest`; `oldest` is 0 if there is only one.
pub(crate) fn check_protocol(newest: u32, oldest: u32) -> Result<(), Status> {
    let oldest = if oldest == 0 { newest } else { oldest };
    if newest >= *PROTOCOLS.start() && oldest <= *PROTOCOLS.end() {
        return Ok(());
    }
    let error = Error::VersionMismatch {
        peer: "the caller".to_owned(),
        theirs: said(oldest, newest),
        ours: said(*PROTOCOLS.start(), *PROTOCOLS.end()),
    };
    Err(Status::failed_precondition(error.to_string()))
}

fn said(oldest: u32, newest: u32) -> String {
    if oldest == newest { newest.to_string() } else { format!("{oldest} to {newest}") }
}

/// Makes the calls with which this node founds or joins a cluster.
pub struct AdmissionCalls {
    pub(crate) node: Arc<Handles>,
    /// Progress of founding the cluster.
    pub founding: FoundingState,
}

impl FounderTransport for &AdmissionCalls {
    fn call(&self, address: &str) -> impl Future<Output = Result<Introduction, Refused>> + Send {
        self.call_meet(address)
    }

    fn cluster(&self) -> Option<ClusterId> {
        self.node.view.cluster()
    }

    fn belong(&self, cluster: ClusterId) {
        self.node.view.belong(cluster);
    }

    fn note(&self, trouble: String) {
        self.node.view.set_trouble(trouble);
    }
}

impl AdmissionCalls {
    /// Introduces this founder to the founder at `address`.
    pub(crate) async fn call_meet(&self, address: &str) -> Result<Introduction, Refused> {
        self.call_seat(address, "").await
    }

    /// The same; unless `seat_name` is empty, this node's log lists a voter of that name at `address`.
    pub(crate) async fn call_seat(
        &self,
        address: &str,
        seat_name: &str,
    ) -> Result<Introduction, Refused> {
        let me = self.introduce();
        let request = pb::MeetRequest {
            envelope: envelope::address(&self.node.view),
            founders: me.addresses,
            me: Some(me.member.to_proto()),
            protocol: *PROTOCOLS.end(),
            oldest_protocol: *PROTOCOLS.start(),
            score: me.score,
            formula: me.formula.as_str().to_owned(),
            seat_name: seat_name.to_owned(),
        };
        let mut client = PeerServiceClient::new(self.channel(address)?);
        let call = self
            .node
            .dialler
            .paths
            .measure(address, Box::pin(async move { client.meet(request).await }));
        let answer = self.bounded(address, CALL, self.heed(address, call)).await?;
        let malformed =
            |status: Status| Refused::ForNow(format!("{address}: {}", status.message()));
        if let Some(them) = &answer.me {
            self.node.view.hear_address(NodeId(them.id), &them.address);
        }
        let list = answer.list.into_iter().map(wire::member_in).collect::<Result<Vec<_>, _>>();
        Ok(Introduction {
            member: wire::member_in(answer.me.unwrap_or_default()).map_err(malformed)?,
            score: answer.score,
            formula: Formula::from_text(&answer.formula),
            addresses: answer.founders,
            cluster: ClusterId::from_bytes(&answer.cluster_id),
            met: answer.met.iter().map(|member| NodeId(member.id)).collect(),
            list: list.map_err(malformed)?,
            lacks_log: answer.lacks_log,
        })
    }

    /// This node's introduction to other founders.
    pub fn introduce(&self) -> Introduction {
        let (cluster, lacks_log) = (self.node.view.cluster(), !self.node.view.has_log());
        let formula = self.node.consensus.as_ref().map(|it| it.own_formula()).unwrap_or_default();
        let introduction = self.founding.lock().introduce(self.node.view.member(), cluster);
        Introduction { lacks_log, formula, ..introduction }
    }

    /// Asks the node at `address` to let this node join. With `probe`, a leader first calls this node.
    pub(crate) async fn call_join(
        &self,
        address: &str,
        probe: bool,
    ) -> Result<pb::JoinResponse, Refused> {
        let request = pb::JoinRequest {
            envelope: envelope::address(&self.node.view),
            me: Some(self.node.view.member().to_proto()),
            protocol: *PROTOCOLS.end(),
            oldest_protocol: *PROTOCOLS.start(),
            probe,
            // The other half is for this call itself.
            probe_extra_ms: self
                .node
                .dialler
                .paths
                .measured_way(address)
                .map_or(0, |way| way.as_millis() as u32 / 2),
        };
        let within = if probe { CALL + PROBE } else { CALL };
        let endpoint = endpoint(address)?;
        let ask = async |dialler: &Dialler| {
            let mut client = PeerServiceClient::new(dialler.lazily(&endpoint))
                .max_encoding_message_size(peer_message_bytes(&self.node.config.limits));
            let request = request.clone();
            dialler
                .paths
                .measure(address, Box::pin(async move { client.join(request).await }))
                .await
        };
        let asked = self.heed(address, ask(&self.node.dialler));
        let answer = match self.bounded(address, within, asked).await {
            // With the certificate of a worker, a node may only say where the leader is. Its other words do not count.
            Err(Refused::ForNow(problem)) if problem.ends_with(A_VOTER) => {
                let answer =
                    self.bounded(address, within, ask(&self.node.dialler.to_member(None))).await;
                let leader_address = answer.map_err(|_| Refused::ForNow(problem))?.leader_address;
                pb::JoinResponse { leader_address, ..Default::default() }
            }
            answer => answer?,
        };
        self.node.view.hear_address(NodeId(answer.node), &answer.address);
        Ok(answer)
    }

    /// Tells the voter at `address` that this node stops. Only its history depends on that.
    pub(super) async fn call_leave(&self, address: &str) {
        let Ok(channel) = self.channel(address) else { return };
        let request = pb::LeaveRequest { envelope: envelope::address(&self.node.view) };
        let _ = self.bounded(address, LEAVE, PeerServiceClient::new(channel).leave(request)).await;
    }

    /// Asks the node at `address` for a new certificate.
    pub(super) async fn call_renew(
        &self,
        address: &str,
        request: pb::RenewRequest,
    ) -> Result<String, Refused> {
        let mut client = PeerServiceClient::new(self.channel(address)?);
        Ok(self.bounded(address, CALL, client.renew(request)).await?.certificate)
    }

    /// Restarts this node if the voter at `address` refuses `call` because this node's cluster was recovered.
    async fn heed<T>(
        &self,
        address: &str,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        call.await.map_err(|status| {
            let Some((recovery, outline, voters)) = envelope::recovery_in(&status) else {
                return status;
            };
            if Some(recovery.former) != self.node.view.cluster() {
                self.yield_to_twin(Successor { former: recovery.former, voters, address });
                return status;
            }
            let reason = Reason::Recovered { recovery, outline, address: address.to_owned() };
            self.node.lifecycle.rejoin(reason);
            Status::unavailable("the cluster was recovered")
        })
    }

    /// Stops this node or warns, if `other` continues the same cluster as a second one.
    fn yield_to_twin(&self, other: Successor<'_>) {
        let Some(former) = self.node.view.recoveries().last().map(|it| it.former) else { return };
        let (me, address) = (&self.node.me, other.address);
        let own = Successor { former, voters: self.node.view.voters().len(), address: &me.address };
        let Some(twin) = own.judge(other) else { return };
        let problem = format!(
            "node {} and the node at {address} both continue the cluster {former}, as two clusters that run the same \
             tasks. Restore or force on one node only; the others join it with empty directories",
            me.name
        );
        match twin {
            Twin::Stop => drop(self.node.lifecycle.fatal.set(Error::Diverged { problem })),
            Twin::Warn => tracing::warn!("{problem}"),
        }
    }

    fn channel(&self, address: &str) -> Result<Channel, Refused> {
        Ok(self.node.dialler.lazily(&endpoint(address)?))
    }

    async fn bounded<T>(
        &self,
        address: &str,
        within: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Refused> {
        let within = within + self.node.dialler.paths.way(address);
        match tokio::time::timeout(within, call).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(refused(address, &status)),
            Err(_) => Err(Refused::ForNow(format!("{address}: no answer within {within:.1?}"))),
        }
    }
}

fn refused(address: &str, status: &Status) -> Refused {
    let problem = status.message().to_owned();
    match status.code() {
        Code::FailedPrecondition if status.details() == envelope::STRANGER => {
            Refused::Stranger(Error::InvalidPeers { problem })
        }
        Code::FailedPrecondition => Refused::ForGood(Error::InvalidPeers { problem }),
        Code::Aborted => Refused::ForGood(Error::IncarnationMismatch { problem }),
        Code::OutOfRange => Refused::ForGood(Error::BelowLevel { problem }),
        Code::AlreadyExists => Refused::InUse(Error::NodeIdInUse { problem }),
        _ => Refused::ForNow(format!("{address}: {}", describe(status))),
    }
}

fn endpoint(address: &str) -> Result<Endpoint, Refused> {
    dialling::endpoint(address)
        .map_err(|e| Refused::ForGood(Error::InvalidPeers { problem: format!("{address}: {e}") }))
}
