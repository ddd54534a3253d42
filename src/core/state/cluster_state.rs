//! The state that every voter agrees on. Only [`ClusterState::apply`] changes it, as a pure function of the log. Each
//! `Change` that it returns tells the scheduler one result. A *member* is an admitted node; an *expelled* node may not
//! return.

use super::active::{ActiveTask, Counters, Holder};
use super::cache::CacheTable;
use super::command::{
    AssignCause, Batch, Command, Function, FunctionSource, Member, Outcome, Rules,
};
use super::failures::Failures;
use super::history::{Step, StepKind};
use super::index::TaskIndex;
use super::journal::table::Journals;
use super::limits::LimitedKeys;
use super::notes::Notes;
use super::outline::LogOutline;
use super::requests::NodeRequests;
use super::retention::{Done, Eviction, Retention};
use super::schedules::Scheduled;
use crate::ids::{FencingToken, FunctionHash, LogIndex, NodeId, TaskId};
use crate::leadership::LeaseRecord;
use crate::messages::{Change, Finished};
use crate::proto as pb;
use crate::shared_map::SharedMap;
use crate::sorted::set_membership;
use crate::state::replay_rules::ReplayRule;
use crate::task::Declaration;
use crate::values::ValueStatus;
use crate::values::table::{Use, ValueTable};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Former members whose positions are remembered.
const MAX_DEPARTED: usize = 256;
/// Ids of expelled nodes that are remembered. Older ones are forgotten; their nodes have long noticed.
const MAX_EXPELLED: usize = 1_000;
/// Maximum size of a snapshot that a voter receives, in bytes.
pub const MAX_SNAPSHOT_BYTES: u64 = 4 << 30;
/// So many tasks can end with another one within milliseconds.
const MANY_LINKS: usize = 4_096;

/// The replicated state. A new field must also be written to snapshots: see `snapshot.rs`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterState {
    pub(super) applied: LogIndex,
    /// The clock of the log: the latest time in any entry. It never goes back when the leader changes.
    pub(super) clock_ms: u64,
    pub(super) live: SharedMap<TaskId, Arc<ActiveTask>>,
    pub(super) live_bytes: u64,
    pub(super) index: TaskIndex,
    /// An unfinished task, a task that waits for it, and the position among that one's inputs. Derived from `live`.
    pub(super) awaited_by: SharedMap<(TaskId, TaskId, usize), ()>,
    /// The unfinished task that holds each key.
    pub(super) keys: SharedMap<Arc<str>, TaskId>,
    /// For each task, its unfinished children: the tasks that it submitted or adopted. Derived from `live` and
    /// `adopted`; see `family.rs`.
    pub(super) children: SharedMap<(TaskId, TaskId), ()>,
    /// Unfinished tasks whose parent has finished, each with the ancestor that has taken its place.
    pub(super) adopted: SharedMap<TaskId, TaskId>,
    pub(super) journals: Journals,
    pub(super) retention: Retention,
    pub(super) cache: CacheTable,
    pub(super) failures: Failures,
    pub(super) blobs: ValueTable,
    pub(super) functions: BTreeMap<FunctionHash, Arc<Function>>,
    /// How many unfinished tasks use each function, and below the bytes of all functions. Both are derived.
    pub(super) uses: BTreeMap<FunctionHash, u64>,
    pub(super) function_bytes: u64,
    /// The function behind each name. Hash 0 means the function that nodes registered; otherwise the first function
    /// that a client sent under the name.
    pub(super) newest: BTreeMap<String, FunctionHash>,
    /// The options of the registered functions that have any.
    pub(super) declarations: BTreeMap<String, Declaration>,
    pub(super) members: BTreeMap<NodeId, Member>,
    pub(super) counters: Counters,
    pub(super) rules: Option<Rules>,
    /// Feature levels above the first; see `levels.rs`.
    pub(super) raised: u32,
    /// Ids of nodes that may not come back, oldest first.
    pub(super) expelled: VecDeque<NodeId>,
    /// The ids, names and positions of the last members that were lost or removed, for plots.
    pub(super) departed: VecDeque<pb::Member>,
    pub(super) schedules: BTreeMap<String, Scheduled>,
    pub(super) schedule_changes: u64,
    pub(super) limited_keys: LimitedKeys,
    /// Names of the functions whose tasks are not assigned.
    pub(super) paused: BTreeSet<String>,
    pub(super) node_requests: NodeRequests,
    pub(super) lease: LeaseRecord,
    /// The greatest token that was given from [`ReplayRule::ClockTokens`] on.
    pub(super) last_token: FencingToken,
    pub(super) notes: Notes,
    /// Set only on the way into and out of a snapshot, since the state sees no terms.
    pub outline: LogOutline,
}

