//! Ends a node that is broken, or restarts it in its process: as the only voter of a new cluster, or under a new id.
//!
//! A restart halts all parts as a crash would, changes the stored data, and starts new parts at the same addresses. So
//! no part ever changes its cluster or its id.

use super::{Life, Node};
use crate::clock::Clock;
use crate::membership::{Entry, Reason, Restart};
use crate::platform::{lock, spawn_on};
use crate::raft::{Inconsistency, Voter};
use crate::startup::{Inherited, KeptLog, Parts};
use crate::storage::raft_types::position;
use crate::storage::{alone, marks};
use hustings_core::election::recovery::keeps_log;
use hustings_core::error::{Error, Result};
use hustings_core::record::{Cause, Record, RecordKind};
use hustings_core::state::rivals::accepted_work;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Longest wait until the threads of the old parts have ended.
const HALT: Duration = Duration::from_secs(5);
/// The old sockets may close a moment later, so listening is tried again: the pause and the number of attempts.
const LISTEN_AGAIN: Duration = Duration::from_millis(20);
const LISTEN_ATTEMPTS: u32 = 250;

/// Why the parts of a node cannot go on.
enum End {
    Fail(Error),
    Restart(Restart),
    /// The node has entries that its cluster lacks. The text says how that was found.
    Diverge(String),
}

impl Node {
    /// Watches the present parts in the background.
    pub(super) fn watch(self: &Arc<Self>) {
        let life = self.life();
        if let Some(handle) = life.handle() {
            spawn_on(&handle, end_when_broken(Arc::downgrade(self), life.parts.clone()));
        }
    }

    /// Runs on a thread of its own, since it ends the node's runtime.
    fn end_life(self: Arc<Self>, end: End) {
        let ended = {
            let _transition = lock(&self.transition);
            match self.has_ended.load(SeqCst) || self.is_stopping.load(SeqCst) {
                true => Ok(()),
                // Store the error before the lock is released, so that a waiting `enter` returns it.
                false => self.replace_parts(end).inspect_err(|error| {
                    let _ = self.failure.set(error.clone());
                }),
            }
        };
        if let Err(error) = ended {
            self.fail(error);
        }
        self.is_restarting.store(false, SeqCst);
    }

    fn replace_parts(self: &Arc<Self>, end: End) -> Result<()> {
        let old = self.life();
        let parts = &*old.parts;
        old.halt(HALT);
        let entry = lock(&self.entry).clone();
        let mut inherited = Inherited::of(parts);
        let reason = match end {
            End::Fail(error) => return Err(error),
            End::Diverge(finding) => return Err(self.keep_diverged(&finding)),
            End::Restart(Restart::Alone) => {
                inherited.log = self.continue_alone(parts)?;
                None
            }
            End::Restart(Restart::Rejoin(reason)) => {
                if let Some(finding) = loss_by_rejoining(parts, &reason) {
                    return Err(self.keep_diverged(&finding));
                }
                self.options.disk.as_deref().map_or(Ok(()), marks::reset)?;
                Some(reason)
            }
        };
        let new = Arc::new(self.start_again(inherited)?);
        *lock(&new.parts.joiner.contacts) = lock(&parts.joiner.contacts).clone();
        *lock(&self.life) = new.clone();
        self.watch();
        if self.wants_leadership.load(SeqCst) {
            self.want_leadership();
        }
        let mut entry = entry.unwrap_or_default();
        // A voter that has moved since the list was written cannot found.
        if !entry.founders.contains(&self.address) {
            entry.join.append(&mut entry.founders);
        }
        if let Some(reason) = reason {
            parts.node.values.clear();
            new.parts.node.history.push(record_of(&reason));
            let voters = voters_to_ask(parts, reason);
            let mut founding = new.parts.joiner.admission.founding.lock();
            voters.iter().for_each(|voter| founding.add_witness(voter.clone()));
            drop(founding);
            entry = entry_after(entry, voters, parts.node.view.member().voter);
        }
        self.enter_with_present_parts(entry)
    }

    fn start_again(&self, inherited: Inherited) -> Result<Life> {
        let waiting = tokio::runtime::Builder::new_current_thread().build();
        let waiting = waiting.map_err(|e| Error::Runner { problem: format!("no runtime: {e}") })?;
        let mut attempts = 0;
        loop {
            let started = Life::start(self.options.clone(), Some(inherited.clone()));
            match waiting.block_on(started) {
                Err(Error::Bind { .. }) if attempts < LISTEN_ATTEMPTS => attempts += 1,
                started => return started,
            }
            std::thread::sleep(LISTEN_AGAIN);
        }
    }

