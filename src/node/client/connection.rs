//! The connection of a client: keeps two streams open, moves them to the leader, and reconnects after errors.

use super::Shared;
use super::found::{Found, Respondent, leader_in, leads};
use super::peers::{Grpc, STATUS_TIMEOUT};
use crate::clock::Clock;
use crate::net::describe;
use crate::net::succession::{self, named_in};
use crate::platform::lock;
use crate::proto::{OutcomesRequest, SubmitRequest, SubmitResponse};
use hustings_core::client::{Backoff, Control, Event};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Streaming};

/// Maximum number of messages that wait in a stream's channel.
const STREAM_DEPTH: usize = 4;
/// The client leaves a nearby node that does not open a stream within this time.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node may wait before it answers the question for the next leader.
const QUESTION: Duration = Duration::from_secs(5);
/// Longest time that `close` may take to send queued messages.
const FLUSH: Duration = Duration::from_millis(200);

/// Why a connection ended.
enum End {
    /// The client is closing.
    Closed,
    /// Another node leads.
    Moved(Found),
    /// The node failed or closed the connection.
    Broken(String),
}

/// Keeps the client connected until it closes, then settles the remaining handles.
pub(super) async fn run(shared: Arc<Shared>, first: Option<Found>) {
    let first = match first {
        Some(found) => Some(found),
        None => tokio::select! { biased;
            _ = shared.closing.acquire() => None,
            found = shared.find_node(None) => Some(found),
        },
    };
    if let Some(first) = first {
        stay_connected(&shared, first).await;
    }
    shared.handle(Event::Closed { with_cluster: shared.cancels.load(Ordering::Acquire) });
}

async fn stay_connected(shared: &Arc<Shared>, mut target: Found) {
    loop {
        shared.heed_rules(&target);
        shared.handle(Event::Connected { is_in_task: shared.options.door.is_some() });
        let end = serve(shared, &target).await;
        lock(&shared.contact).connected = None;
        let has_successor = matches!(end, End::Moved(_));
        match end {
            End::Closed => break,
            End::Moved(found) => target = found,
            End::Broken(problem) => {
                lock(&shared.contact).trouble = format!("{}: {problem}", target.address);
            }
        }
        let control = shared.handle(Event::Disconnected { has_successor });
        if let Some(Control::Reconnect { after }) = control {
            target = tokio::select! { biased;
                _ = shared.closing.acquire() => break,
                found = async {
                    tokio::time::sleep(after).await;
                    shared.find_node(Some(target.term)).await
                } => found,
            };
        }
    }
}

async fn serve(shared: &Arc<Shared>, target: &Found) -> End {
    let grpc = match shared.peers.grpc(&target.address) {
        Ok(grpc) => grpc,
        Err(error) => return End::Broken(error.to_string()),
    };
    lock(&shared.contact).connected = Some(target.address.clone());
    let (submit, submit_queue) = mpsc::channel(STREAM_DEPTH);
    let (ids, ids_queue) = mpsc::channel(STREAM_DEPTH);
    let hello = lock(&shared.state).session.hello();
    if ids.send(hello).await.is_err() {
        return End::Broken("the stream closed".into());
    }
    let expected = target.expected.then_some(target.term);
    let ids_queue = succession::expect(Request::new(ReceiverStream::new(ids_queue)), expected);
    let submit_queue =
        succession::expect(Request::new(ReceiverStream::new(submit_queue)), expected);
    let flush_tasks = || lock(&shared.state).session.flush_tasks();
    tokio::select! { biased;
        end = hear_outcomes(shared, target, grpc.clone(), ids_queue) => end,
        end = hear_answers(shared, grpc.clone(), submit_queue) => end,
        problem = say(&ids, &shared.ids_ready, || shared.flush_ids()) => End::Broken(problem),
        problem = say(&submit, &shared.tasks_ready, flush_tasks) => End::Broken(problem),
        end = run_timers(shared, target) => end,
        found = await_successor(shared, target) => End::Moved(found),
        found = await_successor(shared, target) => End::Moved(found),
        () = flush(shared, target, &submit, &ids) => End::Closed,
        () = shared.renewed.notified() => End::Broken("the certificate was renewed".into()),
    }
}

