//! A task as its client submitted it.

use super::{Client, Codec, DedupKey, ExplicitFields, Limit, Payload, RetryRules, TextId, Timing};
use crate::ids::{BlobRef, FunctionHash, SessionId, TaskId};
use crate::state::journal_command::Key;
use crate::state::needs::Needs;
use crate::trace::TraceContext;
use bytes::Bytes;
use std::sync::Arc;

pub const DEFAULT_PRIORITY: u8 = 5;

/// A task as its client submitted it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskSpec {
    pub id: TaskId,
    /// The client session that receives the outcome.
    pub session: SessionId,
    pub function: Arc<FunctionRef>,
    /// Encoding of `payload`.
    pub codec: Codec,
    /// Encoded arguments. The leader never decodes them.
    pub payload: Bytes,
    /// Reference to the arguments if they are too large for the log. `payload` is then empty.
    pub blob: Option<Box<BlobRef>>,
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
    /// The task, or one that it continues, was accepted below [`CALLS_LEVEL`], and keeps the rules of that time.
    pub has_stored_rules: bool,
    pub explicit: ExplicitFields,
    /// Present if the client chose the id itself. Boxed, because most ids are random.
    pub given_id: Option<Box<GivenId>>,
    /// Tasks that must finish before this one starts.
    pub inputs: Box<[Input]>,
    /// Bytes of memory that the runner process may use; 0: no limit.
    pub memory: u64,
    /// The task that submitted this one. Boxed, because most tasks are submitted by scripts.
    pub parent: Option<Box<Parent>>,
    /// Large buffers of the arguments. Several tasks may share one.
    pub shared: Box<[SharedPart]>,
    /// Shared with all tasks of the same key; `None`: no limit.
    pub limit: Option<Arc<Limit>>,
    /// The id of a large result may have a checksum instead of a hash, which is faster to compute.
    pub checksummed_result: bool,
    /// Set by nodes. Boxed, because most tasks have none; see [`TaskSpec::lineage`].
    pub lineage: Option<Box<Lineage>>,
    /// The source and data files of the client. A runner serves the tasks of one bundle only.
    pub bundle: Option<Arc<Bundle>>,
    /// The hash of the function without its description of the client; 0 if it has none.
    pub plain_function: FunctionHash,
    /// See [`crate::state::cache`].
    pub cache: Option<Box<CachedCall>>,
    /// The outcome stays beyond its usual time until the client reads it.
    pub reserves_outcome: bool,
    /// Set by the client, or when an attempt finds that its function is a workflow.
    pub workflow: bool,
    /// So many calls share a slot; 0: none do. See [`TaskSpec::share`].
    pub concurrency: u32,
    /// Takes the place of `concurrency` after a shared runner has died under the task; else 0.
    pub reduced_concurrency: u32,
    /// Only for explanations, so it needs no feature level.
    pub is_coroutine: bool,
    /// The priority on Django's finer scale. Only the task itself reads it.
    pub django_priority: Option<i8>,
    /// `None`: its session; see [`TaskSpec::client_name`].
    pub client: Option<Arc<Client>>,
    /// Neither its expected duration nor a retry changes its place among the tasks of its client.
    pub in_order: bool,
}

/// The feature level from which only an equal call joins a task, and runners keep effects from happening twice.
pub const CALLS_LEVEL: u32 = 20;

// Every voter keeps one for each unfinished task. The next size of the allocator is a fifth larger.
const _: () = assert!(size_of::<TaskSpec>() <= 304);

/// What identifies a call in the cache.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CachedCall {
    /// Of code and arguments, without the values of inputs.
    pub digest: u128,
    /// Takes the place of `digest`, which then only finds stored results; 0: both are the same.
    pub stable: u128,
    /// Tells the runner which modules the digest stands for.
    pub modules: Bytes,
    /// A hash of the code alone.
    pub code: u64,
    pub parts: Vec<KeyParts>,
    /// Like `modules`, for the files of `depends_on`.
    pub files: String,
}

/// Digests of the parts of a key. Calls with the same `subject` are compared, to explain a miss.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyParts {
    pub subject: u64,
    pub digests: Arc<str>,
}

impl CachedCall {
    /// The fields that a runner reads. Most calls of one function have the same.
    pub(super) fn without_key(&self) -> Self {
        CachedCall { modules: self.modules.clone(), files: self.files.clone(), ..Self::default() }
    }

    pub(crate) fn size(&self) -> usize {
        let parts: usize = self.parts.iter().map(|it| it.digests.len() + 40).sum();
        self.modules.len() + self.files.len() + parts + 48
    }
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
    /// It continues the journal although handlers made calls after the failure.
    pub is_forced: bool,
    /// The cancelled task whose cleanup this one is.
    pub cancelled: Option<TaskId>,
    pub has_suspended: bool,
    /// Milliseconds since 1970; 0: the task is no run of a schedule.
    pub scheduled_for_ms: u64,
}

