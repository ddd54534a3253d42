//! The phases in which a node leaves its cluster or stops.

use hustings_core::error::Error;
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub struct Lifecycle {
    /// The node is leaving the cluster; its score is 0.
    pub(crate) draining: AtomicBool,
    /// The node is about to stop; new clients are refused.
    pub stopping: AtomicBool,
    /// Submissions are refused, on open streams too.
    pub(crate) refusing: AtomicBool,
    /// This node was removed from its cluster.
    pub(crate) removed: AtomicBool,
    /// Notified when the grace period of a stop must end now.
    pub hurry: Notify,
    /// Set if this node can never become a member; it then stops.
    pub(crate) fatal: FatalError,
}

/// An error that stops the node.
#[derive(Debug, Default)]
pub(crate) struct FatalError {
    error: OnceLock<Error>,
    set: Notify,
}

impl FatalError {
    /// Sets the error; a second one is ignored.
    pub(crate) fn set(&self, error: Error) {
        let _ = self.error.set(error);
        self.set.notify_waiters();
    }

    /// Waits for the error.
    pub(crate) async fn wait(&self) -> Error {
        loop {
            let mut set = pin!(self.set.notified());
            set.as_mut().enable();
            if let Some(error) = self.error.get() {
                return error.clone();
            }
            set.await;
        }
    }
}
