//! The Raft log: in memory for reading and, with a data directory, on disk before anything is confirmed.

use super::engine::Change;
use super::raft_types::{EncodedBatch, Entry, LogId, TypeConfig, Vote, batch_of, position};
use crate::platform::background::let_go;
use crate::platform::lock;
use crate::storage::spill::{LOG_IN_MEMORY, Spill};
use crate::storage::{Journal, Recovered};
use bytes::Bytes;
use hustings_core::state::outline::LogOutline;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Maximum bytes of entries in one append, unless a single entry is larger.
pub(crate) const MAX_APPEND_BYTES: u64 = 1 << 20;

/// The file of a larger log is not compacted, since appends wait for that.
const MAX_COMPACTED_BYTES: u64 = 32 << 20;

/// So many entries at the start of each term are copied. They arrive on a new stream, and would keep its whole buffer
/// allocated however few follow.
const COPIED_PER_TERM: u64 = 32;
/// A larger entry fills much of that buffer.
const MAX_COPIED_BYTES: usize = 4 << 10;

/// Assumed overhead of an entry in bytes, in addition to its batch.
const ENTRY_ROOM: u64 = 64;

#[derive(Debug, Default)]
struct Inner {
    entries: BTreeMap<u64, Entry>,
    bytes: u64,
    /// The most bytes before a purge since the file was last compacted.
    peak_bytes: u64,
    /// The term of the last appended entry, and the index of its first one.
    term_start: (u64, u64),
    vote: Option<Vote>,
    is_saving_vote: bool,
    committed: Option<LogId>,
    purged: Option<LogId>,
}

impl Inner {
    fn last(&self) -> Option<LogId> {
        self.entries.last_key_value().map(|(_, entry)| entry.log_id).or(self.purged)
    }

    /// Refuses entries that would leave a gap.
    fn check_order(&self, entries: &[Entry]) -> io::Result<()> {
        let mut last = self.last().map(|id| id.index());
        for index in entries.iter().map(|entry| entry.log_id.index()) {
            if let Some(last) = last.filter(|last| index > last + 1) {
                let problem = format!("entry {index} would leave a gap after entry {last}");
                return Err(io::Error::other(problem));
            }
            last = Some(index);
        }
        Ok(())
    }

    fn insert(&mut self, mut entry: Entry) {
        let (term, index) = position(Some(&entry.log_id));
        if term != self.term_start.0 {
            self.term_start = (term, index);
        }
        if index < self.term_start.1 + COPIED_PER_TERM
            && let EntryPayload::Normal(batch) = &mut entry.payload
            && batch.bytes.len() < MAX_COPIED_BYTES
        {
            batch.bytes = Bytes::copy_from_slice(&batch.bytes);
        }
        self.bytes += size_of_entry(&entry);
        self.entries.insert(entry.log_id.index(), entry);
    }