/// Interprets the end of a stream, which may name the next leader.
fn ended(shared: &Shared, status: &tonic::Status) -> End {
    match named_in(status).filter(|_| !shared.options.pinned) {
        Some(leader) => End::Moved(leader.into()),
        None => End::Broken(describe(status)),
    }
}

async fn hear_outcomes(
    shared: &Arc<Shared>,
    target: &Found,
    mut grpc: Grpc,
    ids: Request<ReceiverStream<OutcomesRequest>>,
) -> End {
    let paths = &shared.peers.dialler.paths;
    match paths.limit(&target.address, OPEN_TIMEOUT, grpc.outcomes(ids)).await {
        Ok(Ok(response)) => hear(shared, "Outcomes", response.into_inner(), Event::Outcomes).await,
        Ok(Err(status)) => ended(shared, &status),
        Err(most) => End::Broken(format!("no Outcomes stream within {most:.1?}")),
    }
}

async fn hear_answers(
    shared: &Arc<Shared>,
    mut grpc: Grpc,
    batches: Request<ReceiverStream<SubmitRequest>>,
) -> End {
    let event = |answers: SubmitResponse| {
        // Only a leader accepts tasks. The next probe would show it up to a second later.
        if !answers.accepted.is_empty() {
            lock(&shared.contact).leaderless = None;
        }
        Event::Answers(answers)
    };
    // A server may answer only after the first batch, so opening this stream has no timeout.
    match grpc.submit(batches).await {
        Ok(response) => hear(shared, "Submit", response.into_inner(), event).await,
        Err(status) => ended(shared, &status),
    }
}

/// Passes the messages of the stream `name` to the state machine.
async fn hear<T>(
    shared: &Arc<Shared>,
    name: &str,
    mut stream: Streaming<T>,
    event: impl Fn(T) -> Event,
) -> End {
    loop {
        match stream.message().await {
            Ok(Some(message)) => shared.handle(event(message)),
            Ok(None) => return End::Broken(format!("the node ended the {name} stream")),
            Err(status) => return ended(shared, &status),
        };
    }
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
    let mut backoff = Backoff::default();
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
        let wait = lock(&shared.identity).pause(&mut backoff);
        tokio::time::sleep(wait).await;
    }
}

/// Fires the timers of the state machine and makes its probes, which also update the member list.
async fn run_timers(shared: &Arc<Shared>, target: &Found) -> End {
    loop {
        let deadline = lock(&shared.state).session.next_deadline();
        let wait = deadline.map_or(Duration::MAX, |due| due.since(shared.clock.now()));
        if tokio::time::timeout(wait, shared.deadline_moved.notified()).await.is_ok() {
            continue;
        }
        if !lock(&shared.read).is_empty() {
            shared.ids_ready.notify_one();
        }
        let Some(Control::Probe { is_silent }) = shared.handle(Event::TimerFired) else { continue };
        let problem = match probe(shared, target, is_silent).await {
            Ok(Some(leader)) => return End::Moved(leader),
            answer => answer.err(),
        };
        let control = shared.handle(Event::Probed { has_answered: problem.is_none() });
        if control == Some(Control::Disconnect) {
            return End::Broken(problem.unwrap_or_default());
        }
    }
}

/// The leader, if it is another node. The error says why the connected node did not answer.
async fn probe(shared: &Shared, target: &Found, silent: bool) -> Result<Option<Found>, String> {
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
            return Ok(Some((&Respondent { address, status }).into()));
        }
    }
    here.map(|_| None)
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
                let session = &lock(&shared.state).session;
                session.has_tasks() || session.has_ids() || !lock(&shared.read).is_empty()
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
