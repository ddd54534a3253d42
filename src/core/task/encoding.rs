//! Converts a task and its ids from and to protobuf.

use super::{
    Bundle, CachedCall, Codec, DEFAULT_PRIORITY, DedupKey, FunctionRef, GivenId, Input, Invalid,
    KeyParts, Lineage, OnDuplicate, Parent, RetryRules, SharedPart, TaskSpec, Timing,
};
use crate::convert::Convert;
use crate::ids::{BlobId, BlobRef, FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use crate::proto as pb;
use crate::state::journal_command::Key;
use crate::state::needs::Needs;
use crate::trace::TraceContext;
use bytes::Bytes;
use std::sync::Arc;

record! {
    TaskSpec = pb::TaskSpec {
        task_id as id, codec, payload, retries, timeout_ms, backoff_ms, idempotent, in_thread,
        keep_ms, drop_arguments, inputs, memory, parent, shared, limit, blob,
        checksummed_result, lineage, plain_function_hash as plain_function, cache, reserves_outcome,
        workflow, concurrency, reduced_concurrency, is_coroutine, client, in_order
    }
    write(it) {
        session_id: it.session.write(),
        function_name: it.function.name.write(),
        function_hash: it.function.hash.write(),
        parameters: it.function.parameters.write(),
        has_current_rules: !it.has_stored_rules,
        priority: (it.priority != DEFAULT_PRIORITY).then_some(it.priority.into()),
        retry_on: part(&it.retry_rules, |rules| rules.retry_on.clone()),
        no_retry_on: part(&it.retry_rules, |rules| rules.no_retry_on.clone()),
        max_backoff_ms: part(&it.retry_rules, |rules| rules.max_backoff_ms),
        delay_ms: it.timing.delay_ms,
        queue_timeout_ms: it.timing.queue_timeout_ms,
        deadline_ms: it.timing.deadline_ms,
        key: part(&it.dedup_key, |dedup| dedup.key.clone()),
        on_duplicate: part(&it.dedup_key, |dedup| dedup.on_duplicate.write()),
        needs: it.needs.write(),
        bundle: it.bundle_blob().map(|blob| blob.to_proto().into()),
        bundle_data: (!it.bundle_data().is_empty()).then(|| {
            let blobs = it.bundle_data().iter().map(|part| part.blob.to_proto()).collect();
            Box::new(pb::BundleData { blobs })
        }),
        explicit_fields: it.explicit.names(),
        stable_digest: part(&it.given_id, |given| given.stable.write()),
        call_digest: part(&it.given_id, |given| given.call.write()),
        value_digest: part(&it.given_id, |given| given.by_value.write()),
        code_version: it.code_version(),
        renew: part(&it.given_id, |given| given.renew),
        renews: part(&it.given_id, |given| given.renews.write()),
        text_id: part(&it.given_id, |given| given.text.write()),
        django_priority: it.django_priority.map(i32::from),
        traceparent: part(&it.trace, |trace| trace.to_string())
    }
    read(it, keep) {
        given_id: GivenId::from_proto(&it)?,
        bundle: it.bundle.map(|archive| read_bundle(&archive, it.bundle_data)).transpose()?,
        session: SessionId::from_bytes(&it.session_id).unwrap_or_default(),
        function: Arc::new(FunctionRef {
            hash: read!(function_hash, it.function_hash, keep),
            name: it.function_name,
            parameters: it.parameters,
        }),
        has_stored_rules: !it.has_current_rules,
        priority: match it.priority {
            None => DEFAULT_PRIORITY,
            Some(priority) if priority <= 9 => priority as u8,
            Some(n) => return Err(format!("priority: {n} is out of bounds; it must lie in [0, 9]")),
        },
        retry_rules: RetryRules {
            retry_on: it.retry_on,
            no_retry_on: it.no_retry_on,
            max_backoff_ms: it.max_backoff_ms,
        }.boxed(),
        timing: Timing {
            delay_ms: it.delay_ms,
            queue_timeout_ms: it.queue_timeout_ms,
            deadline_ms: it.deadline_ms,
        },
        dedup_key: (!it.key.is_empty()).then(|| {
            let on_duplicate = Convert::read(it.on_duplicate, keep).unwrap_or_default();
            Box::new(DedupKey { key: it.key, on_duplicate })
        }),
        needs: Option::<Needs>::read(it.needs, keep)?.filter(|n| !n.is_plain()).map(Arc::new),
        trace: TraceContext::parse(&it.traceparent).map(Box::new),
        explicit: super::ExplicitFields::from_names(&it.explicit_fields),
        django_priority: it.django_priority.and_then(|priority| priority.try_into().ok())
    }
}

choice! { OnDuplicate = pb::OnDuplicate { Join, Reject, Replace; Unspecified as JoinEqual {} } }

/// A field of a part that most tasks lack.
fn part<T, F: Default>(part: &Option<Box<T>>, field: impl FnOnce(&T) -> F) -> F {
    part.as_deref().map(field).unwrap_or_default()
}

impl TaskSpec {
    /// Does not check bounds: entries of the log were checked when they were submitted. See [`TaskSpec::check`].
    pub fn from_submission(spec: pb::TaskSpec) -> Result<Self, Invalid> {
        task_id(&spec.task_id).map_err(|text| (pb::Refusal::InvalidId, text))?;
        Codec::from_proto(spec.codec).map_err(|text| (pb::Refusal::Codec, text))?;
        TaskSpec::from_proto(spec).map_err(|text| (pb::Refusal::Invalid, text))
    }
}

convert!(NodeId = u64, |it| it.0, |it, _| Ok(NodeId(it)));
convert!(FencingToken = u64, |it| it.0, |it, _| Ok(FencingToken(it)));
convert!(u128 = Bytes, |it| digest_bytes(*it), |it, _| digest("digest", &it));
convert!(TaskId = Bytes, |it| id_bytes(it.to_bytes()), |it, _| task_id(&it));
convert!(SessionId = Bytes, |it| id_bytes(it.to_bytes()), |it, _| {
    SessionId::from_bytes(&it).ok_or_else(|| format!("{} bytes; it must be 16", it.len()))
});
convert!(Option<TaskId> = Bytes, |it| it.map_or_else(Bytes::new, |id| id.write()), |it, _| {
    (!it.is_empty()).then(|| task_id(&it)).transpose()
});
// Empty bytes mean hash 0: the function that nodes registered under the name.
convert!(FunctionHash = Bytes, |it| it.0.write(), |it, _| digest("hash", &it).map(FunctionHash));
message!(BlobRef = pb::Blob, |it| it.to_proto(), |it, _| BlobRef::from_proto(&it));

fn read_bundle(
    archive: &pb::Blob,
    data: Option<Box<pb::BundleData>>,
) -> Result<Arc<Bundle>, String> {
    let read = |blob| BlobRef::from_proto(blob).map_err(|text| format!("bundle: {text}"));
    let data = data.iter().flat_map(|data| &data.blobs).map(read);
    Ok(Arc::new(Bundle::new(read(archive)?, data.collect::<Result<Vec<_>, _>>()?)))
}

pub fn id_bytes(id: [u8; 16]) -> Bytes {
    // prost clones each field that it encodes, and the first clone of a copied slice allocates.
    Bytes::from_owner(id)
}

pub fn task_id(bytes: &[u8]) -> Result<TaskId, String> {
    TaskId::from_bytes(bytes).filter(|id| id.0 != 0).ok_or_else(|| {
        format!("task_id: {} bytes; it must be 16 bytes (a UUID), not all zero", bytes.len())
    })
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

record! { Input = pb::Input { task_id as task, position, name, has_come, value } }

impl GivenId {
    fn from_proto(spec: &pb::TaskSpec) -> Result<Option<Box<Self>>, String> {
        let text = super::TextId::new(&spec.text_id);
        if spec.call_digest.is_empty() && !spec.renew && spec.renews.is_empty() && text.is_none() {
            return Ok(None);
        }
        Ok(Some(Box::new(GivenId {
            call: digest("call_digest", &spec.call_digest)?,
            by_value: digest("value_digest", &spec.value_digest)?,
            stable: digest("stable_digest", &spec.stable_digest)?,
            code_version: spec.code_version,
            renew: spec.renew,
            renews: read!(renews, spec.renews.clone(), None),
            text,
        })))
    }
}

record! {
    CachedCall = pb::CachedCall { digest, stable_digest as stable, code, parts, files }
    write(it) { modules: it.modules.clone() }
    // Copied, so that a queued task does not keep its whole message in memory.
    read(it, keep) { modules: Bytes::copy_from_slice(&it.modules) }
}

record! { KeyParts = pb::KeyParts { subject, digests } }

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

record! {
    SharedPart = pb::SharedPart { blob }
    write(it) { place: String::new() }
    read(it, keep) { content: Bytes::new() }
}

record! {
    Parent = pb::Parent {
        task_id as task, survives, is_by_value, has_stable_key, is_workflow, step_failures,
        code_version
    }
    write(it) {
        depth: it.depth,
        journal: Some(it.journal).filter(|id| *id != it.task).write(),
        key: it.key.map(Key::to_bytes).unwrap_or_default()
    }
    read(it, keep) {
        depth: it.depth.max(1),
        journal: task_id(if it.journal.is_empty() { &it.task_id } else { &it.journal })?,
        key: (!it.key.is_empty()).then(|| Key::from_bytes(&it.key)).transpose()?
    }
}

record! {
    Lineage = pb::Lineage {
        first, journal, restarts, is_forced, cancelled, has_suspended, scheduled_for_ms
    }
}
