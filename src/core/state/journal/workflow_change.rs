//! The change that an attempt of a workflow writes to the log.

use super::entry::{Entry, Key, keys_from_proto, keys_to_proto};
use crate::ids::TaskId;
use crate::messages::Progress;
use crate::proto as pb;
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
    pub handler_calls: Vec<Key>,
    pub unread: Vec<Key>,
    pub joined: Option<(Key, TaskId)>,
}

record! {
    WorkflowChange = pb::WorkflowChange {
        seen, entries, awaited, is_busy, before_cancel, progress, difference, repeated,
        has_compensated, handler_calls, unread
    }
    write(it) {
        begin: it.begin.as_ref().map(|own| own.to_proto(String::new(), Bytes::new())),
        joined: it.joined.map_or_else(Bytes::new, |(key, task)| keys_to_proto(&[key, Key(task.0)]))
    }
    read(it, keep) {
        begin: it.begin.map(Declaration::from_proto).transpose()?,
        joined: keys_from_proto::<Vec<_>>(&it.joined)?
            .first_chunk().map(|[key, task]| (*key, TaskId(task.0)))
    }
}
convert!(Progress = pb::Progress, |it| it.clone().into_proto(), |it, _| Ok(Self::from_proto(it)));

impl WorkflowChange {
    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        let note = self.progress.as_ref().map_or(0, |progress| progress.note.len());
        let entries: usize = self.entries.iter().map(Entry::size).sum();
        entries
            + (self.awaited.len()
                + self.repeated.len()
                + self.handler_calls.len()
                + self.unread.len())
                * 16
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
}
