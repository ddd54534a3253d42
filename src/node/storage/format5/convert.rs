//! Converts the data of format 5 to the messages of format 6.

use super::frozen as old;
use bytes::{Buf, BufMut, Bytes};
use hustings_core::proto as pb;
use hustings_core::proto::snapshot_record::Record;
use std::collections::BTreeMap;

/// Size of an id with its fingerprint in a block of format 5, in bytes.
const PAIR: usize = 24;
/// Maximum number of ids in one record of a snapshot.
const PER_RECORD: usize = 4_096;

fn id(id: u128) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

fn ids(tasks: impl IntoIterator<Item = old::TaskId>) -> Bytes {
    let mut bytes = Vec::new();
    tasks.into_iter().for_each(|task| bytes.put_u128(task));
    bytes.into()
}

impl From<old::LogId> for pb::LogId {
    fn from(id: old::LogId) -> Self {
        pb::LogId { term: id.term, index: id.index }
    }
}

impl From<old::Vote> for pb::Vote {
    fn from(vote: old::Vote) -> Self {
        let node = vote.leader.voted_for.unwrap_or_default();
        pb::Vote { term: vote.leader.term, node, granted: vote.committed }
    }
}

impl From<old::Membership> for pb::Membership {
    fn from(membership: old::Membership) -> Self {
        let set = |set: std::collections::BTreeSet<u64>| pb::VoterSet {
            nodes: set.into_iter().collect(),
        };
        let voter = |(node, voter): (u64, old::Voter)| pb::Voter {
            node,
            address: voter.address,
            name: voter.name,
        };
        pb::Membership {
            voters: membership.configs.into_iter().map(set).collect(),
            nodes: membership.nodes.into_iter().map(voter).collect(),
        }
    }
}

impl From<old::SnapshotMeta> for pb::SnapshotMeta {
    fn from(meta: old::SnapshotMeta) -> Self {
        pb::SnapshotMeta {
            last: meta.last.map(Into::into),
            membership: Some(meta.membership.into()),
            membership_set: meta.membership_set.map(Into::into),
        }
    }
}

impl From<old::Footer> for pb::SnapshotFooter {
    fn from(old::Footer { store, meta, size, checksum }: old::Footer) -> Self {
        pb::SnapshotFooter { store: id(store), meta: Some(meta.into()), size, checksum }
    }
}

impl From<old::Entry> for pb::LogEntry {
    fn from(entry: old::Entry) -> Self {
        use hustings_core::proto::Message;
        use pb::log_entry::Payload as P;
        let (level, payload) = match entry.payload {
            old::EntryPayload::Blank => (0, P::Blank(true)),
            old::EntryPayload::Normal(batch) => {
                (1, P::Batch(pb::Batch::from(batch).encode_to_vec().into()))
            }
            old::EntryPayload::Membership(membership) => (0, P::Membership(membership.into())),
        };
        let old::LogId { term, index } = entry.id;
        pb::LogEntry { term, index, level, payload: Some(payload) }
    }
}

impl From<old::Batch> for pb::Batch {
    fn from(batch: old::Batch) -> Self {
        let commands = batch.commands.into_iter().map(Into::into).collect();
        pb::Batch { at_ms: batch.at_ms, commands }
    }
}

impl From<old::Command> for pb::Command {
    fn from(command: old::Command) -> Self {
        use old::Command as O;
        use pb::command::Command as C;
        let command = match command {
            O::Submit { spec, to } => C::Submit(pb::Submit {
                task: Some(Box::new(spec.into())),
                to_node: to.unwrap_or_default(),
            }),
            O::Assign { task, to, cause, replaces } => {
                let cause = match cause {
                    old::AssignCause::Placed => pb::AssignCause::Placed,
                    old::AssignCause::Stolen => pb::AssignCause::Stolen,
                    old::AssignCause::Copied => pb::AssignCause::Copied,
                };
                let cause = cause as i32;
                C::Assign(pb::Assign { task_id: id(task), to_node: to, cause, replaces })
            }
            O::Release { task, replaces, cause } => {
                let cause = match cause {
                    old::ReleaseCause::HandedBack => pb::ReleaseCause::HandedBack,
                    old::ReleaseCause::NodeLost { started: false } => pb::ReleaseCause::NodeLost,
                    old::ReleaseCause::NodeLost { started: true } => {
                        pb::ReleaseCause::NodeLostStarted
                    }
                };
                C::Release(pb::Release { task_id: id(task), replaces, cause: cause as i32 })
            }
            O::Complete { task, token, node, report, output } => {
                let result = Some(report.into());
                let report =
                    pb::Report { task_id: id(task), token, result, output, ..Default::default() };
                C::Complete(pb::Complete { report: Some(report), node })
            }
            O::Cancel { task } => C::Cancel(pb::Cancel { task_id: id(task) }),
            O::Expire { task, cause } => {
                let cause = match cause {
                    old::ExpireCause::NeverStarted => pb::ExpireCause::NeverStarted,
                    old::ExpireCause::Deadline => pb::ExpireCause::Deadline,
                };
                C::Expire(pb::Expire { task_id: id(task), cause: cause as i32 })
            }
            O::Acknowledge { session, tasks } => {
                C::Acknowledge(pb::Acknowledge { session_id: id(session), task_ids: ids(tasks) })
            }
            O::Register(function) => C::Register(function.into()),
            O::Admit(member) => C::Admit(member.into()),
            O::Adopt(rules) => C::Adopt(rules.into()),
            O::Remove { node } => C::Remove(pb::Remove { node, expelled: false }),
            O::Expel { node } => C::Remove(pb::Remove { node, expelled: true }),
        };
        pb::Command { command: Some(command) }
    }
}

