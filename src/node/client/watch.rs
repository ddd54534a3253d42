//! Follows the history of every member with one Watch stream each and merges the records in order of arrival. So the
//! records of a killed leader stay available.
//!
//! Most clients never read the history. Until one does, it follows only the voters and a few other members, and in a
//! larger cluster leaves out the loads. So its cost does not grow with the members.

use super::peers::STATUS_TIMEOUT;
use super::{Client, Shared};
use crate::log::names;
use crate::log::retention::{Outline, Retention, Row};
use crate::platform::{lock, spawn};
use crate::proto::{InjectFaultsRequest, Record, StatusResponse, WatchRequest};
use hustings_core::ids::NodeId;
use hustings_core::record::{Cause, Fields, RecordKind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The limit of the records to keep, as `limits.events` is on nodes.
pub(crate) const MAX_RECORDS: usize = 100_000;
/// Maximum number of members to watch at once.
const MAX_WATCHED: usize = 1_000;
/// The same until the history is read.
const FEW: usize = 16;
/// Time between checks for new members, and the pause before a broken stream is opened again.
const PERIOD: Duration = Duration::from_millis(250);
/// An address that is no longer a member is given up after this many periods without an answer.
const GIVEN_UP: u32 = 40;
/// How long the first reader of the history waits for a member's first records, and then for all of them.
const FIRST_RECORDS: Duration = Duration::from_secs(1);
const ALL_RECORDS: Duration = Duration::from_secs(30);
/// The first reader does not wait for a member that failed to answer this many times.
const SILENT: u32 = 2;

/// Records of all nodes in the order of their arrival.
pub(super) struct Records {
    rows: Retention<Record>,
    /// The last `seq` of each history, to skip duplicates.
    seen: BTreeMap<u64, Seen>,
    /// The times and nodes of injected faults, which several nodes may report.
    faults: BTreeSet<(u64, u64)>,
    /// Messages of records that were written before their stream was opened.
    earlier_messages: u64,
    /// Members whose loads have come, up to one more than [`FEW`].
    loaded: BTreeSet<u64>,
}

#[derive(Default)]
struct Seen {
    seq: u64,
    /// Loads are counted apart, since they may be fetched later.
    load_seq: u64,
}

impl Default for Records {
    fn default() -> Self {
        let (seen, faults, earlier_messages, loaded) = Default::default();
        Records { rows: Retention::new(MAX_RECORDS), seen, faults, earlier_messages, loaded }
    }
}

impl Row for Record {
    fn outline(&self) -> Outline<'_> {
        let Record { at_us, node, term, subject, rank, value, .. } = *self;
        Outline { kind: &self.kind, at_us, node, term, subject, rank, value }
    }

    fn as_dropped(&self, cause: Cause) -> Self {
        let (kind, detail) = (RecordKind::EventsDropped.into_str().into(), cause.as_str().into());
        Record { kind, detail, at_us: self.at_us, ..Record::default() }
    }
}

impl Records {
    fn push(&mut self, history: u64, row: Record) {
        let seen = self.seen.entry(history).or_default();
        let is_load = row.kind == "loaded";
        let last = if is_load { &mut seen.load_seq } else { &mut seen.seq };
        if row.seq <= *last {
            return;
        }
        *last = row.seq;
        if is_load && self.loaded.len() <= FEW {
            self.loaded.insert(row.subject);
        }
        if row.kind == "member_joined" {
            names::learn(NodeId(row.subject), &Fields::of(&row).name);
        }
        self.add(row);
        if self.seen.len() > MAX_WATCHED * 4 {
            self.seen.pop_first();
        }
    }

    fn add(&mut self, row: Record) {
        let is_of_node = row.kind == "fault" && row.subject == row.node;
        if !is_of_node || self.faults.insert((row.at_us, row.node)) {
            self.rows.push(row);
        }
        if self.faults.len() > MAX_RECORDS {
            self.faults.pop_first();
        }
    }

