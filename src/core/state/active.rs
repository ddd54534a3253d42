//! Unfinished tasks, and counters of finished ones. The *main* attempt is the one that is not a copy. A *failure* is an
//! exception or a timeout, and a *crash* is the death of a runner or node. A *poll* is a failure that names the time of
//! the next attempt. The *story* of a task is its history.

use super::history::{Step, StepKind, TaskHistory};
use crate::Keep;
use crate::convert::Convert;
use crate::ids::{FencingToken, FunctionHash, NodeId, TaskId};
use crate::proto as pb;
use crate::task::TaskSpec;
use bytes::Bytes;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// An unfinished task. It dereferences to its [`Activity`].
#[derive(Clone, Debug, PartialEq)]
pub struct ActiveTask {
    pub spec: Arc<TaskSpec>,
    pub story: TaskHistory,
    /// The task does not start earlier, by the clock of the log: it was delayed, or it waits for a retry.
    pub ready_ms: u64,
    pub(super) fingerprint: u64,
    /// Its number among all accepted tasks; 0 if an earlier release has accepted it.
    pub number: u64,
    /// Number of inputs that have not come.
    pub(super) missing_inputs: usize,
    activity: LazyActivity,
}

/// The fields of a task that change after acceptance. Most waiting tasks have the defaults, which take no memory.
#[derive(Clone, Debug, PartialEq)]
pub struct Activity {
    /// The main attempt; `None`: the task is queued.
    pub holder: Option<Holder>,
    /// A second attempt that runs at the same time. Never present without `holder`.
    pub copy: Option<Holder>,
    /// Number of attempts so far.
    pub attempt: u32,
    /// Those of them that never began, as their node has confirmed.
    pub unstarted: u32,
    /// How often the task was stolen.
    pub steals: u32,
    /// The last deaths of runners and nodes under this task, for people.
    pub(super) deaths: Vec<String>,
    /// Submissions that joined this task by its key.
    pub(super) joined: Vec<TaskId>,
    pub(super) failures: u32,
    pub(super) crashes: u32,
    /// The last attempt that reported. Distinguishes a repeated report from a late one.
    pub(super) reported: FencingToken,
    /// The last lines that all attempts printed and logged: see [`super::output`].
    pub output: Bytes,
    /// Failures that named the time of the next attempt. They do not lengthen the backoff.
    pub(super) polls: u32,
    /// True from the end of an attempt that waits for its journal until the next one is assigned.
    pub is_suspended: bool,
    /// The task that it has replaced, and the node on which that one may still run.
    pub replaced: Option<Box<(TaskId, NodeId)>>,
    /// A failure that the history does not show: of the step that waits for its retry, or of the task that this one
    /// runs again.
    pub(crate) other_failure: Option<FailedOn>,
    /// The exception that it or its step is retried for, in one line; empty if there is none.
    pub last_error: String,
    /// It does not start until a task waits for it; see `cache/holds.rs`.
    pub is_held: bool,
    /// It waits until the leader has looked for the object of its cached result; see `cache/checks.rs`.
    pub awaits_object: bool,
}

record! {
    Activity = pb::UnfinishedTask {
        holder, copy, attempts as attempt, steals, deaths, joined, failures, crashes, reported,
        output, polls, is_suspended, last_error, is_held, unstarted, awaits_object
    }
    write(it) {
        replaced_task: it.replaced.as_ref().map(|it| it.0).write(),
        replaced_node: it.replaced.as_ref().map(|it| it.1).write(),
        failed_node: it.other_failure.map(|it| it.node).write(),
        failed_ms: it.other_failure.map_or(0, |it| it.at_ms);
        ..Default::default()
    }
    read(it, keep) {
        replaced: TaskId::from_bytes(&it.replaced_task)
            .map(|id| Box::new((id, NodeId(it.replaced_node)))),
        other_failure: (it.failed_node != 0)
            .then_some(FailedOn { node: NodeId(it.failed_node), at_ms: it.failed_ms })
    }
}

/// Where a task has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailedOn {
    pub node: NodeId,
    /// By the clock of the log. 0 if a later success says nothing about the node, since the cause may be fixed.
    pub(crate) at_ms: u64,
}

impl Activity {
    /// Call this after each change of the live attempts.
    #[inline]
    pub(super) fn check_invariants(&self) {
        let is_beside = |copy: Holder| self.holder.is_some_and(|main| main.node != copy.node);
        debug_assert!(self.copy.is_none_or(is_beside), "a copy runs beside the main attempt");
        debug_assert!(!self.is_suspended || self.holder.is_none(), "a suspended task has no node");
    }
}

