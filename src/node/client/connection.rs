//! The connection of a client: keeps two streams open, moves them to the leader, and reconnects after errors.

use super::Shared;
use super::attachments::upload_again;
use super::blobs::fetch_and_settle;
use super::exchange::{cancelled, session_bytes, settle_all};
use super::found::{Found, Respondent, leader_in, leads};
use super::handle::Settled;
use super::identity::Backoff;
use super::peers::{Grpc, STATUS_TIMEOUT};
use crate::clock::Clock;
use crate::net::describe;
use crate::net::succession::{self, named_in};
use crate::platform::{lock, spawn};
use crate::proto::{OutcomesRequest, SubmitRequest};
use hustings_core::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;

/// Maximum number of messages that wait in a stream's channel.
const STREAM_DEPTH: usize = 4;
/// The client leaves a node that does not open a stream within this time.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between updates of the member list.
const REFRESH: Duration = Duration::from_secs(1);
/// Time between updates of the member list for a client inside a task.
const REFRESH_TASK: Duration = Duration::from_secs(10);
/// If tasks are pending and nothing arrives, the client checks its node after this time. The time doubles up to
/// `REFRESH`.
const TICK: Duration = Duration::from_millis(100);
/// How long a node may wait before it answers the question for the next leader.
const QUESTION: Duration = Duration::from_secs(5);
/// The client leaves a node that misses this many status requests in a row.
const MISSES: u32 = 3;
/// Longest time that `close` may take to send queued messages.
const FLUSH: Duration = Duration::from_millis(200);

/// Why a connection ended.
enum End {
    /// The client is closing.
    Closed,
    /// Another node leads.
    Moved(Box<Found>),
    /// The node failed or closed the connection.
    Broken(String),
}

/// Keeps the client connected until it closes, then settles the remaining handles.
pub(super) async fn run(shared: Arc<Shared>, first: Found) {
    let mut target = first;
    let mut backoff = Backoff::new();
    loop {
        shared.heed_rules(target.rules);
        lock(&shared.table).restart();
        let heard = shared.heard.load(Ordering::Relaxed);
        let end = serve(&shared, &target).await;
        let useful = heard != shared.heard.load(Ordering::Relaxed);
        if useful {
            backoff.reset();
        }
        *lock(&shared.connected) = None;
        lock(&shared.table).has_old_stream = true;
        match end {
            End::Closed => break,
            End::Moved(found) => target = *found,
            End::Broken(problem) => {
                *lock(&shared.trouble) = format!("{}: {problem}", target.address);
                // If the last connection worked, the client reconnects without a pause.
                let wait = if useful { Duration::ZERO } else { backoff.step() };
                let wait = lock(&shared.identity).jitter(wait);
                let found = tokio::select! { biased;
                    _ = shared.closing.acquire() => break,
                    found = async {
                        tokio::time::sleep(wait).await;
                        shared.find_node(Some(target.term)).await
                    } => found,
                };
                target = found;
            }
        }
    }
    let left = lock(&shared.table).close(Error::Stopped { what: "client".into() });
    let cancels = shared.cancels.load(Ordering::Acquire);
    let end = || match cancels {
        true => cancelled(),
        false => Settled::Failed(Error::Stopped { what: "client".into() }),
    };
    settle_all(left.into_iter().map(|handle| (handle, end())).collect());
    lock(&shared.table).wake_waiting(&shared.room);
}

async fn serve(shared: &Arc<Shared>, target: &Found) -> End {
    let grpc = match shared.peers.grpc(&target.address) {
        Ok(grpc) => grpc,
        Err(error) => return End::Broken(error.to_string()),
    };
    *lock(&shared.connected) = Some(target.address.clone());
    let (submit, submit_queue) = mpsc::channel(STREAM_DEPTH);
    let (ids, ids_queue) = mpsc::channel(STREAM_DEPTH);
    // Opens the Outcomes stream for this session even if there is nothing to follow yet.
    let session = session_bytes(shared.session);
    let hello = OutcomesRequest {
        session_id: session,
        confirms_downloads: true,
        ..OutcomesRequest::default()
    };
    if ids.send(hello).await.is_err() {
        return End::Broken("the stream closed".into());
    }
    let expected = target.expected.then_some(target.term);
    let ids_queue = succession::expect(Request::new(ReceiverStream::new(ids_queue)), expected);
    let submit_queue =
        succession::expect(Request::new(ReceiverStream::new(submit_queue)), expected);
    tokio::select! { biased;
        end = hear_outcomes(shared, grpc.clone(), ids_queue) => end,
        end = hear_answers(shared, grpc.clone(), submit_queue) => end,
        problem = say_ids(shared, &ids) => End::Broken(problem),
        problem = say_tasks(shared, &submit) => End::Broken(problem),
        end = look_around(shared, target) => end,
        found = await_successor(shared, target) => End::Moved(Box::new(found)),
        found = await_successor(shared, target) => End::Moved(Box::new(found)),
        () = flush(shared, target, &submit, &ids) => End::Closed,
    }
}

