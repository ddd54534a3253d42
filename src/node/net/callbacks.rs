//! Reaches workers that have no inbound port. Each of them keeps a `Listen` stream open to every voter. To connect, a
//! voter sends a number on that stream, and the worker calls `Accept` with it.

use super::dialling::Dialler;
use super::tunnel::{self, Pipe};
use crate::platform::random::random_u64;
use crate::platform::{lock, spawn};
use crate::proto as pb;
use hustings_core::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Maximum number of workers that listen at one voter.
const MAX_LISTENING: usize = 16_384;
/// Maximum number of requests that one worker has not read.
const UNREAD: usize = 256;
/// How long a worker may take to accept a connection.
const ACCEPTED: Duration = Duration::from_secs(5);
/// Pause before a worker opens a `Listen` stream again that has ended.
const LISTEN_AGAIN: Duration = Duration::from_millis(50);

type Request = Result<pb::ListenResponse, Status>;
pub(crate) type Requests = ReceiverStream<Request>;

/// The side of a voter.
#[derive(Debug, Default)]
pub(crate) struct Callbacks {
    listening: Mutex<BTreeMap<NodeId, mpsc::Sender<Request>>>,
    awaited: Mutex<BTreeMap<u64, oneshot::Sender<Pipe>>>,
}

impl Callbacks {
    /// Registers the stream of a worker, which replaces an earlier one.
    pub(crate) fn listen(&self, node: NodeId) -> Result<Requests, Status> {
        let mut listening = lock(&self.listening);
        listening.retain(|_, stream| !stream.is_closed());
        if listening.len() >= MAX_LISTENING {
            return Err(Status::resource_exhausted(format!("{MAX_LISTENING} workers listen here")));
        }
        let (stream, requests) = mpsc::channel(UNREAD);
        listening.insert(node, stream);
        Ok(ReceiverStream::new(requests))
    }

    /// Connects to a worker. `None`: it does not listen here, or does not answer.
    pub(crate) async fn connect(&self, node: NodeId) -> Option<Pipe> {
        let stream = lock(&self.listening).get(&node)?.clone();
        let (connection, (sender, pipe)) = (random_u64().max(1), oneshot::channel());
        {
            let mut awaited = lock(&self.awaited);
            awaited.retain(|_, caller| !caller.is_closed());
            awaited.insert(connection, sender);
        }
        stream.try_send(Ok(pb::ListenResponse { connection })).ok()?;
        tokio::time::timeout(ACCEPTED, pipe).await.ok()?.ok()
    }

    /// The end of `connection` for the worker, if its caller still waits.
    pub(crate) fn accept(&self, connection: u64) -> Option<Pipe> {
        let (callers, workers) = tunnel::pipes();
        lock(&self.awaited).remove(&connection)?.send(callers).ok()?;
        Some(workers)
    }
}

/// The side of a worker.
pub(crate) struct Listening {
    pub dialler: Dialler,
    /// Takes connections for this node's services.
    pub inlet: mpsc::Sender<Pipe>,
    /// The addresses of the voters at which this node listens.
    pub voters: Mutex<BTreeSet<String>>,
}

impl Listening {
    /// Listens at a voter until it cannot be reached. Does nothing if this node listens there already.
    pub(crate) fn listen_at(self: &Arc<Self>, voter: String, envelope: Option<pb::Envelope>) {
        if !lock(&self.voters).insert(voter.clone()) {
            return;
        }
        let this = self.clone();
        spawn(async move {
            while this.listen(&voter, envelope.clone()).await.is_ok() {
                tokio::time::sleep(LISTEN_AGAIN).await;
            }
            lock(&this.voters).remove(&voter);
        });
    }

    /// Serves one stream. Returns an error if it does not open.
    async fn listen(
        self: &Arc<Self>,
        voter: &str,
        envelope: Option<pb::Envelope>,
    ) -> Result<(), Status> {
        let mut relay = tunnel::relay_at(&self.dialler, voter)?;
        let mut requests = relay.listen(pb::ListenRequest { envelope }).await?.into_inner();
        while let Ok(Some(pb::ListenResponse { connection })) = requests.message().await {
            let (this, voter) = (self.clone(), voter.to_owned());
            spawn(async move {
                let head = pb::TunnelRequest { connection, ..Default::default() };
                if let Ok(pipe) = tunnel::open(&this.dialler, &voter, head).await {
                    // The send fails only while the node ends.
                    let _ = this.inlet.send(pipe).await;
                }
            });
        }
        Ok(())
    }
}
