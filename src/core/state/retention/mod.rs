//! What is kept of finished tasks, and for how long: outcomes for a time, ids longer.
//!
//! An outcome is kept for `outcome_ttl_ms` even if its submitter has received it, because others can ask for it by its
//! id. If space is short, outcomes go earlier: first those that were received, in that order, then the oldest.
//! If large results take most of the space, only they go. An unread outcome may stay longer: see [`reservations`].
//!
//! A small result reaches its client with the outcome, but a large one is downloaded afterwards. So these rules apply
//! to a large result only once it is delivered. Large results take at most half of their store. A client may defer
//! the download: see [`recalls`].
//!
//! An id that contains its creation time (UUIDv7) is remembered until it is `id_memory_ms` old or there are too many
//! ids. The oldest goes first. After that, all ids of the same age or older are refused, so a late submission never
//! runs a task twice. Other ids cannot be refused by their age, so they are forgotten only to make room. Then the
//! more numerous kind goes first.
//!
//! A reserved outcome that is beyond its usual time is evicted first, so it never displaces another one.
//!
//! An outcome is *acknowledged*, or *read*, once its submitter has received it. A large result is *delivered* once its
//! download has ended, and *dropped* if its client cannot ask for it again. An id is *dated* if it contains its
//! creation time. An *alias* is the id of a submission that has joined another task.

mod done;
mod recalls;
mod reservations;
#[cfg(test)]
mod tests;

pub use done::{Done, End};

use super::active::ActiveTask;
use super::command::{Released, Rules};
use super::journal::OwnSignalIds;
use super::messages::ids_from_proto;
use super::snapshot::{Records, lists, pairs};
use crate::Keep;
use crate::convert::Convert;
use crate::ids::{SessionId, TaskId};
use crate::messages::Finished;
use crate::proto as pb;
use crate::proto::snapshot_record::Record;
use crate::shared_map::SharedMap;
use crate::task::{Interner, Outcome, TaskSpec, id_bytes, task_id};
use crate::values::table::ValueTable;
use done::Need;
use reservations::Reservations;
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;

/// Added to the end time of outcomes that have their own `keep_ms`, so that they sort after all others.
const OWN_TIME: u64 = 1 << 63;
/// Outcomes and ids that one entry may forget, so that no entry takes long.
const FORGET_PER_ENTRY: usize = 4_096;

