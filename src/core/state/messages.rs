//! Converts batches and commands to and from protobuf: `proto/hustings/v1/log.proto`.

use super::command::{
    AssignCause, Batch, Command, ExpireCause, Function, FunctionSource, Member, ReleaseCause,
    Released, Rules,
};
use super::journal::entry::{Blame, Entry, JournalChange, Signal};
use super::journal::workflow_change::WorkflowChange;
use super::needs::{labels_from_proto, labels_to_proto, resources_from_proto, resources_to_proto};
use super::notes::Note;
use super::schedules::{Fire, Schedule};
use crate::feature::{FIRST_LEVEL, Feature};
use crate::ids::{BlobRef, FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use crate::leadership::LeaseRecord;
use crate::load::Position;
use crate::messages::Finished;
use crate::proto::{self as pb, Message};
use crate::task::{
    Ended, Failure, Outcome, Payload, Report, TaskSpec, digest, digest_bytes, function_hash,
    function_hash_to_proto, id_bytes, task_id,
};
use crate::values::ValueCommand;
use crate::values::capacity::Capacity;
use bytes::{BufMut, Bytes};
use std::sync::Arc;
use std::time::Duration;

/// Bytes of one id in a list.
const ID: usize = 16;

impl Batch {
    /// The lowest feature level that a node must know to apply this batch. Every command or field added after level 1
    /// must appear here.
    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub fn level(&self) -> u32 {
        let level = |command: &Command| match command {
            Command::Submit { spec, .. } => spec.level(),
            Command::Complete { report, .. } => report.level(),
            Command::PutSchedule { schedule, .. } if schedule.task.has_blobs() => {
                schedule.task.level().max(Feature::ListedValues.level())
            }
            Command::PutSchedule { schedule, .. } => {
                schedule.task.level().max(Feature::Schedules.level())
            }
            Command::Value(_) => Feature::ListedValues.level(),
            Command::Journal { change, .. } => change.level(),
            Command::FireSchedule(fire) if fire.scheduled_for_ms > 0 => Feature::Journal.level(),
            Command::DropSchedule { .. }
            | Command::PauseSchedule { .. }
            | Command::FireSchedule(_) => Feature::Schedules.level(),
            Command::PauseFunction { .. } => Feature::Pausing.level(),
            Command::RequestNodes(_) => Feature::NodeRequests.level(),
            Command::Lease(_) => Feature::Leadership.level(),
            Command::ReleaseOutcomes { .. } => Feature::Reservations.level(),
            Command::ClearCache { .. } => Feature::Cache.level(),
            Command::EvictCached(_) => Feature::CacheSlices.level(),
            Command::Release { cause: ReleaseCause::Requeued, .. } => Feature::Requeueing.level(),
            Command::Raise { level } => *level,
            Command::Adopt(rules) if rules.cache_bytes > 0 => Feature::Cache.level(),
            Command::Adopt(rules) if rules.journal_bytes > 0 => Feature::Journal.level(),
            Command::Adopt(rules) if rules.blobs_bytes > 0 => Feature::ListedValues.level(),
            Command::Adopt(rules) if rules.failures > 0 => Feature::FailedTasks.level(),
            // No wildcard, so that a new command does not compile without its level.
            Command::Assign { .. }
            | Command::Release { .. }
            | Command::Cancel { .. }
            | Command::Expire { .. }
            | Command::Acknowledge { .. }
            | Command::Remove { .. }
            | Command::Expel { .. }
            | Command::Register(_)
            | Command::Admit(_)
            | Command::Adopt(_)
            | Command::Offer(_)
            | Command::Forget(_)
            | Command::Note(_) => FIRST_LEVEL,
        };
        self.commands.iter().map(level).max().unwrap_or(FIRST_LEVEL)
    }

    /// The format in which a batch is proposed, sent and stored: a `Batch` of `log.proto`.
    pub fn encode(&self) -> Bytes {
        let mut encoded = Vec::with_capacity(self.size());
        // A vector grows as needed, so none of these can fail.
        let _ = pb::Batch { at_ms: self.at_ms, commands: Vec::new() }.encode(&mut encoded);
        for command in &self.commands {
            encoded.put_u8(COMMAND_KEY);
            let _ = command.to_proto().encode_length_delimited(&mut encoded);
        }
        // The log keeps it.
        encoded.shrink_to_fit();
        encoded.into()
    }

    /// Anything unknown is an error. A voter that skipped it would get a different state than the others.
    pub fn decode(encoded: Bytes) -> Result<Self, String> {
        Batch::decode_into(encoded, &Bytes::copy_from_slice)
    }

    /// Like [`Batch::decode`]; the payloads are copied by `keep`.
    pub fn decode_into(encoded: Bytes, keep: Keep<'_>) -> Result<Self, String> {
        // Decoding one command at a time reuses the memory of the one before.
        let batch = pb::SealedBatch::decode(encoded).map_err(|error| error.to_string())?;
        let mut commands = Vec::with_capacity(batch.commands.len());
        for command in batch.commands {
            let command = pb::Command::decode(command).map_err(|error| error.to_string())?;
            commands.push(Command::from_proto(command, keep)?);
        }
        Ok(Batch { at_ms: batch.at_ms, commands })
    }
}

/// Precedes each command: the number of its field and the type "length-delimited".
const COMMAND_KEY: u8 = 2 << 3 | 2;

/// Copies a payload to where it is kept. A slice would keep the whole buffer of its entry in memory.
pub type Keep<'a> = &'a dyn Fn(&[u8]) -> Bytes;

/// Copies the arguments of a task out of the buffer that they were decoded from.
pub(super) fn keep_arguments(spec: &mut TaskSpec, keep: Keep<'_>) {
    spec.payload = keep(&spec.payload);
    for value in spec.inputs.iter_mut().filter_map(|input| input.value.as_mut()) {
        value.body = keep(&value.body);
    }
}

fn unknown<T>(what: &str) -> Result<T, String> {
    Err(format!("{what}: it is missing, or of a later version"))
}

impl Command {
    fn to_proto(&self) -> pb::Command {
        use pb::command::Command as C;
        let id = |task: &TaskId| id_bytes(task.to_bytes());
        let command = match self {
            Command::Submit { spec, to } => C::Submit(pb::Submit {
                task: Some(Box::new(spec.to_proto())),
                to_node: to.map_or(0, |node| node.0),
            }),
            Command::Assign { task, to, cause, replaces } => C::Assign(pb::Assign {
                task_id: id(task),
                to_node: to.0,
                cause: cause.to_proto() as i32,
                replaces: replaces.0,
            }),
            Command::Release { task, replaces, cause } => C::Release(pb::Release {
                task_id: id(task),
                replaces: replaces.0,
                cause: cause.to_proto() as i32,
            }),
            Command::Complete { task, token, node, report, output } => {
                let (report, output) = (report.clone(), output.clone());
                let ended =
                    Ended { task: *task, token: *token, report, output, took: Duration::ZERO };
                C::Complete(pb::Complete { report: Some(ended.to_proto()), node: node.0 })
            }
            Command::Journal { task, change } => match &**change {
                JournalChange::Store(token, entry) => C::StoreStep(pb::StoreStep {
                    task_id: id(task),
                    token: token.0,
                    step: Some(entry.to_proto()),
                }),
                JournalChange::Blame(token, blame) => C::StoreBlame(pb::StoreBlame {
                    task_id: id(task),
                    token: token.0,
                    blame: Some(blame.to_proto()),
                }),
                JournalChange::Workflow(token, change) => {
                    C::ChangeWorkflow(Box::new(pb::ChangeWorkflow {
                        task_id: id(task),
                        token: token.0,
                        change: Some(change.to_proto()),
                    }))
                }
                JournalChange::Signal(signal) => C::StoreSignal(pb::StoreSignal {
                    task_id: id(task),
                    signal: Some(signal.to_proto()),
                }),
            },
            Command::Cancel { task } => C::Cancel(pb::Cancel { task_id: id(task) }),
            Command::Expire { task, cause } => {
                let cause = match cause {
                    ExpireCause::NeverStarted => pb::ExpireCause::NeverStarted,
                    ExpireCause::Deadline => pb::ExpireCause::Deadline,
                };
                C::Expire(pb::Expire { task_id: id(task), cause: cause as i32 })
            }
            Command::Acknowledge { session, tasks } => C::Acknowledge(pb::Acknowledge {
                session_id: id_bytes(session.to_bytes()),
                task_ids: ids_to_proto(tasks),
            }),
            Command::ReleaseOutcomes { session, released } => {
                C::ReleaseOutcomes(pb::ReleaseOutcomes {
                    session_id: id_bytes(session.to_bytes()),
                    received: ids_to_proto(&released.received),
                    dropped: ids_to_proto(&released.dropped),
                    ends_session: released.ends_session,
                })
            }
            Command::ClearCache { name } => C::ClearCache(name.clone()),
            Command::EvictCached(keys) => C::EvictCached(pb::EvictCached {
                keys: keys.iter().copied().map(digest_bytes).collect(),
            }),
            Command::Register(function) => C::Register(function.to_proto()),
            Command::Admit(member) => C::Admit(member.to_proto()),
            Command::Adopt(rules) => C::Adopt(rules.to_proto()),
            Command::PauseFunction { name, paused } => {
                C::PauseFunction(pb::PauseFunction { name: name.clone(), paused: *paused })
            }
            Command::RequestNodes(requests) => C::RequestNodes(requests.to_proto()),
            Command::Lease(record) => C::Lease(record.to_proto()),
            Command::Raise { level } => C::Raise(*level),
            Command::Remove { node } => C::Remove(pb::Remove { node: node.0, expelled: false }),
            Command::Expel { node } => C::Remove(pb::Remove { node: node.0, expelled: true }),
            Command::Offer(names) => C::Offer(pb::Offer { names: names.clone(), note: None }),
            Command::Note(note) => {
                C::Offer(pb::Offer { names: Vec::new(), note: Some(note.to_proto()) })
            }
            Command::Forget(functions) => C::Forget(pb::Forget {
                functions: functions.iter().map(|hash| function_hash_to_proto(*hash)).collect(),
            }),
            Command::PutSchedule { schedule, due_ms } => C::PutSchedule(pb::PutSchedule {
                schedule: Some(schedule.to_proto().into()),
                due_ms: *due_ms,
            }),
            Command::DropSchedule { name } => C::DropSchedule(name.clone()),
            Command::PauseSchedule { name, paused, due_ms } => {
                let (name, paused, due_ms) = (name.clone(), *paused, *due_ms);
                C::PauseSchedule(pb::PauseSchedule { name, paused, due_ms })
            }
            Command::FireSchedule(fire) => C::FireSchedule(fire.to_proto()),
            Command::Value(command) => C::Value(command.to_proto()),
        };
        pb::Command { command: Some(command) }
    }

    fn from_proto(command: pb::Command, keep: Keep<'_>) -> Result<Self, String> {
        use pb::command::Command as C;
        Ok(match command.command {
            Some(C::Submit(submit)) => {
                let Some(task) = submit.task else { return unknown("submit.task") };
                let mut spec = TaskSpec::from_proto(*task).map_err(|(_, text)| text)?;
                keep_arguments(&mut spec, keep);
                let to = (submit.to_node != 0).then_some(NodeId(submit.to_node));
                Command::Submit { spec: Arc::new(spec), to }
            }
            Some(C::Assign(assign)) => Command::Assign {
                cause: AssignCause::from_proto(assign.cause())?,
                task: task_id(&assign.task_id)?,
                to: NodeId(assign.to_node),
                replaces: FencingToken(assign.replaces),
            },
            Some(C::Release(release)) => Command::Release {
                cause: ReleaseCause::from_proto(release.cause())?,
                task: task_id(&release.task_id)?,
                replaces: FencingToken(release.replaces),
            },
            Some(C::Complete(complete)) => {
                let Some(report) = complete.report else { return unknown("complete.report") };
                let Ended { task, token, report, output, .. } = Ended::from_proto(report)?;
                let (node, report) = (NodeId(complete.node), kept(report, keep));
                Command::Complete { task, token, node, report, output: keep(&output) }
            }
            Some(C::StoreStep(store)) => {
                let Some(step) = store.step else { return unknown("store_step.step") };
                let (token, entry) = (FencingToken(store.token), Entry::from_proto(step, keep)?);
                Command::journal(task_id(&store.task_id)?, JournalChange::Store(token, entry))
            }
            Some(C::StoreBlame(store)) => {
                let Some(blame) = store.blame else { return unknown("store_blame.blame") };
                let (token, blame) = (FencingToken(store.token), Blame::from_proto(&blame)?);
                Command::journal(task_id(&store.task_id)?, JournalChange::Blame(token, blame))
            }
            Some(C::ChangeWorkflow(store)) => {
                let change = WorkflowChange::from_proto(store.change.unwrap_or_default(), keep)?;
                Command::journal(
                    task_id(&store.task_id)?,
                    JournalChange::Workflow(FencingToken(store.token), change),
                )
            }
            Some(C::StoreSignal(store)) => {
                let Some(signal) = store.signal else { return unknown("store_signal.signal") };
                let signal = Signal::from_proto(signal, keep)?;
                Command::journal(task_id(&store.task_id)?, JournalChange::Signal(signal))
            }
            Some(C::Cancel(cancel)) => Command::Cancel { task: task_id(&cancel.task_id)? },
            Some(C::Expire(expire)) => Command::Expire {
                task: task_id(&expire.task_id)?,
                cause: match expire.cause() {
                    pb::ExpireCause::NeverStarted => ExpireCause::NeverStarted,
                    pb::ExpireCause::Deadline => ExpireCause::Deadline,
                    pb::ExpireCause::Unspecified => return unknown("expire.cause"),
                },
            },
            Some(C::Acknowledge(acknowledge)) => Command::Acknowledge {
                session: session_id(&acknowledge.session_id)?,
                tasks: ids_from_proto(&acknowledge.task_ids)?,
            },
            Some(C::ReleaseOutcomes(release)) => Command::ReleaseOutcomes {
                session: session_id(&release.session_id)?,
                released: Box::new(Released {
                    received: ids_from_proto(&release.received)?,
                    dropped: ids_from_proto(&release.dropped)?,
                    ends_session: release.ends_session,
                }),
            },
            Some(C::ClearCache(name)) => Command::ClearCache { name },
            Some(C::EvictCached(evict)) => {
                let keys = evict.keys.iter().map(|key| digest("evict_cached.keys", key));
                Command::EvictCached(keys.collect::<Result<_, _>>()?)
            }
            Some(C::Register(function)) => {
                Command::Register(Arc::new(Function::from_proto(function)?))
            }
            Some(C::Admit(member)) => Command::Admit(Member::from_proto(member)),
            Some(C::Adopt(rules)) => Command::Adopt(Rules::from_proto(rules)),
            Some(C::Remove(pb::Remove { node, expelled: false })) => {
                Command::Remove { node: NodeId(node) }
            }
            Some(C::Remove(pb::Remove { node, expelled: true })) => {
                Command::Expel { node: NodeId(node) }
            }
            Some(C::PauseFunction(pb::PauseFunction { name, paused })) => {
                Command::PauseFunction { name, paused }
            }
            Some(C::RequestNodes(requests)) => {
                Command::RequestNodes(super::requests::NodeRequests::from_proto(requests))
            }
            Some(C::Lease(record)) => Command::Lease(LeaseRecord::from_proto(record)),
            Some(C::Raise(level)) => Command::Raise { level },
            Some(C::Offer(pb::Offer { note: Some(note), .. })) => {
                Command::Note(Note::from_proto(note)?)
            }
            Some(C::Offer(offer)) => Command::Offer(offer.names),
            Some(C::Forget(forget)) => {
                let hashes = forget.functions.iter().map(|hash| function_hash(hash));
                Command::Forget(hashes.collect::<Result<_, _>>()?)
            }
            Some(C::PutSchedule(put)) => {
                let Some(schedule) = put.schedule else { return unknown("put_schedule.schedule") };
                let mut schedule = Schedule::from_proto(*schedule)?;
                let payload = keep(&schedule.task.payload);
                schedule.task = Arc::new(TaskSpec { payload, ..(*schedule.task).clone() });
                Command::PutSchedule { schedule: Arc::new(schedule), due_ms: put.due_ms }
            }
            Some(C::DropSchedule(name)) => Command::DropSchedule { name },
            Some(C::PauseSchedule(pb::PauseSchedule { name, paused, due_ms })) => {
                Command::PauseSchedule { name, paused, due_ms }
            }
            Some(C::FireSchedule(fire)) => Command::FireSchedule(Fire::from_proto(fire)?),
            Some(C::Value(command)) => Command::Value(ValueCommand::from_proto(command)?),
            None => return unknown("command"),
        })
    }
}

/// Copies the bytes of the report out of the buffer of the entry.
fn kept(report: Report, keep: Keep<'_>) -> Report {
    match report {
        Report::Value(payload) => Report::Value(Payload { body: keep(&payload.body), ..payload }),
        Report::Failure(failure) => {
            Report::Failure(Failure { pickled: keep(&failure.pickled), ..failure })
        }
        // `NotLoaded` is never in the log. The others hold only text and numbers.
        other @ (Report::NotLoaded(_)
        | Report::Crashed(_)
        | Report::CrashedTogether(..)
        | Report::TimedOut(_)
        | Report::Stopped) => other,
    }
}

pub(super) fn session_id(bytes: &[u8]) -> Result<SessionId, String> {
    SessionId::from_bytes(bytes)
        .ok_or_else(|| format!("session_id: {} bytes; it must be 16", bytes.len()))
}

pub(crate) fn ids_to_proto<'t>(
    tasks: impl IntoIterator<Item = &'t TaskId, IntoIter: ExactSizeIterator>,
) -> Bytes {
    let tasks = tasks.into_iter();
    let mut bytes = Vec::with_capacity(tasks.len() * ID);
    tasks.for_each(|task| bytes.put_u128(task.0));
    bytes.into()
}

