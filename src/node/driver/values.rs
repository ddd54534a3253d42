//! Connects the large values of this node with the scheduler and the log.

use super::TaskLoop;
use crate::blobs::uploading::{Ticket, ValueRequest};
use hustings_core::ids::LogIndex;
use hustings_core::messages::Change;
use hustings_core::state::command::Command;
use hustings_core::values::ValueChange;
use tokio::sync::oneshot;

impl TaskLoop {
    pub(super) fn on_value_request(&mut self, request: ValueRequest) {
        if !self.leader.leads() {
            return;
        }
        match request {
            ValueRequest::Begin { upload, nonce, answer } => {
                let begun =
                    self.leader.begin_upload(self.clock.now(), &self.state.lock(), upload, nonce);
                // If the caller is gone, the ticket is dropped here, which ends the upload.
                let _ =
                    answer.send(begun.map(|stamp| Ticket { stamp, inputs: self.inputs.clone() }));
            }
            ValueRequest::Finish { stamp, lease, holders, answer } => {
                let Some(command) = self.leader.finish_upload(stamp, lease, &holders) else {
                    return;
                };
                let lists_uploads = self.state.lock().lists_uploads();
                let _ = answer.send(lists_uploads.then(|| {
                    let (listed, listing) = oneshot::channel();
                    self.store_answers.insert(stamp, listed);
                    self.propose(vec![Command::Value(command)]);
                    listing
                }));
            }
            ValueRequest::End(stamp) => {
                self.leader.end_upload(stamp);
                self.store_answers.remove(&stamp);
            }
            ValueRequest::Propose(command) => {
                if self.state.lock().lists_uploads() {
                    self.propose(vec![Command::Value(command)]);
                }
            }
        }
    }

    /// Tells the copies of this node about an applied entry, and answers the uploads that it ends.
    pub(super) fn follow_values(&mut self, index: LogIndex, changes: &[Change]) {
        self.values.local.on_applied(index, changes);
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
        self.values.local.see_membership(&self.me, self.voters.contains(&self.me.id));
    }
}
