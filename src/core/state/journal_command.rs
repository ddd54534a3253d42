//! The commands that change a journal, and the entries, signals and blame that they carry. `journal/mod.rs` defines
//! these terms.

use crate::ids::{BlobRef, FencingToken, TaskId};
use crate::proto as pb;
use crate::task::{Declaration, Payload, Progress, id_bytes};
use bytes::Bytes;

/// The end of a wait without a timeout.
pub const NEVER_MS: u64 = u64::MAX;

/// Identifies a call in its journal. The runner derives it from the function and its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(pub u128);

impl Key {
    /// Below feature level 4 the key of a step is its number.
    pub fn is_number(self) -> bool {
        self.0 <= u32::MAX.into()
    }

    pub fn from_bytes(bytes: &[u8]) -> Result<Self, String> {
        let key = bytes.try_into().map(u128::from_be_bytes);
        key.map(Key).map_err(|_| format!("key: {} bytes; it must be 16", bytes.len()))
    }

    pub fn to_bytes(self) -> Bytes {
        id_bytes(self.0.to_be_bytes())
    }
}

/// A step, a sleep or a wait for a signal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub key: Key,
    /// The name of the function or signal.
    pub name: String,
    /// Where in its task the call was made. Only runners interpret it.
    pub position: u64,
    /// Entries are numbered in the order in which they ended, so that concurrent calls end in that order again.
    pub order: u32,
    /// The task cancelled the call this long after its attempt began; 0: it did not.
    pub cancelled_ms: u64,
    pub state: EntryState,
    /// Describes the call of a workflow. Only runners interpret it.
    pub call: Bytes,
    /// When the call of a workflow was first and last written; 0: unknown.
    pub began_ms: u64,
    pub changed_ms: u64,
    /// Those of the signal that the wait of a workflow has taken.
    pub code_versions: Box<[u64]>,
}

/// Times are those of the log's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryState {
    Returned(Payload),
    /// The payload describes an exception that the task caught before it went on.
    Raised(Payload),
    Sleeping {
        until_ms: u64,
    },
    Waiting {
        until_ms: u64,
    },
    /// The time of the sleep or wait is over.
    Elapsed,
    Signalled(Payload),
    /// The call was cancelled before it had a result.
    Cancelled,
    /// A step of a workflow has begun.
    Running,
    /// The child of a workflow. It becomes `Elapsed` when the workflow learns of its end.
    Child,
}

impl EntryState {
    pub fn value(&self) -> Option<&Payload> {
        use EntryState as E;
        match self {
            E::Returned(value) | E::Raised(value) | E::Signalled(value) => Some(value),
            E::Sleeping { .. }
            | E::Waiting { .. }
            | E::Elapsed
            | E::Cancelled
            | E::Running
            | E::Child => None,
        }
    }

    /// The end of a sleep or wait that is open.
    pub fn until_ms(&self) -> Option<u64> {
        match self {
            EntryState::Sleeping { until_ms } | EntryState::Waiting { until_ms } => Some(*until_ms),
            _ => None,
        }
    }

    pub fn is_step(&self) -> bool {
        matches!(self, EntryState::Returned(_) | EntryState::Raised(_))
    }
}

record! {
    Entry = pb::StepResult {
        name, position, order, cancelled_ms, began_ms, changed_ms, code_versions
    }
    write(it) {
        number: if it.key.is_number() { it.key.0 as u32 } else { 0 },
        key: if it.key.is_number() { Bytes::new() } else { it.key.write() },
        value: it.state.value().map(Payload::to_proto),
        raised: matches!(it.state, EntryState::Raised(_)),
        state: match it.state {
            EntryState::Returned(_) | EntryState::Raised(_) => pb::EntryState::Unspecified,
            EntryState::Sleeping { .. } => pb::EntryState::Sleeping,
            EntryState::Waiting { .. } => pb::EntryState::Waiting,
            EntryState::Elapsed => pb::EntryState::Elapsed,
            EntryState::Signalled(_) => pb::EntryState::Signalled,
            EntryState::Cancelled => pb::EntryState::Cancelled,
            EntryState::Running => pb::EntryState::Running,
            EntryState::Child => pb::EntryState::Child,
        } as i32,
        call: it.call.clone(),
        until_ms: it.state.until_ms().filter(|until_ms| *until_ms != NEVER_MS);
        ..Default::default()
    }
    read(it, keep) {
        key: if it.key.is_empty() { Key(it.number.into()) } else { Key::from_bytes(&it.key)? },
        call: Bytes::copy_from_slice(&it.call),
        state: {
            let until_ms = it.until_ms.unwrap_or(NEVER_MS);
            let value = || Ok(read!(value, it.value, keep));
            match it.state.try_into().map_err(|_| "step.state: it is of a later version")? {
                pb::EntryState::Unspecified if it.raised => EntryState::Raised(value()?),
                pb::EntryState::Unspecified => EntryState::Returned(value()?),
                pb::EntryState::Sleeping => EntryState::Sleeping { until_ms },
                pb::EntryState::Waiting => EntryState::Waiting { until_ms },
                pb::EntryState::Elapsed => EntryState::Elapsed,
                pb::EntryState::Signalled => EntryState::Signalled(value()?),
                pb::EntryState::Cancelled => EntryState::Cancelled,
                pb::EntryState::Running => EntryState::Running,
                pb::EntryState::Child => EntryState::Child,
            }
        }
    }
}

