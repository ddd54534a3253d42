//! Follows the history of every member with one Watch stream each and merges the records in order of arrival. So the
//! records of a killed leader stay available.
//!
//! Most clients never read the history. Until one does, it follows only the voters and a few other members, and in a
//! larger cluster leaves out the loads. So its cost does not grow with the members.

use super::Shared;
use super::found::own_id;
use super::peers::STATUS_TIMEOUT;
use crate::log::names;
use crate::platform::{lock, spawn};
use crate::proto::{Record, WatchRequest};
use hustings_core::ids::NodeId;
use hustings_core::record::Fields;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Maximum number of records to keep; the oldest are dropped first.
pub(crate) const MAX_RECORDS: usize = 100_000;
/// Maximum number of members to watch at once.
const MAX_WATCHED: usize = 1_000;
/// The same until the history is read.
const FEW: usize = 16;
/// Time between checks for new members, and the pause before a broken stream is opened again.
const PERIOD: Duration = Duration::from_millis(250);
/// An address that is no longer a member is given up after this many periods without an answer.
const GIVEN_UP: u32 = 40;
/// How long the first reader of the history waits for records of all members.
const FIRST_RECORDS: Duration = Duration::from_secs(1);
/// The first reader does not wait for a member that failed to answer this many times.
const SILENT: u32 = 2;

/// Records of all nodes in the order of their arrival.
#[derive(Default)]
pub(super) struct Records {
    rows: VecDeque<Record>,
    /// The position after the last row.
    end: u64,
    /// The last `seq` of each node in its present incarnation, to skip duplicates.
    seen: BTreeMap<u64, Seen>,
    /// Members whose loads have come, up to one more than [`FEW`].
    loaded: BTreeSet<u64>,
}

#[derive(Default)]
struct Seen {
    incarnation: u64,
    seq: u64,
    /// Loads are counted apart, since they may be fetched later.
    load_seq: u64,
}

impl Records {
    fn push(&mut self, row: Record) {
        let seen = self.seen.entry(row.node).or_default();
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
        if self.rows.len() >= MAX_RECORDS {
            self.rows.pop_front();
        }
        self.rows.push_back(row);
        self.end += 1;
        if self.seen.len() > MAX_WATCHED * 4 {
            self.seen.pop_first();
        }
    }

    /// At most `limit` rows from position `after` on, and the next position.
    pub(crate) fn after(&self, after: u64, limit: usize) -> (u64, Vec<Record>) {
        let begin = self.end - self.rows.len() as u64;
        let from = after.clamp(begin, self.end);
        let rows: Vec<Record> =
            self.rows.iter().skip((from - begin) as usize).take(limit).cloned().collect();
        (from + rows.len() as u64, rows)
    }

    /// The last `seq` of a node with this incarnation. The numbers start again with each incarnation.
    fn last_seq(&mut self, node: NodeId, incarnation: u64, without_loads: bool) -> u64 {
        let seen = self.seen.entry(node.0).or_default();
        if incarnation > seen.incarnation {
            *seen = Seen { incarnation, ..Seen::default() };
        }
        if without_loads { seen.seq } else { seen.load_seq }
    }
}

/// Waits until each member has sent its history, or does not answer. Without this, a script that looks at once would
/// miss some nodes.
pub(super) async fn await_first(shared: &Shared) {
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
    let _ = tokio::time::timeout(FIRST_RECORDS, all_read).await;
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
    let watched = Arc::new(Mutex::new(Vec::<String>::new()));
    let mut is_wanted = shared.is_history_wanted.receiver();
    loop {
        let most = if *is_wanted.value() { MAX_WATCHED } else { FEW };
        for address in shared.peers.candidates().into_iter().take(most) {
            let new = {
                let mut list = lock(&watched);
                let new = !list.contains(&address) && list.len() < MAX_WATCHED;
                if new {
                    list.push(address.clone());
                }
                new
            };
            if new {
                let (shared, watched) = (shared.clone(), watched.clone());
                spawn(async move {
                    tokio::select! { biased;
                        _ = shared.closing.acquire() => {}
                        () = watch_member(&shared, &address) => {}
                    }
                    lock(&watched).retain(|other| *other != address);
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
                let incarnation = status.me.as_ref().map_or(0, |me| me.incarnation);
                while follow_records(shared, address, own_id(&status), incarnation).await {}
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
async fn follow_records(shared: &Shared, address: &str, node: NodeId, incarnation: u64) -> bool {
    let Ok(mut grpc) = shared.peers.grpc(address) else { return false };
    let mut is_wanted = shared.is_history_wanted.receiver();
    let without_loads = leaves_out_loads(shared);
    let after_seq = lock(&shared.records).last_seq(node, incarnation, without_loads);
    let Ok(response) = grpc.watch(WatchRequest { after_seq, without_loads }).await else {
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
        message.records.into_iter().for_each(|row| records.push(row));
        drop(records);
        note_read(shared, address);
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
            records.push(row(node, seq));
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
        assert_eq!(records.last_seq(NodeId(1), 1, true), 0);
        records.push(row(1, 5));
        assert_eq!(records.last_seq(NodeId(1), 1, true), 5);
        assert_eq!(records.last_seq(NodeId(1), 2, true), 0);
        records.push(row(1, 1));
        assert_eq!(records.after(0, 10).1.len(), 2);
    }

    #[test]
    fn the_oldest_rows_go_first_and_positions_stay_true() {
        let mut records = Records::default();
        for seq in 1..=MAX_RECORDS as u64 + 10 {
            records.push(row(1, seq));
        }
        let (next, rows) = records.after(0, usize::MAX);
        assert_eq!(rows.len(), MAX_RECORDS);
        assert_eq!(rows[0].seq, 11);
        assert_eq!(next, MAX_RECORDS as u64 + 10);
    }
}
