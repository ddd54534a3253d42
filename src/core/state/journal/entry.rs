//! The parts of a journal that attempts and clients write: entries, signals and blame.

use super::workflow_change::WorkflowChange;
use crate::feature::Feature;
use crate::ids::{BlobRef, FencingToken, TaskId};
use crate::proto as pb;
use crate::state::messages::{Keep, ids_from_proto, ids_to_proto};
use crate::task::{Payload, id_bytes};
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

    pub fn from_proto(entry: pb::StepResult, keep: Keep<'_>) -> Result<Self, String> {
        let state = pb::EntryState::try_from(entry.state);
        let state = state.map_err(|_| "step.state: it is of a later version")?;
        let value = || payload(entry.value, keep);
        let until_ms = entry.until_ms.unwrap_or(NEVER_MS);
        let state = match state {
            pb::EntryState::Unspecified if entry.raised => EntryState::Raised(value()?),
            pb::EntryState::Unspecified => EntryState::Returned(value()?),
            pb::EntryState::Sleeping => EntryState::Sleeping { until_ms },
            pb::EntryState::Waiting => EntryState::Waiting { until_ms },
            pb::EntryState::Elapsed => EntryState::Elapsed,
            pb::EntryState::Signalled => EntryState::Signalled(value()?),
            pb::EntryState::Cancelled => EntryState::Cancelled,
            pb::EntryState::Running => EntryState::Running,
            pb::EntryState::Child => EntryState::Child,
        };
        let key = match entry.key.is_empty() {
            true => Key(entry.number.into()),
            false => Key::from_bytes(&entry.key)?,
        };
        let pb::StepResult { name, position, order, cancelled_ms, .. } = entry;
        Ok(Entry {
            key,
            name,
            position,
            order,
            cancelled_ms,
            state,
            call: Bytes::copy_from_slice(&entry.call),
        })
    }

    pub fn to_proto(&self) -> pb::StepResult {
        let state = match self.state {
            EntryState::Returned(_) | EntryState::Raised(_) => pb::EntryState::Unspecified,
            EntryState::Sleeping { .. } => pb::EntryState::Sleeping,
            EntryState::Waiting { .. } => pb::EntryState::Waiting,
            EntryState::Elapsed => pb::EntryState::Elapsed,
            EntryState::Signalled(_) => pb::EntryState::Signalled,
            EntryState::Cancelled => pb::EntryState::Cancelled,
            EntryState::Running => pb::EntryState::Running,
            EntryState::Child => pb::EntryState::Child,
        };
        let (number, key) = match self.key.is_number() {
            true => (self.key.0 as u32, Bytes::new()),
            false => (0, self.key.to_bytes()),
        };
        pb::StepResult {
            number,
            key,
            name: self.name.clone(),
            value: self.state.value().map(Payload::to_proto),
            raised: matches!(self.state, EntryState::Raised(_)),
            position: self.position,
            order: self.order,
            cancelled_ms: self.cancelled_ms,
            state: state as i32,
            call: self.call.clone(),
            child: Bytes::new(),
            is_cleaning_up: false,
            until_ms: self.state.until_ms().filter(|until_ms| *until_ms != NEVER_MS),
        }
    }
}

fn payload(value: Option<pb::Payload>, keep: Keep<'_>) -> Result<Payload, String> {
    let value = Payload::from_proto(value.ok_or("value: missing")?)?;
    Ok(Payload { body: keep(&value.body), ..value })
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
}

impl Signal {
    pub fn new(id: Key, name: &str, value: Payload) -> Self {
        Signal { id, name: name.to_owned(), value, at_ms: 0 }
    }

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        self.name.len() + self.value.body.len() + 128
    }

    pub fn from_proto(signal: pb::Signal, keep: Keep<'_>) -> Result<Self, String> {
        let (id, value) = (Key::from_bytes(&signal.signal_id)?, payload(signal.value, keep)?);
        Ok(Signal { id, name: signal.name, value, at_ms: signal.at_ms })
    }

    pub fn to_proto(&self) -> pb::Signal {
        let (signal_id, value) = (self.id.to_bytes(), Some(self.value.to_proto()));
        pb::Signal { signal_id, name: self.name.clone(), value, at_ms: self.at_ms }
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

impl Blame {
    pub fn size(&self) -> usize {
        (self.entries.len() + self.caught_children.len() + self.blamed_children.len()) * 16
    }

    pub fn from_proto(blame: &pb::Blame) -> Result<Self, String> {
        Ok(Blame {
            entries: keys_from_proto(&blame.entries)?,
            caught_children: ids_from_proto(&blame.caught_children)?,
            blamed_children: ids_from_proto(&blame.blamed_children)?,
        })
    }

    pub fn to_proto(&self) -> pb::Blame {
        pb::Blame {
            entries: keys_to_proto(&self.entries),
            caught_children: ids_to_proto(&self.caught_children),
            blamed_children: ids_to_proto(&self.blamed_children),
        }
    }
}

pub(super) fn keys_from_proto(bytes: &[u8]) -> Result<Vec<Key>, String> {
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

    /// The lowest feature level that every member must know.
    pub fn level(&self) -> u32 {
        match self {
            JournalChange::Store(_, entry) if entry.key.is_number() => Feature::Steps.level(),
            JournalChange::Workflow(..) => Feature::Workflows.level(),
            _ => Feature::Journal.level(),
        }
    }
}
