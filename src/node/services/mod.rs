//! The gRPC services of a node: for clients, for other nodes, for large values, for tunnels, and for enrolment.
//!
//! A service is a struct of the handles that it uses. `DriverHandle` sends events and typed requests to the task loop,
//! `LeaderTracker` knows who leads, `ClusterView` knows the node's membership, and `Lifecycle` whether it stops.

mod backup;
pub(crate) mod blob;
pub mod cache;
pub mod client;
pub(crate) mod client_streams;
pub mod decoders;
pub mod enrolment;
pub(crate) mod failed;
pub(crate) mod fault_service;
pub(crate) mod forward;
pub mod journal;
mod pausing;
pub(crate) mod peer;
pub(crate) mod relay;
mod requeue;
pub(crate) mod runner_socket;
pub mod schedules;
pub mod server;
pub mod status;
mod stream_service;
pub(crate) mod summary;

use crate::driver::{DriverHandle, Input, Request};
use crate::raft::Replica;
use futures::future::ready;
use futures::{Stream, StreamExt};
use hustings_core::error::Error;
use hustings_core::state::ClusterState;
use std::time::Duration;
use tonic::{Response, Status};

type Reply<T> = Result<Response<T>, Status>;
type Answers<T> = futures::stream::BoxStream<'static, Result<T, Status>>;

/// Longest wait until a change is committed.
const WRITTEN: Duration = Duration::from_secs(5);

/// Has the task loop propose a change, and returns once the state shows it.
async fn commit(
    state: &Replica,
    driver: &DriverHandle,
    request: Request,
    is_written: impl Fn(&ClusterState) -> bool,
) -> Result<(), Status> {
    driver.tell(Input::Request(request));
    let late = || Status::unavailable("no majority has stored the change yet");
    state.wait(WRITTEN, is_written).await.then_some(()).ok_or_else(late)
}

/// The status for an error after which the caller should try again, here or elsewhere.
fn unavailable(error: Error) -> Status {
    Status::unavailable(error.to_string())
}

/// The caller's messages until the stream ends or fails.
fn until_broken<T>(requests: impl Stream<Item = Result<T, Status>>) -> impl Stream<Item = T> {
    requests.take_while(|r| ready(r.is_ok())).filter_map(|r| ready(r.ok()))
}
