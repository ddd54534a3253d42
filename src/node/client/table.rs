//! The table of a client's unfinished tasks, limited in number and bytes.

use super::attachments::Attachments;
use super::flush::Answers;
use super::handle::{Handle, Settled};
use super::identity::Identity;
use crate::proto::TaskSpec;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{FunctionHash, TaskId};
use hustings_core::messages::Progress;
use hustings_core::state::command::{Function, FunctionSource};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Condvar, Weak};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// Maximum number of handles without an outcome in one client.
pub(crate) const MAX_PENDING: usize = 1_000_000;
/// Maximum number of bytes of tasks that are not accepted yet. Beyond it, a submit blocks.
pub const MAX_QUEUED_BYTES: usize = 256 << 20;
/// Maximum size of arguments or a function: the upper bound of `limits.payload_bytes` and `limits.function_bytes`.
pub const MAX_BODY: usize = 2 << 20;
/// Maximum number of functions that a client keeps in order to send them again. Beyond it, the oldest ones that no
/// unsent task needs are dropped.
const MAX_FUNCTIONS: usize = 200_000;
/// Maximum length of a function's name in bytes.
pub(crate) const MAX_NAME: usize = 1_024;
/// Maximum length of a key in bytes.
pub const MAX_KEY: usize = 256;
/// Maximum number of finished tasks whose handle can be found by id, while the script still has it.
const MAX_FINISHED: usize = 16_384;
/// Assumed size of a queued task in bytes, in addition to its arguments.
const OVERHEAD: usize = 256;

/// A function, and the number of unaccepted tasks that need it.
struct Sendable {
    function: Arc<Function>,
    tasks: u64,
}