/// A buffer of the arguments that is stored and sent separately.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedPart {
    pub blob: BlobRef,
    /// Empty, except between the node that runs the task and its runner.
    pub content: Bytes,
}

/// The files of a client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bundle {
    /// Has the modules, and names `data`. So it identifies the bundle.
    pub archive: SharedPart,
    /// The contents of large data files. They stay the same values when other files change.
    pub data: Vec<SharedPart>,
}

impl Bundle {
    /// Maximum length of `data`. Each task has these references in the log.
    pub const MAX_DATA: usize = 16;

    pub fn new(archive: BlobRef, data: impl IntoIterator<Item = BlobRef>) -> Self {
        let part = |blob| SharedPart { blob, content: Bytes::new() };
        Bundle { archive: part(archive), data: data.into_iter().map(part).collect() }
    }

    /// The data, and then the archive.
    pub fn parts(&self) -> impl Iterator<Item = &SharedPart> {
        self.data.iter().chain([&self.archive])
    }

    pub fn parts_mut(&mut self) -> impl Iterator<Item = &mut SharedPart> {
        self.data.iter_mut().chain([&mut self.archive])
    }
}

/// A task that submitted another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Parent {
    pub task: TaskId,
    /// The unfinished ancestors of the child at its submission, and at least 1; see `state/depth.rs`.
    pub depth: u32,
    /// The id of the parent's journal.
    pub journal: TaskId,
    /// Identifies the call in that journal; `None`: it is not recorded there.
    pub key: Option<Key>,
    /// The child runs even if its parent was cancelled before.
    pub survives: bool,
    /// The key identifies the call alone. Earlier releases derived it from the function's globals too.
    pub is_by_value: bool,
    /// `key` is made from a stable digest.
    pub has_stable_key: bool,
    pub is_workflow: bool,
    /// The failures of the step that submits the child. A failed child runs again once this number has grown.
    pub step_failures: u32,
    /// The version of the workflow's code that has made the call; 0: unknown.
    pub code_version: u64,
}

/// The function whose calls a chunk of a `map` runs. Other names stay as they are.
pub fn mapped_function(name: &str) -> &str {
    name.strip_suffix("[chunk]").unwrap_or(name)
}

