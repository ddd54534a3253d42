//! The interface for assigning tasks: how a leader opens AssignTask streams and how a worker asks it for work. gRPC and
//! the simulation implement it.

use super::dialling::{self, Dialler};
use super::padding::Padding;
use crate::net::fault_injector::FaultInjector;
use crate::platform::spawn;
use crate::proto as pb;
use crate::proto::peer_service_client::PeerServiceClient;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use hustings_core::ids::NodeId;
use hustings_core::messages::{Event, ToLeader};
use hustings_core::state::command::Member;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// How long a connection attempt over a cut link takes until it fails.
const CONNECT: Duration = Duration::from_millis(500);
/// HTTP/2 window of one stream in bytes.
const WINDOW: u32 = 2 << 20;
/// Timeout of a request for work. The next request follows soon.
const ASK: Duration = Duration::from_secs(1);

pub type LeaderMessage = pb::AssignTaskRequest;
pub(crate) type WorkerMessage = pb::AssignTaskResponse;
pub type LeaderMessages = tokio_stream::wrappers::UnboundedReceiverStream<LeaderMessage>;
/// A node's answers; the last item is the reason for the stream's end.
pub type Answers = BoxStream<'static, Result<WorkerMessage, End>>;

/// Why a stream ended or did not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The leader closed the link.
    Closed,
    /// No process listens at the address.
    Refused,
    /// Another node or a node of another cluster listens at the address.
    Gone,
    /// Another error; connect again.
    Broken,
}

/// Opens streams from the leader to the members.
pub trait WorkerTransport: Send + Sync {
    /// Opens the stream to a member. The first message of `said` is the greeting.
    fn open(&self, to: &Member, said: LeaderMessages) -> BoxFuture<'static, Result<Answers, End>>;

    /// The measured round trip to a member; 0 if unknown.
    fn round_trip(&self, _to: &Member) -> Duration {
        Duration::ZERO
    }

    /// The time that an exchange with a member takes at best, with its proxies; 0 if unknown.
    fn quickest_exchange(&self, _to: &Member) -> Duration {
        Duration::ZERO
    }
}

/// An idle node's request for work.
#[derive(Clone, Debug)]
pub struct WorkAsked {
    /// The idle node.
    pub thief: NodeId,
    pub leader: NodeId,
    pub cluster_id: Bytes,
    pub(crate) free_slots: u32,
    /// Available CPU of the idle node, from 0 to 1.
    pub cpu_available: f64,
}

impl WorkAsked {
    /// The request as the leader's engine takes it.
    pub fn into_event(self) -> Event {
        let WorkAsked { thief, free_slots, cpu_available, .. } = self;
        Event::FromWorker {
            node: thief,
            message: ToLeader::AskForWork { free_slots, cpu_available },
        }
    }
}

/// Sends requests to the leader that opened the AssignTask stream.
pub trait LeaderTransport: Send + Sync {
    /// Sends one request without waiting for an answer.
    fn ask_for_work(&self, asked: WorkAsked);
}

/// Opens the streams over gRPC.
pub(crate) struct GrpcWorkerTransport {
    pub injector: FaultInjector,
    /// The maximum size of a message.
    pub message_bytes: usize,
    pub dialler: Dialler,
}

impl WorkerTransport for GrpcWorkerTransport {
    fn open(&self, to: &Member, said: LeaderMessages) -> BoxFuture<'static, Result<Answers, End>> {
        let (injector, bytes) = (self.injector.clone(), self.message_bytes);
        let dialler = self.dialler.to_member(Some(&to.name));
        let (node, address) = (to.id, to.address.clone());
        async move {
            if injector.is_cut(node) {
                tokio::time::sleep(CONNECT).await;
                return Err(End::Broken);
            }
            let channel = dial(&dialler, &address).await?;
            let mut client = PeerServiceClient::new(channel)
                .max_decoding_message_size(bytes)
                .max_encoding_message_size(bytes);
            let mut padding = Padding::default();
            let said =
                said.map(move |it| LeaderMessage { padding: padding.of_next_message(), ..it });
            let opened = client.assign_task(injector.spoken(node, said)).await;
            let answers = opened.map_err(|status| end_of(&status))?.into_inner();
            // Otherwise a node that gets no assignments would go on reporting that it is well.
            let answers = injector.acknowledged(node, answers);
            Ok(answers.map(|answer| answer.map_err(|status| end_of(&status))).boxed())
        }
        .boxed()
    }

    fn round_trip(&self, to: &Member) -> Duration {
        self.dialler.paths.round_trip(&to.address)
    }

    fn quickest_exchange(&self, to: &Member) -> Duration {
        self.dialler.paths.quickest(&to.address)
    }
}

/// Sends requests to the leader over gRPC.
pub(crate) struct GrpcLeaderTransport {
    pub channel: Channel,
    pub(crate) injector: FaultInjector,
}

impl LeaderTransport for GrpcLeaderTransport {
    fn ask_for_work(&self, asked: WorkAsked) {
        let request = pb::WorkRequestRequest {
            envelope: Some(pb::Envelope {
                cluster_id: asked.cluster_id,
                from_node: asked.thief.0,
                to_node: asked.leader.0,
                ..Default::default()
            }),
            free_slots: asked.free_slots,
            cpu_available: asked.cpu_available,
        };
        let (mut client, injector) =
            (PeerServiceClient::new(self.channel.clone()), self.injector.clone());
        spawn(async move {
            if injector.speak(asked.leader).await {
                let _ = tokio::time::timeout(ASK, client.work_request(request)).await;
            }
        });
    }
}

/// A hash of a message.
pub fn digest(message: &impl prost::Message) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&message.encode_to_vec())
}

/// Converts the status of a broken stream.
pub fn end_of(status: &Status) -> End {
    if status.code() == Code::FailedPrecondition { End::Gone } else { End::Broken }
}

/// Opens a connection. A refused one means that no process listens at the address.
async fn dial(dialler: &Dialler, address: &str) -> Result<Channel, End> {
    let endpoint = dialling::tune(dialling::endpoint(address).map_err(|_| End::Refused)?, WINDOW);
    dialler.between_nodes(endpoint).connect().await.map_err(|error| match was_refused(&error) {
        true => End::Refused,
        false => End::Broken,
    })
}

pub(crate) fn was_refused(error: &(dyn std::error::Error + 'static)) -> bool {
    let io = super::causes(error).find_map(|cause| cause.downcast_ref::<std::io::Error>());
    io.is_some_and(|io| io.kind() == std::io::ErrorKind::ConnectionRefused)
}
