//! Stops a node in order: refuse new work, hand over leadership, hand back queued tasks, wait for running ones,
//! and wait until the other voters have all large values.

use crate::driver::{Input, TaskLoop};
use crate::shared::Shared;
use hustings_core::load::Load;
use hustings_core::messages::Event;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Longest wait for the handover of leadership; afterwards the stop continues without it.
const HANDOVER: Duration = Duration::from_millis(1_500);
/// Time between checks of progress.
const ROUND: Duration = Duration::from_millis(5);
/// How long a node without running tasks waits for a leader to take its reports. If all nodes stop at once, the last
/// ones have no majority and would wait forever.
const LEADERLESS: Duration = Duration::from_secs(2);

/// Longest time to report interrupted attempts to the leader at the end of the grace period.
const HAND_BACK: Duration = Duration::from_secs(3);

/// Longest time to send the last spans to the collector.
const LAST_SPANS: Duration = Duration::from_secs(2);

/// What a stopping node still waits for.
struct Held {
    /// Attempts are running.
    runs: bool,
    /// Outcomes of attempts are not committed yet.
    owes: bool,
    /// The node holds no assignments and no reports.
    idle: bool,
    /// There is a leader with a majority that this node is connected to.
    heard: bool,
}

/// Hands leadership and queued tasks over and waits for running tasks. Returns true if all of them ended within
/// `grace`.
pub async fn drain(shared: &Arc<Shared>, grace: Duration) -> bool {
    shared.draining.store(true, Ordering::Release);
    if let Some(consensus) = &shared.consensus {
        // With a score of 0, no voter prefers a node that is leaving.
        consensus.set_score(0.0, Load::default());
    }
    hand_over(shared).await;
    if shared.stopping.load(Ordering::Acquire) {
        // Clients that still send tasks here are told to use another node.
        shared.refusing.store(true, Ordering::Release);
    }
    shared.tell(Input::Core(Event::DrainStarted));
    let mut finished = false;
    let work = async {
        finished = finish(shared).await;
        if shared.stopping.load(Ordering::Acquire) {
            shared.values.hand_over().await;
        }
    };
    tokio::select! {
        biased;
        _ = tokio::time::timeout(grace, work) => {}
        () = shared.hurry.notified() => {}
    }
    if !finished && shared.stopping.load(Ordering::Acquire) {
        // Interrupted attempts do not count as crashes; the leader runs their tasks elsewhere.
        shared.look(|task_loop| task_loop.hand_back());
        let _ = tokio::time::timeout(HAND_BACK, finish(shared)).await;
    }
    send_spans(shared).await;
    finished
}

/// Waits a moment until the collector has taken the last spans.
async fn send_spans(shared: &Shared) {
    let Some(queue) = shared.spans.get() else { return };
    let sent = async {
        while !queue.is_empty() {
            tokio::time::sleep(ROUND).await;
        }
    };
    let _ = tokio::time::timeout(LAST_SPANS, sent).await;
}

/// Waits until the node holds nothing. Returns false if a report is left that no leader takes.
async fn finish(shared: &Arc<Shared>) -> bool {
    let mut alone_since = shared.clock.now();
    loop {
        let own = shared.clone();
        let Ok(held) = shared.ask(move |task_loop| look(&own, task_loop)).await else {
            return true;
        };
        // Reports must be committed before this node may forget them.
        if held.idle {
            return true;
        }
        let now = shared.clock.now();
        if held.runs || held.heard {
            alone_since = now;
        } else if now.since(alone_since) >= LEADERLESS {
            return !held.owes;
        }
        tokio::time::sleep(ROUND).await;
    }
}

fn look(shared: &Shared, task_loop: &TaskLoop) -> Held {
    let worker = &task_loop.worker;
    let leader = task_loop.heard_leader().map(|(_, leader, _)| leader);
    Held {
        runs: !worker.running().is_empty(),
        owes: worker.unsettled() > 0,
        idle: worker.is_idle(),
        heard: leader.is_some_and(|leader| leader != shared.me.id || shared.leads()),
    }
}

/// Transfers leadership to the best other voter, if there is one.
async fn hand_over(shared: &Arc<Shared>) {
    let Some(consensus) = &shared.consensus else { return };
    let alone = consensus.voters().len() < 2;
    let handed = async {
        while shared.leads() && !alone {
            // Retried, because the chosen voter may fail to take over.
            let _ = consensus.transfer_leader(None, "drain").await;
            tokio::time::sleep(ROUND).await;
        }
    };
    // Without a transfer in time, the other voters elect a leader when this node is gone.
    let _ = tokio::time::timeout(HANDOVER, handed).await;
}
