//! Reads the items of a generator task from the node that runs it, each item once and in order.
//!
//! ```text
//!   leader ── node and attempt of the task ──▶ locate ──┐
//!                                                       ▼
//!   node that runs it ◀── Pull: from `next` on ────── fetch ──▶ queue (limited) ──▶ take
//! ```
//!
//! A request for the items from `next` on also confirms all earlier ones. If another attempt takes over, it is asked
//! for the same `next` and receives a hash of the earlier items. If it yields the same ones, it skips them; otherwise
//! it fails. A reader without free space requests nothing, which pauses the generator. If the program waits
//! for another task meanwhile, the generator gives up its slot, since that task may need it.

use super::handle::Handle;
use super::peers::{Grpc, Peers};
use super::{Client, Shared};
use crate::content::naming::link;
use crate::platform::{lock, spawn};
use crate::proto::{self, TaskState};
use bytes::Bytes;
use hustings_core::client::{Backoff, stopped};
use hustings_core::error::{Error, Result};
use hustings_core::ids::TaskId;
use hustings_core::state::command::{Codec, Payload};
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tonic::Code;

/// Approximate number of items to read ahead.
pub(crate) const READ_AHEAD: usize = 64;
/// Approximate number of bytes to read ahead; one more answer may be added.
pub(crate) const READ_AHEAD_BYTES: usize = 1 << 20;
/// How long a node waits for an item before it answers. A waiting generator hears of its reader this often.
const PATIENCE: Duration = Duration::from_secs(2);
/// Additional time for an answer before the node counts as lost.
const GRACE: Duration = Duration::from_secs(1);
/// Time between questions to the leader where the task runs, while items arrive.
const LOOK_AGAIN: Duration = Duration::from_secs(2);
/// While no items arrive, the pause between questions to the leader is this many times the usual backoff, since each
/// question needs a quorum.
const SLOWER: u32 = 3;
/// How often a reader without free space checks whether the program waits for another task.
const FULL_CHECK: Duration = Duration::from_millis(250);
/// The first bytes of a piece of a large item, and of its last piece. No codec begins a value with 0xC1. See
/// `_runner/generators.py`.
const PIECE: &[u8] = b"\xc1+";
const LAST_PIECE: &[u8] = b"\xc1.";
/// Timeout of a question where the task runs.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);

/// Receives the items of a generator task. Requests no more items after it is dropped.
pub struct Reader {
    inner: Arc<Inner>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    pub value: Payload,
    /// The attempt that yielded the item, counted from 1.
    pub attempt: u32,
}

struct Inner {
    handle: Arc<Handle>,
    /// Identifies this reader to the nodes.
    reader: Bytes,
    queue: Mutex<Queue>,
    /// Wakes threads that wait for an item or the end.
    filled: Condvar,
    /// Wakes async tasks that wait for an item or the end.
    news: Notify,
    /// Notified when half of the space is free.
    taken: Notify,
    /// Notified when no more items are wanted.
    over: Notify,
}

#[derive(Default)]
struct Queue {
    items: VecDeque<Item>,
    bytes: usize,
    /// The index of the next item to receive.
    next: u64,
    chain: u128,
    /// The pieces so far of a large item.
    pieces: Vec<u8>,
    /// True while the generator runs, so that waiting for its items is not waiting for a slot.
    is_open: bool,
    failed: Option<Error>,
    closed: bool,
}

/// The node that runs the task.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    address: String,
    token: u64,
    attempt: u32,
}

/// The state that `locate` and `fetch` share.
#[derive(Default)]
struct Whereabouts {
    place: Mutex<Option<Place>>,
    /// True while items arrive from this place.
    open: Mutex<bool>,
    moved: Notify,
    lost: Notify,
}

