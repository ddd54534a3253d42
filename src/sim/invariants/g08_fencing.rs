//! G8: only a live attempt can give a task its outcome.

use super::{Fact, Promise, TaskFact};
use crate::work::attempt_of;
use hustings_core::ids::{FencingToken, LogIndex, TaskId};
use std::collections::BTreeMap;
use std::time::Duration;

/// The live attempts of one task.
#[derive(Clone, Copy, Debug, Default)]
struct Tokens {
    holder: Option<FencingToken>,
    copy: Option<FencingToken>,
}

/// The live attempts of each task after each entry.
#[derive(Default)]
pub(crate) struct Fencing {
    live: BTreeMap<TaskId, BTreeMap<LogIndex, Tokens>>,
}

impl Fencing {
    /// Notes the live attempts after an entry. Every node reports each entry, so a repeated report must change nothing.
    fn note(&mut self, task: TaskId, index: LogIndex, change: impl FnOnce(Tokens) -> Tokens) {
        let entries = self.live.entry(task).or_default();
        let before = entries.range(..=index).next_back().map(|(_, live)| *live);
        entries.insert(index, change(before.unwrap_or_default()));
    }
}

impl Promise for Fencing {
    fn look(&mut self, _: Duration, fact: &Fact) -> Option<String> {
        let Fact::Task(fact) = fact else { return None };
        match fact {
            TaskFact::Assigned { index, task, token, copy } => {
                let token = Some(*token);
                self.note(*task, *index, |live| match copy {
                    true => Tokens { copy: token, ..live },
                    // The attempt may be stolen before it starts, while its copy still runs.
                    false => Tokens { holder: token, ..live },
                });
                None
            }
            TaskFact::Narrowed { index, task, token } => {
                self.note(*task, *index, |live| match live.holder == Some(*token) {
                    true => Tokens { holder: live.copy, copy: None },
                    false => Tokens { copy: None, ..live },
                });
                None
            }
            TaskFact::Finished { index, task, outcome, .. } => {
                let from = attempt_of(outcome)?;
                let (_, live) = self.live.get(task)?.range(..index).next_back()?;
                (![live.holder, live.copy].contains(&Some(from)))
                    .then(|| format!("{task} ends by attempt {}, and live were {live:?}", from.0))
            }
            _ => None,
        }
    }
}
