//! Waits until the cluster has answered for all submitted tasks, and reports those that it did not accept.

use super::Client;
use super::handle::Handle;
use crate::platform::lock;
use hustings_core::client::{Event, stopped};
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

/// The callers that wait for answers, and the refusals that the next one reports.
#[derive(Default)]
pub(super) struct Flushes {
    /// Each waits for the tasks before a position. The positions ascend.
    waits: VecDeque<(u64, oneshot::Sender<()>)>,
    refused: VecDeque<Arc<Handle>>,
    /// Number of refused tasks that did not fit into `refused`.
    more: usize,
}

impl Flushes {
    /// Notifies when all tasks before the position are answered.
    fn wait(&mut self, before: u64) -> oneshot::Receiver<()> {
        self.waits.retain(|(_, done)| !done.is_closed());
        let (done, answered) = oneshot::channel();
        self.waits.push_back((before, done));
        answered
    }

    /// Ends the waits that are over. `oldest` returns the position of the oldest unanswered task.
    pub(super) fn wake(&mut self, oldest: impl Fn() -> Option<u64>) {
        while self.waits.front().is_some_and(|(before, _)| oldest().is_none_or(|at| at >= *before))
            && let Some((_, done)) = self.waits.pop_front()
        {
            let _ = done.send(());
        }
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

    /// Fails all waits, because no more answers will come.
    pub(super) fn abort(&mut self) {
        self.waits.clear();
    }
}

impl Client {
    /// Number of tasks that the cluster has neither accepted nor refused yet.
    pub fn unanswered(&self) -> usize {
        lock(&self.shared.state).session.unanswered().len()
    }

    /// Waits until the cluster has answered for all tasks submitted before this call. The error names tasks that were
    /// not accepted. It names refused tasks only once, and only if the script has not seen their error. With `last`, no
    /// more tasks can be submitted.
    pub async fn flush(&self, timeout: Duration, last: bool) -> Result<()> {
        if last {
            self.shared.handle(Event::Closing);
        }
        let before = self.await_answers(timeout).await?;
        let (open, refused, more) = {
            let state = &mut *lock(&self.shared.state);
            let open = state.session.unanswered().take_while(|(position, _)| *position < before);
            let open: Vec<TaskId> = open.map(|(_, id)| id).collect();
            let Flushes { refused, more, .. } = &mut state.flushes;
            (open, std::mem::take(refused), std::mem::take(more))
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
            let mut state = lock(&self.shared.state);
            let (before, open) = (state.session.next_position(), state.session.unanswered().len());
            (before, (open > 0).then(|| state.flushes.wait(before)))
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
            let expired = self.locked_out().map(|error| error.to_string());
            let why = expired.or_else(|| self.leaderless()).unwrap_or_else(|| self.trouble());
            let why = if why.is_empty() { why } else { format!("; {why}") };
            let (count, ids) = (open.len(), shown(open.iter().copied()));
            parts.push(format!("{count} tasks are not accepted after {timeout:?}: {ids}{why}"));
        }
        if let Some(first) = refused.first() {
            let why = first.refusal();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_with_the_last_answer_to_the_tasks_before_it() {
        let mut flushes = Flushes::default();
        let (mut first, mut second) = (flushes.wait(2), flushes.wait(3));
        flushes.wake(|| Some(1));
        assert!(first.try_recv().is_err() && second.try_recv().is_err());
        flushes.wake(|| Some(2));
        assert!(first.try_recv().is_ok() && second.try_recv().is_err());
        flushes.wake(|| None);
        assert!(second.try_recv().is_ok() && flushes.waits.is_empty());
    }

    #[test]
    fn waits_that_timed_out_do_not_accumulate() {
        let mut flushes = Flushes::default();
        (1..10).for_each(|before| drop(flushes.wait(before)));
        assert_eq!(flushes.waits.len(), 1);
    }
}
