//! The end of a run: after all faults are repaired, the cluster must serve again, and every accepted task must finish.

use crate::workload;
use crate::world::World;
use hustings_node::driver::Request;
use std::sync::Arc;
use std::time::Duration;

/// The cluster must serve again within this many times the longest silence before a suspicion.
const HEALING_SUSPICIONS: u32 = 10;
/// Interval of checks after the repair.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Once the cluster serves, every accepted task must have its outcome within this time. It is long enough for the
/// leases of lost nodes to expire and for the longest task to run several times.
const DRAINING: Duration = Duration::from_mins(3);

/// G16: if a majority of voters is up and connected, there is soon a leader, writes are acknowledged, and all nodes
/// catch up.
pub(super) async fn serve_again(world: &Arc<World>, suspicion_max: Duration) -> Option<Duration> {
    let limit = (suspicion_max * HEALING_SUSPICIONS)
        .max(world.slowest_exchange() * crate::slowness::EXCHANGES);
    let began = world.elapsed();
    let mut written = None;
    while world.elapsed() < began + limit {
        world.clock.sleep(LOOK_EVERY).await;
        let living = world.living();
        let Some(leader) = world.leaders().next() else { continue };
        if written.is_none() && workload::write_once(world.clone(), leader).await {
            written = Some(world.ledger.known());
        }
        let caught_up =
            |index| living.iter().all(|(_, voter)| voter.consensus.applied().1 >= index);
        if written.is_some_and(caught_up) {
            return Some(world.elapsed() - began);
        }
    }
    let views: Vec<String> = world
        .living()
        .iter()
        .map(|(name, voter)| {
            let view = voter.consensus.view();
            format!("{name}: {:?} of term {}, applied {}", view.role, view.term, view.applied.1)
        })
        .collect();
    let problem =
        format!("not serving {limit:?} after everything was mended: {}", views.join("; "));
    world.broken("G16", problem);
    None
}

/// After clients stop submitting, every accepted task gets its outcome (G7), and every future settles (G24).
pub(super) async fn drain(world: &World) -> Option<Duration> {
    world.crowd.close();
    let began = world.elapsed();
    let (mut promise, mut left) = ("G7", String::new());
    while world.elapsed() < began + DRAINING {
        world.clock.sleep(LOOK_EVERY).await;
        let open = world.diary(|diary| diary.open().len());
        let live = world.living().into_iter().map(|(name, voter)| {
            let state = voter.consensus.state();
            let state = state.lock();
            (name, state.live().len() + state.schedules().len())
        });
        let live: Vec<_> = live.filter(|(_, live)| *live > 0).collect();
        let awaited = world.crowd.unfinished();
        if open == 0 && live.is_empty() && awaited == 0 {
            return Some(world.elapsed() - began);
        }
        promise = if live.is_empty() && awaited > 0 { "G24" } else { "G7" };
        left = format!("{open} accepted, {awaited} awaited, live {live:?}");
    }
    left += &stuck(world).await;
    world.broken(promise, format!("not drained {DRAINING:?} after all faults ended: {left}"));
    None
}

/// Describes some of the tasks that did not finish.
async fn stuck(world: &World) -> String {
    let mut found = String::new();
    for (_, voter) in world.living() {
        let state = voter.consensus.state();
        let state = state.lock();
        for (task, live) in state.live().iter().take(3) {
            let holder = live.holder.map(|holder| (world.name_of(holder.node), holder.token));
            found += &format!("; {task} attempt {} at {holder:?}", live.attempt);
        }
    }
    for place in world.places() {
        let held = place.driver.ask(Request::Worker);
        found += &format!("; {} {:?}", place.member.name, held.await);
    }
    found
}
