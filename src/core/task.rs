//! A task as its client describes it, its attempts and its outcome: one type for each, with conversion from and to
//! protobuf and the checks at submission.
//!
//! An option of a task is declared in three places: `TaskSpec` in `proto/hustings/v1/peer.proto`; [`TaskSpec`] here,
//! with its line in `new`, `from_proto`, `to_proto` and (if it has bounds) `check`; and `TaskOptions` in Python.

use crate::config::Limits;
use crate::ids::{BlobId, BlobRef, FencingToken, FunctionHash, SessionId, TaskId};
use crate::proto as pb;
use crate::state::journal::entry::Key;
use crate::state::needs::{Needs, THOUSANDTHS, check_word};
use crate::trace::TraceContext;
use bytes::Bytes;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The highest feature level that this version knows. Give the next level to a new option that older releases would
/// ignore; see [`TaskSpec::level`].
pub const LEVEL: u32 = 8;
/// The feature level that introduced [`TaskSpec::bundle`].
pub(crate) const BUNDLE_LEVEL: u32 = 6;

const MAX_RETRIES: u32 = 1_000_000;
/// Upper bound of the doubling backoff, unless the task sets one.
const DEFAULT_MAX_BACKOFF_MS: u64 = 30_000;
/// Tasks that one task may wait for.
const MAX_INPUTS: usize = 10_000;
/// Exception classes in each list of [`RetryRules`].
const MAX_RETRY_CLASSES: usize = 64;
/// The exception class of a timeout and its base classes. Retry rules may name any of them.
const TIMEOUT_CLASSES: [&str; 7] = [
    "hustings.errors.TaskTimeoutError",
    "hustings.errors.TaskError",
    "hustings.errors.HustingsError",
    "builtins.TimeoutError",
    "builtins.OSError",
    "builtins.Exception",
    "builtins.BaseException",
];
/// The exception class of arguments or a result that are too large, and its base classes.
pub const TOO_LARGE_CLASSES: [&str; 5] = [
    "hustings.errors.PayloadTooLargeError",
    "hustings.errors.HustingsError",
    "builtins.ValueError",
    "builtins.Exception",
    "builtins.BaseException",
];
/// Longest duration that an option or a wait may have: 366 days.
pub const MAX_TIME_MS: u64 = 366 * 24 * 3600 * 1000;
/// Deepest nesting of tasks that submit tasks.
const MAX_DEPTH: u32 = 100_000;
/// Shared buffers of one task.
const MAX_PARTS: usize = 16_384;
/// The same below feature level 3.
const FEW_PARTS: usize = 256;
/// How far in the future the time in a task id may be: one day.
const MAX_AHEAD_MS: u64 = 24 * 3600 * 1000;
/// Bounds of a [`Limit`]. Rates are counted in thousandths.
const MAX_CONCURRENT: u32 = 1_000_000;
const MAX_PER_SECOND: u64 = 10_000 * THOUSANDTHS;
pub(crate) const DEFAULT_PRIORITY: u8 = 5;

/// A task as its client submitted it.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskSpec {
    pub id: TaskId,
    /// The client session that receives the outcome.
    pub session: SessionId,
    pub function: FunctionRef,
    /// Encoding of `payload`.
    pub codec: Codec,
    /// Encoded arguments. The leader never decodes them.
    pub payload: Bytes,
    /// Reference to the arguments if they are too large for the log. `payload` is then empty.
    pub blob: Option<BlobRef>,
    /// Further attempts after user code failed.
    pub retries: u32,
    /// Longest duration of one attempt; 0: no limit.
    pub timeout_ms: u64,
    /// From 0 (last) to 9 (first).
    pub priority: u8,
    /// Wait before the first retry; see [`TaskSpec::retry_backoff_ms`].
    pub backoff_ms: u64,
    /// Boxed, because most tasks have none.
    pub retry_rules: Option<Box<RetryRules>>,
    pub timing: Timing,
    /// At most one unfinished task holds a key.
    pub dedup_key: Option<Box<DedupKey>>,
    /// Requirements on the node; `None`: one slot.
    pub needs: Option<Arc<Needs>>,
    /// The task may run twice at the same time. If an attempt takes too long, another node runs a copy.
    pub idempotent: bool,
    /// The task may run in a thread of the node process. A node without such threads runs it in a runner process.
    pub in_thread: bool,
    /// Boxed, because most tasks have none.
    pub trace: Option<Box<TraceContext>>,
    /// How long the outcome is kept; 0: as the cluster's rules say.
    pub keep_ms: u64,
    /// Do not keep the arguments if the task fails.
    pub drop_arguments: bool,
    /// Options that the task does not set come from the registration of its function. Always false in the log.
    pub own_options: bool,
    /// Present if the client chose the id itself. Boxed, because most ids are random.
    pub given_id: Option<Box<GivenId>>,
    /// Tasks that must finish before this one starts.
    pub inputs: Vec<Input>,
    /// Bytes of memory that the runner process may use; 0: no limit.
    pub memory: u64,
    /// The task that submitted this one. Boxed, because most tasks are submitted by scripts.
    pub parent: Option<Box<Parent>>,
    /// Large buffers of the arguments. Several tasks may share one.
    pub shared: Vec<SharedPart>,
    /// Shared with all tasks of the same key; `None`: no limit.
    pub limit: Option<Arc<Limit>>,
    /// The id of a large result may have a checksum instead of a hash, which is faster to compute.
    pub checksummed_result: bool,
    /// Set by nodes. Boxed, because most tasks have none; see [`TaskSpec::lineage`].
    pub lineage: Option<Box<Lineage>>,
    /// An archive with source and data files of the client. A runner serves the tasks of one bundle only.
    pub bundle: Option<Box<SharedPart>>,
    /// The hash of the function without its description of the client; 0 if it has none.
    pub plain_function: FunctionHash,
}