/// How `fetch` reaches a node: by the client's connection, or by a new one after a request without an answer. A
/// connection may lead through a silent relay, which pings detect late; a new one takes another relay.
#[derive(Default)]
struct Way {
    /// The new connection, with its address.
    separate: Option<(String, Grpc)>,
    /// True until the new connection answers. It is kept meanwhile, since connecting may take longer than one request.
    is_connecting: bool,
}

impl Client {
    /// Reads the items of the task of `handle`. A task has only one reader.
    pub fn read(&self, handle: Arc<Handle>) -> Result<Reader> {
        self.check_open()?;
        let reader = lock(&self.shared.identity).session_id().0;
        let inner = Arc::new(Inner {
            handle,
            reader: Bytes::copy_from_slice(&reader.to_le_bytes()),
            queue: Mutex::default(),
            filled: Condvar::new(),
            news: Notify::new(),
            taken: Notify::new(),
            over: Notify::new(),
        });
        let settling = Arc::downgrade(&inner);
        inner.handle.on_settled(move || {
            if let Some(inner) = settling.upgrade() {
                inner.tell_all();
            }
        })?;
        inner.handle.set_awaited(false);
        spawn(read_on(self.shared.clone(), inner.clone()));
        Ok(Reader { inner })
    }
}

impl Reader {
    /// Waits for the next item, blocking this thread for at most `at_most`. Returns `Some(Ok(None))` after the last
    /// item, once the task has its outcome, and `None` after a timeout.
    pub fn take(&self, at_most: Duration) -> Option<Result<Option<Item>>> {
        let queue = lock(&self.inner.queue);
        let waits = |queue: &mut Queue| !self.inner.has_news(queue);
        let waited = self.inner.filled.wait_timeout_while(queue, at_most, waits);
        let (mut queue, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if let Some(item) = queue.items.pop_front() {
            queue.bytes -= item.value.body.len();
            let half_empty =
                queue.items.len() <= READ_AHEAD / 2 && queue.bytes <= READ_AHEAD_BYTES / 2;
            drop(queue);
            if half_empty {
                self.inner.taken.notify_one();
            }
            return Some(Ok(Some(item)));
        }
        match &queue.failed {
            Some(error) => Some(Err(error.clone())),
            None => self.inner.has_news(&queue).then_some(Ok(None)),
        }
    }

    /// Waits asynchronously until [`Reader::take`] would not block.
    pub fn ready(&self) -> impl Future<Output = ()> + Send + use<> {
        let inner = self.inner.clone();
        async move {
            loop {
                let news = inner.news.notified();
                if inner.has_news(&lock(&inner.queue)) {
                    return;
                }
                news.await;
            }
        }
    }

    pub fn handle(&self) -> &Arc<Handle> {
        &self.inner.handle
    }

    /// Stops requesting items. Items that have arrived can still be taken.
    pub fn close(&self) {
        lock(&self.inner.queue).closed = true;
        self.inner.tell_all();
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.close();
    }
}

impl Inner {
    /// Called by those who wait for an item.
    fn has_news(&self, queue: &Queue) -> bool {
        let has_news = !queue.items.is_empty() || self.is_over(queue);
        self.handle.set_awaited(!has_news && !queue.is_open);
        has_news
    }

    fn set_open(&self, is_open: bool) {
        let was_open = std::mem::replace(&mut lock(&self.queue).is_open, is_open);
        if is_open {
            self.handle.set_awaited(false);
        } else if was_open {
            self.news.notify_waiters();
        }
    }

    fn is_over(&self, queue: &Queue) -> bool {
        queue.closed || queue.failed.is_some() || self.handle.settled().is_some()
    }

    fn tell_all(&self) {
        // Waiting threads check the queue under this lock, so they cannot miss the wake-up.
        drop(lock(&self.queue));
        self.filled.notify_all();
        self.news.notify_waiters();
        self.over.notify_one();
    }

    fn fail(&self, error: Error) {
        lock(&self.queue).failed.get_or_insert(error);
        self.tell_all();
    }

    async fn wait_over(&self) {
        while !self.is_over(&lock(&self.queue)) {
            self.over.notified().await;
        }
    }