    /// At most `limit` rows from position `after` on, and the next position.
    pub(crate) fn after(&self, after: u64, limit: usize) -> (u64, Vec<Record>) {
        let (rows, next) = self.rows.after(after.min(self.rows.end()), limit);
        (next, rows)
    }

    /// The last `seq` of a history.
    fn last_seq(&mut self, history: u64, without_loads: bool) -> u64 {
        let seen = self.seen.entry(history).or_default();
        if without_loads { seen.seq } else { seen.load_seq }
    }
}

impl Client {
    /// Waits until each member has sent its history, or does not answer, but not long. Without this, a script that
    /// looks at once would miss some nodes.
    pub async fn await_records(&self) {
        let shared = &self.shared;
        if !shared.options.watch {
            return;
        }
        if !*shared.is_history_wanted.value() {
            if leaves_out_loads(shared) {
                shared.histories_read.modify(|read| {
                    read.clear();
                    true
                });
            }
            shared.is_history_wanted.modify(|is_wanted| !std::mem::replace(is_wanted, true));
        }
        let mut read = shared.histories_read.receiver();
        let candidates = shared.peers.candidates();
        let all_read = async {
            loop {
                let is_complete = candidates.iter().all(|address| read.value().contains(address));
                if is_complete || !read.wait().await {
                    return;
                }
            }
        };
        let stalled = async {
            loop {
                let before = lock(&shared.records).earlier_messages;
                tokio::time::sleep(FIRST_RECORDS).await;
                if lock(&shared.records).earlier_messages == before {
                    return;
                }
            }
        };
        tokio::select! { biased;
            () = all_read => {}
            _ = tokio::time::timeout(ALL_RECORDS, stalled) => {}
        }
    }

    /// Keeps the row of a fault that this script has injected, and sends it to `witnesses`, for other clients.
    pub fn note_fault(&self, row: Record, witnesses: &[String]) {
        let shared = &self.shared;
        for mut grpc in witnesses.iter().filter_map(|address| shared.peers.grpc(address).ok()) {
            let request = InjectFaultsRequest { records: vec![row.clone()], ..Default::default() };
            spawn(async move {
                // An election that the fault causes goes first.
                tokio::time::sleep(PERIOD).await;
                let _ = tokio::time::timeout(STATUS_TIMEOUT, grpc.inject_faults(request)).await;
            });
        }
        lock(&shared.records).add(row);
    }

    /// At most `limit` records of all nodes, in the order of their arrival, from position `after` on; and the next
    /// position.
    pub fn records(&self, after: u64, limit: usize) -> (u64, Vec<Record>) {
        lock(&self.shared.records).after(after, limit)
    }
}

fn leaves_out_loads(shared: &Shared) -> bool {
    !*shared.is_history_wanted.value() && lock(&shared.records).loaded.len() > FEW
}

fn note_read(shared: &Shared, address: &str) {
    if !shared.histories_read.value().contains(address) {
        shared.histories_read.modify(|read| read.insert(address.to_owned()));
    }
}

/// Watches all members, including new ones, until the client closes.
pub(super) async fn watch_members(shared: Arc<Shared>) {
    let watched = Arc::new(Mutex::new(BTreeSet::new()));
    let mut is_wanted = shared.is_history_wanted.receiver();
    loop {
        let most = if *is_wanted.value() { MAX_WATCHED } else { FEW };
        for address in shared.peers.candidates().into_iter().take(most) {
            // Only this loop adds addresses, so the room cannot be taken in between.
            let has_room = lock(&watched).len() < MAX_WATCHED;
            if has_room && lock(&watched).insert(address.clone()) {
                let (shared, watched) = (shared.clone(), watched.clone());
                spawn(async move {
                    tokio::select! { biased;
                        _ = shared.closing.acquire() => {}
                        () = watch_member(&shared, &address) => {}
                    }
                    lock(&watched).remove(&address);
                    shared.histories_read.modify(|read| read.remove(&address));
                });
            }
        }
        tokio::select! { biased;
            _ = shared.closing.acquire() => return,
            _ = is_wanted.wait() => {}
            () = tokio::time::sleep(PERIOD) => {}
        }
    }
}

