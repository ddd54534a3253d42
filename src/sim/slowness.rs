//! Machines that are slow from their first start on. Checks G30: however slow they are, a leader commits within
//! [`EXCHANGES`] times the slowest exchange, and in at most [`TERMS`] terms.

use crate::nodes::Nodes;
use crate::world::{NetworkModel, World};
use hustings_node::platform::random::random_range;
use std::sync::Arc;
use std::time::Duration;

pub const EXCHANGES: u32 = 30;
pub const TERMS: u64 = 4;
/// Quicker exchanges count as this, because the time limits have lower bounds.
const QUICK: Duration = Duration::from_millis(50);
/// A throttled voter runs for a quarter of its pause, and at least this long.
const SHORTEST_RUN: Duration = Duration::from_millis(10);

/// The slow parts of the voters, in the order of their names. The times of messages are in the [`NetworkModel`].
#[derive(Clone, Debug, Default)]
pub struct Slowness {
    /// The time of a durable write. Requires simulated storage.
    pub syncs: Vec<Duration>,
    /// How long a voter is paused, again and again.
    pub pauses: Vec<Duration>,
    /// Proxies accept every connection at once, so that it opens faster than it carries.
    pub is_proxied: bool,
}

impl Slowness {
    /// The longest time of a request that is written to a disk and answered.
    pub fn slowest_exchange(&self, ways: &NetworkModel) -> Duration {
        let longest = |times: &[Duration]| times.iter().copied().max().unwrap_or_default();
        (ways.longest_trip() + longest(&self.syncs) + longest(&self.pauses) * 2).max(QUICK)
    }
}

/// Pauses the voter `name` for ever, with runs of varying length in between.
pub(super) async fn throttle(nodes: Nodes, name: Arc<str>, pause: Duration) {
    let run = (pause / 4).max(SHORTEST_RUN).as_micros() as u64;
    loop {
        nodes.world.clock.sleep(Duration::from_micros(random_range(run / 2..=run * 3 / 2))).await;
        nodes.freeze(&name);
        nodes.world.clock.sleep(pause).await;
        nodes.resume(&name);
    }
}

/// Needs steady writes, and a majority that lives.
pub(super) async fn expect_commits(world: Arc<World>) {
    let limit = world.slowest_exchange() * EXCHANGES;
    let (mut commits, mut since, mut first_term) = (0, world.elapsed(), 0);
    loop {
        world.clock.sleep(limit / (4 * EXCHANGES)).await;
        let terms = world.living().into_iter().map(|(_, voter)| voter.consensus.view().term);
        let term = terms.max().unwrap_or_default();
        let (waited, terms) = (world.elapsed() - since, term.saturating_sub(first_term));
        if waited > limit || terms > TERMS {
            return world.broken("G30", format!("no commit for {waited:.1?} and {terms} terms"));
        }
        let (_, acknowledged) = world.results().writes;
        if std::mem::replace(&mut commits, acknowledged) != acknowledged {
            (since, first_term) = (world.elapsed(), term);
        }
    }
}