static NO_ACTIVITY: Activity = no_activity();

/// It is cheaper than a clone, which every assigned task would pay for.
const fn no_activity() -> Activity {
    Activity {
        holder: None,
        copy: None,
        attempt: 0,
        unstarted: 0,
        steals: 0,
        deaths: Vec::new(),
        joined: Vec::new(),
        failures: 0,
        crashes: 0,
        reported: FencingToken(0),
        output: Bytes::new(),
        polls: 0,
        is_suspended: false,
        replaced: None,
        other_failure: None,
        last_error: String::new(),
        is_held: false,
        awaits_object: false,
    }
}

/// `None` stands for [`NO_ACTIVITY`].
#[derive(Clone, Debug)]
struct LazyActivity(Option<Box<Activity>>);

impl LazyActivity {
    fn get(&self) -> &Activity {
        self.0.as_deref().unwrap_or(&NO_ACTIVITY)
    }
}

impl PartialEq for LazyActivity {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl Deref for ActiveTask {
    type Target = Activity;

    fn deref(&self) -> &Activity {
        self.activity.get()
    }
}

impl DerefMut for ActiveTask {
    fn deref_mut(&mut self) -> &mut Activity {
        self.activity.0.get_or_insert_with(|| Box::new(no_activity()))
    }
}

/// The node that holds a live attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holder {
    pub node: NodeId,
    /// Fencing token of the attempt.
    pub token: FencingToken,
    /// Number of the attempt, from 1.
    pub attempt: u32,
}

/// Counters since the cluster was founded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub accepted: u64,
    /// Tasks that returned a value.
    pub succeeded: u64,
    /// Tasks that ended with an exception or a timeout.
    pub failed: u64,
    pub cancelled: u64,
    /// Tasks whose `queue_timeout` or `deadline` passed.
    pub expired: u64,
    /// Tasks that exceeded their crash budget.
    pub lost: u64,
    /// Attempts after an exception, a timeout or a crash.
    pub retries: u64,
    /// Attempts after the death of a node.
    pub reassigned: u64,
    /// Tasks moved to an idle node.
    pub steals: u64,
    /// Second attempts, started because the first took too long.
    pub copies: u64,
    /// Second attempts that finished before the first.
    pub copies_first: u64,
    /// Reports refused because another attempt had replaced theirs.
    pub late_completions: u64,
    /// Submissions of an id that was already known.
    pub duplicates: u64,
}

record! { Holder = pb::Holder { node, token, attempt } }

impl ActiveTask {
    /// The `number`th task, which is accepted at `at_ms`.
    pub(super) fn new(spec: Arc<TaskSpec>, fingerprint: u64, number: u64, at_ms: u64) -> Self {
        ActiveTask {
            story: TaskHistory::begin(at_ms),
            ready_ms: at_ms.saturating_add(spec.timing.delay_ms),
            fingerprint,
            number,
            missing_inputs: spec.inputs.iter().filter(|input| !input.has_come).count(),
            activity: LazyActivity(None),
            spec,
        }
    }

    pub(super) fn to_proto(&self) -> pb::UnfinishedTask {
        pb::UnfinishedTask {
            task: self.spec.write(),
            history: self.story.write(),
            ready_ms: self.ready_ms,
            fingerprint: self.fingerprint,
            number: self.number,
            ..self.activity.get().to_proto()
        }
    }

    pub(super) fn from_proto(mut task: pb::UnfinishedTask, keep: Keep<'_>) -> Result<Self, String> {
        let spec = read!(task, task.task.take(), Some(keep));
        let story = TaskHistory::from_proto(task.history.take().unwrap_or_default())?;
        let pb::UnfinishedTask { ready_ms, fingerprint, number, .. } = task;
        let activity = Activity::read(task, Some(keep))?;
        let activity = LazyActivity((activity != NO_ACTIVITY).then(|| Box::new(activity)));
        Ok(ActiveTask {
            story,
            ready_ms,
            activity,
            ..ActiveTask::new(spec, fingerprint, number, 0)
        })
    }

    /// Bytes counted against the limits.
    pub(super) fn bytes(&self) -> u64 {
        spec_bytes(&self.spec) + self.output.len() as u64
    }

    /// Token of the main attempt; `FencingToken(0)` while the task is queued.
    pub fn token(&self) -> FencingToken {
        self.holder.map_or(FencingToken(0), |holder| holder.token)
    }

