//! The tasks that simulated clients submit, and the duration and result of each attempt. All follow from ids and the
//! seed.

use crate::loads::{exponential, unit};
use bytes::Bytes;
use hustings_core::config::Limits;
use hustings_core::error::{Error, Result, within};
use hustings_core::ids::{BlobRef, FencingToken, FunctionHash, SessionId, TaskId};
use hustings_core::rng::SeededRng;
use hustings_core::state::command::{
    Codec, Failure, Function, FunctionRef, FunctionSource, Outcome, Payload, Report, TaskSpec,
};
use hustings_core::state::inputs::BECAUSE;
use hustings_core::task::{Bundle, CachedCall, Input, Limit};
use hustings_node::content::naming::{Naming, name};
use hustings_node::registry::OwnFunctions;
use std::sync::Arc;
use std::time::Duration;

/// Clients of one simulation.
pub(crate) const MAX_CLIENTS: usize = 64;
/// Nodes that run tasks and do not vote.
pub(crate) const MAX_WORKERS: usize = 10_000;
/// Bytes of a simulated task's arguments.
pub(crate) const MAX_ARGUMENTS: usize = 64;
/// Large values have 1 to [`SIZES`] times this many bytes. So few sizes make equal arguments common.
pub const LARGE: u64 = 128;
/// One in this many sizes of large arguments is that of a bundle instead.
const BUNDLED: u64 = 5;
const SIZES: usize = 40;
/// One in this many tasks is idempotent.
const IDEMPOTENT: usize = 4;
/// Different cached calls.
const CACHED_CALLS: usize = 200;

/// What clients submit, and how their tasks end.
#[derive(Clone, Debug, PartialEq)]
pub struct Work {
    /// New tasks in a second, from all clients together.
    pub per_s: f64,
    pub clients: usize,
    /// Mean duration of an attempt, exponentially distributed.
    pub mean: Duration,
    /// Tasks that each node runs at once.
    pub slots: u32,
    /// Share of attempts that raise an exception.
    pub raise: f64,
    /// Share of attempts whose runner dies.
    pub crash: f64,
    /// Share of tasks that their client cancels.
    pub cancel: f64,
    /// Share of tasks that are submitted again with the same id.
    pub again: f64,
    /// Share of repeated submissions that have other arguments.
    pub conflict: f64,
    /// Share of tasks that wait for earlier ones.
    pub waits: f64,
    /// Mean duration of a client's connection, exponentially distributed.
    pub connection: Duration,
    /// Share of the messages of a client's streams at which their stream stalls, while the others go on.
    pub stalls: f64,
    /// Share of arguments and of results that are large values. `limits.payload_bytes` must be below [`LARGE`].
    pub large: f64,
    /// Share of tasks that have a limit, all the same. Their arguments are small, so they pile up in a full store too.
    pub limited: f64,
    /// Share of tasks that are cached calls. No other task waits for them, and their ids are not submitted again.
    pub cached: f64,
    /// True if an operator declares schedules, which create about one task a second.
    pub schedules: bool,
}

impl Default for Work {
    fn default() -> Self {
        Work {
            per_s: 2.0,
            clients: 3,
            mean: Duration::from_millis(200),
            slots: 2,
            raise: 0.05,
            crash: 0.02,
            cancel: 0.03,
            again: 0.05,
            conflict: 0.3,
            waits: 0.2,
            connection: Duration::from_secs(20),
            stalls: 0.01,
            large: 0.0,
            limited: 0.0,
            cached: 0.0,
            schedules: true,
        }
    }
}

impl Work {
    pub fn check(&self) -> Result<()> {
        let bound = |field: &str, problem: String| Err(Error::config(field, problem));
        within("tasks_per_s", self.per_s, 0.0..=10_000.0)?;
        within("clients", self.clients, 1..=MAX_CLIENTS)?;
        within("slots", self.slots, 1..=1_024)?;
        if self.mean.is_zero() || self.connection.is_zero() {
            return bound("task_s", "tasks and connections must last a while".to_owned());
        }
        let ratios = [
            self.raise,
            self.crash,
            self.cancel,
            self.again,
            self.conflict,
            self.waits,
            self.stalls,
            self.large,
            self.limited,
            self.cached,
        ];
        if ratios.iter().any(|ratio| !(0.0..=1.0).contains(ratio)) {
            return bound("tasks", format!("{ratios:?}: shares lie in [0, 1]"));
        }
        Ok(())
    }

