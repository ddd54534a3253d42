//! Tests that a renewed certificate on disk is used in the next handshake without a restart, that a broken one is
//! ignored, and what happens when one expires.

use super::{Place, alone, authority, issue, issue_for, secret};
use crate::cluster::{Cluster, PATIENCE, for_condition, options, request};
use hustings_core::error::Error;
use hustings_core::ids::TaskId;
use hustings_core::state::command::FunctionSource;
use hustings_node::client::{Client, ClientOptions, Upload};
use hustings_node::dashboard::Endpoint;
use hustings_node::tls::{Role, Tls};
use hustings_node::{Entry, Node, NodeOptions};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The certificate of the listener at `address`.
async fn shown(tls: &Tls, address: &str) -> Vec<u8> {
    let tcp = tokio::net::TcpStream::connect(address).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(tls.current().client.clone());
    let stream = connector.connect("127.0.0.1".try_into().unwrap(), tcp).await.unwrap();
    stream.get_ref().1.peer_certificates().unwrap()[0].to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_certificate_is_shown_without_a_restart_and_a_broken_one_never() {
    let place = Place::new("renewal");
    let ca = authority(&place);
    let folder = issue(&ca, &place, Role::Peer, "a");
    let node = alone(&folder, "a").await;
    let tls = Tls::open(&issue(&ca, &place, Role::Client, "c")).unwrap();
    let first = shown(&tls, node.address()).await;
    assert_eq!(shown(&tls, node.address()).await, first);
    let client = ClientOptions { tls: Some(place.at("c")), ..ClientOptions::default() };
    let client = Client::connect(&[node.address().to_owned()], client).await.unwrap();

    issue(&ca, &place, Role::Peer, "a");
    let second = for_condition("the new certificate", async || {
        let now = shown(&tls, node.address()).await;
        (now != first).then_some(now)
    })
    .await;
    fs::write(folder.join("cert.pem"), "broken").unwrap();
    for_condition("a look at the broken certificate", async || {
        let fresh = Tls::open(&folder).is_err();
        let now = shown(&tls, node.address()).await;
        assert_eq!(now, second);
        fresh.then_some(())
    })
    .await;
    issue(&ca, &place, Role::Peer, "a");
    for_condition("the third certificate", async || {
        (shown(&tls, node.address()).await != second).then_some(())
    })
    .await;
    // Existing connections are not affected.
    client.status(None, PATIENCE).await.unwrap();
    client.close().await;
    node.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_inside_tls_elects_works_and_survives_its_leader() {
    let place = Place::new("cluster");
    let ca = Arc::new(authority(&place));
    for name in ["n1", "n2", "n3"] {
        issue(&ca, &place, Role::Peer, name);
    }
    let folder = |name: &str| -> PathBuf { place.at(name) };
    let made = |name: &str, cpu| NodeOptions { tls: Some(folder(name)), ..options(name, cpu) };
    let cluster = Cluster::found(3, made).await;
    let tls = Some(issue(&ca, &place, Role::Client, "script"));
    let options = ClientOptions { tls, ..ClientOptions::default() };
    let client = Client::connect(&cluster.addresses(), options).await.unwrap();
    let hash = client.function("m:f", FunctionSource::Reference("m:f".to_owned())).unwrap();
    let leader: Arc<Node> = cluster.leader().await;
    let mut handles = Vec::new();
    for i in 0..6 {
        if i == 3 {
            leader.abort();
        }
        handles.push(client.submit(request("m:f", Some(hash)), None).unwrap());
    }
    for handle in handles {
        let waiting = handle.clone();
        let settled = tokio::task::spawn_blocking(move || waiting.wait(PATIENCE)).await.unwrap();
        assert!(settled, "no outcome in time: {:?}", handle.phase());
    }
    let status = cluster.leader().await.status().await.unwrap();
    assert_eq!(status.counters.unwrap().accepted, 6);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_expiry_a_worker_ends_a_voter_drains_and_a_client_gets_an_error() {
    let place = Place::new("expiry");
    let ca = authority(&place);
    let short = |role, name| issue_for(&ca, &place.at(name), role, name, Duration::from_secs(6));
    let voter = alone(&short(Role::Peer, "a"), "a").await;
    let join = vec![voter.address().to_owned()];
    let options = ClientOptions { tls: Some(short(Role::Client, "c")), ..ClientOptions::default() };
    let client = Client::connect(&join, options).await.unwrap();
    let worker = Node::bind(secret(&short(Role::Peer, "w"), "w")).await.unwrap();
    worker.enter(Entry { join, ..Entry::default() }).unwrap();

    let failure = for_condition("the worker's end", async || worker.failure().cloned()).await;
    assert!(failure.to_string().contains("of this worker expired on"), "{failure}");
    let drains = async |wanted: bool| {
        let members = voter.status().await.unwrap().members;
        let mine = members.iter().find(|m| m.member.as_ref().is_some_and(|m| m.name == "a"));
        (mine?.draining == wanted).then_some(())
    };
    for_condition("the voter's drain", async || drains(true).await).await;
    // Handshakes still accept a certificate in its last second.
    for_condition("the client's expiry", async || Tls::open(&place.at("c")).err()).await;
    let blob = Upload::new(vec![7; 1 << 20].into(), false).blob;
    let refused = client.get_blob(blob, TaskId(1)).await.unwrap_err();
    assert!(matches!(refused, Error::Auth { .. }), "{refused}");
    assert!(refused.to_string().contains("cert.pem expired on"), "{refused}");

    let is_reported = async || {
        let all = voter.status().await.unwrap().conditions;
        let has = |name: &str| all.iter().any(|it| it.is_severe && it.subject == name);
        (has("a") && has("c")).then_some(())
    };
    for_condition("both expiries in the status", is_reported).await;

    issue(&ca, &place, Role::Peer, "a");
    for_condition("the end of the drain", async || drains(false).await).await;
    voter.abort();
    let ask = async || client.wait_leader(Duration::from_millis(50)).await.err();
    let refused = for_condition("the end of the client's connection", ask).await;
    assert!(refused.to_string().contains("cert.pem expired on"), "{refused}");
    assert!(matches!(refused, Error::Auth { .. }), "{refused}");
    client.close().await;
    worker.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_although_the_certificate_of_its_page_has_expired() {
    let place = Place::new("page");
    let ca = authority(&place);
    let page = issue_for(&ca, &place.at("page"), Role::Client, "page", Duration::from_secs(1));
    for_condition("the page's expiry", async || Tls::open(&page).err()).await;
    let mut options = secret(&issue(&ca, &place, Role::Peer, "a"), "a");
    options.endpoints.page = Some(Endpoint { listen: "127.0.0.1:0".into(), open: false });
    options.endpoints.page_tls = Some(page);
    let node = Node::bind(options).await.unwrap();
    node.enter(Entry { founders: vec![node.address().to_owned()], ..Entry::default() }).unwrap();
    let is_reported = async |wanted: bool| {
        let all = node.status().await.ok()?.conditions;
        let has = all.iter().any(|it| it.subject == "page" && it.text.contains("expired on"));
        (has == wanted).then_some(())
    };
    for_condition("the expiry in the status", async || is_reported(true).await).await;
    issue(&ca, &place, Role::Client, "page");
    for_condition("the renewal in the status", async || is_reported(false).await).await;
    node.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_is_not_ready_while_its_certificate_has_expired() {
    let place = Place::new("ready");
    let ca = authority(&place);
    let short = issue_for(&ca, &place.at("a"), Role::Peer, "a", Duration::from_secs(5));
    let mut options = secret(&short, "a");
    options.endpoints.metrics = Some(Endpoint { listen: "127.0.0.1:0".into(), open: false });
    let node = Node::bind(options).await.unwrap();
    node.enter(Entry { founders: vec![node.address().to_owned()], ..Entry::default() }).unwrap();
    let answers = async |status: &str, text: &str| {
        let mut stream = TcpStream::connect(node.served().metrics.as_ref()?).await.ok()?;
        stream.write_all(b"GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n").await.ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.ok()?;
        (answer.contains(status) && answer.contains(text)).then_some(())
    };
    for_condition("the expiry", async || answers(" 503 ", "expired on").await).await;
    issue(&ca, &place, Role::Peer, "a");
    for_condition("the renewal", async || answers(" 200 ", "ready").await).await;
    node.abort();
}
