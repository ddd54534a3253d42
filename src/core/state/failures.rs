//! Keeps failed tasks for days, so that people can find the cause and run them again.
//!
//! Number, bytes and age are bounded; see `evictions.rs`. Arguments, and the functions that clients sent for them, have
//! their own bound. They also make room for unfinished tasks: they use at most half of the space that those leave free.
//! A task without its arguments is still listed, but cannot be run again from here. A failed task is *complete* while
//! its arguments are kept, and *resumable* unless its journal was dropped or passed on.

use super::command::Rules;
use super::evictions::{Evicted, EvictionOrder, Evictions};
use super::retention::Done;
use super::snapshot::Records;
use crate::convert::Convert;
use crate::ids::{FunctionHash, TaskId};
use crate::proto as pb;
use crate::proto::snapshot_record::Record;
use crate::shared_map::SharedMap;
use crate::task::{Interner, Limit, Payload, TaskSpec};
use crate::values::table::{Use as ValueUse, ValueTable};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// Tasks that one entry may forget, so that no entry takes long.
const FORGET_PER_ENTRY: usize = 4_096;

#[derive(Clone, Debug, PartialEq)]
pub struct FailedTask {
    pub done: Arc<Done>,
    /// The task; without its arguments if they are not kept.
    pub spec: Arc<TaskSpec>,
    /// True if the arguments are kept.
    pub has_arguments: bool,
    /// Name of the node that ran the last attempt; empty if none did.
    pub node_name: String,
    /// The task that runs this one again.
    pub retried_as: Option<TaskId>,
    /// True if its journal is kept, or it had none.
    pub is_resumable: bool,
    /// True if its parent, a workflow, has seen the failure.
    pub was_seen: bool,
}

/// How many tasks with kept arguments refer to a function of a client, and the bytes of that function.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Use {
    count: u64,
    bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Failures {
    tasks: SharedMap<TaskId, Arc<FailedTask>>,
    by_age: SharedMap<(u64, TaskId), ()>,
    bytes: u64,
    /// Tasks with their arguments, by age.
    complete: SharedMap<(u64, TaskId), ()>,
    /// Bytes of their functions and small arguments, and of their large arguments.
    small_bytes: u64,
    large_bytes: u64,
    /// The tasks in `complete` whose arguments are large values.
    large: BTreeSet<(u64, TaskId)>,
    /// The values that tasks in `complete` lack: the input's task, the failed task, and the position among its inputs.
    missing_inputs: SharedMap<(TaskId, TaskId, usize), ()>,
    functions: BTreeMap<FunctionHash, Use>,
    /// For each key of a limit: how many failed tasks have it, and what the newest task said.
    limits: BTreeMap<Arc<str>, (u64, Arc<Limit>)>,
    order: EvictionOrder,
    argument_order: EvictionOrder,
    pub(super) evictions: Evictions,
}

record! {
    FailedTask = pb::KeptFailure {
        finished as done, task as spec, has_arguments, node_name, retried_as, is_resumable, was_seen
    }
    write(it) { newest_limit: None }
    read(it, keep) {}
}

impl FailedTask {
    /// Its key in the orders by age: when the task failed, by the clock of the log, and its id.
    fn place(&self) -> (u64, TaskId) {
        (self.done.finished_ms, self.done.finished.task)
    }

    /// Size without the arguments.
    fn bytes(&self) -> u64 {
        let arguments = self.spec.payload.len() as u64;
        let told = self.done.finished.size() as u64 + super::active::spec_bytes(&self.spec);
        told.saturating_sub(arguments) + self.done.story_bytes()
    }

    fn argument_bytes(&self) -> u64 {
        self.spec.payload.len() as u64 + self.large_bytes()
    }

    fn large_bytes(&self) -> u64 {
        self.spec.blobs().map(|blob| blob.size).sum()
    }

    fn missing_inputs(&self) -> impl Iterator<Item = (TaskId, TaskId, usize)> {
        let inputs = self.spec.inputs.iter().enumerate();
        let missing = inputs.filter(|(_, input)| !input.has_come && !input.is_order_only());
        missing.map(|(at, input)| (input.task, self.spec.id, at))
    }
}