/// The earlier tasks that a task continues, and the schedule's time that it runs for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The task that the client submitted, before all retries.
    pub first: TaskId,
    /// The task that began the journal.
    pub journal: TaskId,
    /// Of that journal, the task takes over only the children that run or were retried since.
    pub restarts: bool,
    /// The cancelled task whose cleanup this one is.
    pub cancelled: Option<TaskId>,
    pub has_suspended: bool,
    /// Milliseconds since 1970; 0: the task is no run of a schedule.
    pub scheduled_for_ms: u64,
}

/// A buffer of the arguments that is stored and sent separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedPart {
    pub blob: BlobRef,
    /// Empty, except between the node that runs the task and its runner.
    pub content: Bytes,
}

/// A task that submitted another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    pub task: TaskId,
    /// Number of ancestors of the child, this parent included.
    pub depth: u32,
    /// The id of the parent's journal.
    pub journal: TaskId,
    /// Identifies the call in that journal; `None`: it is not recorded there.
    pub key: Option<Key>,
    /// The child runs even if its parent was cancelled before.
    pub survives: bool,
}

impl TaskSpec {
    /// A task without arguments and with default options: one attempt, one slot.
    pub fn new(id: TaskId, session: SessionId, function: FunctionRef) -> Self {
        TaskSpec {
            id,
            session,
            function,
            codec: Codec::Json,
            payload: Bytes::new(),
            blob: None,
            retries: 0,
            timeout_ms: 0,
            priority: DEFAULT_PRIORITY,
            backoff_ms: 0,
            retry_rules: None,
            timing: Timing::default(),
            dedup_key: None,
            needs: None,
            idempotent: false,
            in_thread: false,
            trace: None,
            keep_ms: 0,
            drop_arguments: false,
            own_options: false,
            given_id: None,
            inputs: Vec::new(),
            memory: 0,
            parent: None,
            shared: Vec::new(),
            limit: None,
            checksummed_result: false,
            lineage: None,
            bundle: None,
            plain_function: FunctionHash(0),
        }
    }

    /// A task without a stored lineage is the first of its own.
    pub fn lineage(&self) -> Lineage {
        let own = Lineage { first: self.id, journal: self.id, ..Lineage::default() };
        self.lineage.as_deref().copied().unwrap_or(own)
    }

    /// The id of the task's journal.
    pub fn journal(&self) -> TaskId {
        self.lineage.as_ref().map_or(self.id, |lineage| lineage.journal)
    }

    /// True if the task replays a cancelled one, so that its `finally` blocks run.
    pub fn is_cleanup(&self) -> bool {
        self.lineage.as_ref().is_some_and(|lineage| lineage.cancelled.is_some())
    }

    /// All blobs that the arguments refer to, and then the bundle.
    pub fn blobs(&self) -> impl Iterator<Item = BlobRef> {
        let inputs = self.inputs.iter().filter_map(|input| input.value.as_ref()?.blob);
        let parts = self.shared.iter().map(|part| part.blob);
        self.blob.into_iter().chain(parts).chain(inputs).chain(self.bundle_blob())
    }

    /// The blobs in the order of [`TaskSpec::blobs`], each with the field for its content. A node fills these fields
    /// before it runs the task.
    pub fn blobs_mut(&mut self) -> impl Iterator<Item = (BlobRef, &mut Bytes)> {
        let own = self.blob.map(|blob| (blob, &mut self.payload));
        let parts = self.shared.iter_mut().map(|part| (part.blob, &mut part.content));
        let values = self.inputs.iter_mut().filter_map(|input| input.value.as_mut());
        let inputs = values.filter_map(|value| Some((value.blob?, &mut value.body)));
        let bundle = self.bundle.as_deref_mut().map(|part| (part.blob, &mut part.content));
        own.into_iter().chain(parts).chain(inputs).chain(bundle)
    }

    /// The fields of [`TaskSpec::blobs_mut`], for reading.
    pub fn contents(&self) -> impl Iterator<Item = (BlobRef, &Bytes)> {
        let own = self.blob.map(|blob| (blob, &self.payload));
        let parts = self.shared.iter().map(|part| (part.blob, &part.content));
        let values = self.inputs.iter().filter_map(|input| input.value.as_ref());
        let inputs = values.filter_map(|value| Some((value.blob?, &value.body)));
        let bundle = self.bundle.as_deref().map(|part| (part.blob, &part.content));
        own.into_iter().chain(parts).chain(inputs).chain(bundle)
    }

    /// The hash that identifies the function when two submissions are compared.
    pub(crate) fn compared_function(&self) -> FunctionHash {
        match (self.function.hash, self.plain_function) {
            (hash @ FunctionHash(0), _) | (hash, FunctionHash(0)) => hash,
            (_, plain) => plain,
        }
    }

    pub fn bundle_blob(&self) -> Option<BlobRef> {
        self.bundle.as_ref().map(|part| part.blob)
    }

    pub fn has_blobs(&self) -> bool {
        self.has_large_arguments() || self.bundle.is_some()
    }

    /// True if each attempt needs blobs. A runner needs a bundle only once.
    pub fn has_large_arguments(&self) -> bool {
        self.blob.is_some() || !self.shared.is_empty() || self.has_large_inputs()
    }

    /// True if a task that this one waited for returned a blob.
    pub(crate) fn has_large_inputs(&self) -> bool {
        self.inputs.iter().any(|input| input.value.as_ref().is_some_and(|v| v.blob.is_some()))
    }

    /// A copy of the task without its arguments.
    pub(crate) fn without_arguments(&self) -> Self {
        let (payload, shared, inputs) = (Bytes::new(), Vec::new(), Vec::new());
        TaskSpec { payload, blob: None, shared, inputs, bundle: None, ..self.clone() }
    }

    /// Number of ancestors: the tasks that submitted one another down to this one.
    pub fn depth(&self) -> u32 {
        self.parent.as_ref().map_or(0, |parent| parent.depth)
    }

    /// The lowest feature level that every member must know before this task may enter the log.
    pub fn level(&self) -> u32 {
        match self.newest_option() {
            _ if self.bundle.is_some() => BUNDLE_LEVEL,
            _ if self.lineage.is_some() => crate::state::journal::LEVEL,
            Some(_) if self.shared.len() > FEW_PARTS => 3,
            Some(_) => 2,
            None => 1,
        }
    }