impl From<old::Rules> for pb::Rules {
    fn from(rules: old::Rules) -> Self {
        pb::Rules {
            crash_budget: rules.crash_budget,
            outcomes: rules.outcomes,
            outcome_bytes: rules.outcome_bytes,
            outcome_ttl_ms: rules.outcome_ttl_ms,
            id_memory_ms: rules.id_memory_ms,
            remembered_ids: rules.remembered_ids,
            ..pb::Rules::default()
        }
    }
}

impl From<old::TaskSpec> for pb::TaskSpec {
    fn from(spec: old::TaskSpec) -> Self {
        let (key, on_duplicate) = match spec.claim {
            None => (String::new(), pb::OnDuplicate::Unspecified),
            Some(claim) => {
                let on_duplicate = match claim.on_duplicate {
                    old::OnDuplicate::Join => pb::OnDuplicate::Join,
                    old::OnDuplicate::Reject => pb::OnDuplicate::Reject,
                    old::OnDuplicate::Replace => pb::OnDuplicate::Replace,
                };
                (claim.key, on_duplicate)
            }
        };
        let trace = |old::TraceContext { trace, span, flags }| {
            format!("00-{trace:032x}-{span:016x}-{flags:02x}")
        };
        let needs = |needs: old::Needs| pb::Needs {
            slots: needs.slots,
            labels: labels(needs.labels),
            resources: resources(needs.resources),
        };
        pb::TaskSpec {
            task_id: id(spec.id),
            function_name: spec.function.name,
            function_hash: id(spec.function.hash),
            codec: codec(spec.codec),
            payload: spec.payload,
            retries: spec.retries,
            timeout_ms: spec.timeout_ms,
            priority: Some(spec.priority.into()),
            backoff_ms: spec.backoff_ms,
            blob: spec.blob.map(|blob| Box::new(blob.into())),
            delay_ms: spec.terms.delay_ms,
            queue_timeout_ms: spec.terms.queue_timeout_ms,
            deadline_ms: spec.terms.deadline_ms,
            key,
            on_duplicate: on_duplicate as i32,
            needs: spec.needs.map(needs).map(Box::new),
            idempotent: spec.idempotent,
            traceparent: spec.trace.map(trace).unwrap_or_default(),
            in_thread: spec.in_thread,
            session_id: id(spec.session),
            // Later fields keep their defaults.
            ..pb::TaskSpec::default()
        }
    }
}

fn labels(labels: BTreeMap<String, String>) -> Vec<pb::Label> {
    labels.into_iter().map(|(name, value)| pb::Label { name, value }).collect()
}

fn resources(resources: BTreeMap<String, u64>) -> Vec<pb::Resource> {
    resources.into_iter().map(|(name, thousandths)| pb::Resource { name, thousandths }).collect()
}

fn codec(codec: old::Codec) -> i32 {
    let codec = match codec {
        old::Codec::Json => pb::Codec::Json,
        old::Codec::Pickle => pb::Codec::Pickle,
        old::Codec::Safe => pb::Codec::Safe,
    };
    codec as i32
}

impl From<old::BlobRef> for pb::Blob {
    fn from(blob: old::BlobRef) -> Self {
        pb::Blob { id: Bytes::copy_from_slice(&blob.id), size: blob.size }
    }
}

