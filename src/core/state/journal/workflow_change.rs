//! The change that an attempt of a workflow writes to the log.

use super::entry::{Entry, Key, keys_from_proto, keys_to_proto};
use crate::ids::TaskId;
use crate::messages::Progress;
use crate::proto as pb;
use crate::state::messages::Keep;
use crate::task::Declaration;
use bytes::Bytes;

/// `WorkflowChange` in `peer.proto` explains the fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WorkflowChange {
    pub begin: Option<Declaration>,
    pub seen: u32,
    /// At most one has a large value.
    pub entries: Vec<Entry>,
    pub awaited: Vec<Key>,
    pub is_busy: bool,
    pub before_cancel: bool,
    pub progress: Option<Progress>,
    pub difference: String,
    pub repeated: Vec<Key>,
    pub has_compensated: bool,
    pub unread: Vec<Key>,
    pub joined: Option<(Key, TaskId)>,
}

impl WorkflowChange {
    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        let note = self.progress.as_ref().map_or(0, |progress| progress.note.len());
        let entries: usize = self.entries.iter().map(Entry::size).sum();
        entries
            + (self.awaited.len() + self.repeated.len() + self.unread.len()) * 16
            + note
            + self.difference.len()
            + 64
    }

    /// True if the attempt only asks whether an awaited call is due.
    pub fn is_question(&self) -> bool {
        let fails =
            self.has_compensated || !self.repeated.is_empty() || !self.difference.is_empty();
        self.begin.is_none()
            && self.entries.is_empty()
            && self.progress.is_none()
            && !fails
            && self.unread.is_empty()
            && self.joined.is_none()
    }

    pub fn from_proto(change: pb::WorkflowChange, keep: Keep<'_>) -> Result<Self, String> {
        let entries = change.entries.into_iter().map(|entry| Entry::from_proto(entry, keep));
        Ok(WorkflowChange {
            begin: change.begin.map(Declaration::from_proto).transpose()?,
            seen: change.seen,
            entries: entries.collect::<Result<_, _>>()?,
            awaited: keys_from_proto(&change.awaited)?,
            is_busy: change.is_busy,
            before_cancel: change.before_cancel,
            progress: change.progress.map(Progress::from_proto),
            difference: change.difference,
            repeated: keys_from_proto(&change.repeated)?,
            has_compensated: change.has_compensated,
            unread: keys_from_proto(&change.unread)?,
            joined: keys_from_proto(&change.joined)?
                .first_chunk()
                .map(|[key, task]| (*key, TaskId(task.0))),
        })
    }

    pub fn to_proto(&self) -> pb::WorkflowChange {
        pb::WorkflowChange {
            begin: self.begin.as_ref().map(|own| own.to_proto(String::new(), Bytes::new())),
            seen: self.seen,
            entries: self.entries.iter().map(Entry::to_proto).collect(),
            awaited: keys_to_proto(&self.awaited),
            is_busy: self.is_busy,
            before_cancel: self.before_cancel,
            progress: self.progress.clone().map(Progress::into_proto),
            difference: self.difference.clone(),
            repeated: keys_to_proto(&self.repeated),
            has_compensated: self.has_compensated,
            unread: keys_to_proto(&self.unread),
            joined: self
                .joined
                .map_or_else(Bytes::new, |(key, task)| keys_to_proto(&[key, Key(task.0)])),
        }
    }
}
