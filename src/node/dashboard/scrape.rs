//! Serves `/metrics` and the health checks: whether the node is alive, and whether it is a member with a leader.

use super::answer::{self, Answer};
use super::server::{Line, Site};
use crate::membership::awaits_seat;
use crate::metrics::{CONTENT_TYPE, Metrics};
use crate::shared::Shared;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::StatusCode;
use hyper::http::request::Parts;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Longest time for the task loop to answer a health check.
const PROBE_TTL: Duration = Duration::from_secs(5);

/// Answers scrapes and health checks.
pub struct Scrape {
    shared: Arc<Shared>,
    metrics: Arc<Metrics>,
}

impl Scrape {
    pub fn new(shared: Arc<Shared>, metrics: Arc<Metrics>) -> Self {
        Scrape { shared, metrics }
    }
}

impl Site for Scrape {
    fn answer(&self, request: Parts, _: Arc<Line>) -> BoxFuture<'static, Answer> {
        let (shared, metrics) = (self.shared.clone(), self.metrics.clone());
        async move {
            match request.uri.path() {
                "/metrics" => match metrics.scrape().await {
                    Ok(text) => answer::whole(CONTENT_TYPE, text),
                    Err(error) => unwell(error.to_string()),
                },
                "/healthz" => alive(&shared).await,
                "/readyz" => ready(&shared),
                _ => answer::not_found("/metrics, /healthz and /readyz"),
            }
        }
        .boxed()
    }
}

fn unwell(why: impl Into<String>) -> Answer {
    answer::sentence(StatusCode::SERVICE_UNAVAILABLE, why)
}

/// Succeeds if the task loop works.
async fn alive(shared: &Shared) -> Answer {
    match tokio::time::timeout(PROBE_TTL, shared.ask(|_| ())).await {
        Ok(Ok(())) => answer::whole(answer::TEXT, "alive\n"),
        Ok(Err(error)) => unwell(error.to_string()),
        Err(_) => unwell(format!("the task loop took no step in {PROBE_TTL:?}")),
    }
}

/// Succeeds if the node is a member and hears a leader, and has its vote and all large values if it is a voter.
/// Otherwise a rolling restart would stop the next voter too early.
fn ready(shared: &Shared) -> Answer {
    if let Some(error) = &shared.standing().fatal {
        return unwell(error.to_string());
    }
    if shared.draining.load(Ordering::Acquire) || shared.stopping.load(Ordering::Acquire) {
        return unwell("this node is leaving");
    }
    // The connection to a leader that was cut off stays open for up to half a minute.
    let voter = shared.consensus.as_ref().filter(|raft| raft.voters().contains_key(&shared.me.id));
    let is_silent = voter.is_some_and(|consensus| consensus.suspects());
    if shared.connected.load(Ordering::Acquire) && !is_silent {
        if awaits_seat(shared) {
            return unwell("this node is a member, but no voter yet");
        }
        let (is_ready, missing) = shared.values.local.with(|c, _| (c.has_caught_up(), c.missing()));
        if voter.is_some() && !is_ready {
            return unwell(format!(
                "this voter is checking or fetching large values: {missing} are missing"
            ));
        }
        return answer::whole(answer::TEXT, "ready\n");
    }
    let quorum = shared.consensus.as_ref().map(|consensus| consensus.quorum_text());
    unwell(format!("no leader speaks to this node: {}", quorum.unwrap_or("it is no voter".into())))
}
