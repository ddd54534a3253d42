//! Tests the stream on which callers offer and find blobs in shared memory.

use super::cluster::{Cluster, for_condition};
use futures::FutureExt;
use hustings_core::ids::BlobRef;
use hustings_node::Node;
use hustings_node::content::naming::name;
use hustings_node::content::region::Region;
use hustings_node::net::blob_connection::BlobConnection;
use hustings_node::proto::share_request::Request;
use hustings_node::proto::{GetRequest, PutHead};
use tonic::transport::Endpoint;

fn connect(node: &Node) -> BlobConnection {
    let endpoint = Endpoint::from_shared(format!("http://{}", node.address()));
    BlobConnection::new(endpoint.unwrap().connect_lazy())
}

fn offer(blob: BlobRef, place: String) -> Request {
    let blob = Some(blob.to_proto());
    Request::Offer(PutHead { blob, place, spread: true, offer: true, ..PutHead::default() })
}

fn find(blob: BlobRef) -> Request {
    Request::Find(GetRequest { blob: Some(blob.to_proto()), ..GetRequest::default() })
}

/// A new cluster refuses blobs until its leader is ready, and again while leadership moves to the best node.
async fn holders(connection: &mut BlobConnection, offer: Request) -> u32 {
    let answer = async || connection.share(offer.clone()).await;
    for_condition("an answer to the offer", answer).await.holders
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offered_blob_reaches_a_majority_and_is_found() {
    let cluster = Cluster::start(3).await;
    let (mut connection, blob) = (connect(&cluster.nodes[0]), name(b"for a majority"));
    assert_eq!(holders(&mut connection, offer(blob, String::new())).await, 0);
    let region = Region::make(blob, [&b"for a majority"[..]]).unwrap();
    assert_eq!(connection.share(find(blob)).await.unwrap().place, "", "the node does not hold it");
    assert_eq!(holders(&mut connection, offer(blob, region.place())).await, 2);
    // The node that was asked need not be one of the two. `region` keeps this region open.
    let mut found = 0;
    for node in &cluster.nodes {
        let place = connect(node).share(find(blob)).await.unwrap().place;
        found += usize::from(place == region.place());
    }
    assert!(found >= 2, "{found} nodes have it");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_refused_or_abandoned_request_the_next_gets_its_own_response() {
    let cluster = Cluster::start(1).await;
    cluster.leader().await;
    let mut connection = connect(&cluster.nodes[0]);
    let region = Region::make(name(b"abandoned"), [&b"abandoned"[..]]).unwrap();
    let taken = || offer(region.blob(), region.place());
    let too_large = BlobRef { size: u64::MAX, ..region.blob() };
    assert_eq!(connection.share(offer(too_large, String::new())).await, None);
    assert_eq!(holders(&mut connection, taken()).await, 1);
    connection.share(taken()).now_or_never();
    assert_eq!(connection.share(offer(name(b"nowhere"), String::new())).await.unwrap().holders, 0);
}
