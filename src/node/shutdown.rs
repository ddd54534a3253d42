//! Stops a node in order: refuse new work, hand over leadership, hand back queued tasks, wait for running ones,
//! and wait until the other voters have all large values.

use crate::driver::{Input, Request};
use crate::membership::{Handles, Lifecycle};
use crate::spans::SpanQueue;
use hustings_core::election::handover::HandoverReason;
use hustings_core::load::Load;
use hustings_core::messages::Event;
use hustings_core::round_trips::Limit;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Least time limit for the handover of leadership; afterwards the stop continues without it.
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

/// The parts of a node that take part in an orderly stop.
pub struct Shutdown {
    pub(crate) node: Arc<Handles>,
    pub spans: Option<Arc<SpanQueue>>,
}

impl Shutdown {
    /// Hands leadership and queued tasks over and waits for running tasks. Returns true if all of them ended within
    /// `grace`.
    pub async fn drain(&self, grace: Duration) -> bool {
        self.node.lifecycle.draining.store(true, Ordering::Release);
        if let Some(consensus) = &self.node.consensus {
            // With a score of 0, no voter prefers a node that is leaving.
            consensus.set_score(0.0, Load::default());
        }
        let grace = self.hand_over(grace).await;
        if self.node.lifecycle.stopping.initialized() {
            // Clients that still send tasks here are told to use another node.
            self.node.lifecycle.refusing.store(true, Ordering::Release);
        }
        self.node.driver.handle(Event::DrainStarted);
        let mut finished = false;
        let work = async {
            finished = self.finish().await;
            if self.node.lifecycle.stopping.initialized() {
                self.node.values.hand_over().await;
            }
        };
        tokio::select! {
            biased;
            _ = tokio::time::timeout(grace, work) => {}
            () = self.node.lifecycle.hurry.notified() => {}
        }
        if !finished && self.node.lifecycle.stopping.initialized() {
            // Interrupted attempts do not count as crashes; the leader runs their tasks elsewhere.
            self.node.driver.tell(Input::HandBack);
            let _ = tokio::time::timeout(HAND_BACK, self.finish()).await;
        }
        self.send_spans().await;
        finished
    }

    /// True if the node stops, and its cluster outlasts that. A workflow then begins no further step here.
    pub(crate) fn leaves_work_to_others(&self) -> bool {
        self.node.lifecycle.refusing.load(Ordering::Acquire)
            && (self.node.view.storage.is_some()
                || self.node.consensus.as_ref().is_none_or(|it| it.voters().len() > 1))
    }

    /// Takes work again after a drain. Returns false if the node is leaving for good.
    pub(crate) fn undrain(&self) -> bool {
        let Lifecycle { stopping, removed, draining, .. } = &*self.node.lifecycle;
        if stopping.initialized() || removed.load(Ordering::Acquire) {
            return false;
        }
        draining.store(false, Ordering::Release);
        self.node.driver.handle(Event::DrainEnded);
        true
    }

    /// Waits a moment until the collector has taken the last spans.
    async fn send_spans(&self) {
        let Some(queue) = &self.spans else { return };
        let sent = async {
            while !queue.is_empty() {
                tokio::time::sleep(ROUND).await;
            }
        };
        let _ = tokio::time::timeout(LAST_SPANS, sent).await;
    }

    /// Waits until the node holds nothing. Returns false if a report is left that no leader takes.
    async fn finish(&self) -> bool {
        let mut alone_since = self.node.clock.now();
        loop {
            let Ok(held) = self.node.driver.ask(Request::Worker).await else { return true };
            // Reports must be committed before this node may forget them.
            if held.queued + held.running + held.unsettled == 0 {
                return true;
            }
            let now = self.node.clock.now();
            let has_leader =
                held.leader.is_some_and(|l| l.node != self.node.me.id || self.node.leader.leads());
            if held.running > 0 || has_leader {
                alone_since = now;
            } else if now.since(alone_since) >= LEADERLESS {
                return held.unsettled == 0;
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    /// Transfers leadership to the best other voter, if there is one. Returns what the callbacks left of `grace`.
    async fn hand_over(&self, grace: Duration) -> Duration {
        let Some(consensus) = self.node.consensus.as_ref().filter(|it| it.voters().len() > 1)
        else {
            return grace;
        };
        let (pause, end) = (consensus.pause_leadership(), self.node.clock.now().after(grace));
        pause.wait(grace).await;
        let left = end.since(self.node.clock.now());
        let handed = async {
            while self.node.leader.leads() {
                // Retried, because the chosen voter may fail to take over.
                let _ = consensus.transfer_leader(None, HandoverReason::Drain).await;
                tokio::time::sleep(ROUND).await;
            }
        };
        // Without a transfer in time, the other voters elect a leader when this node is gone.
        let most = consensus.quorum_limit(Limit::HANDOVER.at_least(HANDOVER));
        let _ = tokio::time::timeout(most, handed).await;
        left
    }
}
