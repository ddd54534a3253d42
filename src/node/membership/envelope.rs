//! Writes and checks the envelope of each call between nodes. The check keeps clusters apart and refuses processes that
//! were replaced by a later start of the same node.

use crate::net::incarnations::Incarnation;
use crate::proto as pb;
use crate::shared::Shared;
use bytes::Bytes;
use hustings_core::error::Error;
use hustings_core::ids::{ClusterId, NodeId};
use std::sync::atomic::Ordering;
use tonic::{Code, Status};

/// The details of a refusal because the caller belongs to another cluster. They tell the caller that somebody else uses
/// this address now.
pub const STRANGER: &[u8] = b"another cluster";

/// The envelope of a call to `node`; 0 means any node at the address.
pub fn address(shared: &Shared, node: NodeId) -> Option<pb::Envelope> {
    Some(pb::Envelope {
        cluster_id: shared.cluster_bytes(),
        from_node: shared.me.id.0,
        to_node: node.0,
        incarnation: shared.life.incarnation,
        life: shared.life.number,
        ..Default::default()
    })
}

/// Refuses calls that are meant for another node or come from another cluster. A node that does not know its cluster
/// yet joins the cluster of the first caller that knows its id: the leader that added it to the log may be gone before
/// another node tells it.
pub fn check_member(shared: &Shared, envelope: Option<&pb::Envelope>) -> Result<(), Status> {
    let Some(envelope) = envelope else {
        return Err(Status::invalid_argument("envelope: missing"));
    };
    if envelope.to_node != shared.me.id.0 {
        return Err(wrong_node(shared, envelope));
    }
    let ours = shared.standing().cluster;
    match ClusterId::from_bytes(&envelope.cluster_id) {
        Some(theirs) if ours.is_none_or(|ours| ours == theirs) => {
            check_speaker(shared, envelope)?;
            check_life(shared, envelope)?;
            if ours.is_none() {
                shared.belong(theirs);
            }
            Ok(())
        }
        theirs => Err(wrong_cluster(shared, theirs)),
    }
}

/// Refuses calls that name another node or another cluster. Callers without a cluster are allowed.
pub fn check_anybody(shared: &Shared, envelope: Option<&pb::Envelope>) -> Result<(), Status> {
    let Some(envelope) = envelope else {
        return Err(Status::invalid_argument("envelope: missing"));
    };
    if envelope.to_node != 0 && envelope.to_node != shared.me.id.0 {
        return Err(wrong_node(shared, envelope));
    }
    let ours = shared.standing().cluster;
    match ClusterId::from_bytes(&envelope.cluster_id) {
        Some(theirs) if ours.is_some_and(|ours| ours != theirs) => {
            Err(wrong_cluster(shared, Some(theirs)))
        }
        _ => check_life(shared, envelope),
    }
}

/// With TLS, refuses a node that uses another node's id: the log or the first use binds each id to a certificate name.
fn check_speaker(shared: &Shared, envelope: &pb::Envelope) -> Result<(), Status> {
    let node = NodeId(envelope.from_node);
    let by_log = shared.consensus.as_ref().and_then(|consensus| {
        let state = consensus.state();
        state.lock().members().get(&node).map(|member| member.name.clone())
    });
    shared.speakers.check(node, by_log.as_deref())
}

/// Refuses a caller that was replaced by a later start. If this node itself was replaced, stops it.
fn check_life(shared: &Shared, envelope: &pb::Envelope) -> Result<(), Status> {
    let aborted = |error: &Error| Status::aborted(error.to_string());
    let (node, me) = (NodeId(envelope.from_node), shared.me.id);
    let speaks = Incarnation { incarnation: envelope.incarnation, number: envelope.life };
    let meant = Incarnation { incarnation: envelope.to_incarnation, number: envelope.to_life };
    if shared.life.is_outlived_by(meant) {
        let mine = shared.life.incarnation;
        let error = Error::incarnation_mismatch(me, meant.incarnation, mine);
        let status = aborted(&error);
        shared.give_way(error);
        return Err(status);
    }
    // A second process with this node's id: the first one stays.
    if node == me && speaks.incarnation > 0 && speaks != shared.life {
        let (known, given) = (shared.life.incarnation, speaks.incarnation);
        return Err(aborted(&Error::incarnation_mismatch(node, known, given)));
    }
    shared.peers.lives().check(node, speaks).map_err(|error| aborted(&error))
}

fn wrong_node(shared: &Shared, envelope: &pb::Envelope) -> Status {
    shared.refusals.wrong_node.fetch_add(1, Ordering::Relaxed);
    let me = &shared.me;
    let error = Error::WrongNode {
        address: me.address.clone(),
        got: format!("{} ({})", me.name, me.id),
        want: NodeId(envelope.to_node).to_string(),
    };
    Status::failed_precondition(error.to_string())
}

fn wrong_cluster(shared: &Shared, theirs: Option<ClusterId>) -> Status {
    shared.refusals.wrong_cluster.fetch_add(1, Ordering::Relaxed);
    let text = |id: Option<ClusterId>| id.map_or_else(|| "none".to_owned(), |id| id.to_string());
    let error = Error::WrongCluster {
        address: shared.me.address.clone(),
        got: text(shared.standing().cluster),
        want: text(theirs),
    };
    let details = Bytes::from_static(STRANGER);
    Status::with_details(Code::FailedPrecondition, error.to_string(), details)
}
