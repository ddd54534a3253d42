//! The table of a client's unfinished tasks, limited in number and bytes.

use super::checks::Digest;
use super::order::Order;
use super::{Attachments, Functions, Future};
use crate::ids::TaskId;
use crate::proto::TaskSpec;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

/// Maximum number of futures without an outcome in one client.
pub(super) const MAX_PENDING: usize = 1_000_000;
/// Maximum number of bytes of tasks that are not accepted yet. Beyond it, a submit blocks.
pub const MAX_QUEUED_BYTES: usize = 256 << 20;
/// Maximum number of finished tasks whose future can be found by id, while the program still has it.
const MAX_FINISHED: usize = 16_384;
/// Assumed size of a queued task in bytes, in addition to its arguments.
const OVERHEAD: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Queued,
    /// Sent on the present connection, without an answer yet.
    Sent,
    /// The cluster could neither accept nor refuse it.
    Deferred,
    /// Refused for lack of a value, which is being uploaded.
    Uploading,
    /// Stored by a majority.
    Accepted,
}

pub(super) struct Entry<F: Future> {
    pub future: Arc<F>,
    /// Kept until the task is accepted, so that it can be sent again.
    pub task: Option<Box<TaskSpec>>,
    pub attachments: Option<Box<F::Attachments>>,
    /// Bytes that both count against [`MAX_QUEUED_BYTES`].
    cost: usize,
    /// How often the values of the task were uploaded again.
    pub uploads: u8,
    pub position: u64,
    pub stage: Stage,
    /// The task was sent more than once, so its outcome may have gone to an earlier connection.
    pub resent: bool,
    /// The task was sent while the leader may still have used the Outcomes stream of an earlier connection.
    pub sent_early: bool,
    /// The cluster once did not know the function although it was sent.
    pub body_resent: bool,
    /// The task that this one joined by its key.
    pub joined: Option<TaskId>,
    /// `None` if the task is only followed.
    digest: Option<Digest>,
}

impl<F: Future> Entry<F> {
    pub(super) fn is_own(&self) -> bool {
        self.digest.is_some()
    }
}

/// The maps are sorted: tasks come and go nearly in the order of their ids, so the next one is in the CPU's cache.
pub(super) struct Table<F: Future> {
    entries: BTreeMap<TaskId, Entry<F>>,
    /// The tasks that are not accepted, by position.
    unanswered: BTreeMap<u64, TaskId>,
    /// Tasks that others joined by their key, with the ids of the others.
    joined: BTreeMap<TaskId, Vec<TaskId>>,
    pub functions: Functions,
    pub order: Order,
    finished: BTreeMap<TaskId, (Weak<F>, Option<Digest>)>,
    finished_order: VecDeque<TaskId>,
    bytes: usize,
    next_position: u64,
}