impl ClusterState {
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    /// Why a node cannot use the external store; empty if it can, or if there is none.
    pub fn store_problem<'a>(&self, values: &'a ValueStatus, has_reported: bool) -> &'a str {
        let is_needed = self.uses_store() || !self.blobs.objects().is_empty();
        match has_reported && is_needed && !values.has_store {
            true => "external_store is not set, although the cluster has one",
            false => &values.store_problem,
        }
    }

    /// The latest time in any entry, in milliseconds since 1970.
    pub fn clock_ms(&self) -> u64 {
        self.clock_ms
    }

    /// The current limits; `None` until the first leader has written them.
    pub fn rules(&self) -> Option<&Rules> {
        self.rules.as_ref()
    }

    /// The unfinished task that holds a key.
    pub fn holder_of(&self, key: &str) -> Option<TaskId> {
        self.keys.get(key).copied()
    }

    /// True if `task` was submitted before and its id is still remembered.
    pub fn knows(&self, task: TaskId) -> bool {
        self.live.contains_key(&task)
            || self.retention.fingerprint(task).is_some()
            || self.retention.alias(task).is_some()
            || self.journals.has_child(task)
    }

    pub fn live(&self) -> &SharedMap<TaskId, Arc<ActiveTask>> {
        &self.live
    }

    /// Bytes of the unfinished tasks and their journals, without large values.
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes + self.journals.live_bytes()
    }

    pub fn journals(&self) -> &Journals {
        &self.journals
    }

    /// Bytes of the unfinished tasks, the outcomes and the cache, without large values.
    pub fn payload_bytes(&self) -> u64 {
        self.live_bytes() + self.retention.bytes() + self.cache.inline_bytes()
    }

    /// The approximate size of a snapshot in bytes.
    pub fn snapshot_bytes(&self) -> u64 {
        let ids = self.retention.remembered() * size_of::<(TaskId, u64)>();
        self.payload_bytes() + self.function_bytes + self.failures.inline_bytes() + ids as u64
    }

    /// Number of tasks whose outcomes are not kept any more.
    pub fn dropped_outcomes(&self) -> u64 {
        let kept = self.live.len() + self.retention.done().len();
        self.counters.accepted.saturating_sub(kept as u64)
    }

    pub fn retention(&self) -> &Retention {
        &self.retention
    }

    pub fn cache(&self) -> &CacheTable {
        &self.cache
    }

    /// Failed tasks, kept for days.
    pub fn failures(&self) -> &Failures {
        &self.failures
    }

    /// The large values that the voters keep.
    pub fn blobs(&self) -> &ValueTable {
        &self.blobs
    }

    /// The outcome of `task`, while it is kept.
    pub fn outcome(&self, task: TaskId) -> Option<&Arc<Finished>> {
        self.done(task).map(|done| &done.finished)
    }

    /// Like [`Self::done`], or from the task's failure record, which is kept longer.
    pub(super) fn done_or_failed(&self, task: TaskId) -> Option<&Done> {
        self.done(task).or_else(|| Some(&*self.failures.get(task)?.done))
    }

    /// A finished task, while its outcome is kept for everybody or for its parent.
    pub fn done(&self, task: TaskId) -> Option<&Done> {
        self.retention.get(task).or_else(|| self.journals.done(task).map(|done| &**done))
    }

    pub fn functions(&self) -> &BTreeMap<FunctionHash, Arc<Function>> {
        &self.functions
    }

    /// Bytes of those functions that are stored in the log.
    pub fn function_bytes(&self) -> u64 {
        self.function_bytes
    }

    /// True if an unfinished task uses the function, or a failed task that can be run again.
    pub(crate) fn is_used(&self, function: FunctionHash) -> bool {
        self.uses.contains_key(&function) || self.failures.names(function)
    }

    pub(super) fn bytes_of(&self, function: FunctionHash) -> u64 {
        self.functions.get(&function).map_or(0, |function| function.source.size() as u64)
    }

    pub(super) fn use_function(&mut self, function: FunctionHash) {
        if function != FunctionHash(0) {
            *self.uses.entry(function).or_default() += 1;
        }
    }

    pub(super) fn leave_function(&mut self, function: FunctionHash) {
        if let Some(uses) = self.uses.get_mut(&function) {
            *uses -= 1;
            if *uses == 0 {
                self.uses.remove(&function);
            }
        }
    }

    fn register(&mut self, function: &Arc<Function>) {
        // The first function keeps the name. A client cannot change what the name means to others.
        self.newest.entry(function.name.clone()).or_insert(function.hash);
        if self.functions.insert(function.hash, function.clone()).is_none() {
            self.function_bytes += function.source.size() as u64;
            if let FunctionSource::Stored(blob) = function.source {
                self.hold_standing(blob);
            }
        }
    }

    fn forget(&mut self, hash: FunctionHash) {
        if self.is_used(hash) {
            return;
        }
        let Some(function) = self.functions.remove(&hash) else { return };
        self.function_bytes -= function.source.size() as u64;
        if let FunctionSource::Stored(blob) = function.source {
            self.blobs.release(blob, Use::Work);
        }
        if self.newest.get(&function.name) == Some(&hash) {
            self.newest.remove(&function.name);
        }
    }

    /// The function behind a name. Hash 0 means the function that nodes registered.
    pub fn meaning(&self, name: &str) -> Option<FunctionHash> {
        self.newest.get(name).copied()
    }

    pub(crate) fn declarations(&self) -> &BTreeMap<String, Declaration> {
        &self.declarations
    }

    /// Known function names, sorted.
    pub fn function_names(&self) -> impl Iterator<Item = &str> {
        self.newest.keys().map(String::as_str)
    }

    /// Names of the functions whose tasks are not assigned.
    pub fn paused(&self) -> &BTreeSet<String> {
        &self.paused
    }

    pub fn members(&self) -> &BTreeMap<NodeId, Member> {
        &self.members
    }

    /// True if an operator removed `node`. It may not come back under this id.
    pub fn is_expelled(&self, node: NodeId) -> bool {
        self.expelled.contains(&node)
    }

    /// The last members that were lost or removed and have not come back, oldest first.
    pub fn departed(&self) -> impl Iterator<Item = &pb::Member> {
        self.departed.iter().filter(|it| !self.members.contains_key(&NodeId(it.id)))
    }

    pub fn schedules(&self) -> &BTreeMap<String, Scheduled> {
        &self.schedules
    }

    /// Increases with every command about schedules.
    pub fn schedule_changes(&self) -> u64 {
        self.schedule_changes
    }

    /// The last leadership that a script has claimed.
    pub fn lease(&self) -> LeaseRecord {
        self.lease
    }

    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// True if `batch` may change many tasks: the end of one reaches all that wait for it or descend from it.
    /// A new member wakes all paused workflows.
    pub fn may_take_long(&self, batch: &Batch) -> bool {
        self.awaited_by.len() + self.children.len() > MANY_LINKS
            || batch
                .commands
                .iter()
                .any(|command| matches!(command, Command::ClearCache { .. } | Command::Admit(_)))
    }

    /// Applies one committed entry and returns the changes in order.
    pub fn apply(&mut self, index: LogIndex, batch: &Batch) -> Vec<Change> {
        debug_assert!(index > self.applied, "entries are applied once, in order");
        self.applied = index;
        self.clock_ms = self.clock_ms.max(batch.at_ms);
        self.blobs.begin_entry(index, self.clock_ms);
        let mut changes = Vec::with_capacity(batch.commands.len() * 2);
        for (position, command) in batch.commands.iter().enumerate() {
            let token = self.token_for(FencingToken::new(index, position), command);
            self.apply_one(token, command, &mut changes);
            self.end_claims(command);
        }
        self.limited_keys.expire(self.clock_ms);
        if let Some(rules) = &self.rules {
            let (now_ms, live_bytes) = (self.clock_ms, self.live_bytes());
            let eviction = Eviction {
                keeps_undated: self.follows(ReplayRule::LastingIds),
                spares_small: self.follows(ReplayRule::LargeResultsFirst),
            };
            self.retention.expire(now_ms, rules, eviction, &mut self.blobs);
            self.cache.trim(rules, &mut self.blobs);
            let is_fair = self.follows(ReplayRule::FairEviction);
            for spec in self.failures.expire(now_ms, rules, is_fair, live_bytes, &mut self.blobs) {
                self.forget_journal(&spec);
            }
        }
        self.limit_journals();
        self.evict_values();
        changes.extend(self.blobs.take_changes().into_iter().map(Change::Value));
        changes
    }

    /// The token of the attempt that `command` may start; at least `least`.
    fn token_for(&mut self, least: FencingToken, command: &Command) -> FencingToken {
        let assigns = matches!(
            command,
            Command::Submit { .. } | Command::Assign { .. } | Command::AssignAfter { .. }
        );
        if !assigns || !self.follows(ReplayRule::ClockTokens) {
            return least;
        }
        let by_clock = FencingToken(self.clock_ms.saturating_mul(1_000));
        self.last_token = FencingToken(self.last_token.0 + 1).max(by_clock).max(least);
        self.last_token
    }

    /// True if `rules` would evict something because of its size.
    pub(crate) fn exceeds(&self, rules: &Rules) -> bool {
        self.retention.exceeds(rules)
            || self.failures.exceeds(rules, self.live_bytes())
            || (rules.blobs_bytes > 0 && self.blobs.bytes() > rules.blobs_bytes)
            || self.journals.excess(rules).is_some()
    }

    fn apply_one(&mut self, token: FencingToken, command: &Command, out: &mut Vec<Change>) {
        match command {
            Command::Submit { spec, to } => self.submit(token, spec, *to, out),
            Command::Assign { task, to, cause, replaces } => {
                self.assign(token, *task, *to, *cause, *replaces, out);
            }
            &Command::AssignAfter { task, to, ref after } => {
                let must_wait = after.iter().any(|earlier| self.live.contains_key(earlier))
                    || self.live.get(&task).is_some_and(|live| live.is_blocked());
                if must_wait {
                    return out.push(Change::AssignmentVoid { task, to });
                }
                self.assign(token, task, to, AssignCause::Placed, FencingToken(0), out);
            }
            Command::Release { task, replaces, cause } => {
                self.release(*task, *replaces, *cause, out);
            }
            Command::Complete { task, token, node, report, output } => {
                self.complete(*task, (*token, *node), report, output, out);
            }
            Command::Journal { task, change } => self.change_journal(*task, change, out),
            Command::Cancel { task } => {
                if self.live.contains_key(task) {
                    self.finish(*task, Outcome::Cancelled, out);
                }
            }
            Command::Expire { task, cause } => self.expire(*task, *cause, out),
            Command::Acknowledge { session, tasks } => {
                for task in tasks {
                    let is_new =
                        self.retention.acknowledge(*task, *session, self.clock_ms, &mut self.blobs);
                    if !is_new && self.follows(ReplayRule::Readers) {
                        self.retention.note_reader(*task);
                    }
                }
            }
            Command::ReleaseOutcomes { session, released } => {
                self.retention.release(*session, released, self.clock_ms, &mut self.blobs);
            }
            Command::ClearCache { name } => self.cache.clear(name, &mut self.blobs),
            Command::EvictCached(keys) => {
                keys.iter().for_each(|key| self.cache.evict(*key, &mut self.blobs))
            }
            Command::Hold { tasks, accepted } => self.hold(tasks, *accepted, out),
            Command::EndHold { tasks } => self.end_holds(tasks.clone(), None, out),
            Command::Register(function) => {
                self.register(function);
                out.push(Change::Registered { function: function.clone() });
            }
            Command::Offer(names) => {
                self.newest.extend(names.iter().map(|name| (name.clone(), FunctionHash(0))));
            }
            Command::Declare(all) => {
                self.declarations.extend(all.iter().cloned());
                let default = Declaration::default();
                self.declarations.retain(|_, own| *own != default);
            }
            Command::Forget(functions) => {
                functions.iter().for_each(|function| self.forget(*function));
                out.push(Change::Forgotten { functions: functions.clone() });
            }
            Command::Admit(member)
                if self.is_expelled(member.id) || member.knows() < self.level() => {}
            Command::Admit(member) => {
                self.notes.is_recovering = false;
                self.members.insert(member.id, member.clone());
                out.push(Change::Admitted { member: member.clone() });
                self.wake_paused_workflows(out);
            }
            Command::PutSchedule { schedule, due_ms } => self.put_schedule(schedule, *due_ms),
            Command::DropSchedule { name } => self.drop_schedule(name),
            Command::PauseSchedule { name, paused, due_ms } => {
                self.pause_schedule(name, *paused, *due_ms);
            }
            Command::FireSchedule(fire) => self.fire_schedule(token, fire, out),
            Command::Adopt(rules) => {
                let failures =
                    if self.follows(ReplayRule::FailedTasks) { rules.failures } else { 0 };
                let blobs_bytes =
                    if self.follows(ReplayRule::ListedValues) { rules.blobs_bytes } else { 0 };
                let mut rules = Rules { failures, blobs_bytes, ..*rules };
                if !self.follows(ReplayRule::Cache) {
                    (rules.cache_bytes, rules.dropped_bytes, rules.unread_ttl_ms) = (0, 0, 0);
                }
                rules.is_external &= self.follows(ReplayRule::ExternalStore);
                rules.keeps_large_arguments &= self.follows(ReplayRule::LargeArguments);
                self.rules = Some(rules);
            }
            Command::PauseFunction { name, paused } => {
                let is_news = set_membership(&mut self.paused, name.clone(), *paused);
                out.extend(is_news.then(|| Change::Paused { name: name.clone(), paused: *paused }));
            }
            Command::RequestNodes(requests) => self.request_nodes(requests),
            Command::Lease(record) if record.token < self.lease.token => {}
            Command::Lease(record) => self.lease = *record,
            Command::Note(note) => self.notes.apply(*note),
            Command::Raise { level } => self.raise(*level),
            Command::Value(command) => self.apply_value(command, out),
            Command::Remove { node } => self.remove(*node, out),
            Command::Expel { node } => {
                if !self.is_expelled(*node) {
                    self.expelled.push_back(*node);
                    self.expelled.drain(..self.expelled.len().saturating_sub(MAX_EXPELLED));
                }
                self.remove(*node, out);
            }
        }
    }

    fn remove(&mut self, node: NodeId, out: &mut Vec<Change>) {
        if let Some(member) = self.members.remove(&node) {
            let (name, at) = (member.name.clone(), member.position);
            self.departed.retain(|known| known.id != node.0);
            self.departed.push_back(pb::Member {
                id: node.0,
                name,
                x: at.x,
                y: at.y,
                ..Default::default()
            });
            self.departed.drain(..self.departed.len().saturating_sub(MAX_DEPARTED));
            out.push(Change::Removed { member });
            self.end_finishing_on(node, out);
        }
    }

    pub(super) fn assign(
        &mut self,
        token: FencingToken,
        task: TaskId,
        to: NodeId,
        cause: AssignCause,
        replaces: FencingToken,
        out: &mut Vec<Change>,
    ) {
        let member = self.members.contains_key(&to);
        let is_copy = cause == AssignCause::Copied;
        let omits = cause == AssignCause::Stolen && self.follows(ReplayRule::UnstartedAttempts);
        let live = self.live.get_mut(&task).filter(|live| {
            // A node holds at most one attempt of a task, and a task has at most one copy.
            let there = live.holder.iter().chain(&live.copy).any(|holder| holder.node == to);
            let twin = is_copy && (there || live.holder.is_none() || live.copy.is_some());
            let taken = live.copy.is_some_and(|copy| copy.node == to);
            // A stolen task takes the place of its limit along.
            let moves = live.holder.is_some() && !is_copy;
            live.token() == replaces
                && member
                && !live.is_held
                && !self.paused.contains(&live.spec.function.name)
                && !twin
                && !taken
                && (moves || self.limited_keys.start(live.spec.limit.as_ref(), self.clock_ms))
        });
        let Some(live) = live else {
            out.push(Change::AssignmentVoid { task, to });
            return;
        };
        self.index.assigned.insert(task, ());
        if omits {
            live.omit(replaces);
        }
        // A suspended attempt goes on.
        live.attempt += u32::from(!std::mem::take(&mut live.is_suspended));
        let holder = Some(Holder { node: to, token, attempt: live.attempt });
        let place = if is_copy { &mut live.copy } else { &mut live.holder };
        let from = std::mem::replace(place, holder).map(|holder| holder.node);
        debug_assert!(token > replaces, "a later attempt has a greater token");
        live.check_invariants();
        let kind = match cause {
            AssignCause::Placed => StepKind::Assigned,
            AssignCause::Stolen => {
                live.steals += 1;
                self.counters.steals += 1;
                StepKind::Stolen
            }
            AssignCause::Copied => {
                self.counters.copies += 1;
                StepKind::Copied
            }
        };
        let (at_ms, attempt) = (self.clock_ms, live.attempt);
        live.story.note(Step { at_ms, node: to, attempt, kind });
        let spec = live.spec.clone();
        if !is_copy && !self.journals.is_empty() {
            self.open_journal(&spec, out);
        }
        out.push(Change::Assigned { spec, to, from, token, attempt, cause });
    }
}

#[cfg(test)]
#[path = "cluster_state_tests.rs"]
pub(crate) mod tests;
