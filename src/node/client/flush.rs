//! Waits until the cluster has answered for all submitted tasks, and reports those that it did not accept.

use super::Client;
use super::handle::{Handle, Settled};
use super::table::{Stage, Table};
use crate::platform::lock;
use hustings_core::error::{Error, Result};
use hustings_core::ids::TaskId;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Maximum number of refused tasks to remember until the next flush.
const MAX_REFUSED: usize = 10_000;
/// Maximum number of ids in an error's text; the error itself contains all of them.
const SHOWN: usize = 5;

/// Counts unanswered tasks and wakes the callers that wait for answers.
#[derive(Default)]
pub(super) struct Answers {
    /// Number of tasks for which it is unknown whether a majority has stored them.
    open: usize,
    waits: Vec<Wait>,
    refused: VecDeque<Arc<Handle>>,
    /// Number of refused tasks that did not fit into `refused`.
    more: usize,
}

/// A caller that waits for the answers to all tasks with an `order` below `before`.
struct Wait {
    before: u64,
    left: usize,
    done: oneshot::Sender<()>,
}

impl Answers {
    /// Adds `count` submitted tasks.
    pub(crate) fn expect(&mut self, count: usize) {
        self.open += count;
    }

    /// The task with this `order` was answered, or its answer is not needed any more.
    pub(crate) fn note(&mut self, order: u64) {
        self.open = self.open.saturating_sub(1);
        let mut at = 0;
        while let Some(wait) = self.waits.get_mut(at) {
            wait.left = wait.left.saturating_sub(usize::from(order < wait.before));
            if wait.left > 0 && !wait.done.is_closed() {
                at += 1;
                continue;
            }
            let _ = self.waits.swap_remove(at).done.send(());
        }
    }

    /// Notifies when all tasks with an `order` below `before` are answered; `None` if they are.
    fn wait(&mut self, before: u64) -> Option<oneshot::Receiver<()>> {
        let (done, answered) = oneshot::channel();
        let wait = Wait { before, left: self.open, done };
        (self.open > 0).then(|| {
            self.waits.push(wait);
            answered
        })
    }

    /// Remembers a refused task for the next flush.
    pub(crate) fn refuse(&mut self, handle: Arc<Handle>) {
        if self.refused.len() >= MAX_REFUSED {
            self.refused.retain(|handle| !handle.is_known());
        }
        if self.refused.len() >= MAX_REFUSED {
            self.refused.pop_front();
            self.more += 1;
        }
        self.refused.push_back(handle);
    }

    /// Ends all waits, because no more answers will come.
    pub(crate) fn end(&mut self) {
        self.open = 0;
        self.waits.clear();
    }
}

impl Table {
    /// Unanswered tasks with an `order` below `before`, oldest first.
    fn unanswered_before(&self, before: u64) -> Vec<TaskId> {
        let open = self.entries.iter().filter(|(_, e)| e.stage != Stage::Accepted);
        let mut open: Vec<_> = open.map(|(id, e)| (e.order, *id)).collect();
        open.retain(|(order, _)| *order < before);
        open.sort_unstable();
        open.into_iter().map(|(_, id)| id).collect()
    }
}

impl Client {
    /// Number of tasks that the cluster has neither accepted nor refused yet.
    pub fn unanswered(&self) -> usize {
        lock(&self.shared.table).answers.open
    }

