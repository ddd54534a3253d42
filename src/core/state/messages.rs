//! Converts batches and commands to and from protobuf: `proto/hustings/v1/log.proto`.

use super::command::{
    AssignCause, Batch, Command, ExpireCause, Function, FunctionSource, Member, ReleaseCause,
    Released, Rules,
};
use super::journal_command::JournalChange;
use crate::Keep;
use crate::convert::Convert;
use crate::proto::command::Command as Case;
use crate::proto::function::Source;

use super::levels::OLDEST_LEVEL;
use crate::ids::{FencingToken, FunctionHash, NodeId, TaskId};
use crate::load::Position;
use crate::messages::Finished;
use crate::proto::{self as pb, Message};
use crate::task::repeats::{LastTask, TASK, encode_field, key_of, take_field};
use crate::task::{CALLS_LEVEL, Declaration, Ended, id_bytes, task_id};
use crate::values::capacity::Capacity;
use bytes::{BufMut, Bytes};

/// Bytes of one id in a list.
const ID: usize = 16;

impl Batch {
    /// The lowest feature level that a node must know to apply this batch. Every command or field of a level above
    /// [`OLDEST_LEVEL`] must appear here.
    pub fn level(&self) -> u32 {
        let level = |command: &Command| match command {
            Command::Raise { level } => *level,
            Command::Declare(_) => CALLS_LEVEL,
            Command::Submit { spec, .. } if !spec.has_stored_rules => CALLS_LEVEL,
            _ => OLDEST_LEVEL,
        };
        self.commands.iter().map(level).fold(OLDEST_LEVEL, u32::max)
    }

    /// The format in which a batch is proposed, sent and stored: a `Batch` of `log.proto`.
    pub fn encode(&self) -> Bytes {
        let mut encoded = Vec::with_capacity(self.size());
        // A `Vec` has room for all, so this cannot fail.
        let _ = pb::Batch { at_ms: self.at_ms, commands: Vec::new() }.encode(&mut encoded);
        let mut last = LastTask::default();
        for command in &self.commands {
            encode_field(COMMAND_KEY, &mut encoded, |out| match command {
                Command::Submit { spec, to } => encode_field(SUBMIT_KEY, out, |out| {
                    encode_field(TASK, out, |out| last.encode(spec, out));
                    pb::Submit { task: None, to_node: to.write() }.encode_raw(out);
                }),
                _ => {
                    let message = pb::Command { command: command.write() };
                    message.command.iter().for_each(|case| case.encode(out));
                }
            });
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
        let mut last = LastTask::default();
        for encoded in &batch.commands {
            let submission = split_submission(encoded);
            if let Some((task, rest)) = submission
                && let Some(spec) = last.decode(task, keep)
            {
                let rest = pb::Submit::decode(rest).map_err(|error| error.to_string())?;
                let to = read!(to_node, rest.to_node, None);
                commands.push(Command::Submit { spec: spec.into(), to });
                continue;
            }
            let command =
                pb::Command::decode(encoded.clone()).map_err(|error| error.to_string())?;
            commands.push(read!(command, command.command, Some(keep)));
            if let Some((task, _)) = submission
                && commands.len() < batch.commands.len()
                && let Some(Command::Submit { spec, .. }) = commands.last()
            {
                last.remember(spec, task);
            }
        }
        Ok(Batch { at_ms: batch.at_ms, commands })
    }
}

pub(super) fn declarations_to_proto<'a>(
    all: impl Iterator<Item = (&'a String, &'a Declaration)>,
) -> Vec<pb::Registered> {
    all.map(|(name, own)| own.to_proto(name.clone(), Bytes::new())).collect()
}

pub(super) fn declarations_from_proto<C: FromIterator<(String, Declaration)>>(
    all: Vec<pb::Registered>,
) -> Result<C, String> {
    all.into_iter().map(|it| Ok((it.name.clone(), Declaration::from_proto(it)?))).collect()
}

