//! Counts the connections and sessions of a node, and knows the certificates of its clients.

use crate::net::acceptor::Acceptor;
use crate::platform::lock;
use crate::tls::Identity;
use hustings_core::conditions::{Condition, Usage};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::Semaphore;

/// Names of clients of which the first end of a certificate is remembered.
const MAX_NAMES: usize = 4_096;
const STREAMS_PER_SESSION: usize = 2;

pub(crate) struct Callers {
    /// Permits for open streams.
    pub streams: Arc<Semaphore>,
    sessions: u64,
    /// Each connection holds a copy.
    pub connections: Arc<()>,
    clients: Mutex<Vec<Weak<Identity>>>,
    /// A later end under the same name shows that the client renews its certificate.
    first_ends: Mutex<BTreeMap<String, u64>>,
}

impl Callers {
    /// `sessions` is their limit.
    pub(crate) fn new(sessions: u64) -> Arc<Self> {
        Arc::new(Callers {
            streams: Arc::new(Semaphore::new(STREAMS_PER_SESSION * sessions as usize)),
            sessions,
            connections: Arc::default(),
            clients: Mutex::default(),
            first_ends: Mutex::default(),
        })
    }

    /// The client counts as connected until the result is dropped.
    pub(crate) fn add_client(&self, them: &Identity) -> Arc<Identity> {
        let them = Arc::new(them.clone());
        lock(&self.clients).push(Arc::downgrade(&them));
        them
    }

    pub(super) fn usage(&self) -> [Usage; 2] {
        let free = self.streams.available_permits() / STREAMS_PER_SESSION;
        let sessions = Usage {
            limit: "limits.sessions",
            unit: "sessions of clients",
            used: self.sessions - free as u64,
            most: self.sessions,
            remedy: "close connections that are not used, or raise the limit",
        };
        let connections = Usage {
            limit: "connections",
            unit: "connections",
            used: Arc::strong_count(&self.connections) as u64 - 1,
            most: Acceptor::NODE.connections as u64,
            remedy: "close those that are not used",
        };
        [sessions, connections]
    }

    /// The ends of the clients' certificates, the earliest first.
    pub(super) fn expiries(&self) -> Vec<Condition> {
        let mut connected = Vec::new();
        lock(&self.clients).retain(|it| it.upgrade().map(|them| connected.push(them)).is_some());
        connected.sort_by_key(|them| them.terms.expires_s);
        connected.dedup();
        let mut first_ends = lock(&self.first_ends);
        let expiry = |them: &Arc<Identity>| {
            if first_ends.len() < MAX_NAMES && !first_ends.contains_key(&them.name) {
                first_ends.insert(them.name.clone(), them.terms.expires_s);
            }
            let first = first_ends.get(&them.name);
            them.expiry(first.is_some_and(|first| *first < them.terms.expires_s), "")
        };
        connected.iter().filter_map(expiry).collect()
    }
}