impl Entry {
    /// An entry as its attempt proposes it.
    pub fn new(key: Key, name: &str, state: EntryState) -> Self {
        Entry {
            key,
            name: name.to_owned(),
            position: 0,
            order: 0,
            cancelled_ms: 0,
            state,
            call: Bytes::new(),
            began_ms: 0,
            changed_ms: 0,
            code_versions: Box::default(),
        }
    }

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        self.name.len()
            + self.call.len()
            + self.state.value().map_or(0, |value| value.body.len())
            + 128
    }

    pub fn blob(&self) -> Option<BlobRef> {
        self.state.value()?.blob
    }
}

/// A value for a task's `wait_for`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signal {
    /// Chosen by the sender. A signal that is sent again counts once.
    pub id: Key,
    pub name: String,
    pub value: Payload,
    /// When it was stored; 0 below feature level 10.
    pub at_ms: u64,
    /// The sender may repeat the id much later.
    pub has_own_id: bool,
    /// The versions of the code under which it was accepted. Only they can show that its sender has made a mistake.
    pub code_versions: Box<[u64]>,
}

record! { Signal = pb::Signal { signal_id as id, name, value, at_ms, has_own_id, code_versions } }

impl Signal {
    pub fn new(id: Key, name: &str, value: Payload) -> Self {
        let (name, code_versions) = (name.to_owned(), Box::default());
        Signal { id, name, value, at_ms: 0, has_own_id: false, code_versions }
    }

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        self.name.len() + self.value.body.len() + 128
    }
}

/// Says which exceptions ended an attempt. It takes effect with the attempt's failure, so a crash in between leaves the
/// journal as it was.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Blame {
    pub entries: Vec<Key>,
    /// Failed children that the task went on without. They do not run again.
    pub caught_children: Vec<TaskId>,
    pub blamed_children: Vec<TaskId>,
}

record! { Blame = pb::Blame { entries, caught_children, blamed_children } }
convert!(Key = Bytes, |it| it.to_bytes(), |it, _| Key::from_bytes(&it));
convert!(Vec<Key> = Bytes, |it| keys_to_proto(it), |it, _| keys_from_proto(&it));

impl Blame {
    pub fn size(&self) -> usize {
        (self.entries.len() + self.caught_children.len() + self.blamed_children.len()) * 16
    }
}

pub(super) fn keys_from_proto<C: FromIterator<Key>>(bytes: &[u8]) -> Result<C, String> {
    bytes.chunks(16).map(Key::from_bytes).collect()
}

pub(super) fn keys_to_proto<'k>(keys: impl IntoIterator<Item = &'k Key>) -> Bytes {
    keys.into_iter().flat_map(|key| key.0.to_be_bytes()).collect()
}

/// A change of a journal that the log holds. Those with a token are ignored unless that attempt is live.
#[derive(Clone, Debug, PartialEq)]
pub enum JournalChange {
    Store(FencingToken, Entry),
    Blame(FencingToken, Blame),
    Signal(Signal),
    Workflow(FencingToken, WorkflowChange),
}

impl JournalChange {
    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        match self {
            JournalChange::Store(_, entry) => entry.size(),
            JournalChange::Blame(_, blame) => blame.size(),
            JournalChange::Signal(signal) => signal.size(),
            JournalChange::Workflow(_, change) => change.size(),
        }
    }

    pub fn blob(&self) -> Option<BlobRef> {
        match self {
            JournalChange::Store(_, entry) => entry.blob(),
            JournalChange::Blame(..) => None,
            JournalChange::Signal(signal) => signal.value.blob,
            JournalChange::Workflow(_, change) => change.entries.iter().find_map(Entry::blob),
        }
    }
}

/// What an attempt of a workflow writes. `WorkflowChange` in `peer.proto` explains the fields.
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