    /// What older releases do not know of this task, for people.
    pub(crate) fn newest_option(&self) -> Option<&'static str> {
        let options = [
            ("code that travels with its tasks", self.bundle.is_some()),
            ("limit=", self.limit.is_some()),
            ("keep=", self.keep_ms > 0),
            ("memory=", self.memory > 0),
            ("keep_arguments=", self.drop_arguments),
            ("waiting for other tasks", !self.inputs.is_empty()),
            ("retry_on=, no_retry_on= or max_backoff=", self.retry_rules.is_some()),
            ("backoff= of more than 30 s", self.backoff_ms > DEFAULT_MAX_BACKOFF_MS),
            ("a task that submits tasks", self.parent.is_some()),
            ("arguments of this size", !self.shared.is_empty()),
        ];
        options.into_iter().find(|(_, is_set)| *is_set).map(|(name, _)| name)
    }

    /// Decides about a retry. `classes` starts with the class of the exception; its base classes follow.
    pub fn retry_after(&self, classes: &[impl AsRef<str>]) -> Retry {
        let is_in = |names: &[String]| {
            names.iter().any(|name| classes.iter().any(|class| class.as_ref() == name))
        };
        match &self.retry_rules {
            Some(rules) if is_in(&rules.not_on) => Retry::Never,
            Some(rules) if !rules.on.is_empty() && !is_in(&rules.on) => Retry::Never,
            _ => Retry::AfterBackoff,
        }
    }

    /// Decides about a retry after an attempt was killed at its timeout.
    pub(crate) fn retry_after_timeout(&self) -> Retry {
        self.retry_after(&TIMEOUT_CLASSES)
    }

    /// Backoff before the next attempt after `failures` failures. It doubles up to a bound.
    pub(crate) fn retry_backoff_ms(&self, failures: u32) -> u64 {
        let given = self.retry_rules.as_ref().map_or(0, |rules| rules.max_backoff_ms);
        let most = if given > 0 { given } else { self.backoff_ms.max(DEFAULT_MAX_BACKOFF_MS) };
        let doublings = failures.saturating_sub(1).min(32);
        self.backoff_ms.saturating_mul(1 << doublings).min(most)
    }

    /// Does not check bounds: entries of the log were checked when they were submitted. See [`TaskSpec::check`].
    pub fn from_proto(spec: pb::TaskSpec) -> Result<Self, Invalid> {
        let invalid = |text: String| (pb::Refusal::Invalid, text);
        let priority = match spec.priority {
            None => DEFAULT_PRIORITY,
            Some(priority) if priority <= 9 => priority as u8,
            Some(priority) => {
                let text = format!("priority: {priority} is out of bounds; it must lie in [0, 9]");
                return Err(invalid(text));
            }
        };
        let on_duplicate = match spec.on_duplicate() {
            pb::OnDuplicate::Unspecified | pb::OnDuplicate::Join => OnDuplicate::Join,
            pb::OnDuplicate::Reject => OnDuplicate::Reject,
            pb::OnDuplicate::Replace => OnDuplicate::Replace,
        };
        let trace = TraceContext::parse(&spec.traceparent).map(Box::new);
        let shared = spec.shared.into_iter().map(SharedPart::from_proto);
        Ok(TaskSpec {
            id: task_id(&spec.task_id).map_err(|text| (pb::Refusal::InvalidId, text))?,
            session: SessionId::from_bytes(&spec.session_id).unwrap_or_default(),
            codec: Codec::from_proto(spec.codec).map_err(|text| (pb::Refusal::Codec, text))?,
            function: FunctionRef {
                hash: function_hash(&spec.function_hash).map_err(invalid)?,
                name: spec.function_name,
            },
            payload: spec.payload,
            blob: spec.blob.as_deref().map(BlobRef::from_proto).transpose().map_err(invalid)?,
            retries: spec.retries,
            timeout_ms: spec.timeout_ms,
            priority,
            backoff_ms: spec.backoff_ms,
            retry_rules: RetryRules {
                on: spec.retry_on,
                not_on: spec.no_retry_on,
                max_backoff_ms: spec.max_backoff_ms,
            }
            .boxed(),
            timing: Timing {
                delay_ms: spec.delay_ms,
                queue_timeout_ms: spec.queue_timeout_ms,
                deadline_ms: spec.deadline_ms,
            },
            dedup_key: (!spec.key.is_empty())
                .then(|| Box::new(DedupKey { key: spec.key, on_duplicate })),
            needs: spec
                .needs
                .map(|n| Needs::from_proto(*n))
                .filter(|n| !n.is_plain())
                .map(Arc::new),
            idempotent: spec.idempotent,
            in_thread: spec.in_thread,
            trace,
            keep_ms: spec.keep_ms,
            drop_arguments: spec.drop_arguments,
            own_options: spec.own_options,
            given_id: GivenId::from_proto(&spec.call_digest, spec.renew, &spec.renews)
                .map_err(invalid)?,
            inputs: (spec.inputs.into_iter().map(Input::from_proto))
                .collect::<Result<_, _>>()
                .map_err(invalid)?,
            memory: spec.memory,
            parent: spec.parent.as_deref().map(Parent::from_proto).transpose().map_err(invalid)?,
            shared: shared.collect::<Result<_, _>>().map_err(invalid)?,
            limit: spec.limit.map(|limit| Arc::new(Limit::from_proto(*limit))),
            checksummed_result: spec.checksummed_result,
            lineage: (spec.lineage.as_deref().map(Lineage::from_proto).transpose())
                .map_err(invalid)?,
            bundle: (spec.bundle.as_deref().map(BlobRef::from_proto).transpose())
                .map_err(invalid)?
                .map(|blob| Box::new(SharedPart { blob, content: Bytes::new() })),
            plain_function: function_hash(&spec.plain_function_hash).map_err(invalid)?,
        })
    }

    /// The payload is shared, not copied.
    pub fn to_proto(&self) -> pb::TaskSpec {
        let TaskSpec { id, session, function, timing, dedup_key, .. } = self;
        let given_id = self.given_id.as_deref();
        let call = given_id.map_or(0, |given| given.call);
        let rules = self.retry_rules.as_deref().cloned().unwrap_or_default();
        pb::TaskSpec {
            task_id: id_bytes(id.to_bytes()),
            session_id: id_bytes(session.to_bytes()),
            function_name: function.name.clone(),
            function_hash: function_hash_to_proto(function.hash),
            codec: self.codec.to_proto(),
            payload: self.payload.clone(),
            blob: self.blob.map(|blob| blob.to_proto().into()),
            retries: self.retries,
            timeout_ms: self.timeout_ms,
            priority: (self.priority != DEFAULT_PRIORITY).then_some(self.priority.into()),
            backoff_ms: self.backoff_ms,
            retry_on: rules.on,
            no_retry_on: rules.not_on,
            max_backoff_ms: rules.max_backoff_ms,
            delay_ms: timing.delay_ms,
            queue_timeout_ms: timing.queue_timeout_ms,
            deadline_ms: timing.deadline_ms,
            key: dedup_key.as_ref().map(|dedup_key| dedup_key.key.clone()).unwrap_or_default(),
            on_duplicate: match dedup_key.as_ref().map(|dedup_key| dedup_key.on_duplicate) {
                None | Some(OnDuplicate::Join) => pb::OnDuplicate::Unspecified as i32,
                Some(OnDuplicate::Reject) => pb::OnDuplicate::Reject as i32,
                Some(OnDuplicate::Replace) => pb::OnDuplicate::Replace as i32,
            },
            needs: self.needs.as_deref().map(|needs| needs.to_proto().into()),
            idempotent: self.idempotent,
            in_thread: self.in_thread,
            keep_ms: self.keep_ms,
            drop_arguments: self.drop_arguments,
            own_options: self.own_options,
            call_digest: if call == 0 { Bytes::new() } else { id_bytes(call.to_be_bytes()) },
            renew: given_id.is_some_and(|given| given.renew),
            renews: optional_id_bytes(given_id.and_then(|given| given.renews)),
            traceparent: self.trace.as_ref().map(|trace| trace.to_string()).unwrap_or_default(),
            inputs: self.inputs.iter().map(Input::to_proto).collect(),
            memory: self.memory,
            parent: self.parent.as_deref().map(|parent| parent.to_proto().into()),
            shared: self.shared.iter().map(SharedPart::to_proto).collect(),
            limit: self.limit.as_deref().map(|limit| limit.to_proto().into()),
            checksummed_result: self.checksummed_result,
            lineage: self.lineage.as_deref().map(|lineage| lineage.to_proto().into()),
            bundle: self.bundle_blob().map(|blob| blob.to_proto().into()),
            plain_function_hash: function_hash_to_proto(self.plain_function),
        }
    }

    /// Checks a submission against the general bounds and this node's limits.
    pub fn check(&self, limits: &Limits, allow_pickle: bool, now_ms: u64) -> Result<(), Invalid> {
        let invalid = |text: String| (pb::Refusal::Invalid, text);
        check_age(self.id, now_ms).map_err(|text| (pb::Refusal::InvalidId, text))?;
        check_word("function_name", &self.function.name).map_err(invalid)?;
        if self.codec == Codec::Pickle && !allow_pickle {
            return Err((pb::Refusal::Codec, PICKLE_REMEDY.to_owned()));
        }
        let blob = self.blobs().map(|blob| blob.size).max().unwrap_or(0);
        let inputs = self.inputs.iter().filter_map(|input| input.value.as_ref());
        let inline = inputs.map(|value| value.body.len()).fold(self.payload.len(), usize::max);
        let sizes = [
            (inline as u64, limits.payload_bytes, "limits.payload_bytes"),
            (blob, limits.blob_bytes, "limits.blob_bytes"),
        ];
        if let Some((size, limit, setting)) =
            sizes.into_iter().find(|(size, limit, _)| size > limit)
        {
            let text = format!("arguments are {size} bytes, the limit is {limit} ({setting})");
            return Err((pb::Refusal::PayloadTooLarge, text));
        }
        let rules = self.retry_rules.as_deref();
        let times = [
            ("timeout_ms", self.timeout_ms),
            ("backoff_ms", self.backoff_ms),
            ("max_backoff_ms", rules.map_or(0, |rules| rules.max_backoff_ms)),
            ("delay_ms", self.timing.delay_ms),
            ("queue_timeout_ms", self.timing.queue_timeout_ms),
            ("deadline_ms", self.timing.deadline_ms),
            ("keep_ms", self.keep_ms),
        ];
        if let Some((name, ms)) = times.into_iter().find(|(_, ms)| *ms > MAX_TIME_MS) {
            return Err(invalid(format!("{name}: {ms} exceeds {MAX_TIME_MS}, a year")));
        }
        rules.map_or(Ok(()), RetryRules::check).map_err(invalid)?;
        if self.inputs.len() > MAX_INPUTS {
            let most = format!("at most {MAX_INPUTS}; have some tasks gather the others first");
            return Err(invalid(format!("it waits for {} tasks, {most}", self.inputs.len())));
        }
        if self.retries > MAX_RETRIES {
            let bounds = format!("out of bounds; it must lie in [0, {MAX_RETRIES}]");
            return Err(invalid(format!("retries: {} is {bounds}", self.retries)));
        }
        if self.shared.len() > MAX_PARTS {
            let text = format!("shared: {} parts, the limit is {MAX_PARTS}", self.shared.len());
            return Err(invalid(text));
        }
        if self.depth() > MAX_DEPTH {
            let text = format!("parent.depth: {} exceeds {MAX_DEPTH}", self.depth());
            return Err(invalid(text));
        }
        if let Some(dedup_key) = &self.dedup_key {
            check_word("key", &dedup_key.key).map_err(invalid)?;
        }
        self.limit.as_ref().map_or(Ok(()), |limit| limit.check()).map_err(invalid)?;
        self.needs.as_ref().map_or(Ok(()), |needs| needs.check()).map_err(invalid)
    }
}