    /// Makes this halted node the only voter. Returns its log if that is in memory.
    fn continue_alone(&self, parts: &Parts) -> Result<Option<KeptLog>> {
        let (me, wall_ms) = (&parts.node.me, Clock::wall_us() / 1_000);
        let voter = Voter { address: me.address.clone(), name: me.name.clone() };
        let former = parts.node.view.cluster().unwrap_or_default();
        if let Some(disk) = &self.options.disk {
            return alone::force_as(disk, former, Some(voter), wall_ms).map(|_| None);
        }
        let (node, stores, medium) = (me.id, parts.stores.clone(), parts.medium.clone());
        let cluster = alone::force_in_memory(&stores, former, (node, voter), wall_ms)?;
        Ok(Some(KeptLog { node, cluster, stores, medium }))
    }

    /// Protects the data of this halted node, and returns the error with which it stops.
    fn keep_diverged(&self, finding: &str) -> Error {
        let name = self.name();
        let Some(disk) = &self.options.disk else {
            let problem = format!(
                "node {name} stops: {finding}. Its log was in memory and is lost. Start it again, and it joins under a \
                 new id"
            );
            return Error::Diverged { problem };
        };
        let problem = format!(
            "node {name} stops: {finding}. Its data directory {} is kept. To let it join under a new id, move that \
             directory away. To read its work, run `hustings force-new-cluster` on the directory, and start a node on \
             it at another address.",
            disk.path("")
        );
        // If the mark cannot be written, the next start finds the same.
        let _ = marks::keep_diverged(disk.as_ref(), &problem);
        Error::Diverged { problem }
    }
}

/// Says what would be lost if this halted node gave up its log.
fn loss_by_rejoining(parts: &Parts, reason: &Reason) -> Option<String> {
    match reason {
        Reason::Recovered { recovery, outline, .. } => {
            let (last, committed) = (parts.stores.last_log(), parts.stores.log.committed());
            let (last, committed) = (position(last.as_ref()), position(committed.as_ref()));
            let (term, index) = recovery.last_log;
            let own = parts.node.consensus.as_ref().map(|it| it.outline()).unwrap_or_default();
            let is_kept = keeps_log(recovery, last, committed.1);
            if is_kept && (outline.excludes(committed) || own.fork_from(outline).is_some()) {
                return Some(
                    "its cluster was continued from a log with another history".to_owned(),
                );
            }
            (!is_kept).then(|| {
                format!(
                    "its cluster was continued from entry {index} of term {term}, and its own log reaches entry {} of \
                     term {}; accepted work in between is lost to the cluster",
                    last.1, last.0
                )
            })
        }
        Reason::ListedElsewhere { name, address } => {
            // Nothing is reported as accepted before it is applied.
            let state = parts.node.consensus.as_ref()?.state();
            let (tasks, given) = accepted_work(&state.lock());
            (tasks > 0 || given > 0).then(|| {
                format!(
                    "it founded a cluster of its own and has accepted {tasks} tasks and {given} schedules there, but \
                     the voter {name} at {address} lists it in another cluster \
                     (use --join {address})"
                )
            })
        }
        Reason::RolledBack { .. } | Reason::ClusterGone => None,
    }
}

fn record_of(reason: &Reason) -> Record {
    let (cause, why) = match reason {
        Reason::Recovered { address, .. } => {
            (Cause::RECOVERED, format!("its cluster was recovered, says {address}"))
        }
        Reason::ListedElsewhere { name, address } => {
            (Cause::LISTED_ELSEWHERE, format!("{name} at {address} lists it in another cluster"))
        }
        Reason::RolledBack { index } => (
            Cause::ROLLED_BACK,
            format!("it lacks entry {index}, which it had confirmed; its disk was rolled back"),
        ),
        Reason::ClusterGone => (Cause::CLUSTER_GONE, "its cluster exists no more".to_owned()),
    };
    let detail = format!("it joins under a new id: {why}");
    Record::new(RecordKind::Rejoined).cause(cause).detail(detail)
}