/// The result of a submit.
pub enum Submitted {
    Queued(Arc<Handle>),
    /// A limit of this client is reached. Wait for space and try again.
    Full(Box<TaskSpec>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// In `queue`.
    Queued,
    /// Sent on the present connection, without an answer yet.
    Sent,
    /// In `deferred`: the cluster could neither accept nor refuse it.
    Deferred,
    /// Refused for lack of a value, which is being uploaded.
    Uploading,
    /// Stored by a majority.
    Accepted,
}

pub(super) struct Entry {
    pub handle: Arc<Handle>,
    /// Kept until the task is accepted, so that it can be sent again.
    pub task: Option<Box<TaskSpec>>,
    pub attachments: Option<Box<Attachments>>,
    /// Bytes that both count against [`MAX_QUEUED_BYTES`].
    cost: usize,
    /// How often the values of the task were uploaded again.
    pub uploads: u8,
    pub order: u64,
    pub stage: Stage,
    /// The task was sent more than once, so its outcome may have gone to an earlier connection.
    pub resent: bool,
    /// The task was sent while [`Table::has_old_stream`] was true.
    pub(crate) sent_early: bool,
    /// The cluster once did not know the function although it was sent.
    pub(crate) body_resent: bool,
    /// The task that this one joined by its key.
    pub joined: Option<TaskId>,
    /// A hash of function and arguments; `None` if the task is only followed.
    digest: Option<u128>,
}

/// The maps are sorted: tasks come and go nearly in the order of their ids, so the next one is in the CPU's cache.
#[derive(Default)]
pub(super) struct Table {
    pub entries: BTreeMap<TaskId, Entry>,
    pub queue: VecDeque<TaskId>,
    /// Number of unanswered tasks on the present connection.
    pub unanswered: usize,
    /// Ids whose outcome came before the answer to their submission. Another submission of such an id is not sent until
    /// that answer has come, or it would be taken for its own.
    pub(crate) overtaken: BTreeSet<TaskId>,
    /// The leader may still send outcomes to the stream of an earlier connection: nothing has come on the new one yet.
    pub(crate) has_old_stream: bool,
    pub(crate) deferred: Vec<TaskId>,
    /// Tasks that others joined by their key, with the ids of the others.
    joined: BTreeMap<TaskId, Vec<TaskId>>,
    /// Ids to follow on the present connection.
    pub follow: Vec<TaskId>,
    /// Ids whose outcomes this client has stored but not acknowledged.
    pub acknowledge: Vec<TaskId>,
    /// The last acknowledged ids. They are repeated after a reconnect, since messages may have been lost.
    pub acknowledged: VecDeque<TaskId>,
    /// Tasks whose large results are being downloaded, with the number of downloads.
    pub downloading: BTreeMap<TaskId, usize>,
    /// Tasks whose download the cluster has not been told the end of.
    pub downloaded: Vec<TaskId>,
    functions: BTreeMap<FunctionHash, Sendable>,
    /// The keys of `functions`, oldest first.
    functions_by_age: VecDeque<FunctionHash>,
    /// Functions that were sent on the present connection.
    pub(crate) functions_sent: BTreeSet<FunctionHash>,
    finished: BTreeMap<TaskId, (Weak<Handle>, Option<u128>)>,
    finished_order: VecDeque<TaskId>,
    bytes: usize,
    next_order: u64,
    /// Maximum size of arguments in bytes that the cluster accepts; 0 if unknown.
    pub payload_limit: usize,
    /// Number of threads that wait for space.
    pub waiting: u32,
    /// Why no more tasks are accepted.
    pub closed: Option<Error>,
    /// Unanswered tasks and the callers that wait for answers.
    pub answers: Answers,
}

impl Table {
    /// Sets the maximum size of arguments, if the connected node reported it.
    pub(crate) fn heed_limit(&mut self, payload_bytes: Option<u64>) {
        if let Some(bytes) = payload_bytes {
            self.payload_limit = bytes as usize;
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        self.entries.len() < MAX_PENDING && self.bytes < MAX_QUEUED_BYTES
    }

    /// Wakes threads that wait for space, if there is some or the table is closed.
    pub(crate) fn wake_waiting(&self, room: &Condvar) {
        if self.waiting > 0 && (self.has_room() || self.closed.is_some()) {
            room.notify_all();
        }
    }

    /// Registers a function and returns the hash that tasks refer to.
    pub(crate) fn function(&mut self, name: &str, source: FunctionSource) -> Result<FunctionHash> {
        check_name(name)?;
        if source.size() > MAX_BODY {
            return Err(Error::PayloadTooLarge {
                what: format!("function {name:?}"),
                size: source.size(),
                limit: MAX_BODY,
                setting: "limits.function_bytes",
            });
        }
        let function = Function::new(name.into(), source);
        let hash = function.hash;
        if !self.functions.contains_key(&hash) {
            self.forget_oldest_function();
            self.functions.insert(hash, Sendable { function: Arc::new(function), tasks: 0 });
            self.functions_by_age.push_back(hash);
        }
        Ok(hash)
    }

    fn forget_oldest_function(&mut self) {
        if self.functions.len() < MAX_FUNCTIONS {
            return;
        }
        let Some(oldest) = self.functions_by_age.pop_front() else { return };
        if self.functions.get(&oldest).is_some_and(|known| known.tasks > 0) {
            return self.functions_by_age.push_back(oldest);
        }
        self.functions.remove(&oldest);
    }

    pub(crate) fn body(&self, hash: FunctionHash) -> Option<&Arc<Function>> {
        self.functions.get(&hash).map(|known| &known.function)
    }

    /// Changes the number of unaccepted tasks that need the task's function.
    fn count_use(&mut self, task: &TaskSpec, by: i64) {
        if let Some(known) = hash_of(task).and_then(|hash| self.functions.get_mut(&hash)) {
            known.tasks = known.tasks.saturating_add_signed(by);
        }
    }

    /// Queues a task. If the id exists with the same content, returns the existing handle; with different content, it
    /// is a conflict.
    pub(crate) fn submit(
        &mut self,
        task: TaskSpec,
        id: Option<TaskId>,
        attachments: &mut Option<Box<Attachments>>,
        identity: &mut Identity,
    ) -> Result<Submitted> {
        if let Some(error) = &self.closed {
            return Err(error.clone());
        }
        if self.payload_limit > 0 {
            check_payload(&task, self.payload_limit)?;
        }
        let digest = Some(digest(&task));
        let id = match id {
            Some(id) => {
                if let Some(handle) = self.join(id, &task) {
                    return Ok(Submitted::Queued(handle));
                }
                id
            }
            None => identity.task_id(),
        };
        if !self.has_room() {
            return Ok(Submitted::Full(Box::new(task)));
        }
        let handle = Arc::new(Handle::new(id));
        self.count_use(&task, 1);
        self.insert(id, handle.clone(), Some(Box::new(task)), attachments.take(), digest);
        self.queue.push_back(id);
        Ok(Submitted::Queued(handle))
    }

    /// The handle of a task that this client already knows under this id. If the content differs, the handle is
    /// refused. If the task may run again after its end, only the cluster can decide.
    fn join(&mut self, id: TaskId, task: &TaskSpec) -> Option<Arc<Handle>> {
        let (handle, known) = match self.entries.get(&id) {
            Some(entry) => (entry.handle.clone(), entry.digest),
            None if task.renew => return None,
            None => {
                let (handle, known) = self.finished.get(&id)?;
                (handle.upgrade()?, *known)
            }
        };
        // A task with a generated id has no digest of the call, only one of its arguments.
        if known.is_none_or(|known| known == digest(task) || known == payload_digest(task)) {
            return Some(handle);
        }
        let conflict = Arc::new(Handle::new(id));
        conflict.settle(Settled::Failed(Error::TaskIdConflict { task: id.to_string() }));
        self.answers.refuse(conflict.clone());
        Some(conflict)
    }

    /// A handle for a task that any client submitted before. The flag is true if the cluster must be asked.
    pub(crate) fn follow(&mut self, id: TaskId) -> Result<(Arc<Handle>, bool)> {
        if let Some(error) = &self.closed {
            return Err(error.clone());
        }
        if let Some(entry) = self.entries.get(&id) {
            return Ok((entry.handle.clone(), false));
        }
        if let Some(handle) = self.finished.get(&id).and_then(|(handle, _)| handle.upgrade()) {
            return Ok((handle, false));
        }
        if !self.has_room() {
            return Err(Error::config(
                "future",
                format!("{MAX_PENDING} futures are pending already; wait for some first"),
            ));
        }
        let handle = Arc::new(Handle::of_another(id));
        self.insert(id, handle.clone(), None, None, None);
        self.follow.push(id);
        Ok((handle, true))
    }

    /// The `order` of the next task.
    pub(crate) fn next_order(&self) -> u64 {
        self.next_order
    }

    fn insert(
        &mut self,
        id: TaskId,
        handle: Arc<Handle>,
        task: Option<Box<TaskSpec>>,
        attachments: Option<Box<Attachments>>,
        digest: Option<u128>,
    ) {
        let order = self.next_order;
        self.next_order += 1;
        let stage = if task.is_some() { Stage::Queued } else { Stage::Accepted };
        self.answers.expect(usize::from(task.is_some()));
        let (resent, sent_early, body_resent) = (false, false, false);
        let joined = None;
        let attached = attachments.as_ref().map_or(0, |attachments| attachments.bytes());
        let cost = task.as_ref().map_or(0, |task| task.payload.len() + attached + OVERHEAD);
        self.bytes += cost;
        let entry = Entry {
            handle,
            task,
            attachments,
            cost,
            uploads: 0,
            order,
            stage,
            resent,
            sent_early,
            body_resent,
            joined,
            digest,
        };
        self.entries.insert(id, entry);
    }

    /// Marks a task as accepted: a majority has stored it, or the one that it joined.
    pub(crate) fn accept(&mut self, id: TaskId) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        if std::mem::replace(&mut entry.stage, Stage::Accepted) != Stage::Accepted {
            self.answers.note(entry.order);
        }
        entry.handle.accept();
        // The content is no longer needed for sending the task again.
        entry.attachments = None;
        self.bytes = self.bytes.saturating_sub(std::mem::take(&mut entry.cost));
        if let Some(task) = entry.task.take() {
            self.count_use(&task, -1);
        }
    }