/// Why a submission is refused before the leader sees it: the kind and a text.
pub type Invalid = (pb::Refusal, String);

/// Advice in the error message when pickle is refused.
pub const PICKLE_REMEDY: &str = "codec pickle is refused by this node: pickle is code; start the nodes with \
    allow_pickle=True (--allow-pickle) and connect with allow_pickle=True, \
    or send data as CODEC_SAFE or CODEC_JSON";

/// Refuses ids from the future: they would be remembered for too long, and they show that a clock is wrong.
fn check_age(id: TaskId, now_ms: u64) -> Result<(), String> {
    let ahead_ms = id.time_ms().unwrap_or(0).saturating_sub(now_ms);
    if ahead_ms <= MAX_AHEAD_MS {
        return Ok(());
    }
    Err(format!(
        "task_id: {id} says it was made {:.1} days from now, at most 1 is accepted; is the clock right?",
        ahead_ms as f64 / 86_400_000.0
    ))
}

pub fn id_bytes(id: [u8; 16]) -> Bytes {
    Bytes::copy_from_slice(&id)
}

pub fn task_id(bytes: &[u8]) -> Result<TaskId, String> {
    TaskId::from_bytes(bytes).filter(|id| id.0 != 0).ok_or_else(|| {
        format!("task_id: {} bytes; it must be 16 bytes (a UUID), not all zero", bytes.len())
    })
}

