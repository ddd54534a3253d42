//! Callers that wait until their change of a journal is committed. The changes share log entries with all other
//! commands.

use hustings_core::ids::TaskId;
use hustings_core::state::command::Command;
use hustings_core::state::journal_command::JournalChange;
use std::collections::BTreeMap;
use tokio::sync::oneshot::Sender;

#[derive(Default)]
pub(super) struct JournalWrites(BTreeMap<TaskId, Vec<(JournalChange, Sender<()>)>>);

impl JournalWrites {
    pub(super) fn add(&mut self, task: TaskId, change: JournalChange, answer: Sender<()>) {
        self.0.entry(task).or_default().push((change, answer));
    }

    /// The proposal of an entry has ended. If it failed, its callers get no answer.
    pub(super) fn end(&mut self, commands: &[Command], is_committed: bool) {
        if self.0.is_empty() {
            return;
        }
        for command in commands {
            let Command::Journal { task, change } = command else { continue };
            let Some(writes) = self.0.get_mut(task) else { continue };
            if let Some(at) = writes.iter().position(|(written, _)| written == &**change) {
                let (_, answer) = writes.remove(at);
                // The caller may be gone, which is no error.
                let _ = is_committed.then(|| answer.send(()));
            }
            if writes.is_empty() {
                self.0.remove(task);
            }
        }
    }
}