    fn forget(&mut self, gone: &BTreeMap<u64, Entry>) {
        let bytes: u64 = gone.values().map(size_of_entry).sum();
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// Approximate size of an entry in memory and in messages.
pub(crate) fn size_of_entry(entry: &Entry) -> u64 {
    match &entry.payload {
        EntryPayload::Normal(batch) => batch.bytes.len() as u64 + ENTRY_ROOM,
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_ROOM,
    }
}

/// Moves the bytes of an entry out of memory if the log has `log_bytes` already.
pub(crate) fn spill_entry(mut entry: Entry, log_bytes: u64, spill: &Spill) -> Entry {
    if log_bytes > LOG_IN_MEMORY
        && let EntryPayload::Normal(batch) = &mut entry.payload
        && let Some(bytes) = spill.write(&batch.bytes)
    {
        batch.bytes = bytes;
    }
    entry
}

/// Refuses an intact entry that a later version wrote and this version cannot apply. Otherwise this voter would count
/// for the majority and fail later.
pub(super) fn check_level(entry: &Entry) -> Result<(), String> {
    let EntryPayload::Normal(batch) = &entry.payload else { return Ok(()) };
    let index = position(Some(&entry.log_id)).1;
    batch.check_level().map_err(|problem| format!("entry {index}: {problem}"))
}

/// The log; clones share it. Snapshots bound its size, since the entries that they cover are purged.
#[derive(Clone, Debug, Default)]
pub struct LogStore {
    /// Every change is complete before anything can panic.
    inner: Arc<Mutex<Inner>>,
    journal: Option<Journal>,
    spill: Spill,
}

impl LogStore {
    /// A log with the entries found in a file of `file_bytes`; new ones also go to `journal`.
    pub(crate) fn recovered(
        found: Recovered,
        file_bytes: u64,
        journal: Journal,
        spill: Spill,
    ) -> Self {
        let Recovered { entries, vote, committed, purged } = found;
        let mut inner =
            Inner { vote, committed, purged, peak_bytes: file_bytes, ..Inner::default() };
        entries.into_iter().for_each(|entry| inner.insert(entry));
        LogStore { inner: Arc::new(Mutex::new(inner)), journal: Some(journal), spill }
    }

    /// Size of all entries in bytes.
    pub fn bytes(&self) -> u64 {
        lock(&self.inner).bytes
    }

    /// The last entry to purge so that at most `kept` bytes remain; `None` if the log is small enough.
    pub(crate) fn purge_point(&self, kept: u64) -> Option<u64> {
        let inner = lock(&self.inner);
        let mut bytes = inner.bytes;
        let mut point = None;
        for (index, entry) in &inner.entries {
            if bytes <= kept {
                break;
            }
            bytes = bytes.saturating_sub(size_of_entry(entry));
            point = Some(*index);
        }
        point
    }

    /// Has the file compacted in the background, if the log has lost at least `least` bytes and is small now. Returns
    /// true then.
    pub fn shrink(&self, least: u64) -> bool {
        let Some(journal) = &self.journal else { return false };
        let mut inner = lock(&self.inner);
        if inner.bytes > MAX_COMPACTED_BYTES || inner.peak_bytes.saturating_sub(inner.bytes) < least
        {
            return false;
        }
        inner.peak_bytes = 0;
        journal.shrink();
        true
    }

    /// The entry at `index`, if the log still has it.
    pub fn entry(&self, index: u64) -> Option<Entry> {
        lock(&self.inner).entries.get(&index).cloned()
    }

    /// Index and term of the last `count` entries, the last one first.
    pub fn tail(&self, count: usize) -> Vec<(u64, u64)> {
        let place = |entry: &Entry| (entry.log_id.index(), position(Some(&entry.log_id)).0);
        lock(&self.inner).entries.values().rev().take(count).map(place).collect()
    }

    /// Adds the entries that follow the end of `outline`.
    pub(crate) fn extend_outline(&self, outline: &mut LogOutline) {
        for (_, entry) in lock(&self.inner).entries.range(outline.next_index()..) {
            outline.push(position(Some(&entry.log_id)), batch_of(entry));
        }
    }

    /// True if the log contains the entry with this id.
    pub fn holds(&self, id: &LogId) -> bool {
        lock(&self.inner).entries.get(&id.index()).is_some_and(|entry| entry.log_id == *id)
    }

    pub fn vote(&self) -> Option<Vote> {
        lock(&self.inner).vote
    }

    /// True while a vote is on its way to the disk.
    pub(crate) fn is_saving_vote(&self) -> bool {
        lock(&self.inner).is_saving_vote
    }

    /// True while an operation of the disk has not returned.
    pub(crate) fn is_writing(&self) -> bool {
        self.journal.as_ref().is_some_and(Journal::is_writing)
    }

    /// See [`Journal::take_write_time`].
    pub(crate) fn take_write_time(&self) -> Option<Duration> {
        self.journal.as_ref()?.take_write_time()
    }

    /// The last entry, or the last purged one.
    pub fn last(&self) -> Option<LogId> {
        lock(&self.inner).last()
    }

    /// The last entry that is known to be committed.
    pub fn committed(&self) -> Option<LogId> {
        let inner = lock(&self.inner);
        inner.committed.max(inner.purged)
    }

    /// Adds a vote and entries to a log in memory that no Raft uses. `covered` is the end of its snapshot.
    pub(super) fn continue_with(&self, covered: Option<LogId>, vote: Vote, entries: Vec<Entry>) {
        let mut inner = lock(&self.inner);
        if covered > inner.last() {
            *inner = Inner { committed: covered, purged: covered, ..Inner::default() };
        }
        inner.vote = Some(vote);
        entries.into_iter().for_each(|entry| inner.insert(entry));
    }

    /// Loses the vote, like a disk that did not flush. Only for simulations that test for this bug.
    pub fn forget_vote(&self) {
        lock(&self.inner).vote = None;
    }

    /// Keeps a damaged last entry, like a log without checksums. Only for simulations that test for this bug.
    pub fn tear_tail(&self) {
        let mut inner = lock(&self.inner);
        let last = inner.entries.last_entry();
        if let Some(EntryPayload::Normal(encoded)) = last.map(|entry| &mut entry.into_mut().payload)
            && let Ok(mut batch) = encoded.decode()
        {
            batch.commands.pop();
            *encoded = EncodedBatch::from(&batch);
        }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<Entry>, io::Error>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        Ok(lock(&self.inner).entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(lock(&self.inner).vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let inner = lock(&self.inner);
        let mut bytes = 0;
        let mut entries = Vec::new();
        // Later entries alone would be sent as if they followed the entry before `start`.
        if inner.purged.is_some_and(|purged| start <= purged.index()) {
            return Ok(entries);
        }
        for entry in inner.entries.range(start..end).map(|(_, entry)| entry) {
            bytes += size_of_entry(entry);
            if bytes > MAX_APPEND_BYTES && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let inner = lock(&self.inner);
        Ok(LogState { last_purged_log_id: inner.purged, last_log_id: inner.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let is_given = self.vote().is_some_and(|given| given.leader_id() == vote.leader_id());
        match &self.journal {
            // A new leader and its voters need not wait for their disks a second time.
            Some(journal) if is_given && vote.is_committed() => {
                journal.note(Change::Elected(*vote))?;
            }
            Some(journal) => {
                lock(&self.inner).is_saving_vote = true;
                journal.change(Change::Vote(*vote)).await?;
            }
            None => {}
        }
        let mut inner = lock(&self.inner);
        (inner.vote, inner.is_saving_vote) = (Some(*vote), false);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        lock(&self.inner).committed = committed;
        match (&self.journal, committed) {
            (Some(journal), Some(committed)) => journal.note(Change::Committed(committed)),
            _ => Ok(()),
        }
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(lock(&self.inner).committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        flushed: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        entries.iter().try_for_each(check_level).map_err(io::Error::other)?;
        {
            let mut inner = lock(&self.inner);
            inner.check_order(&entries)?;
            for entry in &entries {
                let kept = spill_entry(entry.clone(), inner.bytes, &self.spill);
                inner.insert(kept);
            }
        }
        match &self.journal {
            Some(journal) => journal.append(entries, flushed),
            None => {
                flushed.io_completed(Ok(()));
                Ok(())
            }
        }
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let first_gone = last.map_or(0, |id| id.index() + 1);
        {
            let mut inner = lock(&self.inner);
            let gone = inner.entries.split_off(&first_gone);
            inner.forget(&gone);
        }
        match &self.journal {
            Some(journal) => journal.change(Change::Truncate(first_gone)).await,
            None => Ok(()),
        }
    }

    async fn purge(&mut self, last: LogId) -> Result<(), io::Error> {
        let gone = {
            let mut inner = lock(&self.inner);
            inner.purged = Some(last);
            inner.peak_bytes = inner.peak_bytes.max(inner.bytes);
            let kept = inner.entries.split_off(&(last.index() + 1));
            let gone = std::mem::replace(&mut inner.entries, kept);
            inner.forget(&gone);
            gone
        };
        let_go(gone);
        self.journal.as_ref().map_or(Ok(()), |journal| journal.note(Change::Purge(last)))
    }
}

#[cfg(test)]
impl LogStore {
    pub(crate) fn fill(&self, entries: Vec<Entry>) {
        entries.into_iter().for_each(|entry| lock(&self.inner).insert(entry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::state_machine::StateMachine;
    use crate::storage::leader_id::LeaderId;
    use crate::storage::raft_types::UNKNOWN_KIND;
    use hustings_core::state::command::{Batch, Command, Function, FunctionSource};
    use hustings_core::state::levels::LATEST_LEVEL;
    use openraft::StorageError;
    use openraft::entry::RaftEntry;
    use openraft::testing::log::{StoreBuilder, Suite};
    use openraft::vote::RaftLeaderId;

    struct Builder;

    impl StoreBuilder<TypeConfig, LogStore, StateMachine> for Builder {
        async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
            Ok(((), LogStore::default(), StateMachine::detached()))
        }
    }

    #[tokio::test]
    async fn passes_the_librarys_own_suite() {
        Suite::test_all(Builder).await.unwrap();
    }

    #[tokio::test]
    async fn an_append_is_bounded_by_bytes_but_never_empty() {
        let mut log = LogStore::default();
        let leader = crate::storage::leader_id::LeaderId::new(1, 1);
        let blob = FunctionSource::Pickled(vec![0; MAX_APPEND_BYTES as usize * 2 / 3].into());
        let command = Command::Register(Arc::new(Function::new("f".into(), blob)));
        for index in 0..4 {
            let id = LogId::new(leader.to_committed(), index);
            let batch = Batch { at_ms: 0, commands: vec![command.clone(); 1 + index as usize % 2] };
            lock(&log.inner).insert(Entry::new_normal(id, EncodedBatch::from(&batch)));
        }
        let mut counts = Vec::new();
        let mut next = 0;
        while next < 4 {
            let part = log.limited_get_log_entries(next, 4).await.unwrap();
            counts.push(part.len());
            next += part.len() as u64;
        }
        assert_eq!(counts, [1, 1, 1, 1]);
    }

    #[tokio::test]
    async fn a_gap_is_neither_written_nor_read() {
        let id = |index| LogId::new(LeaderId::new(1, 1).to_committed(), index);
        let entry = |index| Entry::new_blank(id(index));
        let mut log = LogStore::default();
        log.append([0, 1, 2, 3].map(entry), IOFlushed::noop()).await.unwrap();
        for with_gap in [[5, 6], [4, 6]] {
            let refused = log.append(with_gap.map(entry), IOFlushed::noop()).await.unwrap_err();
            assert!(refused.to_string().contains("would leave a gap"), "{refused}");
            assert_eq!(log.last(), Some(id(3)));
        }
        log.purge(id(1)).await.unwrap();
        assert!(log.limited_get_log_entries(1, 4).await.unwrap().is_empty());
        assert_eq!(log.limited_get_log_entries(2, 4).await.unwrap().len(), 2);
    }

    #[tokio::test]
    async fn what_this_version_cannot_apply_is_not_taken() {
        let entry = |level| {
            let id = LogId::new(LeaderId::new(1, 1).to_committed(), 7);
            Entry::new_normal(id, EncodedBatch { level, ..EncodedBatch::default() })
        };
        for (level, problem) in
            [(LATEST_LEVEL + 1, "entry 7: it needs feature"), (UNKNOWN_KIND, "kind")]
        {
            let mut log = LogStore::default();
            let taken = log.append([entry(level)], IOFlushed::noop()).await;
            let refused = taken.unwrap_err().to_string();
            assert!(refused.contains(problem) && refused.contains("later version"), "{refused}");
            assert!(log.entry(7).is_none());
        }
    }
}
