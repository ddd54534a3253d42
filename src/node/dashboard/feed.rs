//! Provides the dashboard's viewers with the status and the records of the whole cluster. All viewers share one client,
//! which exists only while there are viewers.
//!
//! ```text
//!   client (follows the leader, watches all nodes) ──▶ last status and records ──▶ viewers, each at its own pace
//! ```

use super::Problems;
use super::kept_rows::KeptRows;
use super::trouble::{Texts, detail};
use crate::client::json::{Event, Status, View};
use crate::client::messages::Record;
use crate::client::words::condense;
use crate::client::{Client, ClientOptions};
use crate::platform::lock;
use crate::platform::spawn;
use hustings_core::error::{Error, Result};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Maximum number of viewers of one node.
pub(crate) const VIEWERS: usize = 16;
/// Maximum number of concurrent requests of viewers.
const ASKING: usize = 8;
/// Maximum number of records in one message, besides the older ones of terms.
const ROWS_PER_MESSAGE: usize = 300;
/// Maximum number of records to read at once.
const READ: usize = 4_096;
/// Time between reads of records.
const TICK: Duration = Duration::from_millis(200);
/// Pause between two status requests.
const STATUS_EVERY: Duration = Duration::from_millis(400);
/// Timeout of a status request.
const STATUS_TTL: Duration = Duration::from_millis(1_500);
/// Number of ticks for which the client stays connected after the last viewer has left.
const LINGER: u32 = 50;
/// Longest time to connect to the cluster, and the pause before the next attempt.
const CONNECT_TTL: Duration = Duration::from_secs(5);
const AGAIN: Duration = Duration::from_secs(1);
/// The data source for all viewers of a node.
pub(crate) struct Feed {
    /// The address of this node for clients.
    address: String,
    /// The folder with the certificate.
    tls: Option<PathBuf>,
    texts: Texts,
    pub(super) problems: Mutex<Problems>,
    /// Text and numbers are valid even after a panic.
    kept: Mutex<Kept>,
    /// Notified when there is news.
    rung: Notify,
    /// Notified when there is a viewer or a request.
    wanted: Notify,
    viewers: Arc<Semaphore>,
    asking: Semaphore,
}

#[derive(Default)]
struct Kept {
    client: Option<Arc<Client>>,
    status: Arc<str>,
    /// Number of statuses so far.
    told: u64,
    /// The records as JSON.
    rows: KeptRows<String>,
}

impl Feed {
    /// Creates a feed. It stays idle until there is a viewer.
    pub(crate) fn start(address: String, tls: Option<PathBuf>, texts: Texts) -> Arc<Self> {
        let feed = Arc::new(Feed {
            address,
            problems: Mutex::new(Problems::new(tls.is_some())),
            tls,
            texts,
            kept: Mutex::new(Kept { status: "null".into(), ..Kept::default() }),
            rung: Notify::new(),
            wanted: Notify::new(),
            viewers: Arc::new(Semaphore::new(VIEWERS)),
            asking: Semaphore::new(ASKING),
        });
        spawn(feed.clone().run());
        feed
    }

    /// Adds a viewer, unless there are too many.
    pub(crate) fn seat(self: &Arc<Self>) -> Option<Viewer> {
        let _seat = self.viewers.clone().try_acquire_owned().ok()?;
        self.wanted.notify_one();
        let begin = lock(&self.kept).rows.begin();
        Some(Viewer { feed: self.clone(), told: None, at: begin, _seat })
    }

    /// Asks the cluster; connects the client first if necessary.
    pub(crate) async fn ask<T, A>(&self, question: impl FnOnce(Arc<Client>) -> A) -> Result<T>
    where
        A: Future<Output = Result<T>>,
    {
        let busy = |_| Error::QueueFull {
            detail: format!("{ASKING} questions are under way on this page"),
            retry_after: TICK,
        };
        let _place = self.asking.try_acquire().map_err(busy)?;
        self.wanted.notify_one();
        let there = async {
            loop {
                let rung = self.rung.notified();
                if let Some(client) = &lock(&self.kept).client {
                    return client.clone();
                }
                rung.await;
            }
        };
        match tokio::time::timeout(CONNECT_TTL, there).await {
            Ok(client) => question(client).await,
            Err(_) => {
                let what = "the cluster to answer this page".to_owned();
                Err(Error::WaitTimeout { what, waited: CONNECT_TTL })
            }
        }
    }

    fn is_wanted(&self) -> bool {
        self.viewers.available_permits() < VIEWERS || self.asking.available_permits() < ASKING
    }

