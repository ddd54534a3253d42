//! Collects what clients and nodes observe about tasks, for the checker, and which accepted tasks have no outcome yet.

use crate::total_queue::{Kind, Row, Verdict, judge};
use crate::work::attempt_of;
use hustings_core::ids::{FencingToken, LogIndex, TaskId};
use hustings_core::state::command::TaskSpec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Rows that one run keeps. With more, its history is incomplete.
pub const MAX_ROWS: usize = 8_000_000;

pub type TaskRow = Row<TaskId, Arc<str>>;

#[derive(Debug, Default)]
pub struct Diary {
    rows: Vec<TaskRow>,
    dropped: u64,
    /// Accepted tasks of which no client has received an outcome.
    open: BTreeSet<TaskId>,
    told: BTreeSet<TaskId>,
    /// The last entry that each node has reported. A node that restarts reports its entries again.
    committed: BTreeMap<Arc<str>, LogIndex>,
    /// Tasks of which a recovery took something from the log. The checker does not judge them.
    excused: BTreeSet<TaskId>,
    specs: BTreeMap<TaskId, Arc<TaskSpec>>,
    /// The digests of cached calls, and the attempts that began for each digest.
    digests: BTreeMap<TaskId, u128>,
    computed: BTreeSet<(u128, u64)>,
}

impl Diary {
    fn push(&mut self, row: TaskRow) {
        if self.rows.len() < MAX_ROWS {
            self.rows.push(row);
        } else {
            self.dropped += 1;
        }
    }

    pub(crate) fn node_saw(
        &mut self,
        at: Duration,
        kind: Kind,
        task: TaskId,
        who: &Arc<str>,
        token: Option<FencingToken>,
    ) {
        let (at_us, who) = (at.as_micros() as u64, who.clone());
        let token = token.map_or(0, |token| token.0);
        if kind == Kind::Started {
            self.computed.extend(self.digests.get(&task).map(|digest| (*digest, token)));
        }
        self.push(Row { at_us, kind, task, who, client: false, token, outcome: String::new() });
    }

    pub(crate) fn client_saw(&mut self, at: Duration, kind: Kind, task: TaskId, who: &Arc<str>) {
        if kind == Kind::Accepted && !self.told.contains(&task) {
            self.open.insert(task);
        }
        self.schedule_saw(at, kind, task, who);
    }

    /// Like `client_saw`, for tasks whose outcome no client waits for.
    pub(crate) fn schedule_saw(&mut self, at: Duration, kind: Kind, task: TaskId, who: &Arc<str>) {
        let (at_us, who) = (at.as_micros() as u64, who.clone());
        self.push(Row { at_us, kind, task, who, client: true, token: 0, outcome: String::new() });
    }

    /// The task may end with the outcome of any attempt of a call with this digest.
    pub(crate) fn note_cached_call(&mut self, task: TaskId, digest: u128) {
        self.digests.insert(task, digest);
    }

    /// A client received an outcome, or a node committed one.
    pub fn outcome(
        &mut self,
        at: Duration,
        task: TaskId,
        who: &Arc<str>,
        client: bool,
        word: &str,
    ) {
        if client {
            self.open.remove(&task);
            self.told.insert(task);
        }
        let (at_us, who, outcome) = (at.as_micros() as u64, who.clone(), word.to_owned());
        let token = attempt_of(word).map_or(0, |token| token.0);
        let is_shared = |digest: &u128| self.computed.contains(&(*digest, token));
        let token = if self.digests.get(&task).is_some_and(is_shared) { 0 } else { token };
        self.push(Row { at_us, kind: Kind::Outcome, task, who, client, token, outcome });
    }

    /// A node starts to report the changes of the entry at `index`. Returns false if it has reported them before.
    pub(crate) fn begin_entry(&mut self, who: &Arc<str>, index: LogIndex) -> bool {
        let last = self.committed.entry(who.clone()).or_default();
        let news = index > *last;
        *last = index.max(*last);
        news
    }

    /// A recovery took the entries after `common` from the log, which concerned `tasks`.
    pub(crate) fn rewind(&mut self, common: LogIndex, mut tasks: BTreeSet<TaskId>) {
        self.committed.values_mut().for_each(|last| *last = common.min(*last));
        self.excused.append(&mut tasks);
    }

    /// A client was told that the cluster does not know its accepted task. That settles it if a recovery lost it.
    pub(crate) fn client_lost(&mut self, task: TaskId) {
        if self.excused.contains(&task) {
            self.open.remove(&task);
        }
    }

    /// The task that was first submitted under this id. Used by a planted bug.
    pub fn first(&mut self, spec: &Arc<TaskSpec>) -> Arc<TaskSpec> {
        self.specs.entry(spec.id).or_insert_with(|| spec.clone()).clone()
    }

    /// Accepted tasks of which no client has received an outcome.
    pub fn open(&self) -> &BTreeSet<TaskId> {
        &self.open
    }

    /// Runs the checker. `drained`: every accepted task had time to finish.
    pub fn judge(&self, drained: bool) -> Verdict {
        let is_whole = drained && self.dropped == 0;
        judge(self.rows.iter().filter(|row| !self.excused.contains(&row.task)), is_whole)
    }

    pub(crate) fn take_rows(&mut self) -> Vec<TaskRow> {
        std::mem::take(&mut self.rows)
    }
}