pub(crate) fn ids_from_proto(bytes: &[u8]) -> Result<Vec<TaskId>, String> {
    let (ids, torn) = bytes.as_chunks::<ID>();
    match torn {
        [] => Ok(ids.iter().map(|id| TaskId(u128::from_be_bytes(*id))).collect()),
        _ => Err(format!("a list of ids of {} bytes is torn", bytes.len())),
    }
}

impl AssignCause {
    fn to_proto(self) -> pb::AssignCause {
        match self {
            AssignCause::Placed => pb::AssignCause::Placed,
            AssignCause::Stolen => pb::AssignCause::Stolen,
            AssignCause::Copied => pb::AssignCause::Copied,
        }
    }

    fn from_proto(cause: pb::AssignCause) -> Result<Self, String> {
        Ok(match cause {
            pb::AssignCause::Placed => AssignCause::Placed,
            pb::AssignCause::Stolen => AssignCause::Stolen,
            pb::AssignCause::Copied => AssignCause::Copied,
            pb::AssignCause::Unspecified => return unknown("assign.cause"),
        })
    }
}

impl ReleaseCause {
    fn to_proto(self) -> pb::ReleaseCause {
        match self {
            ReleaseCause::HandedBack => pb::ReleaseCause::HandedBack,
            ReleaseCause::NodeLost { started: false } => pb::ReleaseCause::NodeLost,
            ReleaseCause::NodeLost { started: true } => pb::ReleaseCause::NodeLostStarted,
            ReleaseCause::NotLoaded => pb::ReleaseCause::NotLoaded,
            ReleaseCause::Requeued => pb::ReleaseCause::Requeued,
        }
    }

