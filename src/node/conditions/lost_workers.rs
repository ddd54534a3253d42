//! Remembers the workers that were given up without having stopped, for as long as their processes may still exist.
//!
//! The log forgets such a worker. Every voter keeps its own list, so that it outlasts a change of leader.

use crate::net::address::relayed_node;
use crate::net::dialling::Dialler;
use crate::net::tunnel;
use crate::platform::{lock, refusals};
use crate::raft::Replica;
use hustings_core::MonotonicTime;
use hustings_core::conditions::{Condition, Kind, MAX_ALIKE};
use hustings_core::ids::NodeId;
use hustings_core::proto as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Mutex;
use std::time::Duration;

/// Longest wait for a port, and for the node behind it.
const ANSWER: Duration = Duration::from_secs(1);
/// A machine that does not answer at all may have been switched off on purpose, so it is reported only for this long.
const SILENT_FOR: Duration = Duration::from_mins(10);

/// The nodes that have announced their stop since the last check.
#[derive(Debug, Default)]
pub(crate) struct Leaving(Mutex<BTreeSet<NodeId>>);

impl Leaving {
    pub(crate) fn add(&self, node: NodeId) {
        lock(&self.0).insert(node);
    }
}

struct Worker {
    name: String,
    address: String,
    has_announced_stop: bool,
}

struct Lost {
    worker: Worker,
    since: MonotonicTime,
    /// Its port has accepted a connection that nobody served. Once the queue of that port is full, it is silent too.
    is_frozen: bool,
}

#[derive(Default)]
pub(super) struct LostWorkers {
    members: BTreeMap<NodeId, Worker>,
    /// At most [`MAX_ALIKE`], since no more are shown.
    lost: BTreeMap<NodeId, Lost>,
}

enum Sign {
    /// The process has ended, or some process answers.
    Resolved,
    Frozen,
    Silent,
}

impl LostWorkers {
    /// Compares the members with those of the last check, and calls the lost ones.
    pub(super) async fn check(
        &mut self,
        now: MonotonicTime,
        state: &Replica,
        leaving: &Leaving,
        dialler: &Dialler,
    ) -> Vec<Condition> {
        self.follow_members(now, state, std::mem::take(&mut *lock(&leaving.0)));
        let calls = self.lost.iter().map(|(id, lost)| call(*id, &lost.worker, dialler));
        let mut signs = futures::future::join_all(calls).await.into_iter();
        self.lost.retain(|_, lost| {
            let sign = signs.next();
            lost.is_frozen |= matches!(sign, Some(Sign::Frozen));
            let is_recent = now.since(lost.since) < SILENT_FOR;
            !matches!(sign, Some(Sign::Resolved)) && (lost.is_frozen || is_recent)
        });
        self.lost.values().map(Lost::condition).collect()
    }

    fn follow_members(&mut self, now: MonotonicTime, state: &Replica, leaving: BTreeSet<NodeId>) {
        let state = state.lock();
        for member in state.members().values().filter(|member| !member.voter) {
            let worker = self.members.entry(member.id).or_insert_with(|| Worker {
                name: member.name.clone(),
                address: String::new(),
                has_announced_stop: false,
            });
            worker.address.clone_from(&member.address);
        }
        for (id, worker) in &mut self.members {
            worker.has_announced_stop |= leaving.contains(id);
        }
        let is_worker = |id: &NodeId| state.members().get(id).is_some_and(|it| !it.voter);
        for (id, worker) in self.members.extract_if(.., |id, _| !is_worker(id)) {
            if !worker.has_announced_stop && self.lost.len() < MAX_ALIKE {
                self.lost.insert(id, Lost { worker, since: now, is_frozen: false });
            }
        }
        self.lost.retain(|id, lost| {
            let mut members = state.members().values();
            !state.is_expelled(*id) && !members.any(|it| it.name == lost.worker.name)
        });
    }
}

impl Lost {
    fn condition(&self) -> Condition {
        let Worker { name, address, .. } = &self.worker;
        let (what, remedy) = match self.is_frozen {
            true => ("is frozen", "resume its process, or end it"),
            false => ("does not answer", "look at its machine and at the network"),
        };
        let text = format!("worker {name} at {address} {what}, and gets no tasks; {remedy}");
        Condition::new(Kind::LostWorker, name, false, text)
    }
}

async fn call(id: NodeId, Worker { name, address, .. }: &Worker, dialler: &Dialler) -> Sign {
    if relayed_node(address).is_some() {
        return Sign::Silent;
    }
    let most = ANSWER + dialler.paths.way(address);
    match tokio::time::timeout(most, refusals::connect(address)).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return Sign::Resolved,
        Ok(Err(_)) | Err(_) => return Sign::Silent,
    }
    let head = pb::TunnelRequest { to_node: id.0, ..Default::default() };
    let dialler = dialler.to_member(Some(name)).directly();
    match tokio::time::timeout(most, tunnel::open(&dialler, address, head)).await {
        Ok(_) => Sign::Resolved,
        Err(_) => Sign::Frozen,
    }
}
