//! Writes and reads the replicated state as a stream of records: `proto/hustings/v1/snapshot.proto`. Each part of the
//! state converts its own records. The first record, the *head*, has the small fields.

use super::ClusterState;
use super::active::{ActiveTask, Counters};
use super::command::{Function, Member};
use super::notes::Notes;
use super::outline::LogOutline;
use super::requests::NodeRequests;
use super::schedules::Scheduled;
use crate::Keep;
use crate::convert::Convert;
use crate::ids::{FencingToken, NodeId, TaskId};
use crate::leadership::LeaseRecord;
use crate::proto::snapshot_record::Record;
use crate::proto::{self as pb, Message};
use crate::state::levels::LATEST_LEVEL;
use crate::task::{Interner, id_bytes, task_id};
use bytes::Bytes;
use std::io::{self, Read, Write};
use std::sync::Arc;

/// Bytes of the longest record: a task with all its inputs and steps at the highest `limits.payload_bytes`.
const LONGEST: u64 = 64 << 30;
/// Ids in one record.
pub(super) const IDS_PER_RECORD: usize = 4_096;

pub(super) struct Records<'o> {
    out: &'o mut dyn Write,
    buffer: Vec<u8>,
}

impl Records<'_> {
    pub(super) fn put(&mut self, record: Record) -> io::Result<()> {
        self.buffer.clear();
        let record = pb::SnapshotRecord { record: Some(record) };
        record.encode_length_delimited(&mut self.buffer).map_err(io::Error::other)?;
        self.out.write_all(&self.buffer)
    }
}

/// Reads the next record; `None` at the end.
fn next(encoded: &mut dyn Read) -> Result<Option<Record>, String> {
    let Some(length) = length(encoded)? else { return Ok(None) };
    if length > LONGEST {
        return Err(format!("a record of {length} bytes; at most {LONGEST} are expected"));
    }
    // The buffer grows while it is read, so a wrong length does not reserve memory.
    let mut record = Vec::new();
    encoded.take(length).read_to_end(&mut record).map_err(|error| error.to_string())?;
    if record.len() as u64 != length {
        return Err("the last record is cut short".into());
    }
    let record = pb::SnapshotRecord::decode(Bytes::from(record)).map_err(|e| e.to_string())?;
    record.record.map(Some).ok_or_else(|| "a record is of a later version".into())
}

/// Reads a varint; `None` at the end.
fn length(encoded: &mut dyn Read) -> Result<Option<u64>, String> {
    let (mut length, mut byte) = (0, [0]);
    for shift in (0..u64::BITS).step_by(7) {
        match encoded.read_exact(&mut byte) {
            Ok(()) => {}
            Err(error) if shift == 0 && error.kind() == io::ErrorKind::UnexpectedEof => {
                return Ok(None);
            }
            Err(error) => return Err(error.to_string()),
        }
        length |= u64::from(byte[0] & 0x7f) << shift;
        if byte[0] < 0x80 {
            return Ok(Some(length));
        }
    }
    Err("a record's length makes no sense".into())
}

impl ClusterState {
    pub fn encode(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut records = Records { out, buffer: Vec::new() };
        records.put(Record::Head(self.head()))?;
        for (task, ancestor) in self.adopted.iter() {
            let (task_id, existing) = (id_bytes(task.to_bytes()), id_bytes(ancestor.to_bytes()));
            records.put(Record::Adopted(pb::JoinedTask { task_id, existing, fingerprint: 0 }))?;
        }
        for live in self.live.values() {
            records.put(Record::Unfinished(live.to_proto()))?;
        }
        self.journals.write(&mut records)?;
        self.retention.write(&mut records)?;
        self.cache.to_proto().try_for_each(|entry| records.put(Record::Cached(entry)))?;
        self.cache.parts_to_proto().try_for_each(|parts| records.put(Record::KeyParts(parts)))?;
        self.blobs.to_proto().try_for_each(|held| records.put(Record::Blob(held)))?;
        for function in self.functions.values() {
            records.put(Record::Function(function.to_proto()))?;
        }
        for (name, hash) in &self.newest {
            let hash = hash.write();
            records.put(Record::FunctionName(pb::FunctionName { name: name.clone(), hash }))?;
        }
        for known in self.limited_keys.values() {
            records.put(Record::LimitedKey(known.to_proto()))?;
        }
        for scheduled in self.schedules.values() {
            records.put(Record::Scheduled(scheduled.to_proto()))?;
        }
        self.failures.write(&mut records)?;
        self.members.values().try_for_each(|member| records.put(Record::Member(member.to_proto())))
    }