    async fn run(self: Arc<Self>) {
        loop {
            while !self.is_wanted() {
                self.wanted.notified().await;
            }
            let tls = self.tls.clone();
            let options = ClientOptions { timeout: CONNECT_TTL, tls, ..ClientOptions::default() };
            let address = [self.address.clone()];
            match Client::connect(&address, options).await {
                Ok(client) => self.follow(Arc::new(client)).await,
                Err(error) => {
                    self.tell(json!({ "error": error.to_string() }));
                    tokio::time::sleep(AGAIN).await;
                }
            }
        }
    }

    /// Publishes what `client` receives, until there were no viewers for a while.
    async fn follow(&self, client: Arc<Client>) {
        *lock(&self.problems) = Problems::new(self.tls.is_some());
        lock(&self.kept).client = Some(client.clone());
        self.rung.notify_waiters();
        let statuses = async {
            loop {
                match client.status(None, STATUS_TTL).await {
                    Ok(mut status) => {
                        super::trouble::hide_keys(&mut status, self.texts);
                        let view = Status::of(&status);
                        let mut status = json!(view);
                        status["verdict"] = lock(&self.problems).verdict(&view, &[]);
                        self.tell(status);
                    }
                    Err(error) => self.tell(json!({ "error": error.to_string() })),
                }
                tokio::time::sleep(STATUS_EVERY).await;
            }
        };
        let rows = async {
            let (mut after, mut unwatched) = (0, 0);
            while unwatched < LINGER {
                let (next, rows) = client.records(after, READ);
                after = next;
                let full = rows.len() == READ;
                let marks = rows.iter().filter(|row| Problems::KINDS.contains(&row.kind.as_str()));
                lock(&self.problems).add_rows(marks.map(Event::of));
                self.add(&rows);
                unwatched = if self.is_wanted() { 0 } else { unwatched + 1 };
                if !full {
                    tokio::time::sleep(TICK).await;
                }
            }
        };
        tokio::select! {
            biased;
            () = rows => {}
            () = statuses => {}
        }
        {
            // Clear the data, so that the next viewer gets nothing outdated.
            let mut kept = lock(&self.kept);
            kept.client = None;
            kept.status = "null".into();
            kept.rows.clear();
        }
        client.close().await;
    }

    fn tell(&self, status: Value) {
        let mut kept = lock(&self.kept);
        kept.status = status.to_string().into();
        kept.told += 1;
        drop(kept);
        self.rung.notify_waiters();
    }

    fn add(&self, rows: &[Record]) {
        let rows = condense(rows);
        if rows.is_empty() {
            return;
        }
        let mut kept = lock(&self.kept);
        for (row, count) in rows {
            let event = Event { count, detail: detail(row, self.texts), ..Event::of(row) };
            kept.rows.add(&row.kind, json!(event).to_string());
        }
        drop(kept);
        self.rung.notify_waiters();
    }
}

/// One viewer and its position. A slow viewer misses records, which are counted; it does not delay others.
pub(crate) struct Viewer {
    feed: Arc<Feed>,
    /// The number of the last status it received; `None` if it received none.
    told: Option<u64>,
    at: u64,
    _seat: OwnedSemaphorePermit,
}

impl Viewer {
    /// The next message as JSON, once there is news. May be cancelled and called again.
    pub(crate) async fn news(&mut self) -> String {
        let feed = self.feed.clone();
        loop {
            // Registered before the check, so that no notification is missed.
            let rung = feed.rung.notified();
            if let Some(message) = self.take() {
                return message;
            }
            rung.await;
        }
    }

    fn take(&mut self) -> Option<String> {
        let kept = lock(&self.feed.kept);
        let at = self.at.max(kept.rows.begin());
        let (first, news) = (self.told.is_none(), self.told != Some(kept.told));
        if !news && at == kept.rows.end {
            return None;
        }
        let missed = if first { 0 } else { at - self.at };
        let rows = kept.rows.after(at).take(ROWS_PER_MESSAGE);
        let old = kept.rows.old.iter().filter(|_| first);
        let count = rows.len() as u64;
        let rows: Vec<&str> = old.chain(rows).map(String::as_str).collect();
        let status = if news { &*kept.status } else { "null" };
        (self.at, self.told) = (at + count, Some(kept.told));
        let rows = rows.join(",");
        Some(format!(r#"{{"first":{first},"missed":{missed},"status":{status},"rows":[{rows}]}}"#))
    }
}