/// Interprets the end of a stream, which may name the next leader.
fn ended(shared: &Shared, status: &tonic::Status) -> End {
    match named_in(status).filter(|_| !shared.options.pinned) {
        Some(leader) => End::Moved(Box::new(leader.into())),
        None => End::Broken(describe(status)),
    }
}

async fn hear_outcomes(
    shared: &Arc<Shared>,
    mut grpc: Grpc,
    ids: Request<ReceiverStream<OutcomesRequest>>,
) -> End {
    let mut stream = match tokio::time::timeout(OPEN_TIMEOUT, grpc.outcomes(ids)).await {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return ended(shared, &status),
        Err(_) => return End::Broken(format!("no Outcomes stream within {OPEN_TIMEOUT:?}")),
    };
    loop {
        match stream.message().await {
            Ok(Some(message)) => {
                shared.heard.fetch_add(1, Ordering::Relaxed);
                let (settlements, fetches) = {
                    let mut table = lock(&shared.table);
                    let arrived = table.on_outcomes(message);
                    let fetched = arrived.1.iter().map(|fetch| fetch.handles.len()).sum();
                    shared.fetches.fetch_add(fetched, Ordering::AcqRel);
                    table.wake_waiting(&shared.room);
                    arrived
                };
                settle_all(settlements);
                for fetch in fetches {
                    spawn(fetch_and_settle(shared.clone(), fetch));
                }
                shared.ids_ready.notify_one();
            }
            Ok(None) => return End::Broken("the node ended the Outcomes stream".into()),
            Err(status) => return ended(shared, &status),
        }
    }
}

async fn hear_answers(
    shared: &Arc<Shared>,
    mut grpc: Grpc,
    batches: Request<ReceiverStream<SubmitRequest>>,
) -> End {
    // A server may answer only after the first batch, so opening this stream has no timeout.
    let mut stream = match grpc.submit(batches).await {
        Ok(response) => response.into_inner(),
        Err(status) => return ended(shared, &status),
    };
    loop {
        match stream.message().await {
            Ok(Some(message)) => {
                shared.heard.fetch_add(1, Ordering::Relaxed);
                let answered = {
                    let mut table = lock(&shared.table);
                    let answered = table.on_answer(message);
                    table.wake_waiting(&shared.room);
                    answered
                };
                settle_all(answered.settlements);
                for id in answered.missing {
                    spawn(upload_again(shared.clone(), id));
                }
                if answered.follow {
                    shared.ids_ready.notify_one();
                }
                if answered.requeued {
                    shared.tasks_ready.notify_one();
                }
                if answered.deferred {
                    shared.deferred.notify_one();
                }
            }
            Ok(None) => return End::Broken("the node ended the Submit stream".into()),
            Err(status) => return ended(shared, &status),
        }
    }
}

async fn say_tasks(shared: &Shared, submit: &mpsc::Sender<SubmitRequest>) -> String {
    let session = session_bytes(shared.session);
    say(submit, &shared.tasks_ready, || lock(&shared.table).take_batch(&session)).await
}

async fn say_ids(shared: &Shared, ids: &mpsc::Sender<OutcomesRequest>) -> String {
    let session = session_bytes(shared.session);
    let take = || {
        let read = std::mem::take(&mut *lock(&shared.read));
        let mut table = lock(&shared.table);
        table.acknowledge.extend(read);
        table.take_ids(&session)
    };
    say(ids, &shared.ids_ready, take).await
}

/// Sends the messages that `take` returns. Checks again whenever `ready` is notified. Returns why the stream ended.
async fn say<T>(to: &mpsc::Sender<T>, ready: &Notify, take: impl Fn() -> Option<T>) -> String {
    loop {
        // First wait for space in the channel, then take the batch, so that tasks queued meanwhile are in the same
        // message.
        let Ok(place) = to.reserve().await else { return "the stream closed".into() };
        match take() {
            Some(message) => place.send(message),
            None => {
                drop(place);
                ready.notified().await;
            }
        }
    }
}