    /// The task whose end a call that replaces this one must wait for, with its node.
    pub(super) fn when_replaced(&self) -> Option<(TaskId, NodeId)> {
        self.holder.map(|holder| (self.spec.id, holder.node)).or(self.replaced.as_deref().copied())
    }

    /// Notes in its history that another task takes its place.
    pub(super) fn note_replacement(&mut self, at_ms: u64) {
        let (node, attempt) = (self.holder.map(|it| it.node).unwrap_or_default(), self.attempt);
        self.story.note(Step { at_ms, node, attempt, kind: StepKind::Replaced });
    }

    /// Number of live attempts.
    pub fn attempts(&self) -> u32 {
        self.holder.iter().chain(&self.copy).count() as u32
    }

    /// The number that user code sees for a live attempt.
    pub fn run_number(&self, attempt: u32) -> u32 {
        attempt.saturating_sub(self.unstarted)
    }

    /// The node has confirmed that an attempt never began, so the next one takes its number. While another attempt is
    /// live or has a later number, this would give two runs the same.
    pub(super) fn omit(&mut self, token: FencingToken) {
        let is_last = |holder: Holder| holder.token == token && holder.attempt == self.attempt;
        if self.copy.is_none() && self.holder.is_some_and(is_last) {
            self.unstarted += 1;
        }
    }

    /// The live attempt with this token: the main one or the copy.
    pub fn attempt_of(&self, token: FencingToken) -> Option<Holder> {
        self.holder.into_iter().chain(self.copy).find(|holder| holder.token == token)
    }

    /// Ends one of two concurrent attempts; the other becomes the main one. `None` if there are not two.
    pub(super) fn drop_one(&mut self, token: FencingToken) -> Option<Holder> {
        let (first, copy) = (self.holder?, self.copy?);
        let (ended, stays) = if first.token == token { (first, copy) } else { (copy, first) };
        if ended.token != token {
            return None;
        }
        (self.holder, self.copy) = (Some(stays), None);
        Some(ended)
    }

    /// True if the task is known to have started once. Its `queue_timeout` then no longer applies.
    pub(crate) fn has_run(&self) -> bool {
        self.failures + self.crashes > 0 || self.reported != FencingToken(0)
    }

    /// Numbers of failed attempts (timeouts included) and of deaths of runners or nodes.
    pub(crate) fn mishaps(&self) -> (u32, u32) {
        (self.failures, self.crashes)
    }

    /// The attempts that have failed, or that an operator has ended. A task that only asks to run again has none.
    pub fn failed_on(&self) -> impl DoubleEndedIterator<Item = FailedOn> {
        let failed = self.story.steps.iter().filter(|step| self.is_failure(step));
        failed.map(|&Step { node, at_ms, .. }| FailedOn { node, at_ms }).chain(self.other_failure)
    }

    fn is_failure(&self, step: &Step) -> bool {
        match step.kind {
            StepKind::Failed => self.failures > self.polls,
            kind => matches!(kind, StepKind::TimedOut | StepKind::Crashed | StepKind::Requeued),
        }
    }

    /// Since when the attempt after the last failure could have started, at the latest.
    pub(crate) fn retry_due_ms(&self) -> u64 {
        let is_last = |step: &Step| {
            self.is_failure(step)
                || (step.kind == StepKind::Suspended && self.other_failure.is_some())
        };
        let next = self.story.steps.iter().rposition(is_last).map_or(0, |at| at + 1);
        self.story.steps.get(next).map_or(self.ready_ms, |step| step.at_ms)
    }

    /// Latest first start, by the clock of the log.
    pub(crate) fn start_by_ms(&self) -> Option<u64> {
        let timing = &self.spec.timing;
        let from_ms = match self.spec.inputs.is_empty() {
            true => self.story.submitted_ms.saturating_add(timing.delay_ms),
            // The task cannot start before its inputs are finished, so the timeout counts from there.
            false => self.ready_ms,
        };
        (timing.queue_timeout_ms > 0 && !self.has_run() && !self.is_blocked())
            .then(|| from_ms.saturating_add(timing.queue_timeout_ms))
    }

    /// Latest outcome, by the clock of the log.
    pub fn end_by_ms(&self) -> Option<u64> {
        let deadline_ms = self.spec.timing.deadline_ms;
        (deadline_ms > 0).then(|| self.story.submitted_ms.saturating_add(deadline_ms))
    }
}

