//! Tests whole nodes over loopback TCP, without Python: founding, joining, submitting tasks, failover and leaving.

use super::execution::own_argv;
use super::places::free_place;
use hustings_core::config::Config;
use hustings_core::error::{Error, Result};
use hustings_core::ids::FunctionHash;
use hustings_core::load::{Load, Position};
use hustings_core::state::command::FunctionSource;
use hustings_core::task::{Codec, id_bytes};
use hustings_node::client::{Client, ClientOptions, Handle, Phase, TaskSpec};
use hustings_node::load::LoadSource;
use hustings_node::membership::admission::PROTOCOLS;
use hustings_node::proto::peer_service_client::PeerServiceClient;
use hustings_node::proto::{self, StatusResponse};
use hustings_node::{Entry, Node, NodeOptions};
use std::sync::Arc;
use std::time::Duration;

/// Longer steps count as hanging.
pub const PATIENCE: Duration = Duration::from_secs(30);

/// A node with a fixed load.
pub fn options(name: &str, cpu: f64) -> NodeOptions {
    let load =
        Load { cpu_available: cpu, memory_available: 1.0, synthetic: true, ..Load::default() };
    NodeOptions {
        earlier_history: None,
        name: name.to_owned(),
        listen: free_place(),
        advertise: None,
        clients: None,
        tls: None,
        enrolment: None,
        position: Position::default(),
        labels: Default::default(),
        resources: Default::default(),
        slots: 1,
        allow_pickle: false,
        threads: None,
        allow_faults: true,
        load: Some(LoadSource::constant(load).unwrap()),
        own_score: None,
        config: Config::profile("ci").unwrap(),
        may_vote: true,
        disk: None,
        // The runner exits at every attempt, which is a crash. This exercises the whole path of an attempt.
        runner_argv: own_argv(),
        runner_env: vec![("HUSTINGS_TEST_CHILD".to_owned(), "crash".into())],
        endpoints: Default::default(),
        otlp: None,
    }
}

/// The functions that all nodes register. No runner here can import them.
const FUNCTIONS: [&str; 4] = ["m:f", "app:resize", "app:echo", "f"];

/// Registers [`FUNCTIONS`] on a node.
pub fn registered(node: Arc<Node>) -> Arc<Node> {
    for name in FUNCTIONS {
        node.register(name.into(), FunctionSource::Reference(name.into())).unwrap();
    }
    node
}

pub struct Cluster {
    /// All nodes that were started.
    pub nodes: Vec<Arc<Node>>,
}

impl Cluster {
    /// Starts `voters` founders and waits until all are ready.
    pub async fn start(voters: usize) -> Self {
        Cluster::found(voters, options).await
    }

    pub async fn found(voters: usize, options: impl Fn(&str, f64) -> NodeOptions) -> Self {
        let mut nodes = Vec::new();
        for i in 0..voters {
            let cpu = 0.1 + 0.2 * i as f64;
            nodes.push(registered(Node::bind(options(&format!("n{}", i + 1), cpu)).await.unwrap()));
        }
        let founders: Vec<String> = nodes.iter().map(|n| n.address().to_owned()).collect();
        for node in &nodes {
            node.enter(Entry { founders: founders.clone(), ..Entry::default() }).unwrap();
        }
        for node in &nodes {
            node.wait_ready(PATIENCE).await.unwrap();
        }
        Cluster { nodes }
    }

    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().filter(|n| !n.is_stopped()).map(|n| n.address().to_owned()).collect()
    }

    /// A client that knows all nodes.
    pub async fn client(&self) -> Client {
        Client::connect(&self.addresses(), ClientOptions::default()).await.unwrap()
    }

    /// The leader, once it has the lease of its quorum.
    pub async fn leader(&self) -> Arc<Node> {
        for_condition("a leader with its quorum's lease", async || {
            for node in self.nodes.iter().filter(|n| !n.is_stopped()) {
                if node.status().await.is_ok_and(|status| status.leader_ready) {
                    return Some(node.clone());
                }
            }
            None
        })
        .await
    }
}

