//! Connects the large values of this node with the scheduler and the log.

use super::task_loop::TaskLoop;
use crate::blobs::uploading::{Ticket, ValueRequest};
use hustings_core::ids::LogIndex;
use hustings_core::messages::Change;
use hustings_core::state::command::Command;
use hustings_core::values::ValueChange;
use std::sync::Arc;
use tokio::sync::oneshot;

impl TaskLoop {
    pub(super) fn on_value_request(&mut self, request: ValueRequest) {
        // Uploads also end while the lease has lapsed. The leader may go on in the same term, and needs their room.
        let is_bookkeeping = matches!(request, ValueRequest::Bypass(_) | ValueRequest::End(_));
        if !self.engine.scheduler().leads() && !is_bookkeeping {
            return;
        }
        match request {
            ValueRequest::Begin { upload, nonce, answer } => {
                let begun =
                    self.engine.begin_upload(self.host.clock.now(), upload, nonce, &self.host);
                // If the caller is gone, the ticket is dropped here, which ends the upload.
                let _ = answer.send(
                    begun.map(|stamp| Ticket { stamp, driver: Arc::new(self.driver.clone()) }),
                );
            }
            ValueRequest::Finish { stamp, lease, holders, answer } => {
                let Some(command) = self.engine.finish_upload(stamp, lease, &holders) else {
                    return;
                };
                let (listed, listing) = oneshot::channel();
                self.store_answers.insert(stamp, listed);
                self.engine.propose(Command::Value(command));
                let _ = answer.send(listing);
            }
            ValueRequest::Bypass(stamp) => self.engine.bypass_upload(stamp),
            ValueRequest::End(stamp) => {
                self.engine.end_upload(stamp);
                self.store_answers.remove(&stamp);
            }
            ValueRequest::Propose(command) => self.engine.propose(Command::Value(command)),
        }
    }

    /// Tells the copies of this node about an applied entry, and answers the uploads that it ends.
    pub(super) fn follow_values(&mut self, index: LogIndex, changes: &[Change]) {
        self.host.values.on_applied(index, changes);
        let moved = |change: &Change| {
            matches!(
                change,
                Change::Admitted { .. }
                    | Change::Removed { .. }
                    | Change::Value(ValueChange::Replaced)
            )
        };
        if changes.iter().any(moved) {
            self.follow_membership();
        }
        if self.store_answers.is_empty() {
            return;
        }
        for change in changes {
            if let Change::Value(ValueChange::Stored { stamp, is_listed, .. }) = change
                && let Some(answer) = self.store_answers.remove(stamp).filter(|_| *is_listed)
            {
                let _ = answer.send(());
            }
        }
    }

    /// Tells the copies of this node whether it is a member and a voter.
    pub(super) fn follow_membership(&self) {
        self.host.values.local.see_membership(&self.me, self.engine.voters().contains(&self.me.id));
    }
}