/// Empty bytes mean hash 0: the function that nodes registered under the name.
pub(super) fn function_hash(bytes: &[u8]) -> Result<FunctionHash, String> {
    if bytes.is_empty() {
        return Ok(FunctionHash(0));
    }
    FunctionHash::from_bytes(bytes)
        .ok_or_else(|| "function_hash: it must be empty or 16 bytes".to_owned())
}

pub(super) fn function_hash_to_proto(hash: FunctionHash) -> Bytes {
    if hash == FunctionHash(0) { Bytes::new() } else { id_bytes(hash.to_bytes()) }
}

impl BlobRef {
    pub fn from_proto(blob: &pb::Blob) -> Result<Self, String> {
        let id = blob.id.as_ref().try_into();
        let id = id.map_err(|_| format!("blob.id: {} bytes; it must be 32", blob.id.len()))?;
        Ok(BlobRef { id: BlobId(id), size: blob.size })
    }

    pub fn to_proto(self) -> pb::Blob {
        pb::Blob { id: Bytes::copy_from_slice(&self.id.0), size: self.size }
    }
}

/// One attempt, as the leader sends it to a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Assignment {
    pub spec: Arc<TaskSpec>,
    /// Fencing token.
    pub token: FencingToken,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// Deadline of the task, in milliseconds since 1970, so that user code can ask for it; 0: none.
    pub end_by_ms: u64,
}

impl Assignment {
    pub fn from_proto(told: pb::Assignment) -> Result<Self, String> {
        let task = told.task.ok_or("assignment.task: missing")?;
        let spec = Arc::new(TaskSpec::from_proto(task).map_err(|(_, text)| text)?);
        let (token, attempt, end_by_ms) = (FencingToken(told.token), told.attempt, told.end_by_ms);
        Ok(Assignment { spec, token, attempt, end_by_ms })
    }

    pub fn to_proto(&self) -> pb::Assignment {
        pb::Assignment {
            task: Some(self.spec.to_proto()),
            token: self.token.0,
            attempt: self.attempt,
            end_by_ms: self.end_by_ms,
        }
    }
}

/// When a task may run. All durations count from the acceptance of the task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// The task does not start earlier.
    pub delay_ms: u64,
    /// How long the task may wait for its first start, after `delay_ms`; 0: no limit.
    pub queue_timeout_ms: u64,
    /// The task must have its outcome by then; 0: no deadline.
    pub deadline_ms: u64,
}

/// A task that another one waits for, and the argument that receives its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Input {
    pub task: TaskId,
    /// Position of the argument, from 1; 0: not a positional argument.
    pub position: u32,
    /// Name of the argument; empty: not a keyword argument.
    pub name: String,
    /// True once that task has finished.
    pub has_come: bool,
    /// The value of that task. `None` if only its end matters.
    pub value: Option<Payload>,
}

impl Input {
    pub fn of(task: TaskId) -> Self {
        Input { task, position: 0, name: String::new(), has_come: false, value: None }
    }

    /// True if the value is not passed as an argument.
    pub fn is_order_only(&self) -> bool {
        self.position == 0 && self.name.is_empty()
    }

    fn from_proto(told: pb::Input) -> Result<Self, String> {
        Ok(Input {
            task: task_id(&told.task_id)?,
            position: told.position,
            name: told.name,
            has_come: told.has_come,
            value: told.value.map(Payload::from_proto).transpose()?,
        })
    }

    fn to_proto(&self) -> pb::Input {
        pb::Input {
            task_id: id_bytes(self.task.to_bytes()),
            position: self.position,
            name: self.name.clone(),
            has_come: self.has_come,
            value: self.value.as_ref().map(Payload::to_proto),
        }
    }

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        self.name.len() + self.value.as_ref().map_or(0, |value| value.body.len()) + 96
    }
}

/// Which failures are retried, and the bound of the backoff.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetryRules {
    /// Names of exception classes, `module.Class`. Only these and their subclasses are retried; empty: all.
    pub on: Vec<String>,
    /// Exception classes that are never retried, even if `on` includes them.
    pub(crate) not_on: Vec<String>,
    /// Upper bound of the doubling backoff; 0: the default.
    pub max_backoff_ms: u64,
}

impl RetryRules {
    pub fn boxed(self) -> Option<Box<Self>> {
        (self != RetryRules::default()).then(|| Box::new(self))
    }