    /// Builds the next request to `place`.
    fn question(&self, place: &Place, frees_slot: bool) -> proto::PullRequest {
        let queue = lock(&self.queue);
        let items = READ_AHEAD.saturating_sub(queue.items.len());
        let bytes = READ_AHEAD_BYTES.saturating_sub(queue.bytes);
        let items = if bytes == 0 { 0 } else { items };
        proto::PullRequest {
            task_id: Bytes::copy_from_slice(&self.handle.task().to_bytes()),
            token: place.token,
            reader: self.reader.clone(),
            next: queue.next,
            chain: Bytes::copy_from_slice(&queue.chain.to_le_bytes()),
            max_items: items as u32,
            max_bytes: bytes as u32,
            wait_ms: if items == 0 { 0 } else { PATIENCE.as_millis() as u32 },
            address: place.address.clone(),
            frees_slot,
        }
    }

    /// Adds items from `place` that were requested from index `asked` on.
    fn add(&self, place: &Place, asked: u64, codec: Codec, bodies: Vec<Bytes>) {
        let mut queue = lock(&self.queue);
        if queue.next != asked || bodies.is_empty() {
            return;
        }
        for mut body in bodies {
            queue.chain = link(queue.chain, &body);
            queue.next += 1;
            if let Some(piece) = body.strip_prefix(PIECE) {
                queue.pieces.extend_from_slice(piece);
                continue;
            }
            if let Some(piece) = body.strip_prefix(LAST_PIECE) {
                queue.pieces.extend_from_slice(piece);
                body = std::mem::take(&mut queue.pieces).into();
            }
            queue.bytes += body.len();
            let value = Payload::inline(codec, body);
            queue.items.push_back(Item { value, attempt: place.attempt });
        }
        drop(queue);
        self.filled.notify_all();
        self.news.notify_waiters();
    }
}

impl Whereabouts {
    fn set(&self, place: Place) {
        let mut known = lock(&self.place);
        if known.as_ref() != Some(&place) {
            *known = Some(place);
            drop(known);
            *lock(&self.open) = false;
            self.moved.notify_one();
        }
    }

