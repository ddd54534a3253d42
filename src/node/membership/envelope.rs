//! Writes and checks the envelope of each call between nodes. The check keeps clusters apart and refuses processes that
//! were replaced by a later start of the same node.

use super::view::ClusterView;
use crate::net::access::{self, PeerIdentities};
use crate::net::incarnations::Incarnation;
use crate::proto as pb;
use bytes::Bytes;
use hustings_core::error::Error;
use hustings_core::ids::{ClusterId, NodeId};
use hustings_core::state::notes::Recovery;
use hustings_core::state::outline::LogOutline;
use prost::Message;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// The details of a refusal because the caller belongs to another cluster. They tell the caller that somebody else uses
/// this address now.
pub(crate) const STRANGER: &[u8] = b"another cluster";

/// The metadata of such a refusal, if this cluster continues the caller's.
const RECOVERY: &str = "hustings-recovery-bin";

/// The recovery that a refusal tells of, with the outline of its sender's log and the number of voters there.
pub(super) fn recovery_in(status: &Status) -> Option<(Recovery, LogOutline, usize)> {
    let encoded = status.metadata().get_bin(RECOVERY)?.to_bytes().ok()?;
    let pb::RecoveryNotice { recovery, outline, voters } = Message::decode(encoded).ok()?;
    let outline = outline.map(LogOutline::from_proto).unwrap_or_default();
    Some((Recovery::from_proto(recovery?).ok()?, outline, voters as usize))
}

/// The envelope of a call to any node at an address.
pub(crate) fn address(view: &ClusterView) -> Option<pb::Envelope> {
    Some(pb::Envelope {
        cluster_id: view.cluster_bytes(),
        from_node: view.me.id.0,
        incarnation: view.life.incarnation,
        life: view.life.number,
        ..Default::default()
    })
}

/// Number of refused calls from other nodes, by reason. Each of them could have done harm.
#[derive(Debug, Default)]
pub struct Refusals {
    /// The call came from another cluster, or from a node without one.
    pub wrong_cluster: AtomicU64,
    /// The call was meant for another node.
    pub wrong_node: AtomicU64,
    /// Polls and vote requests from nodes that are not voters here.
    pub(crate) strangers: AtomicU64,
}

/// Checks the envelopes of incoming calls.
pub(crate) struct EnvelopeCheck {
    pub view: Arc<ClusterView>,
    /// The certificate names of other nodes.
    pub identities: PeerIdentities,
    pub refusals: Arc<Refusals>,
}

impl EnvelopeCheck {
    /// Refuses calls that are meant for another node or come from another cluster. A node that does not know its
    /// cluster yet joins the cluster of the first caller that knows its id: the leader that added it to the log may be
    /// gone before another node tells it.
    pub(crate) fn check_member(&self, envelope: Option<&pb::Envelope>) -> Result<(), Status> {
        let envelope = envelope.ok_or_else(|| Status::invalid_argument("envelope: missing"))?;
        if envelope.to_node != self.view.me.id.0 {
            return Err(self.wrong_node(envelope));
        }
        let ours = self.view.cluster();
        match ClusterId::from_bytes(&envelope.cluster_id) {
            Some(theirs) if ours.is_none_or(|ours| ours == theirs) => {
                self.check_id(NodeId(envelope.from_node))?;
                self.check_life(envelope)?;
                if ours.is_none() {
                    self.view.belong(theirs);
                }
                Ok(())
            }
            theirs => Err(self.wrong_cluster(theirs)),
        }
    }

    /// Refuses calls that name another node or another cluster. Callers without a cluster are allowed.
    pub(crate) fn check_anybody(&self, envelope: Option<&pb::Envelope>) -> Result<(), Status> {
        let envelope = envelope.ok_or_else(|| Status::invalid_argument("envelope: missing"))?;
        if envelope.to_node != 0 && envelope.to_node != self.view.me.id.0 {
            return Err(self.wrong_node(envelope));
        }
        let ours = self.view.cluster();
        match ClusterId::from_bytes(&envelope.cluster_id) {
            Some(theirs) if ours.is_some_and(|ours| ours != theirs) => {
                Err(self.wrong_cluster(Some(theirs)))
            }
            _ if access::calling_worker().is_some() => {
                self.check_id(NodeId(envelope.from_node))?;
                self.check_life(envelope)
            }
            _ => self.check_life(envelope),
        }
    }