    /// Duration and result of an attempt.
    pub fn fate(&self, task: TaskId, token: FencingToken) -> (Duration, Report) {
        let seed = (task.0 as u64) ^ ((task.0 >> 64) as u64).rotate_left(17) ^ token.0;
        let mut chance = SeededRng::seeded(seed);
        let takes = exponential(&mut chance, self.mean).min(self.mean * 10);
        let draw = unit(&mut chance);
        let report = if draw < self.raise {
            raised(token)
        } else if draw < self.raise + self.crash {
            Report::Crashed(format!("imagined, attempt {}", token.0))
        } else if let Some(size) = self.large_size(&mut chance) {
            let body: Bytes = task.to_bytes().into_iter().cycle().take(size as usize).collect();
            let mut naming = Naming::by_checksum(token.0.to_be_bytes());
            naming.add(&body);
            Report::Value(Payload::large(Codec::Json, body, naming.name()))
        } else {
            Report::Value(value(token))
        };
        (takes, report)
    }

    /// The size of the next value, if it is to be a large one.
    pub(crate) fn large_size(&self, chance: &mut SeededRng) -> Option<u64> {
        let is_large = self.large > 0.0 && unit(chance) < self.large;
        is_large.then(|| LARGE * (1 + chance.below(SIZES) as u64))
    }

    /// What identifies the next task in the cache, if it is to be a cached call.
    pub(crate) fn cached_call(&self, rng: &mut SeededRng) -> Option<Box<CachedCall>> {
        let is_cached = self.cached > 0.0 && unit(rng) < self.cached;
        let digest = is_cached.then(|| 1 + rng.below(CACHED_CALLS) as u128)?;
        Some(Box::new(CachedCall { digest, ..CachedCall::default() }))
    }

    /// The limit of the next task, if it is to have one.
    pub(crate) fn limit(&self, chance: &mut SeededRng) -> Option<Arc<Limit>> {
        let is_limited = self.limited > 0.0 && unit(chance) < self.limited;
        is_limited.then(|| Arc::new(Limit { key: "shared".into(), concurrent: 2, per_second: 0 }))
    }
}

/// The value that an attempt returns. It contains the token, for [`word`].
pub(crate) fn value(token: FencingToken) -> Payload {
    Payload::inline(Codec::Json, token.0.to_string().into())
}

/// The report of an attempt that raises an exception. It contains the token too.
pub(crate) fn raised(token: FencingToken) -> Report {
    let (type_name, message) = ("ValueError".to_owned(), token.0.to_string());
    Report::Failure(Failure { type_name, message, ..Failure::default() })
}

/// The usual function of simulated clients, as every node registers it.
pub fn registered() -> Arc<OwnFunctions> {
    let source = FunctionSource::Reference("simulated:work".to_owned());
    let own = OwnFunctions::new(true, 0);
    // One short name is within every limit.
    let _ = own.register("work".to_owned(), source, &Limits::default());
    Arc::new(own)
}

/// A task with random arguments that waits for `inputs`.
pub fn task(
    id: TaskId,
    session: SessionId,
    inputs: &[TaskId],
    chance: &mut SeededRng,
) -> Arc<TaskSpec> {
    let length = 1 + chance.below(MAX_ARGUMENTS);
    let payload: Vec<u8> = (0..length).map(|_| chance.draw() as u8).collect();
    let function = FunctionRef::new("work".to_owned(), FunctionHash(0));
    Arc::new(TaskSpec {
        payload: payload.into(),
        idempotent: length.is_multiple_of(IDEMPOTENT),
        retries: chance.below(3) as u32,
        priority: chance.below(10) as u8,
        backoff_ms: 50,
        inputs: (1..)
            .zip(inputs)
            .map(|(n, task)| Input { position: n, ..Input::of(*task) })
            .collect(),
        ..TaskSpec::new(id, session, function)
    })
}