    fn from_proto(cause: pb::ReleaseCause) -> Result<Self, String> {
        Ok(match cause {
            pb::ReleaseCause::HandedBack => ReleaseCause::HandedBack,
            pb::ReleaseCause::NodeLost => ReleaseCause::NodeLost { started: false },
            pb::ReleaseCause::NodeLostStarted => ReleaseCause::NodeLost { started: true },
            pb::ReleaseCause::NotLoaded => ReleaseCause::NotLoaded,
            pb::ReleaseCause::Requeued => ReleaseCause::Requeued,
            pb::ReleaseCause::Unspecified => return unknown("release.cause"),
        })
    }
}

impl Finished {
    /// Used for messages to clients and for snapshots.
    pub fn to_proto(&self) -> pb::Outcome {
        pb::Outcome {
            task_id: id_bytes(self.task.to_bytes()),
            attempts: self.attempts,
            node: self.node.0,
            result: Some(self.outcome.to_proto()),
            output: self.output.clone(),
        }
    }

    /// Copies the payloads out of the buffer that they were decoded from.
    pub(super) fn kept(mut self, keep: Keep<'_>) -> Self {
        self.output = keep(&self.output);
        match &mut self.outcome {
            Outcome::Value(Payload { body, .. }) => *body = keep(body),
            Outcome::Failure(failure) => failure.pickled = keep(&failure.pickled),
            _ => {}
        }
        self
    }