    pub fn check(&self) -> Result<(), String> {
        for (field, names) in [("retry_on", &self.on), ("no_retry_on", &self.not_on)] {
            if names.len() > MAX_RETRY_CLASSES {
                let most = format!("at most {MAX_RETRY_CLASSES}; name a class they derive from");
                return Err(format!("{field}: {} classes, {most}", names.len()));
            }
            names.iter().try_for_each(|name| check_word(field, name))?;
        }
        Ok(())
    }

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        self.on.iter().chain(&self.not_on).map(|name| name.len() + 24).sum::<usize>() + 56
    }
}

/// The decision after a failed attempt, if the task has retries left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Retry {
    #[default]
    AfterBackoff,
    /// Another attempt after this many milliseconds.
    In(u64),
    Never,
    /// The attempt did not fail: the task waits for an open entry of its journal.
    Suspended,
}

/// A key that at most one unfinished task holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DedupKey {
    pub key: String,
    pub on_duplicate: OnDuplicate,
}

/// What happens to a submission whose key is held by another task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnDuplicate {
    /// The new task does not run. Its submitter receives the outcome of the other task.
    #[default]
    Join,
    Reject,
    /// The other task is cancelled.
    Replace,
}

/// A bound for all tasks with the same key together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    pub key: Arc<str>,
    /// Attempts that are live at once; 0: no bound.
    pub concurrent: u32,
    /// Starts in a second, in thousandths; 0: no bound.
    pub per_second: u64,
}

impl Limit {
    /// Does not check bounds; see [`Limit::check`].
    pub fn from_proto(limit: pb::Limit) -> Self {
        let pb::Limit { key, concurrent, per_second_thousandths: per_second } = limit;
        Limit { key: key.into(), concurrent, per_second }
    }

    pub fn to_proto(&self) -> pb::Limit {
        let Limit { key, concurrent, per_second } = self;
        pb::Limit {
            key: key.to_string(),
            concurrent: *concurrent,
            per_second_thousandths: *per_second,
        }
    }

    pub fn check(&self) -> Result<(), String> {
        check_word("limit.key", &self.key)?;
        let Limit { key, concurrent, per_second } = self;
        if *concurrent == 0 && *per_second == 0 {
            return Err(format!("limit {key:?}: give concurrent, per_second or both"));
        }
        if *concurrent > MAX_CONCURRENT {
            let bounds = format!("give 1 to {MAX_CONCURRENT}, or leave it out");
            return Err(format!("limit {key:?}: concurrent is {concurrent}; {bounds}"));
        }
        if *per_second > MAX_PER_SECOND {
            let most = MAX_PER_SECOND / THOUSANDTHS;
            let given = *per_second as f64 / THOUSANDTHS as f64;
            let bounds = format!("give 0.001 to {most}, or leave it out");
            return Err(format!("limit {key:?}: per_second is {given}; {bounds}"));
        }
        Ok(())
    }
}

/// For people: `5 at once, 10 a second`.
impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let per_second = self.per_second as f64 / THOUSANDTHS as f64;
        match (self.concurrent, self.per_second) {
            (concurrent, 0) => write!(f, "{concurrent} at once"),
            (0, _) => write!(f, "{per_second} a second"),
            (concurrent, _) => write!(f, "{concurrent} at once, {per_second} a second"),
        }
    }
}

/// Details of a task whose id was chosen by its client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GivenId {
    /// Identifies the call, so that the same id with another call is refused; 0: the payload identifies it.
    pub call: u128,
    /// See [`crate::state::renewal`].
    pub renew: bool,
    /// The id that the client submitted, if the task got another one; or the failed task that this one runs again.
    pub renews: Option<TaskId>,
}

impl GivenId {
    fn from_proto(call: &[u8], renew: bool, renews: &[u8]) -> Result<Option<Box<Self>>, String> {
        if call.is_empty() && !renew && renews.is_empty() {
            return Ok(None);
        }
        let call = match call.len() {
            0 => 0,
            16 => call.iter().fold(0, |all, byte| (all << 8) | u128::from(*byte)),
            size => return Err(format!("call_digest: {size} bytes; it must be empty or 16")),
        };
        Ok(Some(Box::new(GivenId { call, renew, renews: optional_id(renews)? })))
    }
}

impl SharedPart {
    fn from_proto(part: pb::SharedPart) -> Result<Self, String> {
        let blob = part.blob.as_ref().ok_or("shared.blob: missing")?;
        Ok(SharedPart { blob: BlobRef::from_proto(blob)?, content: Bytes::new() })
    }

    fn to_proto(&self) -> pb::SharedPart {
        pb::SharedPart { blob: Some(self.blob.to_proto()), place: String::new() }
    }
}

impl Parent {
    fn from_proto(parent: &pb::Parent) -> Result<Box<Self>, String> {
        let task = task_id(&parent.task_id).map_err(|text| format!("parent.{text}"))?;
        Ok(Box::new(Parent {
            task,
            depth: parent.depth.max(1),
            journal: optional_id(&parent.journal)?.unwrap_or(task),
            key: (!parent.key.is_empty()).then(|| Key::from_bytes(&parent.key)).transpose()?,
            survives: parent.survives,
        }))
    }

    fn to_proto(self) -> pb::Parent {
        pb::Parent {
            task_id: id_bytes(self.task.to_bytes()),
            depth: self.depth,
            journal: optional_id_bytes(Some(self.journal).filter(|id| *id != self.task)),
            key: self.key.map(Key::to_bytes).unwrap_or_default(),
            survives: self.survives,
        }
    }
}

impl Lineage {
    fn from_proto(lineage: &pb::Lineage) -> Result<Box<Self>, String> {
        Ok(Box::new(Lineage {
            first: task_id(&lineage.first)?,
            journal: task_id(&lineage.journal)?,
            restarts: lineage.restarts,
            cancelled: optional_id(&lineage.cancelled)?,
            has_suspended: lineage.has_suspended,
            scheduled_for_ms: lineage.scheduled_for_ms,
        }))
    }

    fn to_proto(self) -> pb::Lineage {
        pb::Lineage {
            first: id_bytes(self.first.to_bytes()),
            journal: id_bytes(self.journal.to_bytes()),
            restarts: self.restarts,
            cancelled: optional_id_bytes(self.cancelled),
            has_suspended: self.has_suspended,
            scheduled_for_ms: self.scheduled_for_ms,
        }
    }
}