impl TaskSpec {
    /// A task without arguments and with default options: one attempt, one slot.
    pub fn new(id: TaskId, session: SessionId, function: FunctionRef) -> Self {
        TaskSpec {
            id,
            session,
            function: Arc::new(function),
            codec: Codec::Json,
            priority: DEFAULT_PRIORITY,
            ..TaskSpec::default()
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
        self.own_blob().into_iter().chain(parts).chain(inputs).chain(self.bundle_blobs())
    }

    /// The size of the distinct blobs. A node holds them all in memory while it runs the task.
    pub fn blob_bytes(&self) -> u64 {
        crate::state::values::distinct_bytes(self.blobs())
    }

    /// The blobs in the order of [`TaskSpec::blobs`], each with the field for its content. A node fills these fields
    /// before it runs the task.
    pub fn blobs_mut(&mut self) -> impl Iterator<Item = (BlobRef, &mut Bytes)> {
        let own = self.own_blob().map(|blob| (blob, &mut self.payload));
        let parts = self.shared.iter_mut().map(|part| (part.blob, &mut part.content));
        let values = self.inputs.iter_mut().filter_map(|input| input.value.as_mut());
        let inputs = values.filter_map(|value| Some((value.blob?, &mut value.body)));
        let bundle = self.bundle.iter_mut().flat_map(|bundle| Arc::make_mut(bundle).parts_mut());
        let bundle = bundle.map(|part| (part.blob, &mut part.content));
        own.into_iter().chain(parts).chain(inputs).chain(bundle)
    }

    /// The fields of [`TaskSpec::blobs_mut`], for reading.
    pub fn contents(&self) -> impl Iterator<Item = (BlobRef, &Bytes)> {
        let own = self.own_blob().map(|blob| (blob, &self.payload));
        let parts = self.shared.iter().map(|part| (part.blob, &part.content));
        let values = self.inputs.iter().filter_map(|input| input.value.as_ref());
        let inputs = values.filter_map(|value| Some((value.blob?, &value.body)));
        let bundle = self.bundle_parts().map(|part| (part.blob, &part.content));
        own.into_iter().chain(parts).chain(inputs).chain(bundle)
    }

    /// The hash that identifies the function when two submissions are compared.
    pub(crate) fn compared_function(&self) -> FunctionHash {
        match (self.function.hash, self.plain_function) {
            (hash @ FunctionHash(0), _) | (hash, FunctionHash(0)) => hash,
            (_, plain) => plain,
        }
    }

    /// The arguments, if they are too large for the log.
    pub fn own_blob(&self) -> Option<BlobRef> {
        self.blob.as_deref().copied()
    }

    /// The size of the arguments, wherever they are kept.
    pub fn argument_bytes(&self) -> u64 {
        self.own_blob().map_or(self.payload.len() as u64, |blob| blob.size)
    }

    /// The blob that identifies the bundle.
    pub fn bundle_blob(&self) -> Option<BlobRef> {
        self.bundle.as_ref().map(|bundle| bundle.archive.blob)
    }

    pub fn bundle_blobs(&self) -> impl Iterator<Item = BlobRef> {
        self.bundle_parts().map(|part| part.blob)
    }

    fn bundle_parts(&self) -> impl Iterator<Item = &SharedPart> {
        self.bundle.iter().flat_map(|bundle| bundle.parts())
    }

    pub(crate) fn bundle_data(&self) -> &[SharedPart] {
        self.bundle.as_ref().map_or(&[], |bundle| &bundle.data)
    }

    /// How many of [`TaskSpec::blobs`] come before those of the bundle.
    pub fn argument_blobs(&self) -> usize {
        self.blobs().count() - self.bundle_blobs().count()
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
        crate::work::count(self.inputs.len());
        self.inputs.iter().any(|input| input.value.as_ref().is_some_and(|v| v.blob.is_some()))
    }

    /// A copy of the task without its arguments.
    pub(crate) fn without_arguments(&self) -> Self {
        let (payload, shared, inputs) = Default::default();
        TaskSpec { payload, blob: None, shared, inputs, bundle: None, ..self.clone() }
    }

    /// True if its limit bounds the starts in a second.
    pub fn has_rate(&self) -> bool {
        self.limit.as_ref().is_some_and(|limit| limit.per_second > 0)
    }

    /// The [`Parent::depth`]; 0 without a parent.
    pub fn depth(&self) -> u32 {
        self.parent.as_ref().map_or(0, |parent| parent.depth)
    }

    /// Makes the task wait for one more.
    pub(crate) fn add_input(&mut self, input: Input) {
        self.inputs = std::mem::take(&mut self.inputs).into_iter().chain([input]).collect();
    }

    pub(crate) fn pop_input(&mut self) -> Option<Input> {
        let mut inputs = std::mem::take(&mut self.inputs).into_vec();
        let last = inputs.pop();
        self.inputs = inputs.into();
        last
    }

    pub fn text_id(&self) -> Option<&TextId> {
        self.given_id.as_ref()?.text.as_ref()
    }

    /// The code of a cached call whose result a later client is meant to get only from the cache; else 0.
    pub fn cached_code(&self) -> u64 {
        self.cache.as_ref().filter(|_| self.is_anonymous()).map_or(0, |call| call.code)
    }

    /// True if no id, key, `keep` or parent refers to the task.
    pub(crate) fn is_anonymous(&self) -> bool {
        let is_named = self.given_id.is_some() || self.dedup_key.is_some() || self.keep_ms > 0;
        !is_named && self.parent.is_none() && !self.is_cleanup()
    }

    pub(crate) fn code_version(&self) -> u32 {
        self.given_id.as_ref().map_or(0, |given| given.code_version)
    }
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

    /// Approximate bytes in memory and on the wire.
    pub fn size(&self) -> usize {
        self.name.len() + self.value.as_ref().map_or(0, |value| value.body.len()) + 96
    }
}

/// Details of a task whose id was chosen by its client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GivenId {
    /// Identifies the call, so that the same id with another call is refused; 0: the payload identifies it.
    pub call: u128,
    /// Like `call`, but equal for arrays that differ only in their layout; 0: the call has none.
    pub by_value: u128,
    /// Like `call`, but equal in all versions of Python and of libraries; 0: the call has none.
    pub stable: u128,
    /// A hash of the client's own modules; 0: unknown.
    pub code_version: u32,
    /// See [`crate::state::renewal`].
    pub renew: bool,
    /// The id that the client submitted, if the task got another one; or the failed task that this one runs again.
    pub renews: Option<TaskId>,
    pub text: Option<TextId>,
}

/// A function by name and hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FunctionRef {
    pub name: String,
    /// Hash of a function that a client sent; 0: the function that the executing node registered under the name.
    pub hash: FunctionHash,
    /// The names of its positional parameters, as the client knows them. Only runners read it.
    pub parameters: String,
}

impl FunctionRef {
    pub fn new(name: String, hash: FunctionHash) -> Self {
        FunctionRef { name, hash, parameters: String::new() }
    }
}