record! {
    Counters = pb::Counters {
        accepted, succeeded, failed, cancelled, expired, lost, retries, reassigned, steals, copies,
        copies_first, late_completions, duplicates
    }
    write(it) { pending: 0, assigned: 0, delayed: 0, blocked: 0 }
    read(it, keep) {}
}

impl Counters {
    pub fn finished(&self) -> u64 {
        self.succeeded + self.failed + self.cancelled + self.expired + self.lost
    }
}

/// The part of a fingerprint that a stable digest determines. The other half lets a released client join the task.
const STABLE_HALF: u64 = u32::MAX as u64;

/// A hash of the call. A submission with a known id must match it.
pub fn fingerprint(spec: &TaskSpec) -> u64 {
    match stable_digest(spec) {
        0 => released_fingerprint(spec),
        stable => {
            (released_fingerprint(spec) & !STABLE_HALF)
                | (fingerprint_by(spec, stable) & STABLE_HALF)
        }
    }
}

/// True if `known` is the fingerprint of the same call, by whichever release it was submitted.
pub(super) fn has_fingerprint(spec: &TaskSpec, known: u64, level: u32) -> bool {
    let compared = if stable_digest(spec) == 0 { !STABLE_HALF } else { STABLE_HALF };
    known == released_fingerprint(spec)
        || known == former_fingerprint(spec)
        || (level >= super::replay_rules::ReplayRule::StableDigests.level()
            && (known ^ fingerprint(spec)) & compared == 0)
}

fn stable_digest(spec: &TaskSpec) -> u128 {
    spec.given_id.as_ref().map_or(0, |given| given.stable)
}

/// The fingerprint that the same call had below feature level 14.
fn released_fingerprint(spec: &TaskSpec) -> u64 {
    match spec.given_id.as_deref() {
        Some(given) if given.by_value != 0 => fingerprint_by(spec, given.by_value),
        _ => former_fingerprint(spec),
    }
}

/// The fingerprint that the same call had below feature level 9.
fn former_fingerprint(spec: &TaskSpec) -> u64 {
    fingerprint_by(spec, spec.given_id.as_ref().map_or(0, |given| given.call))
}

fn fingerprint_by(spec: &TaskSpec, digest: u128) -> u64 {
    match digest {
        0 => fingerprint_as(spec, spec.compared_function()),
        call => {
            let name = spec.function.name.as_bytes();
            xxhash_rust::xxh3::xxh3_64_with_seed(name, call as u64 ^ (call >> 64) as u64)
        }
    }
}

/// The fingerprint for a given function hash, from the payload and not from the digest of the call.
pub(super) fn fingerprint_as(spec: &TaskSpec, function: FunctionHash) -> u64 {
    let mut hasher = xxhash_rust::xxh3::Xxh3::new();
    hasher.update(&function.to_bytes());
    if function == FunctionHash(0) {
        hasher.update(spec.function.name.as_bytes());
    }
    hasher.update(&[spec.codec as u8]);
    hasher.update(&spec.payload);
    if let Some(blob) = spec.own_blob() {
        hasher.update(&blob.id.0);
    }
    for input in &spec.inputs {
        hasher.update(&input.task.to_bytes());
    }
    spec.shared.iter().for_each(|part| hasher.update(&part.blob.id.0));
    hasher.digest()
}

/// Bytes of a task that count against the limits.
pub fn spec_bytes(spec: &TaskSpec) -> u64 {
    let key = spec.dedup_key.as_ref().map_or(0, |dedup_key| dedup_key.key.len() + 48);
    let needs = spec.needs.as_ref().map_or(0, |needs| needs.size());
    let trace = spec.trace.as_ref().map_or(0, |_| 48);
    let given =
        spec.given_id.as_ref().map_or(0, |_| 64 + crate::task::TextId::text(spec.text_id()).len());
    let rules = spec.retry_rules.as_ref().map_or(0, |rules| rules.size());
    crate::work::count(spec.inputs.len());
    let inputs = spec.inputs.iter().map(|input| input.size()).sum::<usize>();
    let shared = (spec.shared.len() + spec.bundle.as_ref().map_or(0, |it| it.data.len() + 1)) * 64;
    let limit = spec.limit.as_ref().map_or(0, |limit| limit.key.len() + 48);
    let cache = spec.cache.as_ref().map_or(0, |call| call.size());
    let more = key + needs + trace + given + rules + inputs + shared + limit + cache;
    (spec.payload.len() + spec.function.name.len() + more + 96) as u64
}
