//! The progress of one attempt. It goes to the leader in the node's next status, and again with the attempt's end.

use hustings_core::messages::Progress;

#[derive(Default)]
pub(super) struct LastProgress {
    pub(super) last: Option<Box<Progress>>,
    is_new: bool,
}

impl LastProgress {
    pub(super) fn set(&mut self, progress: Progress) {
        *self = LastProgress { last: Some(Box::new(progress)), is_new: true };
    }

    /// Returns it if it has changed since the last call.
    pub(super) fn take_new(&mut self) -> Option<Progress> {
        self.last.as_deref().filter(|_| std::mem::take(&mut self.is_new)).cloned()
    }
}