impl From<old::Payload> for pb::Payload {
    fn from(payload: old::Payload) -> Self {
        let blob = payload.blob.map(Into::into);
        pb::Payload { codec: codec(payload.codec), body: payload.body, blob, ..Default::default() }
    }
}

impl From<old::Failure> for pb::Failure {
    fn from(failure: old::Failure) -> Self {
        let old::Failure { type_name, message, traceback, pickled } = failure;
        pb::Failure { type_name, message, traceback, pickled, ..pb::Failure::default() }
    }
}

impl From<old::Report> for pb::report::Result {
    fn from(report: old::Report) -> Self {
        use pb::report::Result as R;
        match report {
            old::Report::Value(payload) => R::Value(payload.into()),
            old::Report::Failure(failure) => R::Failure(failure.into()),
            old::Report::Crashed(text) => R::Crashed(text),
            old::Report::TimedOut(ms) => R::TimedOutMs(ms),
        }
    }
}

impl From<old::Finished> for pb::Outcome {
    fn from(finished: old::Finished) -> Self {
        use pb::outcome::Result as R;
        let result = match finished.outcome {
            old::Outcome::Value(payload) => R::Value(payload.into()),
            old::Outcome::Failure(failure) => R::Failure(failure.into()),
            old::Outcome::Cancelled => R::Cancelled(true),
            old::Outcome::Lost(text) => R::Lost(text),
            old::Outcome::TimedOut(ms) => R::TimedOutMs(ms),
            old::Outcome::NeverStarted(ms) => R::NeverStartedMs(ms),
            old::Outcome::PastDeadline(ms) => R::PastDeadlineMs(ms),
        };
        pb::Outcome {
            task_id: id(finished.task),
            attempts: finished.attempts,
            node: finished.node,
            result: Some(result),
            output: finished.output,
        }
    }
}

impl From<old::Function> for pb::Function {
    fn from(function: old::Function) -> Self {
        let source = match function.source {
            old::FunctionSource::Reference(text) => pb::function::Source::Reference(text),
            old::FunctionSource::Pickled(blob) => pb::function::Source::Pickled(blob),
        };
        pb::Function { name: function.name, hash: id(function.hash), source: Some(source) }
    }
}

impl From<old::Member> for pb::Member {
    fn from(member: old::Member) -> Self {
        pb::Member {
            id: member.id,
            name: member.name,
            address: member.address,
            slots: member.slots,
            x: member.position.x,
            y: member.position.y,
            voter: member.voter,
            pid: member.pid,
            incarnation: member.incarnation,
            labels: labels(member.labels),
            resources: resources(member.resources),
            client_address: member.client_address,
            level: 1,
            capacity: None,
            ends_ms: 0,
        }
    }
}

impl From<old::Live> for pb::UnfinishedTask {
    fn from(live: old::Live) -> Self {
        let holder = |old::Holder { node, token, attempt }| pb::Holder { node, token, attempt };
        pb::UnfinishedTask {
            task: Some(live.spec.into()),
            holder: live.holder.map(holder),
            copy: live.copy.map(holder),
            attempts: live.attempt,
            steals: live.steals,
            history: Some(live.story.into()),
            ready_ms: live.ready_ms,
            deaths: live.deaths,
            joined: ids(live.joined),
            failures: live.failures,
            crashes: live.crashes,
            reported: live.reported,
            output: live.output,
            fingerprint: live.fingerprint,
            ..Default::default()
        }
    }
}

impl From<old::Story> for pb::TaskHistory {
    fn from(story: old::Story) -> Self {
        use old::StepKind as O;
        use pb::TaskStepKind as K;
        let kind = |kind| match kind {
            O::Assigned => K::Assigned,
            O::Stolen => K::Stolen,
            O::Failed => K::Failed,
            O::TimedOut => K::TimedOut,
            O::Crashed => K::Crashed,
            O::HandedBack => K::HandedBack,
            O::NodeLost => K::NodeLost,
            O::Replaced => K::Replaced,
            O::Copied => K::Copied,
        };
        let step = |step: old::Step| pb::TaskStep {
            at_ms: step.at_ms,
            node: step.node,
            attempt: step.attempt,
            kind: kind(step.kind) as i32,
        };
        let steps = story.steps.into_iter().map(step).collect();
        pb::TaskHistory { submitted_ms: story.submitted_ms, steps, skipped: story.skipped }
    }
}