    pub fn from_proto(outcome: pb::Outcome) -> Result<Self, String> {
        Ok(Finished {
            task: task_id(&outcome.task_id)?,
            outcome: Outcome::from_proto(outcome.result)?,
            attempts: outcome.attempts,
            node: NodeId(outcome.node),
            output: outcome.output,
        })
    }
}

impl Rules {
    pub(super) fn to_proto(self) -> pb::Rules {
        pb::Rules {
            crash_budget: self.crash_budget,
            outcomes: self.outcomes,
            outcome_bytes: self.outcome_bytes,
            outcome_ttl_ms: self.outcome_ttl_ms,
            id_memory_ms: self.id_memory_ms,
            remembered_ids: self.remembered_ids,
            failures: self.failures,
            failure_bytes: self.failure_bytes,
            failure_ttl_ms: self.failure_ttl_ms,
            argument_bytes: self.argument_bytes,
            queued_bytes: self.queued_bytes,
            blobs_bytes: self.blobs_bytes,
            capacity: self.capacity.to_proto(),
            journal_bytes: self.journal_bytes,
            cleanup_grace_ms: self.cleanup_grace_ms,
            cache_bytes: self.cache_bytes,
            dropped_bytes: self.dropped_bytes,
            unread_ttl_ms: self.unread_ttl_ms,
        }
    }