    /// No items arrive from there now, so the leader is asked sooner.
    fn lose(&self) {
        *lock(&self.open) = false;
        self.lost.notify_one();
    }
}

/// Reads until the task has its outcome or the reader is closed.
async fn read_on(shared: Arc<Shared>, inner: Arc<Inner>) {
    let whereabouts = Whereabouts::default();
    let work = async {
        tokio::join!(locate(&shared, &inner, &whereabouts), fetch(&shared, &inner, &whereabouts))
    };
    tokio::select! { biased;
        () = inner.wait_over() => {}
        _ = shared.closing.acquire() => inner.fail(stopped()),
        _ = work => {}
    }
}

/// Asks repeatedly where the task runs.
async fn locate(shared: &Shared, inner: &Inner, whereabouts: &Whereabouts) {
    let mut backoff = Backoff::default();
    loop {
        if let Some(place) = look(shared, inner.handle.task()).await {
            whereabouts.set(place);
            if *lock(&whereabouts.open) {
                backoff.reset();
                let _ = tokio::time::timeout(LOOK_AGAIN, whereabouts.lost.notified()).await;
                continue;
            }
        }
        tokio::time::sleep(SLOWER * backoff.step()).await;
    }
}

/// Asks a leader with its quorum where the task runs.
async fn look(shared: &Shared, task: TaskId) -> Option<Place> {
    let connected = lock(&shared.contact).connected.clone();
    let mut asked: Vec<String> = Vec::new();
    for address in connected.into_iter().chain(shared.peers.candidates()) {
        if asked.contains(&address) {
            continue;
        }
        let mut grpc = shared.peers.grpc(&address).ok()?;
        asked.push(address);
        let task_ids = vec![Bytes::copy_from_slice(&task.to_bytes())];
        let request = proto::ListTasksRequest { limit: 1, task_ids, ..Default::default() };
        let answer = tokio::time::timeout(LOOK_TIMEOUT, grpc.list_tasks(request)).await;
        let Ok(Ok(listed)) = answer else { continue };
        let info = listed.into_inner().tasks.into_iter().next()?;
        let runs = info.state() == TaskState::Assigned && !info.node_address.is_empty();
        let proto::TaskInfo { node_address: address, token, attempt, .. } = info;
        return runs.then_some(Place { address, token, attempt });
    }
    None
}

/// Requests items from the node that runs the task while there is space for them.
async fn fetch(shared: &Shared, inner: &Inner, whereabouts: &Whereabouts) {
    let mut backoff = Backoff::default();
    let mut frees_slot = false;
    let mut way = Way::default();
    loop {
        let place = lock(&whereabouts.place).clone();
        let Some(place) = place else {
            whereabouts.moved.notified().await;
            continue;
        };
        let question = inner.question(&place, std::mem::take(&mut frees_slot));
        let (asked, full) = (question.next, question.max_items == 0);
        let answer = tokio::select! { biased;
            () = whereabouts.moved.notified() => continue,
            answer = way.ask(&shared.peers, &place.address, question) => answer,
        };
        match answer {
            Ok(proto::PullResponse { open: true, codec, items }) => {
                backoff.reset();
                *lock(&whereabouts.open) = true;
                inner.set_open(true);
                match Codec::from_proto(codec) {
                    Ok(codec) => inner.add(&place, asked, codec, items),
                    // There was no item in time.
                    Err(_) if items.is_empty() => {}
                    Err(text) => return inner.fail(problem(&text)),
                }
                if full {
                    frees_slot = wait_for_space(shared, inner).await;
                }
                continue;
            }
            Err(status) if is_final(status.code()) => {
                return inner.fail(problem(status.message()));
            }
            Ok(_) | Err(_) => {}
        }
        whereabouts.lose();
        inner.set_open(false);
        let _ = tokio::time::timeout(backoff.step(), whereabouts.moved.notified()).await;
    }
}

/// Waits until items are taken, at most for [`PATIENCE`]. Returns true if the program waits for another task instead.
async fn wait_for_space(shared: &Shared, inner: &Inner) -> bool {
    for _ in 0..PATIENCE.as_millis() / FULL_CHECK.as_millis() {
        if tokio::time::timeout(FULL_CHECK, inner.taken.notified()).await.is_ok() {
            return false;
        }
        if lock(&shared.state).session.is_waiting() {
            return true;
        }
    }
    false
}

impl Way {
    async fn ask(
        &mut self,
        peers: &Peers,
        address: &str,
        question: proto::PullRequest,
    ) -> Result<proto::PullResponse, tonic::Status> {
        let invalid = |error: Error| tonic::Status::unavailable(error.to_string());
        let patience = Duration::from_millis(question.wait_ms.into()) + GRACE;
        let mut grpc = match &self.separate {
            Some((known, grpc)) if known == address => grpc.clone(),
            _ => {
                *self = Way::default();
                peers.grpc(address).map_err(invalid)?
            }
        };
        if let Ok(answer) = peers.dialler.paths.limit(address, patience, grpc.pull(question)).await
        {
            self.is_connecting &= answer.is_err();
            return answer.map(tonic::Response::into_inner);
        }
        if !self.is_connecting {
            let grpc = peers.separate_grpc(address).map_err(invalid)?;
            *self = Way { separate: Some((address.to_owned(), grpc)), is_connecting: true };
        }
        Err(tonic::Status::unavailable("it does not answer"))
    }
}

fn is_final(code: Code) -> bool {
    matches!(code, Code::FailedPrecondition | Code::OutOfRange | Code::InvalidArgument)
}

fn problem(text: &str) -> Error {
    Error::Stream { problem: text.to_owned() }
}