/// Repeats `look` until it returns a value.
pub async fn for_condition<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let seen = async {
        loop {
            if let Some(seen) = look().await {
                return seen;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    match tokio::time::timeout(PATIENCE, seen).await {
        Ok(seen) => seen,
        Err(_) => panic!("waited {PATIENCE:?} for {what}"),
    }
}

async fn outcome(handle: Arc<Handle>) -> Result<hustings_node::client::Settled> {
    let waiting = handle.clone();
    let settled = tokio::task::spawn_blocking(move || waiting.wait(PATIENCE)).await.unwrap();
    assert!(settled, "no outcome in time: {:?}", handle.phase());
    Ok(handle.settled().cloned().unwrap())
}

pub fn request(name: &str, hash: Option<FunctionHash>) -> TaskSpec {
    TaskSpec {
        function_name: name.into(),
        function_hash: hash.map(|hash| id_bytes(hash.to_bytes())).unwrap_or_default(),
        codec: Codec::Json.to_proto(),
        payload: bytes::Bytes::from_static(br#"{"args":[],"kwargs":{}}"#),
        ..TaskSpec::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founders_meet_elect_and_know_each_other() {
    let cluster = Cluster::start(3).await;
    for_condition("all nodes to agree", async || {
        let leader = cluster.leader().await;
        let mut statuses: Vec<StatusResponse> = Vec::new();
        for node in &cluster.nodes {
            statuses.push(node.status().await.unwrap());
        }
        let agreed = statuses.iter().all(|s| {
            s.leader_node == leader.id().0
                && s.members.len() == 3
                && s.cluster_id == statuses[0].cluster_id
        });
        agreed.then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accepted_task_survives_the_leader_and_has_one_outcome() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client().await;
    let hash = client.function("m:f", FunctionSource::Reference("m:f".to_owned())).unwrap();
    let first = client.submit(request("m:f", Some(hash)), None).unwrap();
    // The crash budget is three deaths of runners.
    let settled = outcome(first).await.unwrap();
    assert!(format!("{settled:?}").contains("crash_budget"), "{settled:?}");
    let leader = cluster.leader().await;
    let handles: Vec<_> =
        (0..4).map(|_| client.submit(request("m:f", Some(hash)), None).unwrap()).collect();
    leader.abort();
    for handle in handles {
        let settled = outcome(handle).await.unwrap();
        assert!(format!("{settled:?}").contains("crash_budget"), "{settled:?}");
    }
    let status = cluster.leader().await.status().await.unwrap();
    let counters = status.counters.unwrap();
    assert_eq!((counters.accepted, counters.lost), (5, 5));
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_later_node_joins_as_a_worker_and_an_unknown_function_is_refused_with_a_hint() {
    let cluster = Cluster::start(1).await;
    let worker = Node::bind(NodeOptions { may_vote: false, ..options("w1", 0.5) }).await.unwrap();
    worker.enter(Entry { join: cluster.addresses(), ..Entry::default() }).unwrap();
    worker.wait_ready(PATIENCE).await.unwrap();
    // The client asks the worker, which passes the question to the leader.
    let through = ClientOptions { pinned: true, ..ClientOptions::default() };
    let client = Client::connect(&[worker.address().to_owned()], through).await.unwrap();
    let hash =
        client.function("app:resize", FunctionSource::Reference("app:resize".to_owned())).unwrap();
    outcome(client.submit(request("app:resize", Some(hash)), None).unwrap()).await.unwrap();
    let refused = outcome(client.submit(request("app:resise", None), None).unwrap()).await.unwrap();
    let text = format!("{refused:?}");
    assert!(text.contains("app:resize"), "{text}");
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_comes_back_takes_its_old_seat_under_a_new_id() {
    let mut cluster = Cluster::start(3).await;
    let lost = cluster.nodes.remove(2);
    let (address, old_id) = (lost.address().to_owned(), lost.id());
    let founders: Vec<String> = cluster.addresses().into_iter().chain([address.clone()]).collect();
    lost.abort();
    cluster.leader().await;
    let again = for_condition("the port to be free", async || {
        Node::bind(NodeOptions { listen: address.clone(), ..options("n3", 0.5) }).await.ok()
    })
    .await;
    again.enter(Entry { founders, ..Entry::default() }).unwrap();
    again.wait_ready(PATIENCE).await.unwrap();
    assert_ne!(again.id(), old_id);
    let leader = cluster.leader().await;
    for_condition("three reachable voters again", async || {
        let status = leader.status().await.ok()?;
        (status.voters == 3 && status.voters_reachable == 3).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_leader_hands_over_first() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let term = leader.status().await.unwrap().term;
    assert!(leader.stop(PATIENCE).await, "nothing was cut off");
    let next = cluster.leader().await;
    assert_ne!(next.id(), leader.id());
    assert!(next.status().await.unwrap().term > term);
    assert!(matches!(leader.status().await, Err(Error::Stopped { .. })));
}

/// A founder may receive the log before it has met all others, and then cannot compute the cluster's id itself. It must
/// take the id from the leader. Otherwise the founders refuse each other once that leader is gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founders_elect_another_leader_however_early_the_first_is_gone() {
    for _ in 0..3 {
        let mut nodes = Vec::new();
        for name in ["n1", "n2", "n3"] {
            nodes.push(Node::bind(options(name, 0.5)).await.unwrap());
        }
        // The founder with the lowest address writes the list of founders.
        nodes.sort_by_key(|node| std::cmp::Reverse(node.address().to_owned()));
        let founders: Vec<String> = nodes.iter().map(|n| n.address().to_owned()).collect();
        let enter = |node: &Arc<Node>| {
            node.enter(Entry { founders: founders.clone(), ..Entry::default() }).unwrap();
        };
        nodes[..2].iter().for_each(enter);
        // Founders repeat their calls ever more rarely, and a test cannot observe the interval. After this pause the
        // log reaches them before their next call.
        tokio::time::sleep(Duration::from_millis(700)).await;
        enter(&nodes[2]);
        let cluster = Cluster { nodes };
        let first = cluster.leader().await;
        first.abort();
        let next = cluster.leader().await;
        assert_ne!(next.id(), first.id());
        cluster.nodes.iter().for_each(|node| node.abort());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_beginnings_have_their_own_errors() {
    let open =
        Node::bind(NodeOptions { listen: "0.0.0.0:0".to_owned(), ..options("a", 0.5) }).await;
    assert!(matches!(open, Err(Error::InsecureBind { .. })));
    let nowhere = NodeOptions { advertise: Some("10.0.0.1".to_owned()), ..options("a", 0.5) };
    assert!(matches!(Node::bind(nowhere).await, Err(Error::InvalidAddress { .. })));
    let everywhere = NodeOptions { advertise: Some("0.0.0.0:1".to_owned()), ..options("a", 0.5) };
    assert!(matches!(Node::bind(everywhere).await, Err(Error::InvalidAddress { .. })));
    let scheme = NodeOptions { listen: "http://127.0.0.1:1".to_owned(), ..options("a", 0.5) };
    assert!(matches!(Node::bind(scheme).await, Err(Error::InvalidAddress { .. })));
    let first = Node::bind(options("a", 0.5)).await.unwrap();
    let taken = NodeOptions { listen: first.address().to_owned(), ..options("b", 0.5) };
    assert!(matches!(Node::bind(taken).await, Err(Error::Bind { .. })));
    let without_me = Entry { founders: vec!["127.0.0.1:1".to_owned()], ..Entry::default() };
    assert!(matches!(first.enter(without_me), Err(Error::InvalidPeers { .. })));
    first.enter(Entry::default()).unwrap();
    first.wait_ready(PATIENCE).await.unwrap();
    // Another node with the same name.
    let twin = Node::bind(options("a", 0.5)).await.unwrap();
    let join = vec![first.address().to_owned()];
    twin.enter(Entry { join, ..Entry::default() }).unwrap();
    let refused = twin.wait_ready(PATIENCE).await;
    assert!(refused.as_ref().is_err_and(|e| e.to_string().contains("in use")), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_clusters_crossed_by_a_wrong_address_do_not_mix() {
    let (one, two) = (Cluster::start(1).await, Cluster::start(1).await);
    let member = Node::bind(options("m", 0.5)).await.unwrap();
    member.enter(Entry { join: one.addresses(), ..Entry::default() }).unwrap();
    member.wait_ready(PATIENCE).await.unwrap();
    // A member of one cluster asks the other to admit it. It is refused and stays in its own cluster.
    let stray = proto::JoinRequest {
        envelope: Some(proto::Envelope {
            cluster_id: member.status().await.unwrap().cluster_id,
            from_node: member.id().0,
            to_node: 0,
            ..Default::default()
        }),
        ..Default::default()
    };
    let url = format!("http://{}", two.addresses()[0]);
    let mut peer = PeerServiceClient::connect(url).await.unwrap();
    let stray = proto::JoinRequest { protocol: *PROTOCOLS.end(), ..stray };
    let refused = peer.join(stray).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
    assert!(refused.message().contains("cluster"), "{}", refused.message());
    assert_eq!(two.nodes[0].status().await.unwrap().members.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_is_admitted_by_a_leader_that_cannot_write_it_down() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let url = format!("http://{}", leader.address());
    let mut peer = PeerServiceClient::connect(url).await.unwrap();
    let cluster_id = leader.status().await.unwrap().cluster_id;
    for has_majority in [true, false] {
        let newcomer = Node::bind(options("new", 0.5)).await.unwrap();
        let me = proto::Member {
            id: newcomer.id().0,
            name: format!("new-{has_majority}"),
            address: newcomer.address().to_owned(),
            slots: 1,
            level: leader.status().await.unwrap().feature_level,
            ..Default::default()
        };
        let envelope = proto::Envelope {
            cluster_id: cluster_id.clone(),
            from_node: me.id,
            ..Default::default()
        };
        let (envelope, me, protocol) = (Some(envelope), Some(me), *PROTOCOLS.end());
        let join = proto::JoinRequest { envelope, me, protocol, ..Default::default() };
        if !has_majority {
            let others = cluster.nodes.iter().filter(|node| node.id() != leader.id());
            others.for_each(|node| node.abort());
        }
        let admitted = peer.join(join).await.map(|answer| answer.into_inner().admitted);
        assert_eq!(admitted.as_ref().is_ok_and(|admitted| *admitted), has_majority, "{admitted:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_client_that_submits_a_finished_id_gets_its_outcome() {
    let cluster = Cluster::start(1).await;
    let first = cluster.client().await;
    let hash = first.function("m:f", FunctionSource::Reference("m:f".to_owned())).unwrap();
    let handle = first.submit(request("m:f", Some(hash)), None).unwrap();
    let id = handle.id();
    outcome(handle).await.unwrap();
    let second = cluster.client().await;
    let hash = second.function("m:f", FunctionSource::Reference("m:f".to_owned())).unwrap();
    let same = outcome(second.submit(request("m:f", Some(hash)), Some(id)).unwrap()).await.unwrap();
    assert!(format!("{same:?}").contains("crash_budget"), "{same:?}");
    let other = TaskSpec {
        payload: bytes::Bytes::from_static(br#"{"args":[1],"kwargs":{}}"#),
        ..request("m:f", Some(hash))
    };
    let third = cluster.client().await;
    third.function("m:f", FunctionSource::Reference("m:f".to_owned())).unwrap();
    let conflict = outcome(third.submit(other, Some(id)).unwrap()).await.unwrap();
    assert!(format!("{conflict:?}").contains("IdConflict"), "{conflict:?}");
    let status = cluster.leader().await.status().await.unwrap();
    assert_eq!(status.counters.unwrap().accepted, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_comes_back_after_the_log_was_cut_gets_a_snapshot() {
    let made = |name: &str, cpu: f64| {
        let mut options = options(name, cpu);
        options.config.set("limits.log_entries", 100.0).unwrap();
        // The runner never becomes ready, so only submissions fill the log.
        options.runner_argv = vec!["/bin/sleep".into(), "1000".into()];
        options
    };
    let mut cluster = Cluster::found(3, made).await;
    let client = cluster.client().await;
    let hash = client.function("m:f", FunctionSource::Reference("m:f".to_owned())).unwrap();
    for _ in 0..250 {
        let handle = client.submit(request("m:f", Some(hash)), None).unwrap();
        for_condition("acceptance", async || (handle.phase() == Phase::Accepted).then_some(()))
            .await;
    }
    let leader = cluster.leader().await;
    let follower = cluster.nodes.iter().position(|n| n.id() != leader.id()).unwrap();
    let lost = cluster.nodes.remove(follower);
    let (address, name) = (lost.address().to_owned(), lost.name().to_owned());
    let founders: Vec<String> = cluster.addresses().into_iter().chain([address.clone()]).collect();
    lost.abort();
    let again = for_condition("the port to be free", async || {
        Node::bind(NodeOptions { listen: address.clone(), ..made(&name, 0.5) }).await.ok()
    })
    .await;
    again.enter(Entry { founders, ..Entry::default() }).unwrap();
    for_condition("the whole state under a new id", async || {
        let status = again.status().await.ok()?;
        (status.counters?.accepted == 250 && status.voters == 3).then_some(())
    })
    .await;
    client.close().await;
}

/// Blocks the thread that wakes it, until its sender is dropped.
struct BlockingWaker(std::sync::Mutex<std::sync::mpsc::Receiver<()>>);

impl std::task::Wake for BlockingWaker {
    fn wake(self: Arc<Self>) {
        let _ = self.0.lock().unwrap().recv();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_task_loop_is_stuck_sends_heartbeats_until_it_hands_over() {
    let cluster = Cluster::start(3).await;
    let (client, leader) = (cluster.client().await, cluster.leader().await);
    let (_release, blocked) = std::sync::mpsc::channel();
    let waker = Arc::new(BlockingWaker(blocked.into())).into();
    // The task loop calls the waker of a request, so a blocking waker blocks the loop.
    let mut question = Box::pin(leader.running_tasks());
    while question.as_mut().poll(&mut std::task::Context::from_waker(&waker)).is_ready() {
        question = Box::pin(leader.running_tasks());
    }
    let handle = client.submit(request("f", None), None).unwrap();
    outcome(handle).await.unwrap();
    let mut records = leader.records_after(0).into_iter();
    assert!(records.any(|row| row.kind == "handover_started" && row.detail.contains("stuck")));
}