impl Failures {
    pub(super) fn write(&self, records: &mut Records<'_>) -> io::Result<()> {
        self.tasks.values().try_for_each(|task| {
            let limit = task.spec.limit.as_ref().map(|limit| self.newest_limit(limit));
            records.put(Record::Failed(pb::KeptFailure {
                newest_limit: limit.write(),
                ..task.to_proto()
            }))
        })
    }

    /// Reads a snapshot. Blobs are separate records there. `function_bytes` returns the size of a function.
    pub(super) fn take(
        &mut self,
        mut kept: pb::KeptFailure,
        function_bytes: impl Fn(FunctionHash) -> u64,
        interner: &mut Interner,
    ) -> Result<(), String> {
        let limit = kept.newest_limit.take().map(Limit::from_proto).transpose()?;
        let mut task = FailedTask::read(kept, Some(&bytes::Bytes::copy_from_slice))?;
        interner.intern(&mut task.spec);
        Arc::make_mut(&mut task.done).intern(interner);
        let bytes = function_bytes(task.spec.function.hash);
        self.insert(task, bytes);
        limit.into_iter().for_each(|limit| self.note_limit(&Arc::new(limit)));
        Ok(())
    }

    /// Keeps a task that has just failed.
    pub(super) fn keep(&mut self, task: FailedTask, function_bytes: u64, blobs: &mut ValueTable) {
        if task.has_arguments {
            task.spec.blobs().for_each(|blob| blobs.hold(blob, ValueUse::Spare));
        }
        self.insert(task, function_bytes);
    }

    fn insert(&mut self, task: FailedTask, function_bytes: u64) {
        let place = task.place();
        // Below level 4, an id could fail twice.
        for stale in self.tasks.get(&place.1).into_iter().flat_map(|it| it.missing_inputs()) {
            self.missing_inputs.remove(&stale);
        }
        self.bytes += task.bytes();
        if task.has_arguments {
            self.small_bytes += task.spec.payload.len() as u64;
            self.large_bytes += task.large_bytes();
            if task.spec.has_blobs() {
                self.large.insert(place);
            }
            self.use_function(task.spec.function.hash, function_bytes);
            self.complete.insert(place, ());
            for missing in task.missing_inputs() {
                self.missing_inputs.insert(missing, ());
            }
            self.argument_order.insert(&task.done.function, place, task.argument_bytes());
        }
        if let Some(limit) = &task.spec.limit {
            self.limits.entry(limit.key.clone()).or_insert_with(|| (0, limit.clone())).0 += 1;
        }
        self.by_age.insert(place, ());
        self.order.insert(&task.done.function, place, task.done.finished.size() as u64);
        let retried_as = task.retried_as;
        self.tasks.insert(place.1, Arc::new(task));
        retried_as.into_iter().for_each(|retry| self.note_retry(place.1, retry));
    }

    pub(super) fn lacks_inputs(&self) -> bool {
        !self.missing_inputs.is_empty()
    }

    /// Keeps the value of a task for the failed tasks that waited for it or for an earlier run of it, since their retry
    /// may come after its outcome has expired. Stops at half of each bound on bytes, to leave room for other failures.
    pub(super) fn keep_input(
        &mut self,
        (spec, value): (&TaskSpec, &Payload),
        rules: &Rules,
        blobs: &mut ValueTable,
    ) {
        let earlier = |run: &&TaskSpec| {
            let failed = self.get(run.given_id.as_ref()?.renews?)?;
            (failed.retried_as == Some(run.id)).then_some(&*failed.spec)
        };
        // An id that was forgotten may be used again, so the chain may be a cycle.
        let runs = std::iter::successors(Some(spec), earlier).take(self.len() + 1);
        let waiting = runs.flat_map(|run| {
            let all = self.missing_inputs.range((run.id, TaskId(0), 0)..).map(|(key, ())| *key);
            all.take_while(|(input, ..)| *input == run.id)
        });
        let large_bytes = value.blob.map_or(0, |blob| blob.size);
        let counted = rules.counted_arguments(large_bytes);
        for key @ (_, task, at) in waiting.collect::<BTreeSet<_>>() {
            if self.bytes + value.body.len() as u64 > rules.failure_bytes / 2
                || (counted > 0 && self.argument_bytes(rules) + counted > rules.argument_bytes / 2)
            {
                return;
            }
            let Some(failed) = self.tasks.get_mut(&task).filter(|it| it.retried_as.is_none())
            else {
                continue;
            };
            let input = &mut Arc::make_mut(&mut failed.spec).inputs[at];
            self.missing_inputs.remove(&key);
            self.bytes -= input.size() as u64;
            (input.has_come, input.value) = (true, Some(value.as_input()));
            self.bytes += input.size() as u64;
            if let Some(blob) = value.blob {
                let place = failed.place();
                blobs.hold(blob, ValueUse::Spare);
                self.large_bytes += large_bytes;
                self.argument_order.insert(&failed.done.function, place, large_bytes);
                self.large.insert(place);
            }
        }
    }