fn optional_id(bytes: &[u8]) -> Result<Option<TaskId>, String> {
    (!bytes.is_empty()).then(|| task_id(bytes)).transpose()
}

fn optional_id_bytes(id: Option<TaskId>) -> Bytes {
    id.map_or_else(Bytes::new, |id| id_bytes(id.to_bytes()))
}

/// A function by name and hash.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FunctionRef {
    pub name: String,
    /// Hash of a function that a client sent; 0: the function that the executing node registered under the name.
    pub hash: FunctionHash,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    Json,
    /// Pickle protocol 5. It can run code, so both sides must allow it.
    Pickle,
    /// msgpack with extension types that preserve Python's types. Data only.
    Safe,
}

impl Codec {
    pub fn from_proto(number: i32) -> Result<Self, String> {
        match pb::Codec::try_from(number) {
            Ok(pb::Codec::Json) => Ok(Codec::Json),
            Ok(pb::Codec::Pickle) => Ok(Codec::Pickle),
            Ok(pb::Codec::Safe) => Ok(Codec::Safe),
            Ok(pb::Codec::Unspecified) | Err(_) => {
                let choices = "use CODEC_JSON, CODEC_SAFE or CODEC_PICKLE";
                Err(format!("codec: {number} is unknown; {choices}"))
            }
        }
    }

    pub fn to_proto(self) -> i32 {
        let codec = match self {
            Codec::Json => pb::Codec::Json,
            Codec::Pickle => pb::Codec::Pickle,
            Codec::Safe => pb::Codec::Safe,
        };
        codec as i32
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payload {
    pub codec: Codec,
    pub body: Bytes,
    /// Reference to the bytes if they are too large for the log. `body` is then empty, except for a result on its way
    /// from its runner to the voters.
    pub blob: Option<BlobRef>,
}

impl Payload {
    pub fn inline(codec: Codec, body: Bytes) -> Self {
        Payload { codec, body, blob: None }
    }

    pub fn from_proto(payload: pb::Payload) -> Result<Self, String> {
        let blob = payload.blob.as_ref().map(BlobRef::from_proto).transpose()?;
        Ok(Payload { codec: Codec::from_proto(payload.codec)?, body: payload.body, blob })
    }

    /// The bytes are shared, not copied.
    pub fn to_proto(&self) -> pb::Payload {
        let (codec, body) = (self.codec.to_proto(), self.body.clone());
        pb::Payload { codec, body, blob: self.blob.map(BlobRef::to_proto) }
    }
}

/// An exception of user code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// `module.QualName` of the class.
    pub type_name: String,
    /// `str(exception)`, truncated.
    pub message: String,
    /// Traceback on the node, truncated.
    pub traceback: String,
    /// The pickled exception; empty if it cannot be rebuilt.
    pub pickled: Bytes,
    /// Whether and when another attempt may follow.
    pub retry: Retry,
}

impl Failure {
    /// An error of the cluster that no retry can help with. `class` is one of `hustings.errors`.
    pub fn final_error(class: &str, message: String) -> Self {
        let (type_name, traceback) = (format!("hustings.errors.{class}"), String::new());
        Failure { type_name, message, traceback, pickled: Bytes::new(), retry: Retry::Never }
    }

    /// Class and first line of the message, truncated.
    pub(crate) fn in_short(&self) -> String {
        const LONGEST: usize = 200;
        let line = self.message.lines().next().unwrap_or_default();
        let class = self.type_name.strip_prefix("builtins.").unwrap_or(&self.type_name);
        let cut = if line.chars().nth(LONGEST).is_some() { "..." } else { "" };
        let line: String = line.chars().take(LONGEST).collect();
        if line.is_empty() { class.to_owned() } else { format!("{class}: {line}{cut}") }
    }

    pub fn from_proto(failure: pb::Failure) -> Self {
        let pb::Failure { type_name, message, traceback, pickled, .. } = failure;
        let retry = match failure.retry_in_ms {
            _ if failure.suspended => Retry::Suspended,
            _ if failure.no_retry => Retry::Never,
            Some(ms) => Retry::In(ms),
            None => Retry::AfterBackoff,
        };
        Failure { type_name, message, traceback, pickled, retry }
    }

    pub fn to_proto(&self) -> pb::Failure {
        let Failure { type_name, message, traceback, pickled, retry } = self.clone();
        let (no_retry, suspended) = (retry == Retry::Never, retry == Retry::Suspended);
        let retry_in_ms = if let Retry::In(ms) = retry { Some(ms) } else { None };
        pb::Failure { type_name, message, traceback, pickled, no_retry, retry_in_ms, suspended }
    }
}

/// The result of one attempt, as its node reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    Value(Payload),
    Failure(Failure),
    Crashed(String),
    /// The attempt exceeded its timeout (in milliseconds) and was killed.
    TimedOut(u64),
    /// The node could not load the function, so no user code ran. Never written to the log.
    NotLoaded(Failure),
    /// The node was shut down in order while the attempt ran. Costs no retry.
    Stopped,
}

impl Report {
    pub fn from_proto(result: Option<pb::report::Result>) -> Result<Self, String> {
        use pb::report::Result as R;
        Ok(match result.ok_or("report.result: missing, or of a later version")? {
            R::Value(payload) => Report::Value(Payload::from_proto(payload)?),
            R::Failure(failure) => Report::Failure(Failure::from_proto(failure)),
            R::Crashed(text) => Report::Crashed(text),
            R::TimedOutMs(ms) => Report::TimedOut(ms),
        })
    }

    pub fn to_proto(&self) -> pb::report::Result {
        use pb::report::Result as R;
        match self {
            Report::Value(payload) => R::Value(payload.to_proto()),
            Report::Failure(failure) | Report::NotLoaded(failure) => R::Failure(failure.to_proto()),
            Report::Crashed(text) => R::Crashed(text.clone()),
            Report::TimedOut(ms) => R::TimedOutMs(*ms),
            Report::Stopped => R::Crashed("its node stopped".to_owned()),
        }
    }

