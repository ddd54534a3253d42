//! Remembers the facts that outlast a recovery. The promises begin anew then, and are told these facts again, as far as
//! the continued log has them.

use super::{Fact, LogEntry, TaskFact};
use crate::recovery::Cut;
use hustings_core::ids::{FencingToken, LogIndex, TaskId};
use hustings_core::messages::Change;
use hustings_core::state::command::Batch;
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) enum Past {
    Fact(Fact),
    Entry { index: LogIndex, wall_ms: u64, batch: Batch, changes: Vec<Change> },
}

#[derive(Default)]
pub(super) struct Replay {
    pub(super) past: Vec<(Duration, Past)>,
    /// The last entry that was written before the last recovery, and the greatest token until then.
    recovered: Option<(LogIndex, FencingToken)>,
    greatest: FencingToken,
    /// Tasks that a recovery took from the log, unless they have entered it again.
    lost: BTreeSet<TaskId>,
    /// Tasks whose outcome a client knows, and a recovery took from the log.
    retold: BTreeSet<TaskId>,
}

impl Replay {
    /// Remembers `fact` if it may outlast a recovery. Returns false if the promises must not see it.
    pub(super) fn note(&mut self, at: Duration, fact: &Fact) -> bool {
        let is_kept = match fact {
            Fact::Grouped { index, .. } => {
                // The new cluster's first group follows from no earlier one.
                return self.recovered.is_none_or(|(last, _)| *index > last + 1);
            }
            Fact::Task(TaskFact::Denied { task }) => {
                return !self.lost.contains(task) && !self.retold.contains(task);
            }
            Fact::Task(TaskFact::Entered { task, .. }) => {
                self.lost.remove(task);
                true
            }
            Fact::Task(TaskFact::Assigned { token, .. }) => {
                self.greatest = self.greatest.max(*token);
                true
            }
            Fact::Task(
                TaskFact::Narrowed { .. }
                | TaskFact::Finished { .. }
                | TaskFact::Told { .. }
                | TaskFact::Waits { .. }
                | TaskFact::CancelAsked { .. },
            )
            | Fact::Applied { .. }
            | Fact::Acknowledged { .. }
            | Fact::Held(_) => true,
            _ => false,
        };
        if is_kept {
            self.past.push((at, Past::Fact(fact.clone())));
        }
        true
    }

    pub(super) fn read(&mut self, at: Duration, entry: &LogEntry<'_>) {
        let (batch, changes) = (entry.batch.clone(), entry.changes.to_vec());
        let LogEntry { index, wall_ms, .. } = *entry;
        self.past.push((at, Past::Entry { index, wall_ms, batch, changes }));
    }

    /// G8: the tokens of a recovered cluster are greater than all that were given before.
    pub(super) fn check_token(&self, fact: &Fact) -> Option<String> {
        let Fact::Task(TaskFact::Assigned { index, task, token, .. }) = fact else { return None };
        let (last, greatest) = self.recovered?;
        (*index > last && *token <= greatest).then(|| {
            format!("{task} gets the token {} after a recovery, and {} before", token.0, greatest.0)
        })
    }

    /// Forgets what `cut` takes from the log. Returns the tasks that this concerns.
    pub(super) fn cut(&mut self, cut: &Cut) -> BTreeSet<TaskId> {
        self.recovered = Some((cut.last, self.greatest));
        let (mut touched, mut unfinished) = (BTreeSet::new(), BTreeSet::new());
        self.past.retain(|(_, past)| match past {
            Past::Entry { index, .. }
            | Past::Fact(Fact::Applied { index, .. } | Fact::Acknowledged { index, .. }) => {
                // A cluster that is founded anew has another entry 0.
                cut.common > 0 && *index <= cut.common
            }
            Past::Fact(Fact::Task(
                fact @ (TaskFact::Entered { index, task, .. }
                | TaskFact::Assigned { index, task, .. }
                | TaskFact::Narrowed { index, task, .. }
                | TaskFact::Finished { index, task, .. }),
            )) if *index > cut.common => {
                match fact {
                    TaskFact::Entered { .. } => self.lost.insert(*task),
                    TaskFact::Finished { .. } => unfinished.insert(*task),
                    _ => false,
                };
                touched.insert(*task);
                false
            }
            Past::Fact(Fact::Task(TaskFact::Told { task, .. })) if unfinished.contains(task) => {
                self.retold.insert(*task);
                false
            }
            Past::Fact(_) => true,
        });
        // The id of a lost task is free again, also for a task with other inputs.
        self.past.retain(|(_, past)| match past {
            Past::Fact(Fact::Task(TaskFact::Waits { task, .. })) => !self.lost.contains(task),
            _ => true,
        });
        touched
    }
}