    pub fn decode(encoded: &mut dyn Read) -> Result<Self, String> {
        ClusterState::decode_into(encoded, &Bytes::copy_from_slice)
    }

    /// Like [`ClusterState::decode`]; the payloads are copied by `keep`.
    pub fn decode_into(encoded: &mut dyn Read, keep: Keep<'_>) -> Result<Self, String> {
        let mut state = match next(encoded)? {
            Some(Record::Head(head)) => ClusterState::begin(head)?,
            _ => return Err("it has no head".into()),
        };
        let mut interner = Interner::default();
        while let Some(record) = next(encoded)? {
            state.take(record, keep, &mut interner)?;
        }
        state.count_references();
        state.find_key_holders();
        Ok(state)
    }

    fn head(&self) -> pb::StateHead {
        pb::StateHead {
            level: self.level(),
            applied: self.applied,
            clock_ms: self.clock_ms,
            rules: self.rules.write(),
            counters: Some(self.counters.to_proto()),
            expelled: self.expelled.iter().map(|node| node.0).collect(),
            forgotten_ms: self.retention.forgotten_ms,
            schedule_changes: self.schedule_changes,
            value_floor: self.blobs.floor(),
            paused: self.paused.iter().cloned().collect(),
            node_requests: (self.node_requests.revision > 0).then(|| self.node_requests.to_proto()),
            lease: (self.lease.token > 0).then(|| self.lease.to_proto()),
            last_token: self.last_token.0,
            notes: (self.notes != Notes::default()).then(|| self.notes.to_proto()),
            outline: self.outline.to_proto(),
            evicted_failures: self.failures.evictions.to_proto(),
            departed: self.departed.clone().into(),
            declarations: super::messages::declarations_to_proto(self.declarations.iter()),
        }
    }

    fn begin(head: pb::StateHead) -> Result<Self, String> {
        if head.level > LATEST_LEVEL {
            return Err(format!(
                "it needs feature level {}, this version knows {}; run a later version on this node",
                head.level, LATEST_LEVEL
            ));
        }
        let mut state = ClusterState {
            raised: head.level.saturating_sub(1),
            applied: head.applied,
            clock_ms: head.clock_ms,
            rules: read!(rules, head.rules, None),
            counters: Counters::from_proto(head.counters.unwrap_or_default())?,
            expelled: head.expelled.into_iter().map(NodeId).collect(),
            departed: head.departed.into(),
            declarations: super::messages::declarations_from_proto(head.declarations)?,
            schedule_changes: head.schedule_changes,
            paused: head.paused.into_iter().collect(),
            node_requests: NodeRequests::from_proto(head.node_requests.unwrap_or_default())?,
            lease: LeaseRecord::from_proto(head.lease.unwrap_or_default())?,
            last_token: FencingToken(head.last_token),
            notes: Notes::from_proto(head.notes.unwrap_or_default())?,
            outline: head.outline.map(LogOutline::from_proto).unwrap_or_default(),
            ..ClusterState::default()
        };
        state.retention.forgotten_ms = head.forgotten_ms;
        state.retention.remembers_ends = state.has_journals();
        state.failures.evictions.take(head.evicted_failures);
        state.blobs.raise_floor(head.value_floor);
        Ok(state)
    }