/// Follows one address. Returns when it is silent and no longer a member.
async fn watch_member(shared: &Shared, address: &str) {
    let mut silent = 0;
    while silent < GIVEN_UP || shared.peers.candidates().iter().any(|a| a == address) {
        // Another node may use the address now, and its numbers start again, so ask for its id first.
        match shared.peers.status(address, STATUS_TIMEOUT).await {
            Ok(status) => {
                silent = 0;
                for member in status.members.iter().filter_map(|status| status.member.as_ref()) {
                    names::learn(NodeId(member.id), &member.name);
                }
                while follow_records(shared, address, &status).await {}
            }
            Err(_) => silent += 1,
        }
        if silent >= SILENT {
            note_read(shared, address);
        }
        tokio::time::sleep(PERIOD).await;
    }
}

/// Returns true if the stream must be opened again at once, with or without the loads.
async fn follow_records(shared: &Shared, address: &str, status: &StatusResponse) -> bool {
    let Ok(mut grpc) = shared.peers.grpc(address) else { return false };
    let mut is_wanted = shared.is_history_wanted.receiver();
    let without_loads = leaves_out_loads(shared);
    let history_id = status.history_id;
    let after_seq = lock(&shared.records).last_seq(history_id, without_loads);
    let Ok(response) = grpc.watch(WatchRequest { after_seq, without_loads, history_id }).await
    else {
        return false;
    };
    let mut stream = response.into_inner();
    while without_loads == leaves_out_loads(shared) {
        let message = tokio::select! { biased;
            _ = is_wanted.wait() => continue,
            message = stream.message() => message,
        };
        let Ok(Some(message)) = message else { return false };
        let mut records = lock(&shared.records);
        let is_behind = message.records.last().is_some_and(|row| row.seq < status.last_seq);
        records.earlier_messages += u64::from(is_behind);
        message.records.into_iter().for_each(|row| records.push(history_id, row));
        drop(records);
        if !is_behind {
            note_read(shared, address);
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(node: u64, seq: u64) -> Record {
        Record { node, seq, ..Record::default() }
    }

    #[test]
    fn rows_keep_their_positions_and_come_once() {
        let mut records = Records::default();
        for (node, seq) in [(1, 1), (2, 1), (1, 1), (1, 2)] {
            records.push(node, row(node, seq));
        }
        let (next, rows) = records.after(0, 2);
        assert_eq!((next, rows.len()), (2, 2));
        let (next, rows) = records.after(next, 10);
        assert_eq!((next, rows.len(), rows[0].seq), (3, 1, 2));
        assert_eq!(records.after(99, 10), (3, Vec::new()));
    }

    #[test]
    fn a_node_that_was_started_again_begins_to_count_anew() {
        let mut records = Records::default();
        assert_eq!(records.last_seq(1, true), 0);
        records.push(1, row(1, 5));
        assert_eq!(records.last_seq(1, true), 5);
        assert_eq!(records.last_seq(2, true), 0);
        records.push(2, row(1, 1));
        assert_eq!(records.after(0, 10).1.len(), 2);
    }

    #[test]
    fn the_oldest_rows_go_first_and_positions_stay_true() {
        let mut records = Records::default();
        for seq in 1..=MAX_RECORDS as u64 + 10 {
            records.push(1, row(1, seq));
        }
        let (next, rows) = records.after(0, usize::MAX);
        assert_eq!(rows.len(), MAX_RECORDS);
        assert_eq!((&*rows[0].kind, rows[1].seq), ("events_dropped", 12));
        assert_eq!(next, MAX_RECORDS as u64 + 10);
    }
}
