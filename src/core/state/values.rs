//! Applies the commands about large values, and keeps the table of values consistent with what refers to them. A value
//! is *listed* while that table has it, and *spare* if it may be evicted. A *standing* value belongs to a function or a
//! schedule. A *claim* protects an upload until the command that uses the value is applied.

use super::ClusterState;
use super::active::Holder;
use super::command::{Command, Failure, FunctionSource, Outcome, Report, TaskSpec};
use crate::ids::{BlobRef, FunctionHash, TaskId};
use crate::messages::Change;
use crate::values::ValueCommand;
use crate::values::table::Use;
use std::collections::BTreeMap;

/// Values that one entry may evict, so that no entry takes long.
const EVICT_PER_ENTRY: usize = 4_096;
/// A full external store is cleared for so many values like the refused one, but by at most 1/4 of its content.
const ROOM_FOR_VALUES: u64 = 16;
const ROOM_DIVISOR: u64 = 4;

/// The bytes of the distinct values among `blobs`.
pub(crate) fn distinct_bytes(blobs: impl Iterator<Item = BlobRef>) -> u64 {
    let sizes: BTreeMap<_, _> = blobs.map(|blob| (blob.id, blob.size)).collect();
    sizes.values().fold(0, |sum, size| sum.saturating_add(*size))
}

impl ClusterState {
    /// True if uploads are listed before commands refer to them. That begins with the rules of feature level 3.
    pub fn lists_uploads(&self) -> bool {
        self.rules.is_some_and(|rules| rules.blobs_bytes > 0)
    }

    /// True if the limits are those for an external store.
    pub fn uses_store(&self) -> bool {
        self.rules.is_some_and(|rules| rules.is_external)
    }

    /// The state for a backup, which holds all values itself.
    pub fn without_objects(mut self) -> Self {
        self.blobs.forget_objects();
        self
    }

    /// True if a command must not refer to `blob`, because a majority may not have it.
    pub(crate) fn lacks(&self, blob: BlobRef) -> bool {
        self.lists_uploads() && !self.blobs.has(blob)
    }

    /// True if a value of the task or of its function must be uploaded before the task can be accepted.
    pub(crate) fn lacks_value_of(&self, spec: &TaskSpec) -> bool {
        spec.blobs().chain(self.blob_of(spec.function.hash)).any(|blob| self.lacks(blob))
    }

    /// The values of functions and schedules, which no end of a task frees.
    pub(crate) fn standing_blobs(&self) -> impl Iterator<Item = BlobRef> {
        let functions = self.functions.keys().filter_map(|hash| self.blob_of(*hash));
        functions.chain(self.schedules.values().flat_map(|known| known.schedule.task.blobs()))
    }

    /// Bytes of the values that only this unfinished task needs.
    pub(crate) fn freed_by(&self, task: TaskId) -> u64 {
        let blobs = self.live.get(&task).into_iter().flat_map(|live| self.blobs_of(live));
        blobs.filter(|blob| self.blobs.has_one_user(*blob)).map(|blob| blob.size).sum()
    }

    /// True if an entry at `now_ms` would drop outcomes, failed tasks or values.
    pub(crate) fn is_overdue(&self, now_ms: u64) -> bool {
        let Some(rules) = &self.rules else { return false };
        self.retention.is_overdue(now_ms, rules)
            || self.failures.is_overdue(now_ms, rules)
            || self.cache.exceeds(rules)
            || self.blobs.is_overdue(now_ms)
            || self.must_evict()
    }

    fn blob_of(&self, function: FunctionHash) -> Option<BlobRef> {
        match self.functions.get(&function)?.source {
            FunctionSource::Stored(blob) => Some(blob),
            FunctionSource::Reference(_) | FunctionSource::Pickled(_) => None,
        }
    }

    pub(super) fn apply_value(&mut self, command: &ValueCommand, out: &mut Vec<Change>) {
        match command {
            ValueCommand::Store { blob, stamp, lease, object } => {
                self.blobs.store(*blob, *stamp, *lease, object.as_deref().copied());
            }
            ValueCommand::Uncache(blobs) => blobs.iter().for_each(|blob| self.blobs.uncache(*blob)),
            ValueCommand::Lose { blob, stamp } => {
                self.blobs.lose(*blob, *stamp);
                self.ask_for_checks();
            }
            ValueCommand::Sweep { floor } => self.blobs.raise_floor(*floor),
            ValueCommand::Delivered(tasks) => {
                let (Some(rules), now_ms) = (&self.rules, self.clock_ms) else { return };
                for task in tasks {
                    self.retention.deliver(*task, now_ms, rules, &mut self.blobs);
                }
            }
            ValueCommand::MakeRoom(bytes) => self.evict_bytes(*bytes, Self::evict_received),
            ValueCommand::EvictSpare(bytes) => self.evict_bytes(*bytes, |state| {
                state.evict_received() || state.cache.evict_large(&mut state.blobs)
            }),
            ValueCommand::Checked(tasks) => self.end_checks(tasks, out),
            ValueCommand::Abandon { task, reason } => {
                if let Some(live) = self.live.get(task) {
                    let stop = |Holder { node, .. }| Change::MustStop { task: *task, node };
                    out.extend(live.holder.map(stop));
                    let failure = Failure::final_error("PayloadTooLargeError", reason.clone());
                    self.finish(*task, Outcome::Failure(failure.into()), out);
                }
            }
        }
    }