    pub(super) fn from_proto(rules: pb::Rules) -> Self {
        Rules {
            crash_budget: rules.crash_budget,
            outcomes: rules.outcomes,
            outcome_bytes: rules.outcome_bytes,
            outcome_ttl_ms: rules.outcome_ttl_ms,
            id_memory_ms: rules.id_memory_ms,
            remembered_ids: rules.remembered_ids,
            failures: rules.failures,
            failure_bytes: rules.failure_bytes,
            failure_ttl_ms: rules.failure_ttl_ms,
            argument_bytes: rules.argument_bytes,
            queued_bytes: rules.queued_bytes,
            blobs_bytes: rules.blobs_bytes,
            capacity: Capacity::from_proto(rules.capacity),
            journal_bytes: rules.journal_bytes,
            cleanup_grace_ms: rules.cleanup_grace_ms,
            cache_bytes: rules.cache_bytes,
            dropped_bytes: rules.dropped_bytes,
            unread_ttl_ms: rules.unread_ttl_ms,
        }
    }
}

impl Capacity {
    fn to_proto(self) -> Option<pb::Capacity> {
        let Capacity { memory, storage } = self;
        (self != Capacity::default()).then_some(pb::Capacity { memory, storage })
    }

    fn from_proto(capacity: Option<pb::Capacity>) -> Self {
        let pb::Capacity { memory, storage } = capacity.unwrap_or_default();
        Capacity { memory, storage }
    }
}

