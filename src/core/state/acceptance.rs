//! Decides by id and deduplication key whether a submission becomes a new task, joins an existing one or is refused. A
//! submission *meets* the task that has its id or holds its key.

use super::ClusterState;
use super::active::{
    ActiveTask, FailedOn, fingerprint, fingerprint_as, has_fingerprint, spec_bytes,
};
use super::command::{AssignCause, DedupKey, FunctionRef, OnDuplicate, Outcome, TaskSpec};
use super::journal::Replay;
use super::journal_command::Key;
use crate::ids::{FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use crate::messages::{Change, Refusal};
use crate::task::Input;
use crate::values::table::Use;
use std::sync::Arc;
use std::time::Duration;

/// Submissions that may join one task by its key.
pub(crate) const MAX_JOINED: usize = 10_000;
/// When a client may submit again after `MAX_JOINED` is reached.
const JOIN_LATER: Duration = Duration::from_secs(1);

/// What a submission finds in the state.
enum Met {
    Nothing,
    /// The task with the same id, or the task that it joins by its key.
    Task(TaskId),
    /// Its own ancestor holds its key, or the cleanup of a cancelled task. It runs after that one.
    After(TaskId),
    Refused(Refusal),
}

impl ClusterState {
    pub(super) fn submit(
        &mut self,
        token: FencingToken,
        spec: &Arc<TaskSpec>,
        mut to: Option<NodeId>,
        out: &mut Vec<Change>,
    ) {
        let fingerprint = fingerprint(spec);
        let replay = self.replay_child(spec, fingerprint);
        let has_own_id = || spec.parent.as_ref().and_then(|p| p.key) != Some(Key(spec.id.0));
        // An id keeps its one outcome, so the failed child of a workflow gets a retry, as from an operator.
        let is_retried = |before| {
            spec.parent.as_ref().is_some_and(|it| it.is_workflow)
                && self.failures.get(before).is_some()
        };
        let (renewed, known, before) = match replay {
            Some(Replay::Known(task)) => (None, Some(Met::Task(task)), None),
            Some(Replay::Refused(refusal)) => (None, Some(Met::Refused(refusal)), None),
            Some(Replay::Again { before, restarts }) if !has_own_id() || is_retried(before) => {
                (Some(Arc::new(self.run_again(spec, before, restarts))), None, Some(before))
            }
            Some(Replay::Again { .. }) | None => (self.renewed(spec), None, None),
        };
        if renewed.is_some()
            && let Some(to) = to.take()
        {
            // The leader chose the place for the old id.
            out.push(Change::AssignmentVoid { task: spec.id, to });
        }
        let spec = renewed.as_ref().unwrap_or(spec);
        let (task, session, asked) = (spec.id, spec.session, spec.asked_as());
        let holder = spec.dedup_key.as_ref().and_then(|dedup_key| self.keys.get(&*dedup_key.key));
        let replaced = holder.and_then(|holder| self.live.get(holder)?.when_replaced());
        let met = known.unwrap_or_else(|| self.meet(spec, fingerprint, out));
        let next_round = match met {
            Met::Nothing => None,
            Met::After(holder) => Some(Arc::new(self.next_round(spec, holder))),
            Met::Task(existing) => {
                self.counters.duplicates += 1;
                self.record_child(spec, fingerprint, existing);
                let bytes = spec_bytes(spec);
                out.push(Change::Joined { session, task, asked, existing, bytes });
                // If the submission joined another task, the leader itself frees the reserved slot.
                return self.give_back(task, to.filter(|_| existing == task), out);
            }
            Met::Refused(refusal) => return self.refuse(spec, refusal, to, out),
        };
        let lost = self.lost_input(spec).map(|input| Refusal::UnknownInput { task: input });
        if let Some(refusal) = lost.or_else(|| self.lacks_key(spec)) {
            return self.refuse(spec, refusal, to, out);
        }
        let failed = before.or(spec.given_id.as_ref().and_then(|given| given.renews));
        let failed_node = failed
            .and_then(|failed| self.failures.get(failed))
            .map(|it| it.done.finished.node)
            .filter(|node| self.members.contains_key(node));
        if let Some(failed) = failed {
            self.failures.note_retry(failed, task);
        }
        if next_round.is_some()
            && let Some(to) = to.take()
        {
            out.push(Change::AssignmentVoid { task, to });
        }
        if self.has_journals()
            && let Some(stale) = self.failures.forget(task, &mut self.blobs)
        {
            // The id was forgotten and is used again, while the record of its first task was kept.
            self.forget_journal(&stale);
        }
        self.record_child(spec, fingerprint, task);
        self.take_over_journal(spec);
        self.accept(token, next_round.as_ref().unwrap_or(spec), (fingerprint, to), out);
        self.note_replaced(task, replaced.filter(|_| next_round.is_none()));
        if let Some(node) = failed_node
            && let Some(live) = self.live.get_mut(&task)
        {
            live.other_failure = Some(FailedOn { node, at_ms: 0 });
        }
        if self.is_orphan(spec) {
            self.finish(task, Outcome::Cancelled, out);
        }
    }

    /// The leader lets `task` wait until the attempt of the `replaced` one has ended.
    pub(super) fn note_replaced(&mut self, task: TaskId, replaced: Option<(TaskId, NodeId)>) {
        if let Some(replaced) = replaced
            && let Some(live) = self.live.get_mut(&task)
        {
            live.replaced = Some(Box::new(replaced));
        }
    }

    fn meet(&mut self, spec: &TaskSpec, fingerprint: u64, out: &mut Vec<Change>) -> Met {
        // The key comes last, so that a refused task replaces no other.
        match (self.meet_id(spec, fingerprint), &spec.dedup_key) {
            // The run of a schedule has no client that could upload its values again, so it fails when it needs them.
            (Met::Nothing, _)
                if spec.session != SessionId::default() && self.lacks_value_of(spec) =>
            {
                Met::Refused(Refusal::MissingValue)
            }
            (Met::Nothing, _) if self.lacks_journal(spec) => Met::Refused(Refusal::JournalDropped),
            (Met::Nothing, Some(dedup_key)) => self.meet_key(spec, dedup_key, fingerprint, out),
            (met, _) => met,
        }
    }

    fn refuse(&self, spec: &TaskSpec, refusal: Refusal, to: Option<NodeId>, out: &mut Vec<Change>) {
        let (session, task, asked) = (spec.session, spec.id, spec.asked_as());
        out.push(Change::Refused { session, task, asked, bytes: spec_bytes(spec), refusal });
        self.give_back(task, to, out);
    }

    /// Makes a new task, which is assigned to `to` if it can start.
    pub(super) fn accept(
        &mut self,
        token: FencingToken,
        spec: &Arc<TaskSpec>,
        (fingerprint, to): (u64, Option<NodeId>),
        out: &mut Vec<Change>,
    ) {
        let task = spec.id;
        self.counters.accepted += 1;
        self.retention.reserve(spec);
        self.enter_limit(spec, out);
        self.live_bytes += spec_bytes(spec);
        spec.blobs().for_each(|blob| self.blobs.hold(blob, Use::Work));
        self.use_function(spec.function.hash);
        if let Some(dedup_key) = &spec.dedup_key
            && !self.keys.contains_key(&*dedup_key.key)
        {
            self.keys.insert(dedup_key.key.as_str().into(), task);
        }
        let live =
            ActiveTask::new(spec.clone(), fingerprint, self.counters.accepted, self.clock_ms);
        self.index.insert(&live);
        self.live.insert(task, Arc::new(live));
        self.join_family(spec);
        out.push(Change::Submitted { spec: spec.clone() });
        if spec.cache.is_some() && spec.inputs.iter().all(|input| input.has_come) {
            if let Some(outcome) = self.consult_cache(task, false, out) {
                self.finish(task, outcome, out);
            }
        } else if !spec.inputs.is_empty() {
            self.await_inputs(task, out);
        } else if let Some(to) = to.filter(|node| self.members.contains_key(node)) {
            self.assign(token, task, to, AssignCause::Placed, FencingToken(0), out);
        }
    }

    /// Frees the slot that the leader reserved for a submission, if its task already exists.
    fn give_back(&self, task: TaskId, to: Option<NodeId>, out: &mut Vec<Change>) {
        let void = to.filter(|_| self.knows(task)).map(|to| Change::AssignmentVoid { task, to });
        out.extend(void);
    }

    /// The same id means the same task, so its content must be equal. An id never runs twice: it is refused if its
    /// outcome was dropped or if the id may have been forgotten.
    fn meet_id(&mut self, spec: &TaskSpec, fingerprint: u64) -> Met {
        let task = spec.id;
        let alias = self.retention.alias(task);
        let known = self
            .live
            .get(&task)
            .map(|live| live.fingerprint)
            .or_else(|| alias.map(|alias| alias.fingerprint))
            .or_else(|| self.retention.fingerprint(task))
            // A journal may keep a child for longer than its id is remembered.
            .or_else(|| self.journals.has_child(task).then_some(fingerprint));
        // Older clients send no digest of the call. Their tasks are compared by payload.
        let was_same = |known: u64| {
            has_fingerprint(spec, known, self.level())
                || known == fingerprint_as(spec, spec.compared_function())
        };
        let is_same =
            |known: u64| known == fingerprint || was_same(known) || self.was_bound(spec, known);
        let conflicts = known.is_some_and(|known| !is_same(known) || self.has_other_code(spec));
        self.counters.duplicates += u64::from(conflicts);
        match known {
            Some(_) if conflicts => Met::Refused(Refusal::Conflict),
            Some(_) => {
                let this = alias.map_or(task, |alias| alias.of);
                let held = self.live.contains_key(&this) || self.done(this).is_some();
                if held { Met::Task(this) } else { Met::Refused(Refusal::OutcomeDropped) }
            }
            None if self.retention.may_be_forgotten(task) => Met::Refused(Refusal::IdExpired),
            None => Met::Nothing,
        }
    }

    /// True if the client's modules were edited since the task of this id was submitted.
    fn has_other_code(&self, spec: &TaskSpec) -> bool {
        let live = self.live.get(&spec.id).map(|live| live.spec.code_version());
        let then = live.or_else(|| Some(self.done(spec.id)?.code_version)).unwrap_or(0);
        !spec.has_stored_rules && ![0, then].contains(&spec.code_version()) && then != 0
    }

    /// Compares with a fingerprint of storage format 5. That format stored the hash of the function behind a name.
    /// Clients may submit tasks again that they first submitted before the upgrade.
    fn was_bound(&self, spec: &TaskSpec, known: u64) -> bool {
        let FunctionRef { name, hash, .. } = &*spec.function;
        let mut alike = self.functions.values().filter(|function| function.name == *name);
        *hash == FunctionHash(0) && alike.any(|then| fingerprint_as(spec, then.hash) == known)
    }

    /// At most one unfinished task holds a key. One may wait to take it over: a descendant, or any after a cleanup.
    fn meet_key(
        &mut self,
        spec: &TaskSpec,
        dedup_key: &DedupKey,
        fingerprint: u64,
        out: &mut Vec<Change>,
    ) -> Met {
        let Some(&holder) = self.keys.get(&*dedup_key.key) else { return Met::Nothing };
        if spec.is_cleanup() {
            let detail = format!("key {:?} is held by task {holder}", dedup_key.key);
            return Met::Refused(Refusal::Duplicate { existing: holder, detail });
        }
        let is_next_round = self.has_journals()
            && dedup_key.on_duplicate != OnDuplicate::Reject
            && self.descends_from(spec, holder);
        if !is_next_round && !self.live.get(&holder).is_some_and(|live| live.spec.is_cleanup()) {
            return match self.meet_holder(spec, (dedup_key, holder), fingerprint, out) {
                // The holder was replaced, and its cleanup may have the key now.
                Met::Nothing => {
                    self.keys.get(&*dedup_key.key).copied().map_or(Met::Nothing, Met::After)
                }
                met => met,
            };
        }
        let waiting = self.dependents(holder).find(|task| self.has_same_key(*task, holder));
        // The arguments of a next round are its state, so they may differ.
        let any = DedupKey { on_duplicate: OnDuplicate::Join, ..dedup_key.clone() };
        let joins_any = is_next_round && dedup_key.on_duplicate == OnDuplicate::JoinEqual;
        let dedup_key = if joins_any { &any } else { dedup_key };
        match waiting.map(|next| self.meet_holder(spec, (dedup_key, next), fingerprint, out)) {
            None | Some(Met::Nothing) => Met::After(holder),
            Some(met) => met,
        }
    }

    /// The task as it waits for the holder of its key. Rounds follow each other, so it is no deeper than the holder.
    fn next_round(&self, spec: &TaskSpec, holder: TaskId) -> TaskSpec {
        let mut next = spec.clone();
        next.add_input(Input::of(holder));
        if let (Some(parent), Some(holder)) = (&mut next.parent, self.live.get(&holder))
            && !holder.spec.is_cleanup()
        {
            parent.depth = holder.spec.depth().max(1);
        }
        next
    }

    fn has_same_key(&self, task: TaskId, other: TaskId) -> bool {
        let key_of = |task| Some(&self.live.get(&task)?.spec.dedup_key.as_ref()?.key);
        key_of(task).is_some() && key_of(task) == key_of(other)
    }

    /// Finds the holders of all keys, after a snapshot was read.
    pub(super) fn find_key_holders(&mut self) {
        let holds = |live: &ActiveTask| {
            let key = live.spec.dedup_key.as_ref()?.key.as_str().into();
            let waits = live.waits_for().any(|other| self.has_same_key(live.spec.id, other));
            (!waits).then_some((key, live.spec.id))
        };
        let holders: Vec<_> = self.live.values().filter_map(|live| holds(live)).collect();
        holders.into_iter().for_each(|(key, task)| self.keys.insert(key, task));
    }

    fn meet_holder(
        &mut self,
        spec: &TaskSpec,
        (dedup_key, holder): (&DedupKey, TaskId),
        fingerprint: u64,
        out: &mut Vec<Change>,
    ) -> Met {
        let level = self.level();
        let Some(live) = self.live.get_mut(&holder) else { return Met::Nothing };
        // Only some calls have a digest, so equal calls may have different fingerprints.
        let by_payload = |spec: &TaskSpec| fingerprint_as(spec, spec.compared_function());
        let may_join = || {
            spec.has_stored_rules
                || spec.lineage().scheduled_for_ms > 0
                || has_fingerprint(spec, live.fingerprint, level)
                || by_payload(spec) == by_payload(&live.spec)
        };
        let same_function = live.spec.function.name == spec.function.name;
        match dedup_key.on_duplicate {
            OnDuplicate::Join | OnDuplicate::JoinEqual if !same_function => {
                Met::Refused(Refusal::Duplicate {
                    existing: holder,
                    detail: format!(
                        "key {:?} is held by a task of another function, {:?}, which cannot be joined",
                        dedup_key.key, live.spec.function.name
                    ),
                })
            }
            OnDuplicate::JoinEqual if !may_join() => Met::Refused(Refusal::Duplicate {
                existing: holder,
                detail: format!(
                    "key {:?} is held by task {holder}, which has other arguments or code",
                    dedup_key.key
                ),
            }),
            OnDuplicate::Join | OnDuplicate::JoinEqual if live.joined.len() >= MAX_JOINED => {
                Met::Refused(Refusal::QueueFull {
                    detail: format!(
                        "{MAX_JOINED} submissions joined the task of key {:?}",
                        dedup_key.key
                    ),
                    retry_after: JOIN_LATER,
                })
            }
            OnDuplicate::Join | OnDuplicate::JoinEqual => {
                live.joined.push(spec.id);
                self.retention.join(spec.id, holder, fingerprint);
                Met::Task(holder)
            }
            OnDuplicate::Reject => Met::Refused(Refusal::Duplicate {
                existing: holder,
                detail: format!("key {:?} is held by task {holder}", dedup_key.key),
            }),
            OnDuplicate::Replace => {
                live.note_replacement(self.clock_ms);
                self.finish(holder, Outcome::Cancelled, out);
                Met::Nothing
            }
        }
    }
}