impl From<old::Done> for pb::FinishedTask {
    fn from(done: old::Done) -> Self {
        pb::FinishedTask {
            outcome: Some(done.finished.into()),
            function_name: done.function,
            session_id: id(done.session),
            token: done.token,
            attempt: done.attempt,
            reported: done.reported,
            finished_ms: done.finished_ms,
            history: Some(done.story.into()),
            joined: ids(done.joined),
            fingerprint: done.fingerprint,
            acknowledged: done.acknowledged,
            keep_ms: 0,
            ..Default::default()
        }
    }
}

impl From<old::Counters> for pb::Counters {
    fn from(counters: old::Counters) -> Self {
        pb::Counters {
            accepted: counters.accepted,
            succeeded: counters.succeeded,
            failed: counters.failed,
            cancelled: counters.cancelled,
            expired: counters.expired,
            lost: counters.lost,
            retries: counters.retries,
            reassigned: counters.reassigned,
            steals: counters.steals,
            copies: counters.copies,
            copies_first: counters.copies_first,
            late_completions: counters.late_completions,
            duplicates: counters.duplicates,
            ..pb::Counters::default()
        }
    }
}

/// Converts a block of ids and fingerprints.
fn block(packed: &Bytes) -> pb::IdList {
    let (mut bytes, mut numbers) = (Vec::new(), Vec::new());
    for mut pair in packed.as_chunks::<PAIR>().0.iter().map(|pair| pair.as_slice()) {
        bytes.put_u128(pair.get_u128_le());
        numbers.push(pair.get_u64_le());
    }
    pb::IdList { ids: bytes.into(), numbers }
}

/// Converts ids and their times to records of limited length.
fn aged(tasks: impl IntoIterator<Item = (u64, old::TaskId)>) -> impl Iterator<Item = pb::IdList> {
    let mut tasks = tasks.into_iter().peekable();
    std::iter::from_fn(move || {
        tasks.peek()?;
        let (numbers, tasks): (Vec<u64>, Vec<old::TaskId>) =
            tasks.by_ref().take(PER_RECORD).unzip();
        Some(pb::IdList { ids: ids(tasks), numbers })
    })
}

/// The records of a snapshot.
pub(crate) fn records(state: old::ClusterState) -> impl Iterator<Item = pb::SnapshotRecord> {
    let old::ClusterState { retention, blobs, newest, .. } = state;
    let head = pb::StateHead {
        declarations: Vec::new(),
        evicted_failures: Vec::new(),
        departed: Vec::new(),
        paused: Vec::new(),
        node_requests: None,
        lease: None,
        last_token: 0,
        notes: None,
        outline: None,
        level: 1,
        applied: state.applied,
        clock_ms: state.clock_ms,
        rules: state.rules.map(Into::into),
        counters: Some(state.counters.into()),
        expelled: state.expelled.into(),
        forgotten_ms: retention.forgotten_ms,
        schedule_changes: 0,
        value_floor: 0,
    };
    let joined = |(task, alias): (old::TaskId, old::Alias)| {
        let (task_id, existing) = (id(task), id(alias.of));
        Record::Joined(pb::JoinedTask { task_id, existing, fingerprint: alias.fingerprint })
    };
    let held = |(id, old::Held { size, count })| {
        Record::Blob(pb::HeldBlob {
            blob: Some(old::BlobRef { id, size }.into()),
            count,
            ..Default::default()
        })
    };
    let freed = |(index, id): (u64, [u8; 32])| {
        Record::FreedBlob(pb::FreedBlob { index, id: Bytes::copy_from_slice(&id) })
    };
    let named = |(name, hash)| Record::FunctionName(pb::FunctionName { name, hash: id(hash) });
    let acknowledged = retention.acknowledged.into_iter().map(|task| (0, task));
    std::iter::once(Record::Head(head))
        .chain(state.live.into_values().map(|live| Record::Unfinished(live.into())))
        .chain(retention.done.into_values().map(|done| Record::Finished(done.into())))
        .chain(retention.dated.into_iter().map(|packed| Record::Dated(block(&packed))))
        .chain(retention.undated.into_iter().map(|packed| Record::Undated(block(&packed))))
        .chain(aged(retention.undated_by_age).map(Record::UndatedByAge))
        .chain(aged(acknowledged).map(Record::Acknowledged))
        .chain(retention.aliases.into_iter().map(joined))
        .chain(blobs.held.into_iter().map(held))
        .chain(blobs.freed.into_iter().map(freed))
        .chain(state.functions.into_values().map(|function| Record::Function(function.into())))
        .chain(newest.into_iter().map(named))
        .chain(state.members.into_values().map(|member| Record::Member(member.into())))
        .map(|record| pb::SnapshotRecord { record: Some(record) })
}
