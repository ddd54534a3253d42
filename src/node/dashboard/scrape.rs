//! Serves `/metrics` and the health checks: whether the node is alive, and whether it is a member with a leader.

use super::answer::{self, Answer};
use crate::conditions::FileCheck;
use crate::driver::Request;
use crate::membership::Handles;
use crate::metrics::{CONTENT_TYPE, Metrics};
use axum::Router;
use axum::extract::State;
use axum::routing::any;
use hyper::StatusCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Longest time for the task loop to answer a health check.
const PROBE_TTL: Duration = Duration::from_secs(5);

/// Answers scrapes and health checks.
#[derive(Clone)]
pub(crate) struct Scrape {
    pub node: Arc<Handles>,
    pub metrics: Arc<Metrics>,
    pub files: Arc<FileCheck>,
}

fn unwell(why: impl Into<String>) -> Answer {
    answer::sentence(StatusCode::SERVICE_UNAVAILABLE, why)
}

impl Scrape {
    pub(super) fn routes(self) -> Router {
        Router::new()
            .route("/metrics", any(async |State(it): State<Self>| it.scrape().await))
            .route("/healthz", any(async |State(it): State<Self>| it.alive().await))
            .route("/readyz", any(async |State(it): State<Self>| it.ready()))
            .fallback(async || answer::not_found("/metrics, /healthz and /readyz"))
            .with_state(self)
    }

    async fn scrape(&self) -> Answer {
        match self.metrics.scrape().await {
            Ok(text) => answer::whole(CONTENT_TYPE, text),
            Err(error) => unwell(error.to_string()),
        }
    }

    /// Succeeds if the task loop works.
    async fn alive(&self) -> Answer {
        match tokio::time::timeout(PROBE_TTL, self.node.driver.ask(Request::Worker)).await {
            Ok(Ok(_)) => answer::sentence(StatusCode::OK, "alive"),
            Ok(Err(error)) => unwell(error.to_string()),
            Err(_) => unwell(format!("the task loop took no step in {PROBE_TTL:?}")),
        }
    }

    /// Succeeds if the node is a member and hears a leader, and has its vote and all large values if it is a voter.
    /// Otherwise a rolling restart would stop the next voter too early.
    fn ready(&self) -> Answer {
        if let Some(error) = self.node.view.refusal() {
            return unwell(error.to_string());
        }
        if self.node.lifecycle.draining.load(Ordering::Acquire)
            || self.node.lifecycle.stopping.initialized()
        {
            return unwell("this node is leaving");
        }
        if self.node.view.storage.as_ref().is_some_and(|storage| storage.health().is_hung()) {
            return unwell("the disk of this node hangs (limits.disk_timeout_s)");
        }
        if let Some(Err(error)) = self.node.tls.as_ref().map(|tls| tls.check_expiry()) {
            return unwell(error.to_string());
        }
        if let Some(why) = self.files.why_not_ready() {
            return unwell(why);
        }
        // The connection to a leader that was cut off stays open for up to half a minute.
        let voter = self
            .node
            .consensus
            .as_ref()
            .filter(|raft| raft.voters().contains_key(&self.node.me.id));
        let is_silent = voter.is_some_and(|consensus| consensus.suspects());
        if self.node.leader.is_connected() && !is_silent {
            if self.node.view.awaits_seat() {
                return unwell("this node is a member, but no voter yet");
            }
            let (is_ready, missing) =
                self.node.values.local.with(|c, _| (c.has_caught_up(), c.missing()));
            if voter.is_some() && !is_ready {
                return unwell(format!(
                    "this voter is checking or fetching large values: {missing} are missing"
                ));
            }
            return answer::sentence(StatusCode::OK, "ready");
        }
        let quorum = self.node.consensus.as_ref().map(|consensus| consensus.quorum_text());
        unwell(format!(
            "no leader speaks to this node: {}",
            quorum.unwrap_or("it is no voter".into())
        ))
    }
}
