//! Tests connections that are reset or silently swallow all data: how soon this is noticed, and that it does not count
//! as evidence that the process is gone.

use crate::cluster::{Cluster, for_condition};
use futures::StreamExt;
use hustings_core::election::boundary::PreVoteRequest;
use hustings_core::ids::{ClusterId, NodeId};
use hustings_node::net::dialling::Dialler;
use hustings_node::net::grpc_raft_transport::GrpcRaftTransport;
use hustings_node::net::raft_transport::{Dialled, Lane, PeerError, RaftTransport, Target};
use hustings_node::platform::spawn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

/// Forwards bytes in both directions, until it should swallow them or reset its connections.
struct Relay {
    address: String,
    swallows: Arc<AtomicBool>,
    resets: Arc<Notify>,
}

impl Relay {
    async fn to(target: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (swallows, resets) = (Arc::new(AtomicBool::new(false)), Arc::new(Notify::new()));
        let (target, hole, reset) = (target.to_owned(), swallows.clone(), resets.clone());
        spawn(async move {
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(&target).await else { continue };
                spawn(carry(near, far, hole.clone(), reset.clone()));
            }
        });
        Relay { address, swallows, resets }
    }
}

async fn carry(near: TcpStream, far: TcpStream, hole: Arc<AtomicBool>, reset: Arc<Notify>) {
    // Without lingering, closing the socket sends RST.
    near.set_zero_linger().unwrap();
    let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
    tokio::select! {
        biased;
        () = reset.notified() => {}
        () = pump(near_in, far_out, hole.clone()) => {}
        () = pump(far_in, near_out, hole) => {}
    }
}

async fn pump(
    mut from: impl AsyncReadExt + Unpin,
    mut to: impl AsyncWriteExt + Unpin,
    hole: Arc<AtomicBool>,
) {
    let mut bytes = [0; 4_096];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        if !hole.load(SeqCst) && to.write_all(&bytes[..count]).await.is_err() {
            return;
        }
    }
}

/// A voter, a relay in front of it, and the connection of another voter through the relay.
async fn behind_a_relay() -> (Cluster, Relay, Target, Arc<GrpcRaftTransport>) {
    let cluster = Cluster::start(1).await;
    let node = cluster.leader().await;
    let relay = Relay::to(node.address()).await;
    let target = Target { node: node.id(), name: String::new(), address: relay.address.clone() };
    let peers = Arc::new(GrpcRaftTransport::new(NodeId(77), 8 << 20, Dialler::default()));
    let id = node.status().await.unwrap().cluster_id;
    peers.set_cluster(ClusterId::from_bytes(&id).unwrap());
    (cluster, relay, target, peers)
}

fn question() -> PreVoteRequest {
    PreVoteRequest {
        candidate: NodeId(77),
        suspect: NodeId(1),
        term: 1,
        last_log: (9, 9_999),
        score: 0.5,
        rank: 0,
        insistent: false,
    }
}

/// Breaks a connection and returns how long the tether took to notice.
async fn time_of_notice(break_it: impl Fn(&Relay)) -> Duration {
    for _ in 0..20 {
        if let Some(noticed) = try_time_of_notice(&break_it).await {
            return noticed;
        }
    }
    panic!("no tether ever held")
}

/// `None` if the connection broke before both parts of the tether were open. This side cannot observe that.
async fn try_time_of_notice(break_it: impl Fn(&Relay)) -> Option<Duration> {
    let (_cluster, relay, target, peers) = behind_a_relay().await;
    let ttl = Duration::from_secs(2);
    let answer = peers.poll(&target, question(), ttl).await;
    assert!(answer.is_ok(), "{answer:?}");
    let tether = spawn(peers.tether(&target));
    // A stream of appends that waits for an answer, as in replication.
    let appends = peers.append(&target, Lane::Replication, futures::stream::pending().boxed());
    let appends = spawn(appends);
    for_condition("the tether to hold", async || {
        let answered = peers.poll(&target, question(), ttl).await.is_ok();
        (answered && !tether.is_finished()).then_some(())
    })
    .await;
    let clock = hustings_node::clock::Clock::start();
    let began = clock.now();
    // A connection may reach the relay only now, so the fault is repeated until it has met all of them.
    let break_until = async |what, is_over: &dyn Fn() -> bool| {
        let broken = async || {
            break_it(&relay);
            is_over().then_some(())
        };
        for_condition(what, broken).await;
    };
    break_until("the tether to end", &|| tether.is_finished()).await;
    tether.await.unwrap().ok()?;
    let noticed = clock.now().since(began);
    break_until("the appends to end", &|| appends.is_finished()).await;
    // The end of a tether is only a hint. The port decides, and it still accepts connections.
    assert_eq!(peers.dial(&target, Duration::from_millis(500)).await, Dialled::Accepted);
    let appended = appends.await.unwrap();
    assert!(appended.is_err(), "a stream that cannot be answered ends");
    Some(noticed)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_black_hole_is_noticed_by_keep_alive_and_is_no_evidence() {
    let noticed = time_of_notice(|relay| relay.swallows.store(true, SeqCst)).await;
    println!("figure: a black hole without RST was noticed after {noticed:?}");
    let (_cluster, relay, target, peers) = behind_a_relay().await;
    relay.swallows.store(true, SeqCst);
    let answer = peers.poll(&target, question(), Duration::from_millis(50)).await;
    std::assert_matches!(answer, Err(PeerError::Unreachable { .. }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_is_noticed_at_once_and_is_no_evidence() {
    let noticed = time_of_notice(|relay| relay.resets.notify_waiters()).await;
    println!("figure: a reset in mid-stream was noticed after {noticed:?}");
}
