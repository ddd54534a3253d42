//! A script's requests about the leadership of its node.

use super::Node;
use crate::platform::lock;
use hustings_core::election::handover::HandoverReason;
use hustings_core::leadership::Leadership;
use hustings_core::record::{Record, RecordKind};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

impl Node {
    /// From now on, this node claims a leadership whenever it leads.
    pub fn want_leadership(&self) {
        self.wants_leadership.store(true, SeqCst);
        let life = self.life();
        if let (Some(consensus), Some(handle)) = (&life.parts.node.consensus, life.handle()) {
            let _in_runtime = handle.enter();
            consensus.want_leadership();
        }
    }

    /// Ends the current leadership, if any. This node goes on leading, and claims a new one.
    pub fn expire_leadership(&self) {
        self.parts().node.consensus.iter().for_each(|consensus| consensus.expire_leadership());
    }

    /// The token of the leadership that this node holds right now.
    pub fn held_leadership(&self) -> Option<u64> {
        self.parts().node.consensus.as_ref()?.held_leadership()
    }

    /// Waits until [`Node::held_leadership`] differs from `known`, for at most `timeout`.
    pub async fn leadership_change(&self, known: Option<u64>, timeout: Duration) {
        let changed = async {
            while self.held_leadership() == known {
                match self.parts().node.consensus.clone() {
                    Some(consensus) => consensus.leadership_change(known).await,
                    None => std::future::pending().await,
                }
            }
        };
        let _ = tokio::time::timeout(timeout, changed).await;
    }

    /// Ends the leadership with this token, and hands over once the callbacks have returned.
    pub fn resign(&self, token: u64) {
        let life = self.life();
        if let (Some(consensus), Some(handle)) = (&life.parts.node.consensus, life.handle())
            && consensus.held_leadership() == Some(token)
        {
            let _in_runtime = handle.enter();
            consensus.hand_over_later(HandoverReason::Resigned);
        }
    }

    /// This node is about to stop: it goes on leading, but holds no leadership again.
    pub fn retire_leadership(&self) {
        self.parts().node.consensus.iter().for_each(|it| it.change_leadership(Leadership::pause));
    }

    /// See [`Leadership::begin_callbacks`].
    pub fn begin_callbacks(&self, token: u64) -> bool {
        self.parts().node.consensus.as_ref().is_some_and(|it| it.begin_callbacks(token))
    }

    pub fn end_callbacks(&self) {
        self.parts().node.consensus.iter().for_each(|it| it.end_callbacks());
    }

    /// Shows the exception of a callback in the status and in the history.
    pub fn note_callback_error(&self, text: String) {
        let parts = self.parts();
        parts.node.history.push(Record::new(RecordKind::CallbackFailed).detail(&text));
        *lock(&parts.status.callback_error) = text;
    }
}