/// The parts of the order of eviction that depend on the feature level.
#[derive(Clone, Copy)]
pub(super) struct Eviction {
    /// An id without a time is forgotten only to make room.
    pub(super) keeps_undated: bool,
    /// While large results take most of the bytes, no small outcome is evicted for bytes.
    pub(super) spares_small: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Retention {
    done: SharedMap<TaskId, Arc<Done>>,
    bytes: u64,
    /// The number of outcomes with [`Done::is_unread`].
    unread: u64,
    /// Sorted by [`Done::place`].
    by_age: SharedMap<(u64, TaskId), ()>,
    /// Tasks whose outcome the submitter has received, in that order.
    acknowledged: VecDeque<TaskId>,
    /// Tasks whose large result a client may be downloading. They are in none of the other orders.
    undelivered: BTreeSet<TaskId>,
    /// The delivered large results, by [`Done::large_place`]. Their bytes, and the bytes of the dropped ones.
    large: BTreeSet<(Need, u64, TaskId)>,
    large_bytes: u64,
    dropped_bytes: u64,
    reservations: Reservations,
    /// Ids that contain their creation time, so their order is their age.
    dated: SharedMap<TaskId, u64>,
    /// Ids without a time.
    undated: SharedMap<TaskId, u64>,
    undated_by_age: VecDeque<(u64, TaskId)>,
    /// Ids created at or before this time are refused, because one of them was forgotten.
    pub(super) forgotten_ms: u64,
    /// Submissions that joined another task by its key.
    aliases: SharedMap<TaskId, Alias>,
    /// The remembered ids of tasks that did not succeed.
    unsuccessful: SharedMap<TaskId, End>,
    /// False below feature level 4, where `unsuccessful` stays empty.
    pub(super) remembers_ends: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Alias {
    /// The task that was joined.
    pub(super) of: TaskId,
    pub(super) fingerprint: u64,
}

/// The rules for a new outcome that depend on the feature level.
pub(super) struct KeepRules {
    /// A large result is protected until [`Retention::deliver`].
    pub awaits_delivery: bool,
    /// The key of the task's limit is kept.
    pub keeps_limit: bool,
}

impl Retention {
    /// Writes all but `forgotten_ms`, which is in the head of the snapshot.
    pub(super) fn write(&self, records: &mut Records<'_>) -> io::Result<()> {
        let aged = |(at_ms, task): &(u64, TaskId)| (*task, *at_ms);
        let open = self.reservations.open().iter().map(|(id, count)| (TaskId(id.0), *count));
        lists(open).try_for_each(|list| records.put(Record::OpenSessions(list)))?;
        let mut done = self.done.values();
        done.try_for_each(|done| records.put(Record::Finished(done.to_proto())))?;
        let mut put = |record: fn(pb::IdList) -> Record, pairs: &mut dyn Iterator<Item = _>| {
            lists(pairs).try_for_each(|list| records.put(record(list)))
        };
        let numbered = |(task, fingerprint): (&TaskId, &u64)| (*task, *fingerprint);
        put(Record::Dated, &mut self.dated.iter().map(numbered))?;
        put(Record::Undated, &mut self.undated.iter().map(numbered))?;
        put(Record::UndatedByAge, &mut self.undated_by_age.iter().map(aged))?;
        put(Record::Acknowledged, &mut self.acknowledged.iter().map(|task| (*task, 0)))?;
        let ended = |(task, end): (&TaskId, &End)| (*task, end.write() as u64);
        put(Record::Unsuccessful, &mut self.unsuccessful.iter().map(ended))?;
        for (task, Alias { of, fingerprint }) in self.aliases.iter() {
            let (task_id, existing) = (id_bytes(task.to_bytes()), id_bytes(of.to_bytes()));
            let joined = pb::JoinedTask { task_id, existing, fingerprint: *fingerprint };
            records.put(Record::Joined(joined))?;
        }
        Ok(())
    }

    /// Reads a snapshot. Lists arrive in the order in which they were written.
    pub(super) fn take(
        &mut self,
        record: Record,
        keep: Keep<'_>,
        interner: &mut Interner,
    ) -> Result<(), String> {
        match record {
            Record::Finished(task) => {
                let mut done = Done::read(task, Some(keep))?;
                done.intern(interner);
                self.insert(Done { function: self.shared_name(&done.function), ..done });
            }
            Record::OpenSessions(list) => {
                for (id, count) in pairs(&list)? {
                    self.reservations.add(SessionId(id.0), count);
                }
            }
            Record::Dated(list) => {
                for (task, fingerprint) in pairs(&list)? {
                    self.dated.insert(task, fingerprint);
                }
            }
            Record::Undated(list) => {
                for (task, fingerprint) in pairs(&list)? {
                    self.undated.insert(task, fingerprint);
                }
            }
            Record::UndatedByAge(list) => {
                let pairs = pairs(&list)?.into_iter();
                self.undated_by_age.extend(pairs.map(|(task, at_ms)| (at_ms, task)));
            }
            Record::Unsuccessful(list) => {
                for (task, end) in pairs(&list)? {
                    let end = read!(end, end as i32, None);
                    self.unsuccessful.insert(task, end);
                }
            }
            Record::Acknowledged(list) => self.acknowledged.extend(ids_from_proto(&list.ids)?),
            Record::Joined(pb::JoinedTask { task_id: task, existing, fingerprint }) => {
                let alias = Alias { of: task_id(&existing)?, fingerprint };
                self.aliases.insert(task_id(&task)?, alias);
            }
            _ => return Err("a record is no finished task's".into()),
        }
        Ok(())
    }

    /// `None` once the outcome is dropped.
    pub fn get(&self, task: TaskId) -> Option<&Done> {
        self.done.get(&task).map(|done| &**done)
    }

    pub fn done(&self) -> &SharedMap<TaskId, Arc<Done>> {
        &self.done
    }

    /// Tasks whose large result a client may be downloading.
    pub fn undelivered(&self) -> &BTreeSet<TaskId> {
        &self.undelivered
    }

    /// Bytes of the kept outcomes, without large results.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn unread(&self) -> u64 {
        self.unread
    }

    /// Number of ids that are remembered without their outcome.
    pub fn remembered(&self) -> usize {
        self.dated.len() + self.undated.len()
    }

    /// The fingerprint of a finished task, as long as its id is remembered.
    pub fn fingerprint(&self, task: TaskId) -> Option<u64> {
        let remembered = || self.dated.get(&task).or_else(|| self.undated.get(&task)).copied();
        self.done.get(&task).map(|done| done.fingerprint).or_else(remembered)
    }

    /// How a task ended, as long as its id is remembered. Below feature level 4 that is known only with its outcome;
    /// without it the task counts as succeeded.
    pub(super) fn end_of(&self, task: TaskId) -> Option<End> {
        if let Some(done) = self.get(task) {
            return Some(End::of(&done.finished.outcome));
        }
        self.fingerprint(task).map(|_| *self.unsuccessful.get(&task).unwrap_or(&End::Succeeded))
    }

    /// The task that this submission joined, if any.
    pub(super) fn alias(&self, task: TaskId) -> Option<Alias> {
        self.aliases.get(&task).copied()
    }

    pub(super) fn join(&mut self, task: TaskId, of: TaskId, fingerprint: u64) {
        self.aliases.insert(task, Alias { of, fingerprint });
    }

    /// True if a forgotten id was as old as this one. Its task may already have run.
    pub(super) fn may_be_forgotten(&self, task: TaskId) -> bool {
        task.time_ms().is_some_and(|made_ms| made_ms <= self.forgotten_ms)
    }

    /// Keeps an outcome.
    pub(super) fn keep(
        &mut self,
        finished: Arc<Finished>,
        live: ActiveTask,
        own_signal_ids: OwnSignalIds,
        at_ms: u64,
        KeepRules { awaits_delivery, keeps_limit }: KeepRules,
        blobs: &mut ValueTable,
    ) {
        let spec: &TaskSpec = &live.spec;
        let is_large = matches!(&finished.outcome, Outcome::Value(value) if value.blob.is_some());
        let done = Done {
            function: self.shared_name(&spec.function.name),
            session: spec.session,
            client: spec.client.clone(),
            limit_key: spec.limit.as_ref().filter(|_| keeps_limit).map(|limit| limit.key.clone()),
            text_id: spec.text_id().cloned(),
            unstarted: live.unstarted,
            token: live.token(),
            attempt: live.holder.map_or(live.attempt, |holder| holder.attempt),
            reported: live.reported,
            finished_ms: at_ms,
            joined: live.joined.as_slice().into(),
            story: live.story,
            fingerprint: live.fingerprint,
            acknowledged: false,
            has_reader: false,
            undelivered: is_large && awaits_delivery,
            keep_ms: spec.keep_ms,
            is_reserved: spec.reserves_outcome,
            is_extended: false,
            is_dropped: false,
            code_version: spec.code_version(),
            own_signal_ids,
            finished,
        };
        if let Some((blob, kind)) = done.blob() {
            blobs.hold(blob, kind);
        }
        self.insert(done);
    }

    /// Returns the name of a function, without an allocation if the newest outcome has the same.
    fn shared_name(&self, name: &str) -> Arc<str> {
        let newest = self.done.last_value().map(|done| &done.function);
        newest.filter(|newest| ***newest == *name).map_or_else(|| name.into(), Arc::clone)
    }

    fn insert(&mut self, done: Done) {
        let task = done.finished.task;
        self.bytes += done.finished.size() as u64;
        self.unread += u64::from(done.is_unread());
        if done.undelivered {
            self.undelivered.insert(task);
        } else {
            match done.is_extended {
                true => self.reservations.insert_extended(&done),
                false => self.by_age.insert((done.place(), task), ()),
            }
            if let Some((blob, _)) = done.blob() {
                self.large.insert(done.large_place());
                self.dropped_bytes += if done.is_dropped { blob.size } else { 0 };
                self.large_bytes += blob.size;
            }
        }
        self.done.insert(task, Arc::new(done));
    }

    fn remove(&mut self, task: TaskId) -> Option<Arc<Done>> {
        let done = self.done.remove(&task)?;
        self.bytes = self.bytes.saturating_sub(done.finished.size() as u64);
        self.unread -= u64::from(done.is_unread());
        if done.undelivered {
            self.undelivered.remove(&task);
        } else {
            if done.is_extended {
                self.reservations.remove_extended(&done);
            } else {
                self.by_age.remove(&(done.place(), task));
            }
            if let Some((blob, _)) = done.blob() {
                self.large.remove(&done.large_place());
                self.dropped_bytes -= if done.is_dropped { blob.size } else { 0 };
                self.large_bytes -= blob.size;
                debug_assert!(self.dropped_bytes <= self.large_bytes);
            }
        }
        Some(done)
    }

    /// Changes an outcome, and with it its places and the kind of its reference to a large result.
    fn change(&mut self, task: TaskId, blobs: &mut ValueTable, change: fn(&mut Done)) {
        let Some(mut done) = self.remove(task).map(Arc::unwrap_or_clone) else { return };
        let is_read = |done: &Done| done.acknowledged && !done.undelivered;
        let (before, was_read) = (done.blob(), is_read(&done));
        change(&mut done);
        if let (Some((blob, before)), Some((_, after))) = (before, done.blob()) {
            blobs.hold(blob, after);
            blobs.release(blob, before);
        }
        if is_read(&done) && !was_read {
            self.acknowledged.push_back(task);
        }
        self.insert(done);
    }

    /// A task was accepted.
    pub(super) fn reserve(&mut self, spec: &TaskSpec) {
        if spec.reserves_outcome {
            self.reservations.add(spec.session, 1);
        }
    }

    /// Notes that the submitter has read the outcome. It is dropped earlier if space is short. Returns false if
    /// nothing has changed.
    pub(super) fn acknowledge(
        &mut self,
        task: TaskId,
        session: SessionId,
        now_ms: u64,
        blobs: &mut ValueTable,
    ) -> bool {
        let is_new =
            |done: &&mut Done| done.session == session && !done.acknowledged && done.keep_ms == 0;
        let Some(done) = self.done.get_mut(&task).filter(is_new) else { return false };
        if done.is_extended {
            self.forget_outcome(task, now_ms, blobs);
        } else if done.blob().is_some() {
            self.change(task, blobs, |done| done.acknowledged = true);
        } else {
            self.unread -= u64::from(done.is_unread());
            done.acknowledged = true;
            self.acknowledged.push_back(task);
        }
        true
    }

    /// Notes that any client has read the outcome. It stays as long as before, since its submitter may still need it.
    pub(super) fn note_reader(&mut self, task: TaskId) {
        if self.get(task).is_some_and(Done::is_unread)
            && let Some(done) = self.done.get_mut(&task)
        {
            done.has_reader = true;
            self.unread -= 1;
        }
    }

    pub(super) fn release(
        &mut self,
        session: SessionId,
        released: &Released,
        now_ms: u64,
        blobs: &mut ValueTable,
    ) {
        let is_own = |done: &Done| done.session == session && done.keep_ms == 0;
        for &task in &released.received {
            let Some(done) = self.done.get_mut(&task).filter(|done| is_own(done)) else { continue };
            if done.is_extended {
                self.forget_outcome(task, now_ms, blobs);
            } else if done.is_reserved {
                self.unread -= u64::from(done.is_unread());
                done.is_reserved = false;
                self.reservations.end_one(session);
            }
        }
        for &task in &released.dropped {
            // A submission that joined the task may still have its future.
            let is_unshared = |done: &Done| is_own(done) && done.joined.is_empty();
            if self.get(task).is_some_and(|done| is_unshared(done) && done.blob().is_some()) {
                self.acknowledge(task, session, now_ms, blobs);
                self.change(task, blobs, |done| done.is_dropped = true);
            }
        }
        if released.ends_session {
            self.reservations.end_session(session);
        }
    }

    /// Ends the protection of a large result. One that exceeds the limits alone goes at once, and evicts no others.
    pub(super) fn deliver(
        &mut self,
        task: TaskId,
        now_ms: u64,
        rules: &Rules,
        blobs: &mut ValueTable,
    ) {
        let done = self.done.get(&task).filter(|done| done.undelivered);
        let Some((blob, _)) = done.and_then(|done| done.blob()) else { return };
        match rules.counted(blob.size) > rules.outcome_bytes || blob.size > rules.blobs_bytes / 2 {
            true => self.forget_outcome(task, now_ms, blobs),
            false => self.change(task, blobs, |done| done.undelivered = false),
        }
    }

    /// Drops the oldest read result whose large value nothing else needs. Returns false if there is none.
    pub(super) fn evict_read(&mut self, now_ms: u64, blobs: &mut ValueTable) -> bool {
        let read = self.large.iter().take_while(|(need, ..)| *need < Need::Unread);
        let frees = |task: &TaskId| {
            self.get(*task).and_then(Done::blob).is_some_and(|(blob, _)| blobs.is_spare(blob.id))
        };
        let oldest = read.map(|(.., task)| *task).find(frees);
        oldest.map(|task| self.forget_outcome(task, now_ms, blobs)).is_some()
    }

    /// Forgets what exceeds the limits. `now_ms` is the time of the current entry.
    pub(super) fn expire(
        &mut self,
        now_ms: u64,
        rules: &Rules,
        eviction: Eviction,
        blobs: &mut ValueTable,
    ) {
        let mut budget = FORGET_PER_ENTRY;
        while budget > 0
            && let Some(task) = self.expired(now_ms, rules)
        {
            let is_held = |done: &Done| done.keep_ms == 0 && self.reservations.holds(done);
            match self.get(task).is_some_and(is_held) {
                true => self.change(task, blobs, |done| done.is_extended = true),
                false => self.forget_outcome(task, now_ms, blobs),
            }
            budget -= 1;
        }
        while budget > 0
            && let Some(task) = self.next_to_go(now_ms, rules, eviction.spares_small)
        {
            self.forget_outcome(task, now_ms, blobs);
            budget -= 1;
        }
        self.forget_ids(now_ms, rules, eviction.keeps_undated, budget);
    }

    /// True if an outcome must go at `now_ms`.
    pub(super) fn is_overdue(&self, now_ms: u64, rules: &Rules) -> bool {
        self.expired(now_ms, rules).is_some()
            || self.reservations.expired(now_ms, rules.unread_ttl_ms).is_some()
            || self.exceeds(rules)
    }

    /// True if an outcome must go to make room.
    pub(super) fn exceeds(&self, rules: &Rules) -> bool {
        self.excess_large(rules).is_some() || (self.is_crowded(rules) && self.evictable() > 0)
    }

    fn evictable(&self) -> usize {
        self.by_age.len() + self.reservations.extended()
    }

    /// The next outcome to drop, if any must go although its usual time is not the reason.
    fn next_to_go(&mut self, now_ms: u64, rules: &Rules, spares_small: bool) -> Option<TaskId> {
        while self.acknowledged.front().is_some_and(|task| !self.done.contains_key(task)) {
            self.acknowledged.pop_front();
        }
        let expired = self.reservations.expired(now_ms, rules.unread_ttl_ms);
        let due = expired.or_else(|| self.excess_large(rules));
        if due.is_some() || !self.is_crowded(rules) {
            return due;
        }
        let lacks_only_bytes = self.evictable() as u64 <= rules.outcomes;
        if spares_small && lacks_only_bytes && rules.counted(self.large_bytes) > self.bytes {
            return self.large.first().map(|(.., task)| *task);
        }
        self.reservations.oldest().or_else(|| {
            let (&(_, oldest), ()) = self.by_age.first_key_value()?;
            Some(self.acknowledged.pop_front().unwrap_or(oldest))
        })
    }

    /// An outcome whose time is over.
    fn expired(&self, now_ms: u64, rules: &Rules) -> Option<TaskId> {
        let (&(place, oldest), ()) = self.by_age.first_key_value()?;
        if place < OWN_TIME && place.saturating_add(rules.outcome_ttl_ms) < now_ms {
            return Some(oldest);
        }
        let own = self.by_age.range((OWN_TIME, TaskId(0))..).next();
        own.filter(|((place, _), ())| place - OWN_TIME < now_ms).map(|((_, over), ())| *over)
    }

    /// The first large result, if they take more than half of their store, or the dropped ones too much.
    fn excess_large(&self, rules: &Rules) -> Option<TaskId> {
        let is_over = (rules.blobs_bytes > 0 && self.large_bytes > rules.blobs_bytes / 2)
            || (rules.dropped_bytes > 0 && self.dropped_bytes > rules.dropped_bytes);
        self.large.first().filter(|_| is_over).map(|(.., task)| *task)
    }

    fn is_crowded(&self, rules: &Rules) -> bool {
        // Below feature level 3, voters of an older release do not count large results.
        let large = if rules.blobs_bytes > 0 { rules.counted(self.large_bytes) } else { 0 };
        self.evictable() as u64 > rules.outcomes || self.bytes + large > rules.outcome_bytes
    }

    fn forget_outcome(&mut self, task: TaskId, now_ms: u64, blobs: &mut ValueTable) {
        let Some(done) = self.remove(task) else { return };
        if let Some((blob, kind)) = done.blob() {
            blobs.release(blob, kind);
        }
        if done.is_reserved {
            self.reservations.end_one(done.session);
        }
        let end = End::of(&done.finished.outcome);
        self.remember(task, done.fingerprint, end, now_ms);
        for &task in &done.joined {
            if let Some(alias) = self.aliases.remove(&task) {
                self.remember(task, alias.fingerprint, end, now_ms);
            }
        }
    }

    fn remember(&mut self, task: TaskId, fingerprint: u64, end: End, now_ms: u64) {
        if end != End::Succeeded && self.remembers_ends {
            self.unsuccessful.insert(task, end);
        }
        if task.time_ms().is_some() {
            self.dated.insert(task, fingerprint);
        } else {
            self.undated.insert(task, fingerprint);
            self.undated_by_age.push_back((now_ms, task));
        }
    }

    fn forget_ids(&mut self, now_ms: u64, rules: &Rules, keeps_undated: bool, budget: usize) {
        for _ in 0..budget {
            let crowded = self.remembered() as u64 > rules.remembered_ids;
            let past = |at_ms: u64| at_ms.saturating_add(rules.id_memory_ms) < now_ms;
            let first = self.dated.first_key().copied();
            let made_ms = first.and_then(|task| task.time_ms());
            let dated = self.dated.len() >= self.undated.len();
            let made_ms = made_ms.filter(|at| past(*at) || (crowded && dated));
            if let (Some(task), Some(made_ms)) = (first, made_ms) {
                self.dated.remove(&task);
                self.unsuccessful.remove(&task);
                self.forgotten_ms = self.forgotten_ms.max(made_ms);
                continue;
            }
            match self.undated_by_age.front() {
                Some(&(at_ms, task)) if (past(at_ms) && !keeps_undated) || (crowded && !dated) => {
                    self.undated_by_age.pop_front();
                    self.undated.remove(&task);
                    self.unsuccessful.remove(&task);
                }
                _ => return,
            }
        }
    }
}
