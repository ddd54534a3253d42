//! Serves `relay.proto`: connects a tunnel to this node's own services, or to a member. It leads nowhere else.

use super::Reply;
use crate::membership::Handles;
use crate::membership::envelope::EnvelopeCheck;
use crate::net::address::relayed_node;
use crate::net::callbacks::Requests;
use crate::net::describe;
use crate::net::tunnel::{self, Answers, Pipe};
use crate::net::worker_transport::was_refused;
use crate::proto as pb;
use crate::proto::relay_service_server::RelayService;
use hustings_core::ids::NodeId;
use std::sync::Arc;
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

pub struct Relay {
    pub(crate) node: Arc<Handles>,
    pub(crate) envelopes: Arc<EnvelopeCheck>,
    /// Takes connections for this node's services.
    pub(crate) inlet: mpsc::Sender<Pipe>,
}

impl Relay {
    /// Connects to this node, or to a worker that listens here.
    async fn end_here(&self, node: NodeId) -> Option<Pipe> {
        if node != self.node.me.id {
            return self.node.dialler.callbacks.connect(node).await;
        }
        let (callers, mine) = tunnel::pipes();
        self.inlet.send(mine).await.ok().map(|()| callers)
    }

    async fn connect(&self, address: &str) -> Result<Pipe, Status> {
        let unknown = || Status::not_found(format!("no member has the address {address}"));
        let member = self.node.member_at(address).await.ok_or_else(unknown)?;
        if let Some(pipe) = self.end_here(member.id).await {
            return Ok(pipe);
        }
        let (dialler, next) = match relayed_node(&member.address) {
            None => (self.node.dialler.to_member(Some(&member.name)), member.address),
            Some(_) => {
                (self.node.dialler.clone(), self.node.leader.other().ok_or_else(unknown)?.address)
            }
        };
        let head = pb::TunnelRequest { to_node: member.id.0, ..Default::default() };
        tunnel::open(&dialler.directly(), &next, head).await.map_err(|status| {
            let problem = format!("{next}: {}", describe(&status));
            match was_refused(&status) {
                true => Status::failed_precondition(problem),
                false => Status::unavailable(problem),
            }
        })
    }
}

async fn head_of(requests: &mut Streaming<pb::TunnelRequest>) -> Result<pb::TunnelRequest, Status> {
    requests.message().await?.ok_or_else(|| Status::invalid_argument("empty stream"))
}

#[tonic::async_trait]
impl RelayService for Relay {
    type TunnelStream = Answers;

    async fn tunnel(&self, request: Request<Streaming<pb::TunnelRequest>>) -> Reply<Answers> {
        let mut requests = request.into_inner();
        let head = head_of(&mut requests).await?;
        let pipe = match NodeId(head.to_node) {
            NodeId(0) => self.connect(&head.address).await?,
            node => self
                .end_here(node)
                .await
                .ok_or_else(|| Status::not_found(format!("{node} is not here")))?,
        };
        Ok(Response::new(tunnel::serve(requests, pipe)))
    }

    type ListenStream = Requests;

    async fn listen(&self, request: Request<pb::ListenRequest>) -> Reply<Requests> {
        let envelope = request.into_inner().envelope;
        let node = self.envelopes.check_sender(envelope.as_ref())?;
        self.node.dialler.callbacks.listen(node).map(Response::new)
    }

    type AcceptStream = Answers;

    async fn accept(&self, request: Request<Streaming<pb::TunnelRequest>>) -> Reply<Answers> {
        let mut requests = request.into_inner();
        let pipe = self.node.dialler.callbacks.accept(head_of(&mut requests).await?.connection);
        let pipe = pipe.ok_or_else(|| Status::not_found("nobody waits for this connection"))?;
        Ok(Response::new(tunnel::serve(requests, pipe)))
    }
}
