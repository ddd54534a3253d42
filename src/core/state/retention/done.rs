//! The record of a finished task.

use super::OWN_TIME;
use crate::ids::{BlobRef, FencingToken, SessionId, TaskId};
use crate::messages::Finished;
use crate::state::history::TaskHistory;
use crate::state::journal::OwnSignalIds;
use crate::state::messages::{ids_from_proto, ids_to_proto};
use crate::task::{Client, Interner, Outcome, TextId};
use crate::values::table::Use;
use bytes::Bytes;
use std::borrow::Cow;
use std::sync::Arc;

/// How a task ended, without its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Succeeded,
    Failed,
    Cancelled,
}

choice! { End = pb::End { Succeeded, Failed, Cancelled } }

impl End {
    pub fn of(outcome: &Outcome) -> Self {
        match outcome {
            Outcome::Value(_) => End::Succeeded,
            Outcome::Cancelled => End::Cancelled,
            _ => End::Failed,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Done {
    pub finished: Arc<Finished>,
    /// Shared with neighbouring outcomes of the same function.
    pub function: Arc<str>,
    /// The client session that submitted the task.
    pub session: SessionId,
    /// `None`: its session; see [`Done::client_name`].
    pub client: Option<Arc<Client>>,
    /// `None` without a limit, and below feature level 19.
    pub limit_key: Option<Arc<str>>,
    pub text_id: Option<TextId>,
    /// The attempt that was live at the end; 0: the task was queued.
    pub token: FencingToken,
    /// Number of that attempt, from 1; the last one if the task was queued.
    pub attempt: u32,
    /// The attempts that never began.
    pub unstarted: u32,
    /// The last attempt whose report was applied. The same report may arrive again.
    pub reported: FencingToken,
    /// By the clock of the log.
    pub finished_ms: u64,
    /// What happened before the outcome.
    pub story: TaskHistory,
    pub(super) joined: Box<[TaskId]>,
    pub(in crate::state) fingerprint: u64,
    pub(super) acknowledged: bool,
    /// A client has read the result, and that did not acknowledge it.
    pub(super) has_reader: bool,
    pub(super) undelivered: bool,
    /// How long the outcome is kept, even if it was received; 0: as the rules say.
    pub(super) keep_ms: u64,
    /// See [`super::reservations`].
    pub(super) is_reserved: bool,
    /// Its usual time is over, and only the reservation keeps it.
    pub(super) is_extended: bool,
    /// Its client cannot use its large result any more.
    pub(super) is_dropped: bool,
    pub(in crate::state) code_version: u32,
    pub(in crate::state) own_signal_ids: OwnSignalIds,
}

/// How much a large result is needed; the least comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Dropped,
    Extended,
    Read,
    Unread,
}

record! {
    Done = pb::FinishedTask {
        outcome as finished, function_name as function, session_id as session, token, attempt,
        reported, finished_ms, history as story, joined, fingerprint, acknowledged, undelivered,
        keep_ms, is_reserved, is_extended, is_dropped, code_version, client, limit_key, unstarted,
        own_signal_ids, text_id, has_reader
    }
}
convert!(Box<[TaskId]> = Bytes, |it| ids_to_proto(it), |it, _| Ok(ids_from_proto(&it)?.into()));
convert!(Option<Arc<str>> = String, |it| it.as_deref().unwrap_or("").to_owned(), |it, _| {
    Ok((!it.is_empty()).then(|| it.into()))
});

impl Done {
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.acknowledged
    }

    /// True if it is kept until its client has received it.
    pub(crate) fn awaits_receipt(&self) -> bool {
        self.is_reserved || self.is_extended
    }

    /// True for a result that is kept for a client, or by `keep_ms`, and that no client has read.
    pub(crate) fn is_unread(&self) -> bool {
        !(self.acknowledged || self.has_reader)
            && (self.is_reserved || self.keep_ms > 0)
            && matches!(self.finished.outcome, Outcome::Value(_))
    }

    /// True if `session` may defer the download: the result stays however long that client is silent.
    pub(crate) fn may_wait_for(&self, session: SessionId) -> bool {
        self.session == session && self.keep_ms == 0
    }

    pub fn client_name(&self) -> Cow<'_, str> {
        Client::shown(self.client.as_deref(), self.session)
    }

    /// Shares the names of a record that was just decoded with those of other tasks.
    pub(in crate::state) fn intern(&mut self, interner: &mut Interner) {
        interner.intern_names(self.client.as_mut(), self.limit_key.as_mut());
    }

    /// Sort key for forgetting. Outcomes without `keep_ms` come first, by the time of the outcome. The others follow,
    /// by the end of their own time.
    pub(super) fn place(&self) -> u64 {
        match self.keep_ms {
            0 => self.finished_ms,
            keep_ms => OWN_TIME + self.finished_ms.saturating_add(keep_ms),
        }
    }

    /// Sort key for evicting large results.
    pub(super) fn large_place(&self) -> (Need, u64, TaskId) {
        let need = match self {
            Done { is_dropped: true, .. } => Need::Dropped,
            Done { is_extended: true, .. } => Need::Extended,
            Done { acknowledged: true, .. } => Need::Read,
            Done { .. } => Need::Unread,
        };
        (need, self.place(), self.finished.task)
    }

    /// The large result, if there is one, and the kind of this reference to it.
    pub(in crate::state) fn blob(&self) -> Option<(BlobRef, Use)> {
        let Outcome::Value(value) = &self.finished.outcome else { return None };
        let kind = match (self.undelivered, self.acknowledged || self.is_extended) {
            (true, _) => Use::Transit,
            (false, false) => Use::Unread,
            (false, true) => Use::Spare,
        };
        Some((value.blob?, kind))
    }

    /// Bytes besides the outcome.
    pub(in crate::state) fn story_bytes(&self) -> u64 {
        (self.story.steps.len() * 32 + (self.joined.len() + self.own_signal_ids.count()) * 16 + 128)
            as u64
    }
}
