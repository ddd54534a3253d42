//! Lets simulated founders run the product's founding protocol over links in memory.

use crate::network::Wire;
use crate::nodes::member;
use crate::world::{SimVoter, World};
use hustings_core::config::Config;
use hustings_core::election::founding::Introduction;
use hustings_core::error::{Error, Result};
use hustings_core::ids::ClusterId;
use hustings_core::round_trips::Limit;
use hustings_core::state::command::Member;
use hustings_node::membership::admission::{CALL, Refused};
use hustings_node::membership::founding::{Founder, FounderTransport};
use std::sync::Arc;

/// The links of one founder.
struct FounderWire<'a> {
    world: &'a Arc<World>,
    me: &'a Member,
    voter: &'a SimVoter,
}

/// Founds a cluster with the nodes at `addresses`, which are sorted. `me` is one of them and belongs to `voter`.
pub(super) async fn found(
    world: Arc<World>,
    config: Arc<Config>,
    me: Member,
    voter: SimVoter,
    addresses: Vec<String>,
) -> Result<()> {
    voter.founding.lock().begin(addresses, &me);
    let founder = Founder {
        me: me.clone(),
        state: &voter.founding,
        consensus: &voter.consensus,
        clock: &voter.clock,
        config: &config,
        transport: FounderWire { world: &world, me: &me, voter: &voter },
    };
    founder.found().await.map(drop)
}

impl FounderTransport for FounderWire<'_> {
    async fn call(&self, address: &str) -> Result<Introduction, Refused> {
        let name = self.world.name_at(address);
        let silent = || Refused::ForNow(format!("{address}: no answer"));
        let Some(voter) = self.world.voter(&name) else { return Err(silent()) };
        let them = member(self.world, voter.id, &name);
        let words = self.voter.founding.lock().introduce(self.me.clone(), None);
        let wire = Wire::new(self.world.clone(), self.me.id, self.voter.instance.clone());
        let asking = async {
            wire.pass(&voter.instance, self.me.id, them.id, None).await?;
            voter.founding.on_called(&them, &words);
            let answer = voter.founding.lock().introduce(them.clone(), None);
            wire.pass(&voter.instance, them.id, self.me.id, None).await?;
            Ok::<_, Error>(answer)
        };
        // A real founder measures the exchange, with its late answers.
        let within = Limit::CALL.at_least(CALL).of(self.world.slowest_exchange());
        let answered = tokio::time::timeout(self.voter.clock.stretch(within), asking).await;
        answered.ok().and_then(Result::ok).ok_or_else(silent)
    }

    fn cluster(&self) -> Option<ClusterId> {
        None
    }

    fn belong(&self, _cluster: ClusterId) {}

    fn note(&self, _trouble: String) {}
}
