//! Turns the leader's diagnoses into warnings and errors, where the program is affected.

use super::{Effect, Future, Session, Settled};
use crate::error::Error;
use crate::ids::TaskId;
use crate::proto::{Diagnosis, DiagnosisKind};

/// Futures at each end of the table that are examined to see whether the program waits.
const EXAMINED: usize = 1_024;
/// Warnings that are remembered, so that each is given once.
const REMEMBERED: usize = 256;

impl<F: Future> Session<F> {
    /// True if the program waits for an unfinished task.
    pub fn is_waiting(&self) -> bool {
        self.table.ends(EXAMINED).any(|entry| entry.future.is_awaited())
    }

    pub(super) fn on_diagnosis(&mut self, diagnosis: Diagnosis) {
        let Some(task) = TaskId::from_bytes(&diagnosis.task_id) else { return };
        let is_awaited = self.table.with_joined(task).any(|entry| entry.future.is_awaited());
        match (diagnosis.kind(), diagnosis.text) {
            (DiagnosisKind::Deadlock, problem) if is_awaited => {
                self.settle(task, Settled::Failed(Error::Deadlock { problem }));
            }
            (DiagnosisKind::Stalled, text) if is_awaited || self.is_waiting() => {
                self.warn_once(task, text)
            }
            (DiagnosisKind::CacheFull, text) => self.output.push_back(Effect::Warn(text)),
            (DiagnosisKind::ComputedAgain, text) => self.note_miss(text),
            (DiagnosisKind::Retried, retry) => {
                let futures = self.table.with_joined(task).map(|entry| entry.future.clone());
                self.output.extend(futures.map(|future| Effect::Retried(future, retry.clone())));
            }
            _ => {}
        }
    }

    fn warn_once(&mut self, task: TaskId, text: String) {
        let Session { table, warnings: given, output, .. } = self;
        given.retain(|(earlier, _)| table.with_joined(*earlier).next().is_some());
        let is_known = table.with_joined(task).next().is_some();
        if !is_known
            || given.len() >= REMEMBERED
            || given.iter().any(|(earlier, _)| *earlier == task)
        {
            return;
        }
        if given.iter().all(|(_, earlier)| *earlier != text) {
            output.push_back(Effect::Warn(text.clone()));
        }
        given.push_back((task, text));
    }
}
