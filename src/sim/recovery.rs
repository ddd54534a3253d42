//! The operator of a cluster whose voters keep their logs in memory. It does what `hustings status` says: it continues
//! the cluster from the latest log, or lets the founders found a new one if no log is left.
//!
//! All running nodes restart at that moment. Real ones do so one by one, and their cluster ids keep them apart until
//! then.

use crate::bugs::Bug;
use crate::nodes::Nodes;
use crate::world::{SimVoter, World};
use hustings_core::election::membership::VoterInfo;
use hustings_core::election::recovery::{Diagnosis, Standing, diagnose};
use hustings_core::ids::{LogIndex, NodeId};
use hustings_core::record::{Cause, Record};
use hustings_node::storage::raft_types::position;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which the operator asks the voters. It acts when it gets the same diagnosis twice.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Where a recovery cuts the history off.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cut {
    /// Entries up to this one are the same before and after the recovery.
    pub common: LogIndex,
    /// Entries up to this one were written before it.
    pub last: LogIndex,
    /// The first voters of the new cluster.
    pub voters: BTreeSet<NodeId>,
}

pub(super) async fn operate(nodes: Nodes) {
    let (world, mut before) = (nodes.world.clone(), Diagnosis::Led);
    loop {
        world.clock.sleep(LOOK_EVERY).await;
        let running = world.running();
        let standings: Vec<_> = running.iter().map(|it| standing(&world, it)).collect();
        let diagnosis = diagnose(&standings, &[]);
        if std::mem::replace(&mut before, diagnosis.clone()) != diagnosis {
            continue;
        }
        match diagnosis {
            Diagnosis::Force { survivor } => {
                let logs = standings.iter().filter(|standing| !standing.voters.is_empty());
                let oldest = logs.min_by_key(|standing| standing.last_log).map(|it| it.node);
                let wrong = oldest.filter(|_| world.bug == Some(Bug::OlderLogContinued));
                force(&nodes, wrong.unwrap_or(survivor), &running).await;
            }
            Diagnosis::Empty if running.len() == world.voters().len() => {
                let stopped = stop_all(&nodes).await;
                let founders = nodes.new_founders();
                let voters = founders.iter().map(|(id, _)| *id).collect();
                world.rewind(&Cut { voters, ..Cut::default() });
                nodes.found_again(founders).await;
                restart(&nodes, stopped).await;
            }
            _ => continue,
        }
        before = Diagnosis::Led;
    }
}

fn standing(world: &World, (name, voter): &(Arc<str>, SimVoter)) -> Standing {
    let info = VoterInfo { name: name.to_string(), address: world.address_of(name) };
    Standing { info, ..voter.consensus.standing() }
}

async fn force(nodes: &Nodes, survivor: NodeId, running: &[(Arc<str>, SimVoter)]) {
    let world = &nodes.world;
    let Some((name, voter)) = running.iter().find(|(_, voter)| voter.id == survivor) else {
        return;
    };
    let stopped = stop_all(nodes).await;
    let last = position(voter.stores.last_log().as_ref());
    for (other, known) in running.iter().filter(|(_, known)| known.consensus.applied() > last) {
        let applied = known.consensus.applied();
        let problem =
            format!("{name} continues from {last:?}, and {other} has applied {applied:?}");
        world.broken("G5", problem);
    }
    let (common, voters) = (voter.consensus.applied().1, BTreeSet::from([survivor]));
    world.rewind(&Cut { common, last: last.1, voters });
    if let Err(error) = nodes.continue_alone(name, voter).await {
        world.broken("G16", format!("{name} cannot continue alone: {error}"));
    }
    restart(nodes, stopped).await;
}

/// Kills all nodes, and returns the names of those that ran.
async fn stop_all(nodes: &Nodes) -> Vec<Arc<str>> {
    let world = &nodes.world;
    world.record_fault(NodeId(0), NodeId(0), Record::fault(Cause::RECOVERED), 0.0);
    let mut stopped = Vec::new();
    for name in world.names() {
        if nodes.kill(&name).await {
            stopped.push(name);
        }
    }
    stopped
}

async fn restart(nodes: &Nodes, names: Vec<Arc<str>>) {
    for name in names {
        // A node that cannot start is detected later, because it never catches up.
        let _ = nodes.restart(&name).await;
    }
}
