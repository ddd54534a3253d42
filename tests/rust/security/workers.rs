//! Tests what the key of a node that does not vote cannot do.

use super::calls::{call, channel};
use super::{Place, alone, authority, issue, secret};
use crate::cluster::PATIENCE;
use hustings_node::Node;
use hustings_node::membership::Entry;
use hustings_node::net::dialling::Dialler;
use hustings_node::proto::peer_service_client::PeerServiceClient;
use hustings_node::proto::relay_service_client::RelayServiceClient;
use hustings_node::proto::{Envelope, JoinRequest, ListenRequest, Member, TunnelRequest};
use hustings_node::tls::{Role, Tls};
use tonic::Code;
use tonic::transport::Endpoint;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_key_of_a_worker_performs_the_call_of_an_admin() {
    let place = Place::new("worker-admin");
    let ca = authority(&place);
    let node = alone(&issue(&ca, &place, Role::Peer, "a"), "a").await;
    for role in [Role::Peer, Role::Worker] {
        let channel = channel(&issue(&ca, &place, role, role.into_str()), node.address());
        for rpc in ["Handover", "RemoveMember", "MoveMember", "PauseFunction"] {
            let refused = call(&channel, &format!("hustings.v1.ClientService/{rpc}"), true).await;
            assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied, "{role:?} {rpc}");
        }
    }
    node.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_gets_nothing_that_belongs_to_a_voter() {
    let place = Place::new("worker-claims");
    let ca = authority(&place);
    let node = alone(&issue(&ca, &place, Role::Peer, "a"), "a").await;
    let a = node.status().await.unwrap().me.unwrap();
    let w = Member { id: 77, name: "w".into(), address: "w:1".into(), voter: false, ..a.clone() };
    let join = |me: Member, from_node: u64| {
        let folder = super::issue_for(&ca, &place.at("claim"), Role::Worker, &me.name, PATIENCE);
        let mut peer = PeerServiceClient::new(channel(&folder, node.address()));
        // It also claims to know a later start of the voter.
        let envelope = Envelope { from_node, to_incarnation: 9, to_life: 9, ..Default::default() };
        let request = JoinRequest {
            envelope: Some(envelope),
            me: Some(me),
            protocol: 4,
            ..Default::default()
        };
        async move { peer.join(request).await.map(tonic::Response::into_inner) }
    };
    for (claim, from_node, words) in [
        (Member { voter: true, ..w.clone() }, 77, "neither the seat nor the name"),
        (Member { id: 78, name: "a".into(), ..w.clone() }, 78, "neither the seat nor the name"),
        (Member { id: a.id, ..w.clone() }, 77, "cannot speak for node \"a\""),
        (w.clone(), a.id, "cannot speak for node \"a\""),
    ] {
        let refused = join(claim, from_node).await.unwrap_err();
        assert!(refused.message().contains(words), "{refused}");
    }
    let answer = join(Member { address: a.address.clone(), ..w }, 77).await.unwrap();
    assert!(answer.unreachable && !answer.admitted, "{answer:?}");

    let mut relay =
        RelayServiceClient::new(channel(&issue(&ca, &place, Role::Worker, "w"), node.address()));
    let envelope = Some(Envelope { from_node: a.id, ..Default::default() });
    let refused = relay.listen(ListenRequest { envelope }).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    let members = node.status().await.unwrap().members;
    assert!(members.len() == 1 && members[0].alive, "{members:?}");
    node.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_takes_no_worker_for_a_voter() {
    let place = Place::new("worker-answers");
    let ca = authority(&place);
    let worker = Node::bind(secret(&issue(&ca, &place, Role::Worker, "w"), "w")).await.unwrap();
    let refused = worker.enter(Entry::default()).unwrap_err().to_string();
    assert!(refused.contains("it cannot vote"), "{refused}");
    let dialler = Dialler::new(Some(Tls::open(&issue(&ca, &place, Role::Peer, "a")).unwrap()));
    let endpoint = Endpoint::from_shared(format!("http://{}", worker.address())).unwrap();
    let refused = hustings_node::net::describe(&dialler.connect(&endpoint).await.unwrap_err());
    assert_eq!(refused, "worker \"w\" answers there, not a voter");
    worker.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tunnel_leads_to_members_only() {
    let place = Place::new("tunnel");
    let ca = authority(&place);
    let node = alone(&issue(&ca, &place, Role::Peer, "a"), "a").await;
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut relay =
        RelayServiceClient::new(channel(&issue(&ca, &place, Role::Client, "c"), node.address()));
    let to =
        |address: String| tokio_stream::iter([TunnelRequest { address, ..Default::default() }]);
    assert!(relay.tunnel(to(node.address().to_owned())).await.is_ok());
    let refused = relay.tunnel(to(other.local_addr().unwrap().to_string())).await.unwrap_err();
    assert_eq!(refused.code(), Code::NotFound, "{refused}");
    other.set_nonblocking(true).unwrap();
    assert!(other.accept().is_err(), "it was dialled");
    node.abort();
}