    /// The lowest feature level that every member must know before the report may enter the log.
    pub fn level(&self) -> u32 {
        match self {
            Report::Failure(failure) if failure.retry == Retry::Suspended => {
                crate::state::journal::LEVEL
            }
            Report::Failure(failure) if failure.retry != Retry::AfterBackoff => 2,
            Report::Stopped => 2,
            _ => 1,
        }
    }

    pub fn size(&self) -> usize {
        match self {
            Report::Value(payload) => payload.body.len(),
            Report::Failure(failure) | Report::NotLoaded(failure) => {
                failure.type_name.len()
                    + failure.message.len()
                    + failure.traceback.len()
                    + failure.pickled.len()
            }
            Report::Crashed(text) => text.len(),
            Report::TimedOut(_) | Report::Stopped => 8,
        }
    }
}

/// An attempt that ended on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    pub task: TaskId,
    pub token: FencingToken,
    pub report: Report,
    /// The last lines that the attempt printed and logged.
    pub output: Bytes,
    /// Duration since the attempt was sent to its runner; zero if it never started.
    pub took: Duration,
}

impl Ended {
    /// An attempt that ended before it started.
    pub fn without_start(task: TaskId, token: FencingToken, report: Report) -> Self {
        Ended { task, token, report, output: Bytes::new(), took: Duration::ZERO }
    }

    pub fn from_proto(told: pb::Report) -> Result<Self, String> {
        Ok(Ended {
            task: task_id(&told.task_id)?,
            token: FencingToken(told.token),
            report: match Report::from_proto(told.result)? {
                Report::Failure(failure) if told.not_loaded => Report::NotLoaded(failure),
                Report::Crashed(_) if told.stopped => Report::Stopped,
                report => report,
            },
            output: told.output,
            took: Duration::from_micros(told.duration_us),
        })
    }

    /// Payload and output are shared, not copied.
    pub fn to_proto(&self) -> pb::Report {
        pb::Report {
            task_id: id_bytes(self.task.to_bytes()),
            token: self.token.0,
            duration_us: self.took.as_micros() as u64,
            result: Some(self.report.to_proto()),
            output: self.output.clone(),
            not_loaded: matches!(self.report, Report::NotLoaded(_)),
            stopped: self.report == Report::Stopped,
        }
    }
}

/// The final outcome of a task. It never changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Value(Payload),
    /// User code raised an exception, and no retry is left. Boxed, because voters keep a million outcomes.
    Failure(Box<Failure>),
    /// The task was cancelled before it finished.
    Cancelled,
    /// Runners or nodes died under the task more often than the crash budget allows.
    Lost(String),
    /// The last attempt exceeded its timeout (in milliseconds).
    TimedOut(u64),
    /// The task did not start within its `queue_timeout` (in milliseconds).
    NeverStarted(u64),
    /// The task had no outcome by its `deadline` (in milliseconds after its acceptance).
    PastDeadline(u64),
}

impl Outcome {
    pub fn from_proto(result: Option<pb::outcome::Result>) -> Result<Self, String> {
        use pb::outcome::Result as R;
        Ok(match result.ok_or("outcome.result: missing, or of a later version")? {
            R::Value(payload) => Outcome::Value(Payload::from_proto(payload)?),
            R::Failure(failure) => Outcome::Failure(Box::new(Failure::from_proto(failure))),
            R::Cancelled(_) => Outcome::Cancelled,
            R::Lost(reason) => Outcome::Lost(reason),
            R::TimedOutMs(ms) => Outcome::TimedOut(ms),
            R::NeverStartedMs(ms) => Outcome::NeverStarted(ms),
            R::PastDeadlineMs(ms) => Outcome::PastDeadline(ms),
        })
    }

    pub fn to_proto(&self) -> pb::outcome::Result {
        use pb::outcome::Result as R;
        match self {
            Outcome::Value(payload) => R::Value(payload.to_proto()),
            Outcome::Failure(failure) => R::Failure(failure.to_proto()),
            Outcome::Cancelled => R::Cancelled(true),
            Outcome::Lost(text) => R::Lost(text.clone()),
            Outcome::TimedOut(ms) => R::TimedOutMs(*ms),
            Outcome::NeverStarted(ms) => R::NeverStartedMs(*ms),
            Outcome::PastDeadline(ms) => R::PastDeadlineMs(*ms),
        }
    }

    /// True if this outcome also cancels the descendants of the task.
    pub fn is_cut_short(&self) -> bool {
        matches!(self, Outcome::Cancelled | Outcome::NeverStarted(_) | Outcome::PastDeadline(_))
    }

    /// Why the task failed, in one line. `None` if it succeeded or was cancelled.
    pub fn error(&self) -> Option<String> {
        let seconds = |ms: &u64| *ms as f64 / 1_000.0;
        Some(match self {
            Outcome::Value(_) | Outcome::Cancelled => return None,
            Outcome::Failure(failure) => failure.in_short(),
            Outcome::Lost(text) => format!("TaskLostError: {text}"),
            Outcome::TimedOut(ms) => {
                format!("TaskTimeoutError: it ran longer than {} s", seconds(ms))
            }
            Outcome::NeverStarted(ms) => {
                format!("TaskTimeoutError: it never started within {} s", seconds(ms))
            }
            Outcome::PastDeadline(ms) => {
                format!("TaskTimeoutError: its deadline of {} s passed", seconds(ms))
            }
        })
    }

    pub fn size(&self) -> usize {
        match self {
            Outcome::Value(payload) => payload.body.len(),
            Outcome::Failure(failure) => {
                failure.traceback.len() + failure.pickled.len() + failure.message.len()
            }
            Outcome::Lost(text) => text.len(),
            Outcome::Cancelled
            | Outcome::TimedOut(_)
            | Outcome::NeverStarted(_)
            | Outcome::PastDeadline(_) => 8,
        }
    }
}