// The keys of `Batch.commands` and of `Command.submit`.
const COMMAND_KEY: u8 = key_of(2);
const SUBMIT_KEY: u8 = key_of(1);

/// The task of an encoded `Submit` command, and its other fields.
fn split_submission(mut command: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut submission = take_field(&mut command, SUBMIT_KEY).filter(|_| command.is_empty())?;
    Some((take_field(&mut submission, TASK)?, submission))
}

oneof! {
    Command = Case
    values {
        ClearCache as ClearCache.name, Register as Register.0, Admit as Admit.0, Adopt as Adopt.0,
        RequestNodes as RequestNodes.0, Lease as Lease.0, Raise as Raise.level, Value as Value.0,
        DropSchedule as DropSchedule.name, FireSchedule as FireSchedule.0,
    }
    records {
        Assign { task_id as task, to_node as to, cause, replaces },
        AssignAfter { task_id as task, to_node as to, after },
        Release { task_id as task, replaces, cause },
        Cancel { task_id as task },
        Expire { task_id as task, cause },
        Acknowledge { session_id as session, task_ids as tasks },
        Hold { task_ids as tasks, accepted },
        EndHold { task_ids as tasks },
        PauseFunction { name, paused },
        PauseSchedule { name, paused, due_ms },
        PutSchedule { schedule, due_ms },
        Submit { task as spec, to_node as to },
    }
    write {
        Command::Complete { task, token, node, report, output } => {
            let (report, output) = (report.clone(), output.clone());
            let ended = Ended { output, ..Ended::without_start(*task, *token, report) };
            Case::Complete(pb::Complete { report: ended.write(), node: node.0 })
        }
        Command::Journal { task, change } => journal_case(task.write(), change),
        Command::ReleaseOutcomes { session, released } => {
            let session_id = session.write();
            Case::ReleaseOutcomes(pb::ReleaseOutcomes { session_id, ..released.to_proto() })
        }
        Command::EvictCached(keys) => Case::EvictCached(pb::EvictCached { keys: keys.write() }),
        Command::Remove { node } => Case::Remove(pb::Remove { node: node.0, expelled: false }),
        Command::Expel { node } => Case::Remove(pb::Remove { node: node.0, expelled: true }),
        Command::Offer(names) => Case::Offer(pb::Offer { names: names.clone(), note: None }),
        Command::Declare(all) => {
            let functions = declarations_to_proto(all.iter().map(|(name, own)| (name, own)));
            Case::Declare(pb::Declare { functions })
        }
        Command::Note(note) => Case::Offer(pb::Offer { names: Vec::new(), note: note.write() }),
        Command::Forget(functions) => Case::Forget(pb::Forget { functions: functions.write() }),
    }
    read(keep) {
        Case::Complete(it) => {
            let Ended { task, token, report, output, .. } = read!(report, it.report, keep);
            Command::Complete { task, token, node: NodeId(it.node), report, output }
        }
        Case::StoreStep(it) => {
            let (token, entry) = (FencingToken(it.token), read!(step, it.step, keep));
            Command::journal(task_id(&it.task_id)?, JournalChange::Store(token, entry))
        }
        Case::StoreBlame(it) => {
            let (token, blame) = (FencingToken(it.token), read!(blame, it.blame, keep));
            Command::journal(task_id(&it.task_id)?, JournalChange::Blame(token, blame))
        }
        Case::ChangeWorkflow(it) => {
            let (token, change) = (FencingToken(it.token), read!(change, it.change, keep));
            Command::journal(task_id(&it.task_id)?, JournalChange::Workflow(token, change))
        }
        Case::StoreSignal(it) => {
            let signal = read!(signal, it.signal, keep);
            Command::journal(task_id(&it.task_id)?, JournalChange::Signal(signal))
        }
        Case::ReleaseOutcomes(it) => Command::ReleaseOutcomes {
            session: read!(session_id, it.session_id.clone(), keep),
            released: Convert::read(it, keep)?,
        },
        Case::EvictCached(it) => Command::EvictCached(read!(keys, it.keys, keep)),
        Case::Remove(it) if it.expelled => Command::Expel { node: NodeId(it.node) },
        Case::Remove(it) => Command::Remove { node: NodeId(it.node) },
        Case::Offer(pb::Offer { note: Some(note), .. }) => Command::Note(read!(note, note, keep)),
        Case::Offer(it) => Command::Offer(it.names),
        Case::Declare(it) => Command::Declare(declarations_from_proto(it.functions)?),
        Case::Forget(it) => Command::Forget(read!(functions, it.functions, keep)),
    }
}

