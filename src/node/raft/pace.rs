//! Probes the other voters, so that the elector knows how long an exchange with each one takes.

use super::Consensus;
use crate::net::raft_transport::Target;
use crate::platform::{lock, spawn};
use hustings_core::MonotonicTime;
use hustings_core::election::pace::OwnDelays;
use hustings_core::election::slowness::Delay;
use hustings_core::ids::NodeId;
use hustings_core::round_trips::Limit;
use std::time::Duration;

/// First and longest pause between probes of a voter. It doubles while the answers take a steady time.
const PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(3));

impl Consensus {
    /// Answers the probe of another voter.
    pub fn on_probe(&self) -> OwnDelays {
        self.elector().own_delays()
    }

    /// The measured delays of the voters, with their names.
    pub(crate) fn delays(&self) -> Vec<(String, Delay)> {
        let delays = self.elector().delays();
        self.named(delays)
    }

    /// The same for those that became slow or quick. Call it once a second.
    pub(crate) fn check_slowness(&self) -> Vec<(String, Delay)> {
        let changed = self.elector().check_slowness();
        self.named(changed)
    }

    fn named(&self, delays: Vec<Delay>) -> Vec<(String, Delay)> {
        let voters = self.voters();
        delays.into_iter().filter_map(|it| Some((voters.get(&it.node)?.name.clone(), it))).collect()
    }

    /// `limit` for an exchange with a quorum.
    pub(crate) fn quorum_limit(&self, limit: Limit) -> Duration {
        self.elector().quorum_limit(limit)
    }

    /// `limit` for a write to this node's disk.
    pub(crate) fn disk_limit(&self, limit: Limit) -> Duration {
        self.elector().disk_limit(limit)
    }

    /// Probes `target` for ever.
    pub(super) async fn measure(&self, target: &Target) {
        let mut pause = PAUSE.0;
        loop {
            // The first answer may have waited for a connection. Two late ones change the limits.
            self.probe(target).await;
            let is_steady = self.probe(target).await;
            pause = if is_steady == Some(false) { PAUSE.0 } else { (pause * 2).min(PAUSE.1) };
            let is_in_doubt = async {
                self.overdue.notified().await;
                while !self.elector().is_silent(target.node) {
                    self.overdue.notified().await;
                }
            };
            tokio::select! { biased;
                () = is_in_doubt => {}
                () = self.clock.sleep(pause) => {}
            }
        }
    }

    /// Probes `target` once in the background, so that the answer counts even if the caller has given up by then.
    pub(super) fn probe_later(&self, target: &Target) {
        let probe = self.probe(target);
        self.keep(spawn(async move {
            probe.await;
        }));
    }

    /// Returns whether the time of the answers is steady; `None` without an answer.
    fn probe(&self, target: &Target) -> impl Future<Output = Option<bool>> + use<> {
        let (elector, clock, node) = (self.elector.clone(), self.clock.clone(), target.node);
        let (begun, answer) = (clock.now(), self.network.peers.probe(target));
        async move {
            let Ok(reported) = answer.await else {
                lock(&elector).on_unanswered(node);
                return None;
            };
            Some(lock(&elector).on_probed(node, clock.now().since(begun), reported))
        }
    }

    /// A call to `node` with the limit `ttl` has ended. A probe finds out whether the limit was too short, or whether a
    /// silent voter is back.
    pub(super) fn note_call(
        &self,
        node: NodeId,
        (begun, ttl): (MonotonicTime, Duration),
        is_answered: bool,
    ) {
        let needs_probe = match is_answered {
            true => self.elector().is_silent(node),
            false => {
                self.elector().on_unanswered(node);
                // A refused connection fails at once, and says nothing about the limit.
                self.clock.now().since(begun) >= ttl / 2
            }
        };
        if needs_probe {
            self.overdue.notify_waiters();
        }
    }
}