    fn use_function(&mut self, hash: FunctionHash, bytes: u64) {
        if hash != FunctionHash(0) {
            let uses = self.functions.entry(hash).or_insert(Use { count: 0, bytes });
            self.small_bytes += if uses.count == 0 { bytes } else { 0 };
            uses.count += 1;
        }
    }

    fn leave_function(&mut self, hash: FunctionHash) {
        if let Some(uses) = self.functions.get_mut(&hash) {
            uses.count -= 1;
            if uses.count == 0 {
                self.small_bytes -= uses.bytes;
                self.functions.remove(&hash);
            }
        }
    }

    /// Drops the arguments and keeps the rest of the task.
    fn drop_arguments(&mut self, task: TaskId, blobs: &mut ValueTable) {
        let Some(failed) = self.tasks.get_mut(&task).filter(|failed| failed.has_arguments) else {
            return;
        };
        let before = failed.clone();
        let spec = before.spec.without_arguments();
        (failed.spec, failed.has_arguments) = (Arc::new(spec), false);
        self.bytes = self.bytes - before.bytes() + failed.bytes();
        self.complete.remove(&before.place());
        for missing in before.missing_inputs() {
            self.missing_inputs.remove(&missing);
        }
        self.small_bytes -= before.spec.payload.len() as u64;
        self.large_bytes -= before.large_bytes();
        self.argument_order.remove(&before.done.function, before.place(), before.argument_bytes());
        self.large.remove(&before.place());
        debug_assert!(self.large.len() <= self.complete.len());
        self.leave_function(before.spec.function.hash);
        before.spec.blobs().for_each(|blob| blobs.release(blob, ValueUse::Spare));
    }

    /// Returns the task that is forgotten.
    pub(super) fn forget(&mut self, task: TaskId, blobs: &mut ValueTable) -> Option<Arc<TaskSpec>> {
        self.drop_arguments(task, blobs);
        let failed = self.tasks.remove(&task)?;
        self.by_age.remove(&failed.place());
        self.bytes -= failed.bytes();
        self.order.remove(
            &failed.done.function,
            failed.place(),
            failed.done.finished.size() as u64,
        );
        if let Some(limit) = &failed.spec.limit
            && let Some((count, _)) = self.limits.get_mut(&limit.key)
        {
            *count -= 1;
            if *count == 0 {
                self.limits.remove(&limit.key);
            }
        }
        Some(failed.spec.clone())
    }

    /// Forgets what exceeds the limits. `now_ms` is the time of the current entry; `live_bytes` is the size
    /// of the unfinished tasks. Returns the tasks that are forgotten.
    pub(super) fn expire(
        &mut self,
        now_ms: u64,
        rules: &Rules,
        is_fair: bool,
        live_bytes: u64,
        blobs: &mut ValueTable,
    ) -> Vec<Arc<TaskSpec>> {
        self.evictions.expire(now_ms.saturating_sub(rules.failure_ttl_ms));
        let mut forgotten = Vec::new();
        for _ in 0..FORGET_PER_ENTRY {
            if self.exceeds(rules, live_bytes)
                && let Some(&(_, oldest)) = self.complete.first_key()
            {
                let task = self.argument_order.next(false).filter(|_| is_fair).unwrap_or(oldest);
                self.count_eviction(task);
                self.drop_arguments(task, blobs);
                continue;
            }
            let Some(&(at_ms, oldest)) = self.by_age.first_key() else { break };
            let crowded = self.tasks.len() as u64 > rules.failures;
            let old = at_ms.saturating_add(rules.failure_ttl_ms) < now_ms;
            if !old && !crowded && self.bytes <= rules.failure_bytes {
                break;
            }
            let task =
                if is_fair && !old { self.order.next(crowded).unwrap_or(oldest) } else { oldest };
            if !old {
                self.count_eviction(task);
            }
            forgotten.extend(self.forget(task, blobs));
        }
        forgotten
    }

