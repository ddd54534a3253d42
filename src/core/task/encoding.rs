//! Converts a task and its ids from and to protobuf.

use super::{
    CachedCall, Codec, DEFAULT_PRIORITY, DedupKey, FunctionRef, GivenId, Input, Invalid, Limit,
    Lineage, OnDuplicate, Parent, Payload, RetryRules, SharedPart, TaskSpec, Timing,
};
use crate::ids::{BlobId, BlobRef, FunctionHash, SessionId, TaskId};
use crate::proto as pb;
use crate::state::journal::entry::Key;
use crate::state::needs::Needs;
use crate::trace::TraceContext;
use bytes::Bytes;
use std::sync::Arc;

impl TaskSpec {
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
        let given_id = GivenId::from_proto(&spec).map_err(invalid)?;
        let shared = spec.shared.into_iter().map(SharedPart::from_proto);
        Ok(TaskSpec {
            id: task_id(&spec.task_id).map_err(|text| (pb::Refusal::InvalidId, text))?,
            session: SessionId::from_bytes(&spec.session_id).unwrap_or_default(),
            codec: Codec::from_proto(spec.codec).map_err(|text| (pb::Refusal::Codec, text))?,
            function: FunctionRef {
                hash: function_hash(&spec.function_hash).map_err(invalid)?,
                name: spec.function_name,
            }
            .into(),
            payload: spec.payload,
            blob: spec
                .blob
                .as_deref()
                .map(BlobRef::from_proto)
                .transpose()
                .map_err(invalid)?
                .map(Box::new),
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
            explicit: super::ExplicitFields::from_names(&spec.explicit_fields),
            given_id,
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
                .map(|blob| Arc::new(SharedPart { blob, content: Bytes::new() })),
            plain_function: function_hash(&spec.plain_function_hash).map_err(invalid)?,
            cache: spec
                .cache
                .as_deref()
                .map(CachedCall::from_proto)
                .transpose()
                .map_err(invalid)?,
            reserves_outcome: spec.reserves_outcome,
            workflow: spec.workflow,
            concurrency: spec.concurrency,
            reduced_concurrency: spec.reduced_concurrency,
            is_coroutine: spec.is_coroutine,
            django_priority: spec.django_priority.and_then(|priority| priority.try_into().ok()),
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
            blob: self.own_blob().map(|blob| blob.to_proto().into()),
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
            explicit_fields: self.explicit.names(),
            stable_digest: digest_bytes(given_id.map_or(0, |given| given.stable)),
            call_digest: digest_bytes(call),
            value_digest: digest_bytes(given_id.map_or(0, |given| given.by_value)),
            code_version: self.code_version(),
            cache: self.cache.as_deref().map(|call| call.to_proto().into()),
            reserves_outcome: self.reserves_outcome,
            workflow: self.workflow,
            concurrency: self.concurrency,
            reduced_concurrency: self.reduced_concurrency,
            is_coroutine: self.is_coroutine,
            django_priority: self.django_priority.map(i32::from),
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
pub(crate) fn function_hash(bytes: &[u8]) -> Result<FunctionHash, String> {
    if bytes.is_empty() {
        return Ok(FunctionHash(0));
    }
    FunctionHash::from_bytes(bytes)
        .ok_or_else(|| "function_hash: it must be empty or 16 bytes".to_owned())
}

pub(crate) fn function_hash_to_proto(hash: FunctionHash) -> Bytes {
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

impl Input {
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
}

impl GivenId {
    fn from_proto(spec: &pb::TaskSpec) -> Result<Option<Box<Self>>, String> {
        if spec.call_digest.is_empty() && !spec.renew && spec.renews.is_empty() {
            return Ok(None);
        }
        Ok(Some(Box::new(GivenId {
            call: digest("call_digest", &spec.call_digest)?,
            by_value: digest("value_digest", &spec.value_digest)?,
            stable: digest("stable_digest", &spec.stable_digest)?,
            code_version: spec.code_version,
            renew: spec.renew,
            renews: optional_id(&spec.renews)?,
        })))
    }
}

impl CachedCall {
    fn from_proto(call: &pb::CachedCall) -> Result<Box<Self>, String> {
        // Copied, so that a queued task does not keep its whole message in memory.
        let modules = Bytes::copy_from_slice(&call.modules);
        let stable = digest("cache.stable_digest", &call.stable_digest)?;
        let digest = digest("cache.digest", &call.digest)?;
        Ok(Box::new(CachedCall { digest, stable, modules, code: call.code }))
    }

    fn to_proto(&self) -> pb::CachedCall {
        pb::CachedCall {
            digest: digest_bytes(self.digest),
            stable_digest: digest_bytes(self.stable),
            modules: self.modules.clone(),
            code: self.code,
        }
    }
}

/// Reads the digest in a field; 0 if it is empty.
pub fn digest(field: &str, bytes: &[u8]) -> Result<u128, String> {
    match bytes.try_into() {
        Ok(bytes) => Ok(u128::from_be_bytes(bytes)),
        Err(_) if bytes.is_empty() => Ok(0),
        Err(_) => Err(format!("{field}: {} bytes; it must be empty or 16", bytes.len())),
    }
}

pub fn digest_bytes(digest: u128) -> Bytes {
    if digest == 0 { Bytes::new() } else { id_bytes(digest.to_be_bytes()) }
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
            is_by_value: parent.is_by_value,
            has_stable_key: parent.has_stable_key,
        }))
    }

    fn to_proto(self) -> pb::Parent {
        pb::Parent {
            task_id: id_bytes(self.task.to_bytes()),
            depth: self.depth,
            journal: optional_id_bytes(Some(self.journal).filter(|id| *id != self.task)),
            key: self.key.map(Key::to_bytes).unwrap_or_default(),
            survives: self.survives,
            is_by_value: self.is_by_value,
            has_stable_key: self.has_stable_key,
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
