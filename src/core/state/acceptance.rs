//! Decides by id and deduplication key whether a submission becomes a new task, joins an existing one or is refused.

use super::ClusterState;
use super::active::{ActiveTask, fingerprint, fingerprint_as, spec_bytes};
use super::command::{DedupKey, FunctionRef, OnDuplicate, Outcome, TaskSpec};
use super::history::{Step, StepKind, TaskHistory};
use crate::ids::{FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use crate::messages::{Change, Refusal};
use crate::state::command::AssignCause;
use crate::values::table::Use;
use bytes::Bytes;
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
        let renewed = self.renewed(spec);
        if renewed.is_some()
            && let Some(to) = to.take()
        {
            // The leader chose the place for the old id.
            out.push(Change::AssignmentVoid { task: spec.id, to });
        }
        let spec = renewed.as_ref().unwrap_or(spec);
        let (task, session, bytes) = (spec.id, spec.session, spec_bytes(spec));
        let asked = spec.asked_as();
        let fingerprint = fingerprint(spec);
        let mut met = self.meet_id(spec, fingerprint);
        // Checked before the key, so that a refused task replaces no other. The run of a schedule has no client that
        // could upload its values again, so it fails when it needs them.
        if matches!(met, Met::Nothing)
            && session != SessionId::default()
            && self.lacks_value_of(spec)
        {
            met = Met::Refused(Refusal::MissingValue);
        }
        if let (Met::Nothing, Some(dedup_key)) = (&met, &spec.dedup_key) {
            met = self.meet_key(spec, dedup_key, fingerprint, out);
        }
        match met {
            Met::Nothing => {}
            Met::Task(existing) => {
                self.counters.duplicates += 1;
                out.push(Change::Joined { session, task, asked, existing, bytes });
                // If the submission joined another task, the leader itself frees the reserved slot.
                return self.give_back(task, to.filter(|_| existing == task), out);
            }
            Met::Refused(refusal) => {
                out.push(Change::Refused { session, task, asked, bytes, refusal });
                return self.give_back(task, to, out);
            }
        }
        if let Some(input) = self.lost_input(spec) {
            let refusal = Refusal::UnknownInput { task: input };
            out.push(Change::Refused { session, task, asked, bytes, refusal });
            return self.give_back(task, to, out);
        }
        if let Some(refusal) = self.lacks_key(spec) {
            out.push(Change::Refused { session, task, asked, bytes, refusal });
            return self.give_back(task, to, out);
        }
        self.counters.accepted += 1;
        self.enter_limit(spec, out);
        if let Some(renews) = spec.given_id.as_ref().and_then(|given| given.renews) {
            self.failures.note_retry(renews, task);
        }
        self.live_bytes += bytes;
        spec.blobs().for_each(|blob| self.blobs.hold(blob, Use::Work));
        self.use_function(spec.function.hash);
        if let Some(dedup_key) = &spec.dedup_key {
            self.keys.insert(dedup_key.key.clone(), task);
        }
        let live = ActiveTask {
            spec: spec.clone(),
            holder: None,
            copy: None,
            attempt: 0,
            steals: 0,
            story: TaskHistory::begin(self.clock_ms),
            ready_ms: self.clock_ms.saturating_add(spec.timing.delay_ms),
            deaths: Vec::new(),
            joined: Vec::new(),
            failures: 0,
            crashes: 0,
            reported: FencingToken(0),
            output: Bytes::new(),
            fingerprint,
            steps: None,
        };
        self.live.insert(task, Arc::new(live));
        self.adopt(spec);
        out.push(Change::Submitted { spec: spec.clone() });
        if !spec.inputs.is_empty() {
            self.await_inputs(task, out);
        } else if let Some(to) = to.filter(|node| self.members.contains_key(node)) {
            self.assign(token, task, to, AssignCause::Placed, FencingToken(0), out);
        }
        if self.is_orphan(spec) {
            self.finish(task, Outcome::Cancelled, out);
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
            .or_else(|| self.retention.fingerprint(task));
        // Older clients send no digest of the call. Their tasks are compared by payload.
        let was_same = |known: u64| known == fingerprint_as(spec, spec.function.hash);
        let is_same =
            |known: u64| known == fingerprint || was_same(known) || self.was_bound(spec, known);
        let conflicts = known.is_some_and(|known| !is_same(known));
        self.counters.duplicates += u64::from(conflicts);
        match known {
            Some(_) if conflicts => Met::Refused(Refusal::Conflict),
            Some(_) => {
                let this = alias.map_or(task, |alias| alias.of);
                let held = self.live.contains_key(&this) || self.retention.get(this).is_some();
                if held { Met::Task(this) } else { Met::Refused(Refusal::OutcomeDropped) }
            }
            None if self.retention.may_be_forgotten(task) => Met::Refused(Refusal::IdExpired),
            None => Met::Nothing,
        }
    }

    /// Compares with a fingerprint of storage format 5. That format stored the hash of the function behind a name.
    /// Clients may submit tasks again that they first submitted before the upgrade.
    fn was_bound(&self, spec: &TaskSpec, known: u64) -> bool {
        let FunctionRef { name, hash } = &spec.function;
        let mut alike = self.functions.values().filter(|function| function.name == *name);
        *hash == FunctionHash(0) && alike.any(|then| fingerprint_as(spec, then.hash) == known)
    }

    /// At most one unfinished task holds a key.
    fn meet_key(
        &mut self,
        spec: &TaskSpec,
        dedup_key: &DedupKey,
        fingerprint: u64,
        out: &mut Vec<Change>,
    ) -> Met {
        let Some(&holder) = self.keys.get(&dedup_key.key) else { return Met::Nothing };
        let Some(live) = self.live.get_mut(&holder) else { return Met::Nothing };
        let same_function = live.spec.function.name == spec.function.name;
        match dedup_key.on_duplicate {
            OnDuplicate::Join if !same_function => Met::Refused(Refusal::Duplicate {
                existing: holder,
                detail: format!(
                    "key {:?} is held by a task of another function, {:?}, which cannot be joined",
                    dedup_key.key, live.spec.function.name
                ),
            }),
            OnDuplicate::Join if live.joined.len() >= MAX_JOINED => {
                Met::Refused(Refusal::QueueFull {
                    detail: format!(
                        "{MAX_JOINED} submissions joined the task of key {:?}",
                        dedup_key.key
                    ),
                    retry_after: JOIN_LATER,
                })
            }
            OnDuplicate::Join => {
                live.joined.push(spec.id);
                self.retention.join(spec.id, holder, fingerprint);
                Met::Task(holder)
            }
            OnDuplicate::Reject => Met::Refused(Refusal::Duplicate {
                existing: holder,
                detail: format!("key {:?} is held by task {holder}", dedup_key.key),
            }),
            OnDuplicate::Replace => {
                let (node, attempt) =
                    (live.holder.map(|h| h.node).unwrap_or_default(), live.attempt);
                let (at_ms, kind) = (self.clock_ms, StepKind::Replaced);
                live.story.note(Step { at_ms, node, attempt, kind });
                self.finish(holder, Outcome::Cancelled, out);
                Met::Nothing
            }
        }
    }
}
