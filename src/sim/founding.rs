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
    post: &'a SimVoter,
}

/// Founds a cluster with the nodes at `addresses`, which are sorted. `me` is one of them and belongs to `post`.
pub(super) async fn found(
    world: Arc<World>,
    config: Arc<Config>,
    me: Member,
    post: SimVoter,
    addresses: Vec<String>,
) -> Result<()> {
    post.founding.lock().begin(addresses, &me);
    let founder = Founder {
        me: me.clone(),
        state: &post.founding,
        consensus: &post.consensus,
        clock: &post.clock,
        config: &config,
        transport: FounderWire { world: &world, me: &me, post: &post },
    };
    founder.found().await.map(drop)
}

impl FounderTransport for FounderWire<'_> {
    async fn call(&self, address: &str) -> Result<Introduction, Refused> {
        let name = self.world.name_at(address);
        let silent = || Refused::ForNow(format!("{address}: no answer"));
        let Some(post) = self.world.post(&name) else { return Err(silent()) };
        let them = member(self.world, post.id, &name);
        let words = self.post.founding.lock().introduce(self.me.clone(), None);
        let wire = Wire::new(self.world.clone(), self.me.id, self.post.life.clone());
        let asking = async {
            wire.pass(&post.life, self.me.id, them.id).await?;
            post.founding.on_called(&them, &words);
            let answer = post.founding.lock().introduce(them.clone(), None);
            wire.pass(&post.life, them.id, self.me.id).await?;
            Ok::<_, Error>(answer)
        };
        // A real founder measures the exchange, with its late answers.
        let within = Limit::CALL.at_least(CALL).of(self.world.slowest_exchange());
        let answered = tokio::time::timeout(self.post.clock.stretch(within), asking).await;
        answered.ok().and_then(Result::ok).ok_or_else(silent)
    }

    fn cluster(&self) -> Option<ClusterId> {
        None
    }

    fn belong(&self, _cluster: ClusterId) {}

    fn note(&self, _trouble: String) {}
}
