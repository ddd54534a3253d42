//! A script on each simulated voter asks for the leadership, and keeps reading whether it holds it.

use crate::bugs::Bug;
use crate::invariants::Fact;
use crate::world::World;
use hustings_core::leadership::MAX_DRIFT;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const READ_EVERY: Duration = Duration::from_millis(2);

/// Tells the invariants who holds a leadership, until a clock drifts by more than the promise allows. The scripts of
/// frozen nodes read too, as other threads of a process can.
pub(super) async fn watch(world: Arc<World>, job_step: Duration) {
    let (mut last_read, mut newest) = (BTreeMap::<_, (Option<u64>, _)>::new(), 0);
    loop {
        world.clock.sleep(READ_EVERY).await;
        let mut holders = Vec::new();
        for (_, voter) in world.living() {
            if (voter.clock.rate() - 1.0).abs() > MAX_DRIFT + f64::EPSILON {
                return;
            }
            voter.consensus.want_leadership();
            let (token, until) = last_read.entry(voter.id).or_default();
            if world.bug != Some(Bug::LeaseClockStops) || !voter.instance.is_frozen() {
                let (held, now) = (voter.consensus.held_leadership(), world.clock.now());
                if held != *token && (token.is_none() || now >= *until) {
                    voter.consensus.end_callbacks();
                    let is_ignored = world.bug == Some(Bug::CallbacksIgnored);
                    *token =
                        held.filter(|held| is_ignored || voter.consensus.begin_callbacks(*held));
                }
                if held == *token {
                    *until = now.after(job_step);
                }
            }
            holders.extend(token.map(|token| (voter.id, token)));
        }
        for (_, token) in &holders {
            if std::mem::replace(&mut newest, *token) != *token {
                world.results().leaderships += 1;
            }
        }
        world.note(Fact::Held(holders));
    }
}
