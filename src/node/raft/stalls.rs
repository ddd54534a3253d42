//! Runs the core's checks for a stalled leader, and performs their tests of links.

use super::Consensus;
use crate::platform::spawn;
use hustings_core::election::RaftRole;
use hustings_core::election::stalls::{CHECK_EVERY, LinkProblem, LinkTest};
use hustings_core::ids::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Consensus {
    pub(super) async fn run_stall_checks(self: Arc<Self>) {
        loop {
            let since = tokio::time::Instant::now();
            self.clock.sleep(CHECK_EVERY).await;
            let leads = self.raft_view().role == RaftRole::Leader;
            let followers = if leads { self.others() } else { Vec::new() };
            let receiving = followers.iter().filter(|it| {
                self.network.peers.has_entries_moved(it, since)
                    || self.network.snapshots_sent.running_since(it.node).is_some()
            });
            let receiving = BTreeSet::from_iter(receiving.map(|it| it.node));
            let (now, is_writing) = (self.clock.now(), self.stores.log.is_writing());
            let (tests, has_decided) = {
                let mut elector = self.elector();
                (elector.check_stalls(now, is_writing, &receiving), elector.has_effects())
            };
            if has_decided && leads {
                self.wake.notify_one();
            }
            tests.into_iter().for_each(|(node, test)| self.start_test(node, test));
        }
    }

    fn start_test(self: &Arc<Self>, node: NodeId, test: LinkTest) {
        let Some(target) = self.others().into_iter().find(|it| it.node == node) else { return };
        let ttl = self.elector().test_ttl(node);
        let (this, answered) = (self.clone(), self.network.peers.test_link(&target, test, ttl));
        self.keep(spawn(async move {
            let is_answered = answered.await;
            this.elector().on_tested(node, test, is_answered);
        }));
    }

    /// The faults of links that this voter knows of.
    pub fn link_problems(&self) -> Vec<LinkProblem> {
        let now = self.clock.now();
        self.elector().link_problems(now)
    }
}
