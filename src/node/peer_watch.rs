//! Reports what a node sees of the others: voters that end or are slow, and a long time without a leader.

use crate::membership::{ClusterView, Handles};
use crate::net::raft_transport::{Dialled, RaftTransport, Target};
use crate::platform::spawn;
use crate::raft::Consensus;
use hustings_core::election::slowness::Part;
use hustings_core::record::{Cause, Record, RecordKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::time::sleep;

/// A dying process may still accept connections for a moment, and the election goes first.
const FIRST_DIAL: Duration = Duration::from_millis(50);
const DIAL_EVERY: Duration = Duration::from_millis(250);
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// Seconds without a leader until the first warning, and between later ones.
const LEADERLESS_S: u64 = 15;
const WARN_EVERY_S: u64 = 300;

/// Every voter records the ends of the others, since the history of a process ends with it.
pub(crate) async fn record_ends(consensus: Arc<Consensus>, node: Arc<Handles>) {
    loop {
        for voter in consensus.disconnected_voters().await {
            spawn(follow(voter, consensus.clone(), node.clone()));
        }
    }
}

async fn follow(voter: Target, consensus: Arc<Consensus>, node: Arc<Handles>) {
    let record = |kind, what: &str| {
        Record::new(kind)
            .subject(voter.node)
            .name(&voter.name)
            .detail(format!("{}: {what}", voter.name))
    };
    sleep(FIRST_DIAL).await;
    if node.view.peers.dial(&voter, DIAL_TIMEOUT).await != Dialled::Refused {
        return;
    }
    let down = record(RecordKind::PeerDown, "its port answers no more");
    node.history.push(down.cause(Cause::REFUSED).value(FIRST_DIAL.as_secs_f64()));
    // It may come back under another id, or at another address.
    while let Some(same) = consensus.others().into_iter().find(|it| it.name == voter.name) {
        if node.view.peers.dial(&same, DIAL_TIMEOUT).await == Dialled::Accepted {
            node.history.push(record(RecordKind::PeerUp, "its port answers again"));
            return;
        }
        sleep(DIAL_EVERY).await;
    }
}

/// Each voter logs its own disk and processor, and its links.
pub(crate) async fn warn_of_slowness(consensus: Arc<Consensus>, view: Arc<ClusterView>) {
    loop {
        sleep(Duration::from_secs(1)).await;
        for (name, delay) in consensus.check_slowness() {
            let text = delay.describe(&name, &view.me.name);
            match (delay.node == view.me.id || delay.part == Part::Link, delay.is_slow) {
                (true, true) => tracing::warn!("{text}; the time limits follow it"),
                (true, false) => tracing::info!("{text}"),
                (false, _) => {}
            }
        }
    }
}

/// Until the node has a cluster, the joiner says what the node waits for.
pub(crate) async fn warn_without_leader(node: Arc<Handles>) {
    let Handles { view, leader, lifecycle, .. } = &*node;
    let mut seconds = 0;
    while !lifecycle.stopping.initialized() && !lifecycle.removed.load(SeqCst) {
        let voter = view.consensus.as_ref().filter(|it| it.voters().contains_key(&view.me.id));
        let has_leader = match voter {
            Some(consensus) => leader.leads() || consensus.heard_leader().is_some(),
            None => leader.is_connected(),
        };
        seconds = if has_leader || view.cluster().is_none() { 0 } else { seconds + 1 };
        if seconds % WARN_EVERY_S == LEADERLESS_S {
            let voters = voter.map(|it| {
                format!("; it reaches {} of {} voters", it.reachable_voters(), it.voters().len())
            });
            tracing::warn!(
                "node {} has had no leader for {seconds} s{}. Without one, no task starts and no leader's job runs; \
                 see `hustings status`",
                view.me.name,
                voters.unwrap_or_default()
            );
        }
        sleep(Duration::from_secs(1)).await;
    }
}