    /// Like [`EnvelopeCheck::check_anybody`], and returns the sender after checking that the id is its own.
    pub(crate) fn check_sender(&self, envelope: Option<&pb::Envelope>) -> Result<NodeId, Status> {
        self.check_anybody(envelope)?;
        let node = NodeId(envelope.map_or(0, |envelope| envelope.from_node));
        self.check_id(node).map(|()| node)
    }

    /// With TLS, refuses a node that uses another node's id: the log or the first use binds each id to a certificate
    /// name.
    pub(crate) fn check_id(&self, node: NodeId) -> Result<(), Status> {
        // Heartbeats and votes must not wait for the state. Without TLS they never need it.
        let is_busy = || self.view.consensus.as_ref().is_some_and(|it| it.state().is_busy());
        if self.identities.may_skip(node, is_busy) {
            return Ok(());
        }
        let by_log = self.view.consensus.as_ref().and_then(|consensus| {
            let member = consensus.state().lock().members().get(&node).map(|m| m.name.clone());
            // The voter of a restored backup has no name in its first entries.
            let voter = || Some(consensus.voters().get(&node)?.name.clone());
            member.or_else(voter).filter(|name| !name.is_empty())
        });
        self.identities.check(node, by_log.as_deref())
    }

    /// Refuses a caller that was replaced by a later start. If this node itself was replaced, stops it.
    fn check_life(&self, envelope: &pb::Envelope) -> Result<(), Status> {
        let aborted = |error: &Error| Status::aborted(error.to_string());
        let (node, me) = (NodeId(envelope.from_node), self.view.me.id);
        let speaks = Incarnation { incarnation: envelope.incarnation, number: envelope.life };
        let meant = Incarnation { incarnation: envelope.to_incarnation, number: envelope.to_life };
        // The word of a worker stops no node.
        if self.view.life.is_outlived_by(meant) && access::calling_worker().is_none() {
            let mine = self.view.life.incarnation;
            let error = Error::incarnation_mismatch(me, meant.incarnation, mine);
            let status = aborted(&error);
            self.view.give_way(error);
            return Err(status);
        }
        // A second process with this node's id: the first one stays.
        if node == me && speaks.incarnation > 0 && speaks != self.view.life {
            let (known, given) = (self.view.life.incarnation, speaks.incarnation);
            return Err(aborted(&Error::incarnation_mismatch(node, known, given)));
        }
        self.view.peers.lives().check(node, speaks).map_err(|error| aborted(&error))
    }

    fn wrong_node(&self, envelope: &pb::Envelope) -> Status {
        self.refusals.wrong_node.fetch_add(1, Ordering::Relaxed);
        let me = &self.view.me;
        let error = Error::WrongNode {
            address: me.address.clone(),
            got: format!("{} ({})", me.name, me.id),
            want: NodeId(envelope.to_node).to_string(),
        };
        Status::failed_precondition(error.to_string())
    }

    fn wrong_cluster(&self, theirs: Option<ClusterId>) -> Status {
        self.refusals.wrong_cluster.fetch_add(1, Ordering::Relaxed);
        let text =
            |id: Option<ClusterId>| id.map_or_else(|| "none".to_owned(), |id| id.to_string());
        let error = Error::WrongCluster {
            address: self.view.me.address.clone(),
            got: text(self.view.cluster()),
            want: text(theirs),
        };
        let details = Bytes::from_static(STRANGER);
        let mut status = Status::with_details(Code::FailedPrecondition, error.to_string(), details);
        // The latest recovery tells a caller that was restored from the same backup.
        let recoveries = self.view.recoveries();
        let of_theirs = recoveries.iter().find(|it| Some(it.former) == theirs);
        if let Some(recovery) = of_theirs.or(recoveries.last()) {
            let notice = pb::RecoveryNotice {
                recovery: Some(recovery.to_proto()),
                outline: self.view.consensus.as_ref().and_then(|it| it.outline().to_proto()),
                voters: self.view.voters().len() as u32,
            };
            let encoded = MetadataValue::from_bytes(&notice.encode_to_vec());
            status.metadata_mut().insert_bin(RECOVERY, encoded);
        }
        status
    }
}