/// Returns once any node knows of another leader. Asks a different node each time. Two of these run in parallel, since
/// one of the nodes may be gone too.
async fn await_successor(shared: &Shared, target: &Found) -> Found {
    if shared.options.pinned {
        std::future::pending::<()>().await;
    }
    // Ask with the target's term, not with the newest known one: a voter may report the next term before it knows that
    // term's leader, and a question for a leader after that term would miss this leader.
    let mut term = target.known_term();
    let mut backoff = Backoff::new();
    let clock = Clock::start();
    loop {
        let asked = clock.now();
        if let Some(address) = shared.peers.another(&target.address)
            && let Ok(status) = shared.peers.await_leader(&address, term, QUESTION).await
        {
            // The target leads as expected. From now on ask for a later term; otherwise each question would be answered
            // at once, and the pauses would grow.
            let leads = status.leader_node == target.node.0 && status.term >= target.term;
            if leads && term < target.term {
                term = target.term;
                backoff.reset();
                continue;
            }
            // A replaced leader may still report itself.
            if let Some(found) = leader_in(&Respondent { address, status }, Some(term))
                && found.term > term
                && found.node != target.node
            {
                return found;
            }
        }
        if clock.now().since(asked) >= QUESTION / 2 {
            backoff.reset();
            continue;
        }
        let wait = lock(&shared.identity).jitter(backoff.step());
        tokio::time::sleep(wait).await;
    }
}

/// Updates the member list, sends deferred tasks again, and detects a new leader or a silent node.
async fn look_around(shared: &Shared, target: &Found) -> End {
    let clock = Clock::start();
    let mut backoff = Backoff::new();
    let mut heard = shared.heard.load(Ordering::Relaxed);
    let (mut misses, mut patience, mut asked) = (0, TICK, clock.now());
    loop {
        let retry = tokio::select! { biased;
            () = shared.deferred.notified() => true,
            () = tokio::time::sleep(TICK) => false,
        };
        if !lock(&shared.read).is_empty() {
            shared.ids_ready.notify_one();
        }
        let now_heard = shared.heard.load(Ordering::Relaxed);
        let silent = now_heard == heard && !lock(&shared.table).entries.is_empty();
        heard = now_heard;
        if retry {
            let wait = lock(&shared.identity).jitter(backoff.step());
            tokio::time::sleep(wait).await;
        } else {
            backoff.reset();
            let wait = match &shared.options.door {
                // For a task, its own node reports the next leader. If that node dies, the task dies with it.
                Some(_) => REFRESH_TASK,
                None if silent => patience,
                None => REFRESH,
            };
            if clock.now().since(asked) < wait {
                continue;
            }
            patience = if silent { (patience * 2).min(REFRESH) } else { TICK };
        }
        asked = clock.now();
        match look_once(shared, target, silent && !retry).await {
            Look::Leader(found) => return End::Moved(found),
            Look::Fine => misses = 0,
            Look::Missed(_) if misses + 1 < MISSES => misses += 1,
            Look::Missed(problem) => return End::Broken(problem),
        }
        if lock(&shared.table).requeue_deferred() {
            shared.tasks_ready.notify_one();
        }
    }
}

enum Look {
    Fine,
    Leader(Box<Found>),
    Missed(String),
}

async fn look_once(shared: &Shared, target: &Found, silent: bool) -> Look {
    let here = shared.peers.status(&target.address, STATUS_TIMEOUT);
    // A frozen leader does not answer, but its followers know the new one.
    let there = async {
        let other = shared.peers.another(&target.address).filter(|_| silent)?;
        shared.peers.status(&other, STATUS_TIMEOUT).await.ok()
    };
    let (here, there) =
        if shared.options.pinned { (here.await, None) } else { tokio::join!(here, there) };
    if let Ok(status) = &here {
        shared.note_leader(status);
    }
    let views = [here.as_ref().ok(), there.as_ref()];
    for view in views.into_iter().flatten().filter(|_| !shared.options.pinned) {
        let elsewhere = view.leader_node != 0 && view.leader_node != target.node.0;
        if !elsewhere || view.leader_address.is_empty() {
            continue;
        }
        let address = view.leader_address.clone();
        if let Ok(status) = shared.peers.status(&address, STATUS_TIMEOUT).await
            && leads(&status)
        {
            return Look::Leader(Box::new((&Respondent { address, status }).into()));
        }
    }
    match here {
        Ok(_) => Look::Fine,
        Err(problem) => Look::Missed(problem),
    }
}

/// Returns once the client closes and everything queued was sent, or after [`FLUSH`].
async fn flush(
    shared: &Shared,
    target: &Found,
    submit: &mpsc::Sender<SubmitRequest>,
    ids: &mpsc::Sender<OutcomesRequest>,
) {
    if shared.closing.acquire().await.is_ok() {
        return;
    }
    let written = async {
        loop {
            shared.tasks_ready.notify_one();
            shared.ids_ready.notify_one();
            let waiting = {
                let table = lock(&shared.table);
                let read = !lock(&shared.read).is_empty();
                !table.queue.is_empty() || !table.acknowledge.is_empty() || read
            };
            let in_transport = submit.capacity() < STREAM_DEPTH || ids.capacity() < STREAM_DEPTH;
            if !waiting && !in_transport {
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // An answer on the same connection shows that all earlier messages have left this machine.
        let _ = shared.peers.status(&target.address, FLUSH).await;
    };
    let _ = tokio::time::timeout(FLUSH, written).await;
}