fn journal_case(task_id: Bytes, change: &JournalChange) -> Case {
    match change {
        JournalChange::Store(token, entry) => {
            Case::StoreStep(pb::StoreStep { task_id, token: token.0, step: entry.write() }.into())
        }
        JournalChange::Blame(token, blame) => {
            Case::StoreBlame(pb::StoreBlame { task_id, token: token.0, blame: blame.write() })
        }
        JournalChange::Workflow(token, change) => {
            let (token, change) = (token.0, change.write());
            Case::ChangeWorkflow(Box::new(pb::ChangeWorkflow { task_id, token, change }))
        }
        JournalChange::Signal(signal) => {
            Case::StoreSignal(pb::StoreSignal { task_id, signal: signal.write() })
        }
    }
}

record! {
    Released = pb::ReleaseOutcomes { received, dropped, ends_session }
    write(it) { session_id: Bytes::new() }
    read(it, keep) {}
}

convert!(Option<NodeId> = u64, |it| it.map_or(0, |it| it.0), |it, _| {
    Ok((it != 0).then_some(NodeId(it)))
});
convert!(Vec<TaskId> = Bytes, |it| ids_to_proto(it), |it, _| ids_from_proto(&it));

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

choice! { AssignCause = pb::AssignCause { Placed, Stolen, Copied } }
choice! { ExpireCause = pb::ExpireCause { NeverStarted, Deadline } }

choice! {
    ReleaseCause = pb::ReleaseCause {
        HandedBack, Unstarted, NotLoaded, Requeued;
        NodeLost as NodeLost { started: false }; NodeLostStarted as NodeLost { started: true }
    }
}

// Used for messages to clients and for snapshots.
record! { Finished = pb::Outcome { task_id as task, result as outcome, attempts, node, output } }

record! {
    Rules = pb::Rules {
        crash_budget, outcomes, outcome_bytes, outcome_ttl_ms, id_memory_ms, remembered_ids,
        failures, failure_bytes, failure_ttl_ms, argument_bytes, queued_bytes, blobs_bytes,
        capacity, journal_bytes, cleanup_grace_ms, cache_bytes, dropped_bytes, unread_ttl_ms,
        is_external, keeps_large_arguments
    }
}

convert! {
    Capacity = Option<pb::Capacity>,
    |&Self { memory, storage }| (memory | storage != 0).then_some(pb::Capacity { memory, storage }),
    |it, _| Ok(it.map(|it| Self { memory: it.memory, storage: it.storage }).unwrap_or_default())
}

// Trusts the stored hash: entries and snapshots are written by members.
record! {
    Function = pb::Function { name, source }
    write(it) { hash: id_bytes(it.hash.to_bytes()) }
    read(it, keep) { hash: FunctionHash::from_bytes(&it.hash).ok_or("hash: not 16 bytes")? }
}

oneof! {
    FunctionSource = Source
    values { Reference as Reference.0, Stored as Stored.0, }
    write { FunctionSource::Pickled(body) => Source::Pickled(body.clone()) }
    read(keep) { Source::Pickled(body) => FunctionSource::Pickled(Bytes::copy_from_slice(&body)) }
}

// Does not check the fields.
record! {
    Member = pb::Member {
        id, name, address, client_address, slots, voter, pid, incarnation, labels, resources, level,
        capacity, ends_ms
    }
    write(it) { x: it.position.x, y: it.position.y }
    read(it, keep) { position: Position { x: it.x, y: it.y } }
}