/// The content of every large argument of this size.
pub fn argument(size: u64) -> Bytes {
    size.to_le_bytes().into_iter().cycle().take(size as usize).collect()
}

/// The function of tasks with a bundle. No node registers it.
pub(crate) fn shipped() -> Function {
    Function::new("shipped".to_owned(), FunctionSource::Reference("simulated:shipped".to_owned()))
}

/// The task with a large value: as its arguments, or as a bundle whose size is its argument.
pub(crate) fn enlarged(spec: &TaskSpec, size: u64) -> Arc<TaskSpec> {
    let (blob, spec) = (name(&argument(size)), spec.clone());
    if !(size / LARGE).is_multiple_of(BUNDLED) {
        return Arc::new(TaskSpec { payload: Bytes::new(), blob: Some(blob.into()), ..spec });
    }
    Arc::new(TaskSpec {
        function: shipped().to_ref().into(),
        payload: Bytes::copy_from_slice(&size.to_le_bytes()),
        bundle: Some(Arc::new(bundle_of(size))),
        ..spec
    })
}

/// Every other bundle has data beside its archive.
fn bundle_of(size: u64) -> Bundle {
    let has_data = !(size / LARGE / BUNDLED).is_multiple_of(2);
    Bundle::new(name(&argument(size)), has_data.then(|| name(&argument(LARGE))))
}

/// The large values that a client uploads for the task.
pub(crate) fn uploads_of(spec: &TaskSpec) -> impl Iterator<Item = BlobRef> {
    spec.own_blob().into_iter().chain(spec.bundle_blobs())
}

/// True if the task has the bundle that its client gave it, or none if it gave none.
pub(crate) fn has_its_bundle(spec: &TaskSpec) -> bool {
    let size = spec.payload.first_chunk().filter(|_| spec.function.name == shipped().name);
    let given = size.map(|size| bundle_of(u64::from_le_bytes(*size)));
    spec.bundle_blobs().eq(given.iter().flat_map(Bundle::parts).map(|part| part.blob))
}

pub(crate) fn is_intact(blob: BlobRef, content: &[u8]) -> bool {
    let mut naming = Naming::like(blob.id);
    naming.add(content);
    naming.name() == blob
}

/// A hash of the arguments, which identifies the content of a submission.
pub fn content(spec: &TaskSpec) -> u64 {
    xxhash_rust::xxh3::xxh3_64(spec.blob.as_ref().map_or(&spec.payload[..], |blob| &blob.id.0))
}

/// An outcome in one word. Two outcomes are equal if their words are. For a value or an exception, the word contains
/// the token of the attempt.
pub fn word(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Value(Payload { blob: Some(blob), .. }) => {
            let token = blob.id.0[8..].first_chunk().copied().map_or(0, u64::from_be_bytes);
            format!("value:{token}")
        }
        Outcome::Value(value) => {
            format!("value:{}", str::from_utf8(&value.body).unwrap_or("not text"))
        }
        Outcome::Failure(failure) if failure.traceback.starts_with(BECAUSE) => {
            format!("input failed:{}", failure.message)
        }
        Outcome::Failure(failure) => format!("failure:{}", failure.message),
        Outcome::Cancelled => "cancelled".to_owned(),
        Outcome::Lost(_) => "lost".to_owned(),
        Outcome::TimedOut(_) => "timed_out".to_owned(),
        Outcome::NeverStarted(_) | Outcome::PastDeadline(_) => "expired".to_owned(),
    }
}

/// The token in the word of an outcome, if there is one.
pub(crate) fn attempt_of(word: &str) -> Option<FencingToken> {
    let token = word.strip_prefix("value:").or_else(|| word.strip_prefix("failure:"))?;
    token.parse().ok().map(FencingToken)
}