    fn take(
        &mut self,
        record: Record,
        keep: Keep<'_>,
        interner: &mut Interner,
    ) -> Result<(), String> {
        match record {
            Record::Head(_) => return Err("it has two heads".into()),
            Record::Unfinished(mut task) => {
                let steps = std::mem::take(&mut task.steps);
                let mut live = ActiveTask::from_proto(task, keep)?;
                interner.intern(&mut live.spec);
                let id = live.spec.id;
                self.journals.take_steps(id, steps, keep)?;
                self.live_bytes += live.bytes();
                self.use_function(live.spec.function.hash);
                for (at, input) in live.missing() {
                    self.awaited_by.insert((input, id, at), ());
                }
                self.index.insert(&live);
                self.join_family(&live.spec);
                self.cache.take_task(&live);
                if let Some(limit) = &live.spec.limit {
                    self.limited_keys.take_task(limit, live.attempts());
                }
                self.live.insert(id, Arc::new(live));
            }
            Record::Function(function) => {
                let function = Function::from_proto(function)?;
                self.function_bytes += function.source.size() as u64;
                self.functions.insert(function.hash, Arc::new(function));
            }
            Record::FunctionName(pb::FunctionName { name, hash }) => {
                self.newest.insert(name, read!(hash, hash, None));
            }
            Record::Member(member) => {
                let member = Member::from_proto(member)?;
                self.members.insert(member.id, member);
            }
            Record::Scheduled(scheduled) => {
                let scheduled = Scheduled::from_proto(scheduled)?;
                self.use_function(scheduled.schedule.task.function.hash);
                self.schedules.insert(scheduled.schedule.name.clone(), scheduled);
            }
            Record::Failed(kept) => {
                let ClusterState { functions, failures, .. } = self;
                let bytes_of = |hash| functions.get(&hash).map_or(0, |f| f.source.size() as u64);
                failures.take(kept, bytes_of, interner)?;
            }
            Record::LimitedKey(known) => self.limited_keys.take_key(known)?,
            Record::Blob(held) => self.blobs.take(&held)?,
            Record::FreedBlob(_) => {}
            Record::Journal(journal) => self.journals.take(journal, keep)?,
            Record::Child(child) => self.journals.take_child(child, keep, interner)?,
            Record::Adopted(pair) => {
                self.adopted.insert(task_id(&pair.task_id)?, task_id(&pair.existing)?);
            }
            Record::Cached(entry) => self.cache.take(entry, keep)?,
            Record::KeyParts(parts) => self.cache.take_parts(parts)?,
            Record::Finished(_)
            | Record::OpenSessions(_)
            | Record::Dated(_)
            | Record::Undated(_)
            | Record::Acknowledged(_)
            | Record::UndatedByAge(_)
            | Record::Unsuccessful(_)
            | Record::Joined(_) => self.retention.take(record, keep, interner)?,
        }
        Ok(())
    }
}

/// Packs pairs of id and number into records of bounded length.
pub(super) fn lists(
    pairs: impl IntoIterator<Item = (TaskId, u64)>,
) -> impl Iterator<Item = pb::IdList> {
    let mut pairs = pairs.into_iter().peekable();
    std::iter::from_fn(move || {
        pairs.peek()?;
        let (mut ids, mut numbers) = (Vec::new(), Vec::new());
        for (task, number) in pairs.by_ref().take(IDS_PER_RECORD) {
            ids.extend_from_slice(&task.to_bytes());
            numbers.push(number);
        }
        Some(pb::IdList { ids: ids.into(), numbers })
    })
}

/// Unpacks the pairs of one record.
pub(super) fn pairs(list: &pb::IdList) -> Result<Vec<(TaskId, u64)>, String> {
    let ids = super::messages::ids_from_proto(&list.ids)?;
    if ids.len() != list.numbers.len() {
        return Err(format!("a list has {} ids and {} numbers", ids.len(), list.numbers.len()));
    }
    Ok(ids.into_iter().zip(list.numbers.iter().copied()).collect())
}
