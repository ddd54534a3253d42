//! Lets a script's callbacks return before a planned change of leader, so that its job never runs twice at once.

use super::Consensus;
use crate::platform::spawn;
use hustings_core::election::RaftRole;
use hustings_core::election::handover::HandoverReason;
use hustings_core::error::Result;
use hustings_core::ids::NodeId;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait for the callbacks, for a change without a timeout of its own.
pub const CALLBACKS_TIMEOUT: Duration = Duration::from_mins(1);
/// The same for a client that does not say how long it waits.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// While this lives, the node holds no leadership and claims none.
pub(crate) struct Pause(Arc<Consensus>);

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.change_leadership(|it| it.resume());
    }
}

impl Pause {
    /// Waits until the callbacks have returned or the node no longer leads. Warns if `timeout` passes first.
    pub(crate) async fn wait(&self, timeout: Duration) {
        let Pause(consensus) = self;
        let end = consensus.clock.now().after(timeout);
        while consensus.decisions().is_busy() && consensus.raft_view().role == RaftRole::Leader {
            if consensus.clock.now() >= end {
                let name = crate::log::names::name_of(consensus.me);
                return tracing::warn!(
                    "node {name} hands over although a callback of its leadership still runs after {timeout:.1?}, so \
                     the job may run twice at once; return once lead.held is false"
                );
            }
            consensus.clock.sleep(CHECK_EVERY).await;
        }
    }
}

impl Consensus {
    pub(crate) fn pause_leadership(self: &Arc<Self>) -> Pause {
        self.change_leadership(|it| it.pause());
        Pause(self.clone())
    }

    /// [`Consensus::transfer_leader`] after the callbacks have returned, or after `timeout`.
    pub async fn hand_over(
        self: &Arc<Self>,
        to: Option<NodeId>,
        why: HandoverReason,
        timeout: Duration,
    ) -> Result<NodeId> {
        let voters = self.voters();
        let is_possible =
            to.map_or(voters.len() > 1, |to| to != self.me && voters.contains_key(&to));
        let pause = is_possible.then(|| self.pause_leadership());
        if let Some(pause) = &pause {
            pause.wait(timeout).await;
        }
        self.transfer_leader(to, why).await
    }

    /// Ends the leadership now and hands over in the background, unless another planned change is under way.
    pub(crate) fn hand_over_later(self: &Arc<Self>, why: HandoverReason) {
        if self.decisions().is_paused() {
            return;
        }
        let (pause, term) = (self.pause_leadership(), self.raft_view().term);
        self.keep(spawn(async move {
            pause.wait(CALLBACKS_TIMEOUT).await;
            if pause.0.raft_view().term == term {
                // If nobody takes over, this node claims the next leadership.
                let _ = pause.0.transfer_leader(None, why).await;
            }
        }));
    }
}
