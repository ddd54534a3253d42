//! Checks all simulated nodes at regular times: does each state hold every accepted task, and do the queues stay within
//! their bounds?

use crate::invariants::{Fact, TaskFact, ValueFact};
use crate::world::World;
use hustings_core::ids::TaskId;
use hustings_node::driver::Request;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const EVERY: Duration = Duration::from_secs(5);

pub(super) async fn run(world: Arc<World>) {
    loop {
        world.clock.sleep(EVERY).await;
        let open: BTreeSet<TaskId> = world.diary(|diary| diary.open().clone());
        for place in world.places().into_iter().filter(|place| !place.instance.has_ended()) {
            let Ok(worker) = place.driver.ask(Request::Worker).await else { continue };
            let queued = worker.queued as u64;
            let Some(consensus) = &place.consensus else { continue };
            let (node, state) = (place.member.id, consensus.state());
            let state = state.lock();
            let missing = |task: &&TaskId| {
                !state.live().contains_key(task) && state.retention().fingerprint(**task).is_none()
            };
            let tasks: Vec<TaskId> = open.iter().filter(missing).copied().collect();
            let (live, bytes) = (state.live().len() as u64, state.live_bytes());
            let outcomes = state.retention().done().len() as u64;
            let index = state.applied();
            world.note(Fact::Task(TaskFact::Missing { node, index, tasks }));
            world.note(Fact::Task(TaskFact::Waiting { node, live, bytes, queued, outcomes }));
            world.note(Fact::Value(ValueFact::Listed { node, bytes: state.blobs().bytes() }));
        }
    }
}