impl Function {
    pub fn to_proto(&self) -> pb::Function {
        let source = match &self.source {
            FunctionSource::Reference(text) => pb::function::Source::Reference(text.clone()),
            FunctionSource::Pickled(blob) => pb::function::Source::Pickled(blob.clone()),
            FunctionSource::Stored(blob) => pb::function::Source::Stored(blob.to_proto()),
        };
        let hash = id_bytes(self.hash.to_bytes());
        pb::Function { name: self.name.clone(), hash, source: Some(source) }
    }

    /// Trusts the stored hash: entries and snapshots are written by members.
    pub fn from_proto(function: pb::Function) -> Result<Self, String> {
        let source = match function.source {
            Some(pb::function::Source::Reference(text)) => FunctionSource::Reference(text),
            Some(pb::function::Source::Pickled(body)) => {
                FunctionSource::Pickled(Bytes::copy_from_slice(&body))
            }
            Some(pb::function::Source::Stored(blob)) => {
                FunctionSource::Stored(BlobRef::from_proto(&blob)?)
            }
            None => return unknown("function.source"),
        };
        let hash = FunctionHash::from_bytes(&function.hash).ok_or("function.hash: not 16 bytes")?;
        Ok(Function { name: function.name, hash, source })
    }
}

impl Member {
    pub fn to_proto(&self) -> pb::Member {
        pb::Member {
            id: self.id.0,
            name: self.name.clone(),
            address: self.address.clone(),
            slots: self.slots,
            x: self.position.x,
            y: self.position.y,
            voter: self.voter,
            pid: self.pid,
            incarnation: self.incarnation,
            labels: labels_to_proto(&self.labels),
            resources: resources_to_proto(&self.resources),
            client_address: self.client_address.clone(),
            level: self.level,
            capacity: self.capacity.to_proto(),
            ends_ms: self.ends_ms,
        }
    }

    /// Does not check the fields.
    pub fn from_proto(member: pb::Member) -> Self {
        Member {
            id: NodeId(member.id),
            name: member.name,
            address: member.address,
            client_address: member.client_address,
            slots: member.slots,
            position: Position { x: member.x, y: member.y },
            voter: member.voter,
            pid: member.pid,
            incarnation: member.incarnation,
            labels: labels_from_proto(member.labels),
            resources: resources_from_proto(member.resources),
            level: member.level,
            capacity: Capacity::from_proto(member.capacity),
            ends_ms: member.ends_ms,
        }
    }
}