    /// The task joined another one by its key and gets the same outcome.
    pub(crate) fn join_key(&mut self, id: TaskId, existing: TaskId) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        entry.handle.join(existing);
        if entry.joined.replace(existing).is_none() {
            self.joined.entry(existing).or_default().push(id);
        }
        self.accept(id);
        // The outcome may have arrived before this message.
        self.follow.push(existing);
    }

    /// Stores the progress of a task and of those that joined it.
    pub(crate) fn note_progress(&self, id: TaskId, progress: &Progress) {
        let joined = self.joined.get(&id).map_or(&[][..], Vec::as_slice);
        for entry in joined.iter().chain([&id]).filter_map(|id| self.entries.get(id)) {
            entry.handle.note_progress(progress.clone());
        }
    }

    /// The id under which the cluster knows a task.
    pub(crate) fn known_as(&self, id: TaskId) -> TaskId {
        self.entries.get(&id).and_then(|entry| entry.joined).unwrap_or(id)
    }

    /// Removes a task that has ended, and those that joined it.
    pub(crate) fn remove_all(&mut self, id: TaskId) -> Vec<Entry> {
        let joined = self.joined.remove(&id).unwrap_or_default();
        let all: Vec<Entry> =
            joined.into_iter().chain([id]).filter_map(|id| self.remove(id)).collect();
        if all.iter().any(|entry| entry.stage == Stage::Sent) {
            self.overtaken.insert(id);
        }
        all
    }