    /// Counts a task once, when it loses its arguments or its record, unless it was run again.
    fn count_eviction(&mut self, task: TaskId) {
        let Some(failed) = self.tasks.get(&task).filter(|it| it.retried_as.is_none()) else {
            return;
        };
        if failed.has_arguments || failed.spec.drop_arguments {
            self.evictions.count(&failed.done.function, failed.done.finished_ms);
        }
    }

    /// True if arguments must go to make room for unfinished tasks of `live_bytes`.
    pub(super) fn exceeds(&self, rules: &Rules, live_bytes: u64) -> bool {
        let room = rules.argument_bytes.min(rules.queued_bytes.saturating_sub(live_bytes) / 2);
        self.argument_bytes(rules) > room
    }

    /// Bytes of the kept failures, without large values.
    pub(super) fn inline_bytes(&self) -> u64 {
        self.bytes + self.small_bytes
    }

    /// The bytes that count for `limits.argument_bytes`.
    fn argument_bytes(&self, rules: &Rules) -> u64 {
        self.small_bytes + rules.counted_arguments(self.large_bytes)
    }

    /// Drops the oldest large arguments that nothing else needs. Returns false if there are none.
    pub(super) fn evict_arguments(&mut self, blobs: &mut ValueTable) -> bool {
        let frees = |task: &TaskId| {
            self.get(*task).is_some_and(|failed| failed.spec.blobs().any(|b| blobs.is_spare(b.id)))
        };
        let oldest = self.large.iter().map(|(_, task)| *task).find(frees);
        let Some(task) = oldest else { return false };
        self.count_eviction(task);
        self.drop_arguments(task, blobs);
        true
    }

    /// True if the time of a failed task is over at `now_ms`.
    pub(super) fn is_overdue(&self, now_ms: u64, rules: &Rules) -> bool {
        let is_old =
            |(at_ms, _): &(u64, TaskId)| at_ms.saturating_add(rules.failure_ttl_ms) < now_ms;
        self.by_age.first_key().is_some_and(is_old)
    }

    /// Notes that `task` runs `failed` again.
    pub(super) fn note_retry(&mut self, failed: TaskId, task: TaskId) {
        if let Some(failed) = self.tasks.get_mut(&failed) {
            let place = failed.place();
            self.order.note_retry(place);
            if failed.has_arguments {
                self.argument_order.note_retry(place);
            }
            failed.retried_as = Some(task);
        }
    }

    /// The journal of a failed task was dropped, or has passed to another task.
    pub(super) fn end_resuming(&mut self, failed: TaskId) {
        if let Some(failed) = self.tasks.get_mut(&failed) {
            failed.is_resumable = false;
        }
    }

    pub(super) fn note_seen(&mut self, task: TaskId) {
        if let Some(failed) = self.tasks.get_mut(&task) {
            failed.was_seen = true;
        }
    }

    /// Notes the limit that holds for its key now.
    pub(super) fn note_limit(&mut self, limit: &Arc<Limit>) {
        if let Some((_, newest)) = self.limits.get_mut(&limit.key) {
            *newest = limit.clone();
        }
    }

    /// The limit with which a failed task that had `limit` runs again.
    pub(super) fn newest_limit(&self, limit: &Arc<Limit>) -> Arc<Limit> {
        self.limits.get(&limit.key).map_or(limit, |(_, newest)| newest).clone()
    }

    /// True if a task that can be run again refers to this function.
    pub fn names(&self, function: FunctionHash) -> bool {
        self.functions.contains_key(&function)
    }