    /// Adds a reference of a function or schedule. Their tasks are refused or fail if the value is not there.
    pub(super) fn hold_standing(&mut self, blob: BlobRef) {
        match self.lists_uploads() {
            true => self.blobs.hold_checked(blob, Use::Work),
            false => self.blobs.hold(blob, Use::Work),
        }
    }

    /// Ends the claims of the uploads that `command` came after, whatever became of the command.
    pub(super) fn end_claims(&mut self, command: &Command) {
        let (spec, single) = match command {
            Command::Submit { spec, .. } => (Some(spec), None),
            Command::PutSchedule { schedule, .. } => (Some(&schedule.task), None),
            Command::Complete { report: Report::Value(value), .. } => (None, value.blob),
            Command::Journal { change, .. } => (None, change.blob()),
            Command::Register(function) => (None, self.blob_of(function.hash)),
            _ => return,
        };
        for blob in spec.into_iter().flat_map(|spec| spec.blobs()).chain(single) {
            self.blobs.end_claim(blob);
        }
    }

    /// Calls `evict_one` until `bytes` are free, or it finds nothing more.
    fn evict_bytes(&mut self, bytes: u64, evict_one: fn(&mut Self) -> bool) {
        let kept = self.blobs.bytes().saturating_sub(bytes);
        for _ in 0..EVICT_PER_ENTRY {
            if self.blobs.bytes() <= kept || !evict_one(self) {
                return;
            }
        }
    }

    /// The command for an external store that has no room for `size` bytes. It frees room for several such values,
    /// since deleting takes seconds, but leaves most of a small store.
    pub fn room_for(&self, size: u64) -> ValueCommand {
        let ample = size.saturating_mul(ROOM_FOR_VALUES);
        ValueCommand::EvictSpare(ample.min(self.blobs.bytes() / ROOM_DIVISOR).max(size))
    }

    /// Evicts one value that a client has read or uploaded. Returns false if there is none.
    fn evict_received(&mut self) -> bool {
        self.retention.evict_read(self.clock_ms, &mut self.blobs) || self.blobs.evict_idle()
    }

    fn must_evict(&self) -> bool {
        let limit = self.rules.map_or(0, |rules| rules.blobs_bytes);
        limit > 0 && self.blobs.bytes() > limit && self.blobs.bytes_for(Use::Spare) > 0
    }

    /// Unlists values whose time is over. While the store is over its limit, evicts read results, then cached values,
    /// then the arguments of failed tasks, then the results of cached calls, then what journals keep.
    pub(super) fn evict_values(&mut self) {
        self.blobs.expire(EVICT_PER_ENTRY);
        for _ in 0..EVICT_PER_ENTRY {
            let evicted = self.must_evict()
                && (self.evict_received()
                    || self.failures.evict_arguments(&mut self.blobs)
                    || self.cache.evict_large(&mut self.blobs)
                    || self.evict_journal_value());
            if !evicted {
                return;
            }
        }
    }

    /// Counts the references to all values, after a snapshot was read.
    pub(super) fn count_references(&mut self) {
        self.blobs.begin_entry(self.applied, self.clock_ms);
        let work = self.live.values().flat_map(|live| live.spec.blobs());
        let work = work.chain(self.standing_blobs()).map(|blob| (blob, Use::Work));
        let work = work.chain(self.journals.references());
        let results = self.retention.done().values().filter_map(|done| done.blob());
        let failed = self.failures.latest().flat_map(|failed| failed.spec.blobs());
        let spare = failed.chain(self.cache.blobs());
        let all: Vec<_> = work.chain(results).chain(spare.map(|blob| (blob, Use::Spare))).collect();
        all.into_iter().for_each(|(blob, kind)| self.blobs.hold(blob, kind));
        self.blobs.take_changes();
    }
}
