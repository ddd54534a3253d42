//! Ends transfers to a leader that was replaced. A frozen one would keep them until their timeouts, which grow with
//! the size of the value.

use super::value_transport::{Transfer, TransferError};
use std::pin::pin;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct LeaderChanges(Notify);

impl LeaderChanges {
    /// Call it after the known leader has changed.
    pub(crate) fn notify(&self) {
        self.0.notify_waiters();
    }

    /// Runs `transfer` until `is_replaced` is true, which is asked at the start and after each change.
    pub(crate) async fn limit<T>(
        &self,
        is_replaced: impl Fn() -> bool,
        transfer: impl Future<Output = Transfer<T>>,
    ) -> Transfer<T> {
        let mut transfer = pin!(transfer);
        loop {
            // Created before the check, so that no notification is missed.
            let changed = self.0.notified();
            if is_replaced() {
                return Err(TransferError::Unavailable("the leader has changed".into()));
            }
            tokio::select! {
                biased;
                answer = &mut transfer => return answer,
                () = changed => {}
            }
        }
    }
}