    pub fn get(&self, task: TaskId) -> Option<&FailedTask> {
        self.tasks.get(&task).map(|failed| &**failed)
    }

    /// By the names of functions; the empty one stands for any.
    pub fn evicted(&self) -> &BTreeMap<String, Evicted> {
        &self.evictions.evicted
    }

    /// All failed tasks, latest first.
    pub fn latest(&self) -> impl Iterator<Item = &Arc<FailedTask>> {
        self.by_age.keys().rev().filter_map(|(_, task)| self.tasks.get(task))
    }

    pub fn len(&self) -> usize {
        self.tasks.len()
    }

    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use crate::ids::{BlobId, BlobRef, TaskId};
    use crate::state::cluster_state::tests::{A, B, Log, failure, spec, value};
    use crate::state::command::{Command, Member, Rules};
    use crate::state::levels::LATEST_LEVEL;
    use crate::task::{GivenId, Report, TaskSpec};
    use std::sync::Arc;

    fn log(change: impl FnOnce(&mut Rules)) -> Log {
        log_at(2, change)
    }

    fn log_at(level: u32, change: impl FnOnce(&mut Rules)) -> Log {
        let mut log = Log::new();
        for id in [A, B] {
            log.say(Command::Admit(Member { id, slots: 1, level, ..Member::default() }));
        }
        log.say(Command::Raise { level });
        let mut rules = Rules {
            failures: 10,
            failure_bytes: 1 << 20,
            failure_ttl_ms: 1_000_000,
            argument_bytes: 1 << 20,
            queued_bytes: 1 << 30,
            ..*log.state.rules().unwrap()
        };
        change(&mut rules);
        log.say(Command::Adopt(rules));
        log
    }

    fn end(log: &mut Log, spec: TaskSpec, report: Report) {
        let id = spec.id.0;
        log.submit(&Arc::new(spec), Some(A));
        let token = log.token(id);
        log.complete(id, token, A, report);
    }

    fn task(id: u128, argument_bytes: usize) -> TaskSpec {
        TaskSpec { payload: vec![7; argument_bytes].into(), ..(*spec(id, 0)).clone() }
    }

    #[test]
    fn only_what_failed_is_kept_for_its_time_and_the_latest_of_too_many() {
        let mut log = log(|rules| rules.failures = 3);
        end(&mut log, task(1, 1), value("1"));
        assert!(log.state.failures().is_empty());
        for id in 2..7 {
            log.now_ms += 1;
            end(&mut log, task(id, 1), failure());
        }
        let latest = |log: &Log| -> Vec<u128> {
            log.state.failures().latest().map(|failed| failed.spec.id.0).collect()
        };
        assert_eq!(latest(&log), [6, 5, 4]);
        log.now_ms += 1_000_000;
        log.say(Command::Cancel { task: TaskId(99) });
        assert_eq!(latest(&log), [6]);
        log.now_ms += 1;
        log.say(Command::Cancel { task: TaskId(99) });
        assert_eq!(latest(&log), [0; 0]);
    }

    #[test]
    fn a_flood_of_one_function_evicts_no_failure_of_another_and_is_counted_for_its_time() {
        let fair = crate::state::replay_rules::ReplayRule::FairEviction.level();
        for (level, by_bytes) in [(fair, false), (fair, true), (fair - 1, false)] {
            let mut log = log(|rules| {
                if by_bytes {
                    (rules.failures, rules.failure_bytes) = (100, 3_000)
                }
            });
            for id in [A, B] {
                log.say(Command::Admit(Member { id, level, ..Member::default() }));
            }
            log.say(Command::Raise { level });
            let mut rare = task(1, 1);
            Arc::make_mut(&mut rare.function).name = "rare".into();
            end(&mut log, rare, failure());
            (2..=30).for_each(|id| end(&mut log, task(id, 1), failure()));
            let failures = log.state.failures();
            assert_eq!(failures.get(TaskId(1)).is_some(), level == fair);
            let evicted: u64 = failures.evicted().values().map(|evicted| evicted.tasks).sum();
            assert!(evicted > 10 && evicted + failures.len() as u64 == 30, "{evicted}");
            log.state.failures.note_retry(TaskId(30), TaskId(31));
            let failures = log.state.failures();
            assert_eq!(failures.order.next(!by_bytes), Some(TaskId(30)));
            let mut snapshot = Vec::new();
            log.state.encode(&mut snapshot).unwrap();
            assert_eq!(
                crate::state::ClusterState::decode(&mut &snapshot[..]).unwrap().failures(),
                failures
            );
            log.now_ms += 1_000_001;
            log.say(Command::Cancel { task: TaskId(99) });
            assert!(log.state.failures().evicted().is_empty());
        }
    }