    /// Forgets a finished handle, so that it is not taken for the task that has its id.
    pub(crate) fn forget(&mut self, id: TaskId) {
        self.finished.remove(&id);
    }

    /// Removes a task; the caller settles its handle.
    pub(crate) fn remove(&mut self, id: TaskId) -> Option<Entry> {
        let entry = self.entries.remove(&id)?;
        if entry.stage != Stage::Accepted {
            self.answers.note(entry.order);
        }
        if let Some(task) = &entry.task {
            self.count_use(task, -1);
        }
        self.bytes = self.bytes.saturating_sub(entry.cost);
        if self.finished_order.len() >= MAX_FINISHED
            && let Some(oldest) = self.finished_order.pop_front()
        {
            self.finished.remove(&oldest);
        }
        if self.finished.insert(id, (Arc::downgrade(&entry.handle), entry.digest)).is_none() {
            self.finished_order.push_back(id);
        }
        Some(entry)
    }

    /// Removes all tasks and refuses new ones.
    pub(crate) fn close(&mut self, error: Error) -> Vec<Arc<Handle>> {
        self.closed.get_or_insert(error);
        self.queue.clear();
        self.deferred.clear();
        self.follow.clear();
        self.joined.clear();
        self.answers.end();
        self.bytes = 0;
        std::mem::take(&mut self.entries).into_values().map(|entry| entry.handle).collect()
    }
}

/// Checks everything that does not need the cluster.
pub(super) fn check_task(task: &TaskSpec) -> Result<()> {
    check_name(&task.function_name)?;
    if let Some(priority) = task.priority.filter(|priority| *priority > 9) {
        return Err(Error::config("priority", format!("{priority} is outside 0 to 9")));
    }
    if task.key.len() > MAX_KEY {
        let problem = format!("{} bytes; give 1 to {MAX_KEY}", task.key.len());
        return Err(Error::config("key", problem));
    }
    check_payload(task, MAX_BODY)
}

fn check_payload(task: &TaskSpec, limit: usize) -> Result<()> {
    let size = task.payload.len();
    if size > limit {
        let (what, setting) =
            (format!("arguments of {:?}", task.function_name), "limits.payload_bytes");
        return Err(Error::PayloadTooLarge { what, size, limit, setting });
    }
    Ok(())
}

fn check_name(name: &str) -> Result<()> {
    if name.is_empty() || name.len() > MAX_NAME {
        return Err(Error::config(
            "name",
            format!("a function's name has 1 to {MAX_NAME} bytes, this one has {}", name.len()),
        ));
    }
    Ok(())
}

/// The hash of the task's function, if it has one.
pub(super) fn hash_of(task: &TaskSpec) -> Option<FunctionHash> {
    FunctionHash::from_bytes(&task.function_hash)
}

/// Distinguishes submissions with the same id.
fn digest(task: &TaskSpec) -> u128 {
    if task.call_digest.is_empty() {
        return payload_digest(task);
    }
    xxh3_128_with_seed(&task.call_digest, xxh3_64(task.function_name.as_bytes()))
}

fn payload_digest(task: &TaskSpec) -> u128 {
    let function = match hash_of(task) {
        Some(hash) => (hash.0 >> 64) as u64 ^ hash.0 as u64,
        None => xxh3_64(task.function_name.as_bytes()),
    };
    let content = task.blob.as_ref().map_or(&task.payload, |blob| &blob.id);
    let whole = xxh3_128_with_seed(content, function.wrapping_add(task.codec as u64));
    let parts = task.shared.iter().filter_map(|part| part.blob.as_ref());
    parts.fold(whole, |all, part| xxh3_128_with_seed(&part.id, all as u64 ^ (all >> 64) as u64))
}
