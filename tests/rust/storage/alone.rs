//! Tests recovery after a majority of the voters is lost for ever: an operator can make a remaining voter the only one,
//! while it is stopped.

use super::Scratch;
use super::restarts::{accept, accepted_everywhere, anywhere, bind, on, start};
use crate::cluster::{Cluster, PATIENCE, for_condition};
use crate::places::free_place;
use hustings_core::error::Error;
use hustings_core::ids::ClusterId;
use hustings_node::storage::alone::{examine, force};
use hustings_node::storage::disk::Disk;
use hustings_node::{Entry, Node};
use hustings_sim::disk::SimulatedDisk;
use std::sync::Arc;

/// Starts the node `name` on `disk` and waits until it is ready.
async fn run(disk: &Arc<dyn Disk>, name: &str, entry: Entry) -> Result<Arc<Node>, Error> {
    let node = bind(|| on(disk.clone(), name, &free_place())).await;
    node.enter(entry).unwrap();
    let ready = node.wait_ready(PATIENCE).await;
    ready.inspect_err(|_| node.abort()).map(|()| node)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_voter_left_goes_on_with_every_task_and_an_old_one_loses_its_vote() {
    let fakes = [SimulatedDisk::default(), SimulatedDisk::default(), SimulatedDisk::default()];
    let disks = fakes.clone().map(|disk| Arc::new(disk) as Arc<dyn Disk>);
    let cluster = start(&fakes, &anywhere()).await;
    accept(&cluster.client().await, 20).await;
    accepted_everywhere(&cluster, 20).await;
    // The old voter that comes back is the former leader, which takes itself for the leader at first.
    let leader = cluster.leader().await.id();
    let led = cluster.nodes.iter().position(|node| node.id() == leader).unwrap();
    let (old, kept) = (&disks[led], &disks[(led + 1) % 3]);
    let locked = examine(kept).unwrap_err();
    assert!(matches!(locked, Error::DataDirLocked { .. }), "{locked}");
    cluster.nodes.iter().for_each(|node| node.abort());
    let before = for_condition("the lock", async || examine(kept).ok()).await;
    assert_eq!(before.voters.len(), 3);
    let other = force(kept, ClusterId(7)).unwrap_err().to_string();
    assert!(other.contains("cluster: ") && other.contains(&before.cluster.to_string()), "{other}");
    assert_eq!(examine(kept).unwrap(), before, "it was only looked at so far");

    let after = force(kept, before.cluster).unwrap();
    assert_eq!(after.voters.keys().collect::<Vec<_>>(), [&before.node]);
    assert!(
        after.term > before.term
            && after.last == before.last + 2
            && after.cluster != before.cluster
    );
    assert!(force(kept, before.cluster).is_err(), "what has happened does not happen again");

    let node = run(kept, cluster.nodes[(led + 1) % 3].name(), Entry::default()).await.unwrap();
    let mut cluster = Cluster { nodes: vec![node.clone()] };
    accepted_everywhere(&cluster, 20).await;
    accept(&cluster.client().await, 5).await;
    let status = node.status().await.unwrap();
    assert_eq!((status.voters, status.voters_reachable), (1, 1));
    assert_eq!(ClusterId::from_bytes(&status.cluster_id), Some(after.cluster));

    let join = Entry { join: vec![node.address().to_owned()], voter: true, ..Entry::default() };
    let theirs = for_condition("the lock", async || examine(old).ok()).await;
    let is_ahead = (theirs.term, theirs.last) > (before.term, before.last);
    match run(old, "old", join.clone()).await {
        Ok(returned) => {
            assert!(!is_ahead && returned.id() != leader);
            cluster.nodes.push(returned);
        }
        Err(refused) => {
            assert!(is_ahead && matches!(refused, Error::Diverged { .. }), "{refused}");
            assert_eq!(for_condition("the lock", async || examine(old).ok()).await, theirs);
        }
    }
    let fresh = Arc::new(SimulatedDisk::default()) as Arc<dyn Disk>;
    let fresh = run(&fresh, "n4", join).await.unwrap();
    cluster.nodes.push(fresh);
    accepted_everywhere(&cluster, 25).await;
}

#[test]
fn a_folder_that_is_no_voters_is_refused_and_not_made() {
    let scratch = Scratch::new();
    let none = scratch.disk("none") as Arc<dyn Disk>;
    let refused = examine(&none).unwrap_err().to_string();
    assert!(refused.contains("it is no data directory"), "{refused}");
    assert!(!scratch.path("none").exists());
}