    #[test]
    fn arguments_have_a_bound_of_their_own_and_yield_to_unfinished_tasks() {
        let mut log = log(|rules| {
            (rules.argument_bytes, rules.queued_bytes) = (2_500, 10_000);
        });
        let blob = BlobRef { id: BlobId([7; 32]), size: 1_500 };
        end(&mut log, TaskSpec { blob: Some(blob.into()), ..task(1, 0) }, failure());
        assert!(log.state.blobs().needs(blob.id));
        end(&mut log, task(2, 1_000), failure());
        let complete = |log: &Log| -> Vec<u128> {
            let all = log.state.failures().latest().filter(|failed| failed.has_arguments);
            all.map(|failed| failed.spec.id.0).collect()
        };
        assert_eq!(complete(&log), [2, 1]);
        end(&mut log, task(3, 1_000), failure());
        assert_eq!(complete(&log), [3, 2], "the oldest arguments went");
        assert!(!log.state.blobs().needs(blob.id));
        log.submit(&Arc::new(task(4, 7_000)), None);
        assert_eq!(complete(&log), [3], "new work needs the room");
        assert_eq!(log.state.failures().len(), 3, "and what they failed of is still told");
    }

    #[test]
    fn large_arguments_in_an_external_store_do_not_count_for_that_bound() {
        for is_external in [false, true] {
            let mut log = log_at(LATEST_LEVEL, |rules| rules.is_external = is_external);
            let blob = BlobRef { id: BlobId([7; 32]), size: 2 << 20 };
            end(&mut log, TaskSpec { blob: Some(blob.into()), ..task(1, 0) }, failure());
            assert_eq!(log.state.failures().get(TaskId(1)).unwrap().has_arguments, is_external);
            assert_eq!(log.state.blobs().needs(blob.id), is_external);
        }
    }

    #[test]
    fn large_arguments_are_kept_beyond_that_bound_once_all_voters_know_that_rule() {
        for (level, is_kept) in [(18, false), (19, true)] {
            let mut log = log_at(level, |rules| rules.keeps_large_arguments = true);
            let blob = BlobRef { id: BlobId([7; 32]), size: 2 << 20 };
            end(&mut log, TaskSpec { blob: Some(blob.into()), ..task(1, 0) }, failure());
            assert_eq!(log.state.failures().get(TaskId(1)).unwrap().has_arguments, is_kept);
        }
    }

    #[test]
    fn a_task_that_runs_again_is_linked_and_one_may_forbid_to_keep_its_arguments() {
        let mut log = log(|_| ());
        end(&mut log, TaskSpec { drop_arguments: true, ..task(1, 9) }, failure());
        let failed = log.state.failures().get(TaskId(1)).unwrap();
        assert!(!failed.has_arguments && failed.spec.payload.is_empty());
        end(&mut log, task(2, 9), failure());
        let given_id = Some(Box::new(GivenId { renews: Some(TaskId(2)), ..GivenId::default() }));
        log.submit(&Arc::new(TaskSpec { given_id, ..task(3, 9) }), None);
        assert_eq!(log.state.failures().get(TaskId(2)).unwrap().retried_as, Some(TaskId(3)));
    }

    #[test]
    fn before_all_know_of_them_none_are_kept() {
        let mut log = Log::new();
        let rules = Rules { failures: 9, failure_bytes: 99_999, ..*log.state.rules().unwrap() };
        log.say(Command::Adopt(rules));
        end(&mut log, task(1, 1), failure());
        assert!(log.state.failures().is_empty());
    }
}
