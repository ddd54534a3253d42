//! Counts the tasks by function. That reads a copy of all of them, so nothing is counted while nobody asks.

use crate::clock::Clock;
use crate::platform::background::aside;
use crate::raft::Replica;
use hustings_core::MonotonicTime;
use hustings_core::proto::{FunctionCounts, SignalWait, SummarizeResponse};
use hustings_core::state::command::Outcome;
use hustings_core::state::journal_command::EntryState;
use hustings_core::task::id_bytes;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// An answer is used again for so many times as long as it took, so counting takes at most 1 % of a core.
const REUSED: u32 = 100;
/// Functions and waits in an answer.
const MAX_ROWS: usize = 200;

pub(crate) struct Summary {
    clock: Clock,
    /// The last answer, and until when it is used.
    last: tokio::sync::Mutex<(MonotonicTime, SummarizeResponse)>,
}

impl Summary {
    pub(crate) fn new() -> Self {
        Summary { clock: Clock::start(), last: Default::default() }
    }

    pub(super) async fn get(&self, state: &Replica) -> SummarizeResponse {
        let mut last = self.last.lock().await;
        let began = self.clock.now();
        if began >= last.0 {
            let answer = aside(|| count(state));
            *last = (began.after(self.clock.now().since(began) * REUSED), answer);
        }
        last.1.clone()
    }
}

fn count(state: &Replica) -> SummarizeResponse {
    let (live, done, journals) = {
        let state = state.lock();
        (state.live().clone(), state.retention().done().clone(), state.journals().all().clone())
    };
    let mut functions = BTreeMap::<&str, FunctionCounts>::new();
    let mut waits = BTreeMap::new();
    for task in live.values() {
        let name = task.spec.function.name.as_str();
        let counts = functions.entry(name).or_default();
        if !task.last_error.is_empty() {
            if counts.retrying == 0 {
                counts.last_error = task.last_error.clone();
                counts.retrying_task = id_bytes(task.spec.id.to_bytes());
            }
            counts.retrying += 1;
        }
        if task.holder.is_some() {
            counts.assigned += 1;
        } else if !task.is_suspended {
            counts.waiting += 1;
        } else {
            counts.suspended += 1;
            let Some(journal) = journals.get(&task.spec.journal()) else { continue };
            let unread = journal.unread_signals().back().map_or("", |signal| &signal.name);
            let open =
                || journal.open().filter(|it| matches!(it.state, EntryState::Waiting { .. }));
            for wait in open().take(if open().any(|it| it.name == unread) { 0 } else { MAX_ROWS }) {
                waits.entry((name, wait.name.as_str(), unread)).or_insert((0, task.spec.id)).0 += 1;
            }
        }
    }
    for task in done.values() {
        let counts = functions.entry(&task.function).or_default();
        match task.finished.outcome {
            Outcome::Value(_) => counts.succeeded += 1,
            Outcome::Cancelled => counts.cancelled += 1,
            _ => counts.failed += 1,
        }
    }
    let (mut functions, mut waits) = (Vec::from_iter(functions), Vec::from_iter(waits));
    functions.sort_by_key(|(_, it)| it.waiting + it.suspended + it.assigned == 0);
    waits.sort_by_key(|((.., unread), (tasks, _))| (unread.is_empty(), Reverse(*tasks)));
    let functions = functions
        .into_iter()
        .take(MAX_ROWS)
        .map(|(name, counts)| FunctionCounts { function_name: name.to_owned(), ..counts });
    let waits =
        waits.into_iter().take(MAX_ROWS).map(|((name, signal, unread), (tasks, id))| SignalWait {
            function_name: name.to_owned(),
            signal: signal.to_owned(),
            unread: unread.to_owned(),
            tasks,
            task_id: id_bytes(id.to_bytes()),
        });
    SummarizeResponse { functions: functions.collect(), waits: waits.collect() }
}