/// The addresses of the voters at which this node asks to join again.
fn voters_to_ask(parts: &Parts, reason: Reason) -> Vec<String> {
    let known = parts.node.view.voters();
    let mut voters: Vec<_> =
        known.keys().filter_map(|id| parts.node.view.address_of(*id)).collect();
    match reason {
        Reason::Recovered { address, .. } | Reason::ListedElsewhere { address, .. } => {
            voters.push(address);
        }
        Reason::RolledBack { .. } | Reason::ClusterGone => {}
    }
    voters.retain(|address| !address.is_empty() && *address != parts.node.me.address);
    voters
}

/// How a node that first entered by `entry` enters again. It never founds a cluster alone.
fn entry_after(mut entry: Entry, voters: Vec<String>, voter: bool) -> Entry {
    entry.join.extend(voters);
    entry.join.sort();
    entry.join.dedup();
    if entry.founders.len() == 1 {
        entry.founders.clear();
    }
    Entry { voter, ..entry }
}

/// Waits until the parts cannot go on. After a failure of its storage or of Raft, a node must not vote or confirm
/// anything.
async fn end_when_broken(node: Weak<Node>, parts: Arc<Parts>) {
    let end = find_end(&parts).await;
    // A node with a log may hear from a leader before its owner has said how it enters, which the new parts must know.
    while matches!(end, End::Restart(Restart::Rejoin(_)))
        && node.upgrade().is_some_and(|node| lock(&node.entry).is_none())
    {
        tokio::time::sleep(super::CHECK_EVERY).await;
    }
    let lifecycle = &parts.node.lifecycle;
    let is_leaving = lifecycle.stopping.initialized() || lifecycle.removed.load(SeqCst);
    // An abort closes the storage before all async tasks have ended, and their errors are no failure of the node.
    let Some(node) = node.upgrade().filter(|node| !is_leaving && !node.is_stopped()) else {
        return;
    };
    if let End::Fail(error) = end {
        if parts.node.view.storage.as_ref().is_some_and(|it| it.health().failure().is_some()) {
            let (record, detail) = (Record::new(RecordKind::StorageFailed), error.to_string());
            parts.node.history.push(record.cause(Cause::of_storage_error(&detail)).detail(detail));
        }
        return node.fail(error);
    }
    node.is_restarting.store(true, SeqCst);
    let (thread, this) =
        (std::thread::Builder::new().name("hustings-restart".into()), node.clone());
    if let Err(error) = thread.spawn(move || this.end_life(end)) {
        node.is_restarting.store(false, SeqCst);
        node.fail(Error::Runner { problem: format!("no thread to restart with: {error}") });
    }
}

async fn find_end(parts: &Parts) -> End {
    let (view, lifecycle) = (&parts.node.view, &parts.node.lifecycle);
    let storage = async {
        match &view.storage {
            Some(storage) => storage.health().wait().await,
            None => std::future::pending().await,
        }
    };
    let raft = async {
        let Some(consensus) = &view.consensus else { return std::future::pending().await };
        let inconsistency = tokio::select! {
            biased;
            inconsistency = consensus.inconsistency() => inconsistency,
            error = consensus.ended() => {
                // Raft also ends if its stores fail. The storage error is then the more precise one.
                let failure = view.storage.as_ref().and_then(|it| it.health().failure().cloned());
                return End::Fail(failure.unwrap_or(error));
            }
        };
        let (leader, finding) = match inconsistency {
            Inconsistency::RolledBack { index } => {
                return End::Restart(Restart::Rejoin(Reason::RolledBack { index }));
            }
            Inconsistency::Contradicted { leader, committed: (term, index) } => {
                (leader, format!("lacks entry {index} of term {term}, which was committed"))
            }
            Inconsistency::Forked { leader, first: (term, index) } => {
                (leader, format!("has another history from entry {index} of term {term} on"))
            }
        };
        let name = view.voters().get(&leader).map_or(leader.to_string(), |it| it.name.clone());
        End::Diverge(format!(
            "the leader {name} {finding}; a majority of the voters has lost accepted work, as by a rollback of their \
             disks"
        ))
    };
    tokio::select! {
        biased;
        error = storage => End::Fail(error),
        end = raft => end,
        restart = lifecycle.restart.wait() => End::Restart(restart.clone()),
        error = lifecycle.fatal.wait() => End::Fail(error.clone()),
    }
}
