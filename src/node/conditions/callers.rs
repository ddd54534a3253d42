//! Counts the connections and sessions of a node, and knows the certificates of its clients.

use crate::clock::Clock;
use crate::net::acceptor::Acceptor;
use crate::platform::lock;
use crate::tls::{Identity, Role};
use hustings_core::conditions::{Condition, Usage};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;

/// Names of clients of which the first end of a certificate is remembered.
const MAX_NAMES: usize = 4_096;
/// A client that connects for each request is rarely connected at the moment of a check.
const REMEMBERED_US: u64 = 3_600_000_000;
const STREAMS_PER_SESSION: usize = 2;

/// The name and role in a certificate, and its end.
type Certificate = (String, Role, u64);

pub(crate) struct Callers {
    /// Permits for open streams.
    pub streams: Arc<Semaphore>,
    sessions: u64,
    /// Each connection holds a copy.
    pub connections: Arc<()>,
    /// Each session holds a copy of its identity. The number is when one last did, in microseconds.
    clients: Mutex<BTreeMap<Certificate, (Arc<Identity>, u64)>>,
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
        let (mut clients, now) = (lock(&self.clients), Clock::wall_us());
        let known = clients.entry((them.name.clone(), them.role, them.terms.expires_s));
        let (them, seen) = known.or_insert_with(|| (them.clone().into(), now));
        *seen = now;
        them.clone()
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

    /// The certificates that are in use, and those that were lately and have no successor.
    fn recent_clients(&self) -> Vec<Arc<Identity>> {
        let (mut clients, now) = (lock(&self.clients), Clock::wall_us());
        let is_crowded = clients.len() > MAX_NAMES;
        let last_ends = BTreeMap::from_iter(
            clients.keys().map(|(name, role, end)| ((name.clone(), *role), *end)),
        );
        clients.retain(|(name, role, end), (them, seen)| {
            if Arc::strong_count(them) > 1 {
                *seen = now;
                return true;
            }
            !is_crowded && now < *seen + REMEMBERED_US && last_ends[&(name.clone(), *role)] == *end
        });
        clients.values().map(|(them, _)| them.clone()).collect()
    }

    /// The ends of the clients' certificates, the earliest first.
    pub(super) fn expiries(&self) -> Vec<Condition> {
        let mut clients = self.recent_clients();
        clients.sort_by_key(|them| them.terms.expires_s);
        let mut first_ends = lock(&self.first_ends);
        let expiry = |them: &Arc<Identity>| {
            if first_ends.len() < MAX_NAMES && !first_ends.contains_key(&them.name) {
                first_ends.insert(them.name.clone(), them.terms.expires_s);
            }
            let first = first_ends.get(&them.name);
            them.expiry(first.is_some_and(|first| *first < them.terms.expires_s), "")
        };
        clients.iter().filter_map(expiry).collect()
    }
}