impl<F: Future> Table<F> {
    pub(super) fn new() -> Self {
        Table {
            entries: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            joined: BTreeMap::new(),
            functions: Functions::default(),
            order: Order::default(),
            finished: BTreeMap::new(),
            finished_order: VecDeque::new(),
            bytes: 0,
            next_position: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn has_room(&self) -> bool {
        self.entries.len() < MAX_PENDING && self.bytes < MAX_QUEUED_BYTES
    }

    pub(super) fn next_position(&self) -> u64 {
        self.next_position
    }

    pub(super) fn unanswered(&self) -> impl ExactSizeIterator<Item = (u64, TaskId)> {
        self.unanswered.iter().map(|(position, id)| (*position, *id))
    }

    pub(super) fn get(&self, id: TaskId) -> Option<&Entry<F>> {
        self.entries.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: TaskId) -> Option<&mut Entry<F>> {
        self.entries.get_mut(&id)
    }

    /// The future that has this id. A finished one counts only `or_finished`, and while the program has it.
    pub(super) fn find(&self, id: TaskId, or_finished: bool) -> Option<(Arc<F>, Option<Digest>)> {
        if let Some(entry) = self.entries.get(&id) {
            return Some((entry.future.clone(), entry.digest));
        }
        let (future, digest) = self.finished.get(&id).filter(|_| or_finished)?;
        Some((future.upgrade()?, *digest))
    }

    /// The entries of the tasks that joined `id`, and its own.
    pub(super) fn with_joined(&self, id: TaskId) -> impl Iterator<Item = &Entry<F>> {
        let joined = self.joined.get(&id).into_iter().flatten().copied();
        joined.chain([id]).filter_map(|id| self.get(id))
    }

    /// The `count` entries with the lowest ids, and as many with the highest.
    pub(super) fn ends(&self, count: usize) -> impl Iterator<Item = &Entry<F>> {
        self.entries.values().take(count).chain(self.entries.values().rev().take(count))
    }

    /// Adds a task to send, or without `task` one to follow.
    pub(super) fn insert(
        &mut self,
        id: TaskId,
        task: Option<Box<TaskSpec>>,
        attachments: Option<Box<F::Attachments>>,
    ) -> Arc<F> {
        let (position, future) = (self.next_position, Arc::new(F::new(id, task.is_some())));
        self.next_position += 1;
        let mut cost = 0;
        if let Some(task) = &task {
            cost =
                task.payload.len() + attachments.as_ref().map_or(0, |all| all.bytes()) + OVERHEAD;
            self.bytes += cost;
            self.unanswered.insert(position, id);
            self.order.add(task, position, id);
            self.functions.count_use(task, 1);
        }
        let entry = Entry {
            future: future.clone(),
            stage: if task.is_some() { Stage::Queued } else { Stage::Accepted },
            digest: task.as_deref().map(Digest::of),
            task,
            attachments,
            cost,
            uploads: 0,
            position,
            resent: false,
            sent_early: false,
            body_resent: false,
            joined: None,
        };
        self.entries.insert(id, entry);
        future
    }

    /// A majority has stored the task, or the one that it `joined` by its key. Its content is not needed any more.
    pub(super) fn accept(&mut self, id: TaskId, joined: Option<TaskId>) -> Option<&Entry<F>> {
        let entry = self.entries.get_mut(&id)?;
        if let Some(existing) = joined
            && entry.joined.replace(existing).is_none()
        {
            self.joined.entry(existing).or_default().push(id);
        }
        (entry.stage, entry.attachments) = (Stage::Accepted, None);
        if let Some(task) = entry.task.take() {
            self.bytes -= entry.cost;
            self.unanswered.remove(&entry.position);
            self.functions.count_use(&task, -1);
            self.order.remove(&task, entry.position);
        }
        Some(entry)
    }

    /// Removes a task; the caller settles its future.
    pub(super) fn remove(&mut self, id: TaskId) -> Option<Entry<F>> {
        let entry = self.entries.remove(&id)?;
        if let Some(task) = &entry.task {
            self.bytes -= entry.cost;
            self.unanswered.remove(&entry.position);
            self.functions.count_use(task, -1);
            self.order.remove(task, entry.position);
        }
        if self.finished_order.len() >= MAX_FINISHED
            && let Some(oldest) = self.finished_order.pop_front()
        {
            self.finished.remove(&oldest);
        }
        if self.finished.insert(id, (Arc::downgrade(&entry.future), entry.digest)).is_none() {
            self.finished_order.push_back(id);
        }
        Some(entry)
    }

    /// Removes a task, and those that joined it.
    pub(super) fn remove_with_joined(&mut self, id: TaskId) -> Vec<Entry<F>> {
        let joined = self.joined.remove(&id).unwrap_or_default();
        joined.into_iter().chain([id]).filter_map(|id| self.remove(id)).collect()
    }

    /// True if the task has no answer yet, and an earlier one with its id had other content.
    pub(super) fn may_conflict(&self, id: TaskId) -> bool {
        let Some(task) = self.get(id).and_then(|entry| entry.task.as_deref()) else { return false };
        self.finished.get(&id).is_some_and(|(_, digest)| digest.is_none_or(|it| !it.matches(task)))
    }

    /// Forgets a finished future, so that it is not taken for the task that has its id.
    pub(super) fn forget(&mut self, id: TaskId) {
        self.finished.remove(&id);
    }

    /// Prepares for a new connection. Returns the ids to send, in the order of submission.
    pub(super) fn restart(&mut self) -> VecDeque<TaskId> {
        let mut send = VecDeque::new();
        for id in self.unanswered.values() {
            crate::work::count(1);
            if let Some(entry) = self.entries.get_mut(id).filter(|it| it.stage != Stage::Uploading)
            {
                entry.resent |= entry.stage == Stage::Sent;
                entry.stage = Stage::Queued;
                send.push_back(*id);
            }
        }
        send
    }

    /// Reads `count` entries from the id `from` downwards. Returns the ids to follow for the accepted ones, in the
    /// order of submission, and where to continue.
    pub(super) fn accepted(&self, from: TaskId, count: usize) -> (Vec<TaskId>, Option<TaskId>) {
        let mut entries = self.entries.range(..=from).rev().inspect(|_| crate::work::count(1));
        let accepted = entries.by_ref().take(count).filter(|(_, it)| it.stage == Stage::Accepted);
        let mut follow =
            Vec::from_iter(accepted.map(|(id, it)| (it.position, it.joined.unwrap_or(*id))));
        follow.sort_unstable();
        (follow.into_iter().map(|(_, id)| id).collect(), entries.next().map(|(id, _)| *id))
    }

    /// Removes all tasks; the caller settles their futures.
    pub(super) fn clear(&mut self) -> impl Iterator<Item = Arc<F>> {
        self.joined.clear();
        self.unanswered.clear();
        self.order = Order::default();
        self.bytes = 0;
        std::mem::take(&mut self.entries).into_values().map(|entry| entry.future)
    }
}
