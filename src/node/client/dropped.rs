//! Reports the large results that a program has used and cannot ask for again, so that the cluster may free them.

use super::{Client, Handle, Shared};
use crate::platform::lock;
use hustings_core::ids::TaskId;
use std::sync::{Arc, Weak};

/// Kept by the handle of a used result.
pub(super) struct DropReport {
    client: Weak<Shared>,
    /// A forked process must not take the locks of its parent's client.
    process: u32,
}

impl DropReport {
    /// `is_last_use`: the program cannot ask for the result again.
    pub(super) fn send(&self, task: TaskId, is_last_use: bool, was_deferred: bool) {
        if (is_last_use || was_deferred)
            && self.process == std::process::id()
            && let Some(shared) = self.client.upgrade()
        {
            lock(&shared.abandoned).extend(was_deferred.then_some(task));
            lock(&shared.dropped).extend(is_last_use.then_some(task));
            shared.ids_ready.notify_one();
        }
    }
}

impl Client {
    /// The program has read the result, or has given it to another task.
    pub fn note_used(&self, handle: &Handle) {
        if handle.own && handle.may_be_large() {
            self.watch_drop(handle);
        }
    }

    pub(super) fn watch_drop(&self, handle: &Handle) {
        let client = Arc::downgrade(&self.shared);
        handle.report_drop(DropReport { client, process: std::process::id() });
    }
}