    /// Waits until the cluster has answered for all tasks submitted before this call. The error names tasks that were
    /// not accepted. It names refused tasks only once, and only if the script has not seen their error. With `last`, no
    /// more tasks can be submitted.
    pub async fn flush(&self, timeout: Duration, last: bool) -> Result<()> {
        if last {
            let mut table = lock(&self.shared.table);
            table.closed.get_or_insert(stopped());
            table.wake_waiting(&self.shared.room);
        }
        let before = self.await_answers(timeout).await?;
        let (open, refused, more) = {
            let mut table = lock(&self.shared.table);
            let open = table.unanswered_before(before);
            let answers = &mut table.answers;
            (open, std::mem::take(&mut answers.refused), std::mem::take(&mut answers.more))
        };
        let mut unheard = Vec::new();
        for handle in refused {
            // The handle is settled shortly after the table has removed the task.
            self.answered(&handle).await?;
            if !handle.is_known() {
                unheard.push(handle);
            }
        }
        if open.is_empty() && unheard.is_empty() && more == 0 {
            return Ok(());
        }
        let problem = self.problem(timeout, &open, &unheard, more);
        let tasks = open.into_iter().chain(unheard.iter().map(|handle| handle.id()));
        Err(Error::Unaccepted { tasks: tasks.map(|id| id.to_string()).collect(), problem })
    }

    /// Waits at most `timeout` until the cluster has accepted or refused all tasks that were submitted so far. Returns
    /// the number of the next task.
    pub async fn await_answers(&self, timeout: Duration) -> Result<u64> {
        let (before, answered) = {
            let mut table = lock(&self.shared.table);
            let before = table.next_order();
            (before, table.answers.wait(before))
        };
        // Also sends tasks that waited to share a message.
        self.shared.tasks_ready.notify_one();
        if let Some(answered) = answered
            && let Ok(Err(_)) = tokio::time::timeout(timeout, answered).await
        {
            return Err(stopped());
        }
        Ok(before)
    }

    /// Waits until the cluster has accepted or refused the task.
    pub async fn answered(&self, handle: &Handle) -> Result<()> {
        let (done, answered) = oneshot::channel();
        handle.on_answered(move || {
            let _ = done.send(());
        })?;
        answered.await.map_err(|_| stopped())
    }

    fn problem(
        &self,
        timeout: Duration,
        open: &[TaskId],
        refused: &[Arc<Handle>],
        more: usize,
    ) -> String {
        let mut parts = Vec::new();
        if !open.is_empty() {
            let why = self.leaderless().unwrap_or_else(|| self.trouble());
            let why = if why.is_empty() { why } else { format!("; {why}") };
            let (count, ids) = (open.len(), shown(open.iter().copied()));
            parts.push(format!("{count} tasks are not accepted after {timeout:?}: {ids}{why}"));
        }
        if let Some(first) = refused.first() {
            let why = match first.settled() {
                Some(Settled::Refused { message, .. }) => message.clone(),
                Some(Settled::Failed(error)) => error.to_string(),
                _ => String::new(),
            };
            let (count, ids) =
                (refused.len() + more, shown(refused.iter().map(|handle| handle.id())));
            parts.push(format!("{count} tasks were refused: {ids}; the first one: {why}"));
        }
        parts.join("; ")
    }
}

fn shown(ids: impl ExactSizeIterator<Item = TaskId>) -> String {
    let rest = ids.len().saturating_sub(SHOWN);
    let mut text: Vec<String> = ids.take(SHOWN).map(|id| id.to_string()).collect();
    if rest > 0 {
        text.push(format!("and {rest} more"));
    }
    text.join(", ")
}

fn stopped() -> Error {
    Error::Stopped { what: "client".into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_waits_hears_of_the_last_answer_to_what_was_there_before() {
        let mut answers = Answers::default();
        assert!(answers.wait(0).is_none(), "nothing was submitted");
        answers.expect(2);
        let mut first = answers.wait(2).unwrap();
        answers.expect(1);
        let mut second = answers.wait(3).unwrap();
        // Answers to later tasks do not count for earlier waits.
        answers.note(2);
        answers.note(0);
        assert!(first.try_recv().is_err() && second.try_recv().is_err());
        answers.note(1);
        assert!(first.try_recv().is_ok() && second.try_recv().is_ok());
        assert!(answers.waits.is_empty() && answers.wait(3).is_none());
    }

    #[test]
    fn who_gave_up_waiting_is_forgotten() {
        let mut answers = Answers::default();
        answers.expect(2);
        drop(answers.wait(2));
        answers.note(0);
        assert!(answers.waits.is_empty());
    }
}
