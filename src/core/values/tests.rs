//! Tests the table of values, the copies of a voter, the admission of uploads and the fitting of limits.

use super::capacity::Capacity;
use super::copies::Copies;
use super::table::{Use, ValueTable};
use super::uploads::{Denial, Holders, Purpose, StoreView, Uploads};
use super::{Lease, Stamp, ValueChange, ValueCommand};
use crate::MonotonicTime;
use crate::config::Limits;
use crate::ids::{BlobId, BlobRef, LogIndex, NodeId};
use crate::rng::SeededRng;
use std::collections::BTreeSet;
use std::time::Duration;

const YEAR: Duration = Duration::from_hours(365 * 24);

fn blob(number: u8, size: u64) -> BlobRef {
    BlobRef { id: BlobId([number; 32]), size }
}

fn stamp(index: LogIndex) -> Stamp {
    Stamp { index, nonce: 7 }
}

/// A voter and its table.
#[derive(Default)]
struct Voter {
    table: ValueTable,
    copies: Copies,
    index: LogIndex,
    now: MonotonicTime,
}

impl Voter {
    fn apply(&mut self, entry: impl FnOnce(&mut ValueTable)) {
        self.index += 1;
        self.table.begin_entry(self.index, 0);
        entry(&mut self.table);
        let changes = self.table.take_changes().into_iter();
        self.copies.on_applied(self.now, &self.table, self.index, changes);
    }

    fn write(&mut self, blob: BlobRef, stamp: Option<Stamp>) {
        self.copies.on_written(self.now, &self.table, blob, stamp);
    }

    fn garbage(&self) -> Vec<BlobId> {
        self.copies.garbage(&self.table)
    }
}

#[test]
fn a_confirmed_copy_stays_for_any_time_until_the_log_has_decided() {
    let (mut voter, listed, failed) = (Voter::default(), blob(1, 10), blob(2, 10));
    voter.write(listed, Some(stamp(5)));
    voter.write(failed, Some(stamp(5)));
    voter.now = voter.now.after(YEAR);
    voter.apply(|table| table.raise_floor(5));
    assert_eq!(voter.garbage(), []);
    voter.apply(|table| table.store(listed, stamp(5), Lease::ONCE, None));
    voter.apply(|table| table.raise_floor(6));
    assert_eq!(voter.garbage(), [failed.id]);
    // Its copies may be gone now, so a late command must not list it.
    voter.apply(|table| table.store(failed, stamp(5), Lease::ONCE, None));
    assert!(!voter.table.has(failed) && voter.table.has(listed));
    voter.apply(|table| table.end_claim(listed));
    assert_eq!(voter.garbage(), [listed.id, failed.id]);
}

#[test]
fn a_copy_from_before_a_restart_stays_until_the_floor_is_above_the_restart() {
    let found = blob(1, 10);
    let mut voter = Voter { copies: Copies::found([found]), ..Voter::default() };
    voter.apply(|table| table.raise_floor(100));
    assert_eq!(voter.garbage(), [], "the log may still be replayed");
    voter.copies.on_admitted(120, true);
    assert!(voter.garbage().is_empty() && voter.copies.status(&voter.table).needs_sweep);
    voter.apply(|table| table.raise_floor(121));
    assert_eq!(voter.garbage(), [found.id]);
}

#[test]
fn a_voter_is_ready_once_it_has_what_was_listed_at_its_seating_or_that_is_lost() {
    let (mut voter, [old, lost, new]) = (Voter::default(), [1, 2, 3].map(|n| blob(n, 10)));
    voter.apply(|table| {
        [old, lost].into_iter().for_each(|b| table.store(b, stamp(0), Lease::ONCE, None))
    });
    voter.apply(|table| table.hold(lost, Use::Work));
    voter.copies.on_admitted(voter.index, true);
    voter.copies.on_verified();
    voter.apply(|table| table.store(new, stamp(0), Lease::ONCE, None));
    voter.now = voter.now.after(Duration::from_secs(1));
    let repairs: Vec<_> = std::iter::from_fn(|| voter.copies.next_repair(voter.now)).collect();
    assert_eq!(repairs, [old, lost, new]);
    voter.write(old, None);
    voter.apply(|table| table.lose(lost, stamp(9)));
    assert!(!voter.copies.has_caught_up(), "that was another upload");
    voter.apply(|table| table.lose(lost, stamp(0)));
    assert!(voter.copies.has_caught_up() && !voter.table.has(lost));
    assert_eq!((voter.copies.missing(), voter.table.lost()), (1, 1));
    voter.copies.on_damaged(voter.now, &voter.table, old.id);
    assert!(!voter.copies.has_caught_up());
}

#[test]
fn totals_and_copies_follow_any_sequence_of_changes() {
    let kinds = [Use::Work, Use::Transit, Use::Unread, Use::Spare];
    for seed in 0..50 {
        let (mut chance, mut voter, mut held) =
            (SeededRng::seeded(seed), Voter::default(), Vec::new());
        for _ in 0..300 {
            let number = chance.below(6) as u8;
            let (one, kind) = (blob(number, 1 << number), kinds[chance.below(4)]);
            let lease =
                Lease { claim_ms: chance.below(2) as u64, cache_ms: chance.below(2) as u64 };
            match chance.below(8) {
                0 => voter.apply(|table| table.store(one, stamp(0), lease, None)),
                1 => voter.apply(|table| table.end_claim(one)),
                2 => voter.apply(|table| table.uncache(one)),
                3 => voter.apply(|table| table.lose(one, stamp(0))),
                4 => voter.write(one, None),
                5 if voter.table.has(one) => {
                    held.push((one, kind));
                    voter.apply(|table| table.hold(one, kind));
                }
                _ if !held.is_empty() => {
                    let (one, kind) = held.swap_remove(chance.below(held.len()));
                    voter.apply(|table| table.release(one, kind));
                }
                _ => voter.apply(|table| _ = table.evict_idle()),
            }
            let Voter { table, copies, .. } = &voter;
            let stored = || table.iter().filter(|(_, value)| !value.is_lost);
            for kind in kinds {
                let of_kind = stored().filter(|(_, value)| value.used_for() == kind);
                assert_eq!(
                    table.bytes_for(kind),
                    of_kind.map(|(b, _)| b.size).sum::<u64>(),
                    "seed {seed}"
                );
            }
            assert!(held.iter().all(|(blob, _)| table.needs(blob.id)), "seed {seed}");
            let missing = stored().filter(|(blob, _)| !copies.holds(*blob)).count();
            assert_eq!(copies.missing(), missing as u64, "seed {seed}");
            let unlisted = copies.held().map(|blob| blob.id).filter(|id| !table.needs(*id));
            assert_eq!(voter.garbage(), unlisted.collect::<Vec<_>>(), "seed {seed}");
        }
    }
}

#[test]
fn a_snapshot_that_replaces_the_table_is_compared_with_all_copies() {
    let (mut voter, stale, wanted) = (Voter::default(), blob(1, 10), blob(2, 10));
    voter.apply(|table| table.hold(stale, Use::Work));
    voter.write(stale, None);
    voter.table = ValueTable::default();
    voter.table.hold(wanted, Use::Work);
    voter.copies.on_applied(voter.now, &voter.table, 9, [ValueChange::Replaced].into_iter());
    assert_eq!(
        (voter.garbage(), voter.copies.next_repair(voter.now)),
        (vec![stale.id], Some(wanted))
    );
}

#[test]
fn arguments_stop_at_the_limit_and_results_have_headroom() {
    let limits = Limits { blob_bytes: 600, blobs_bytes: 1_000, ..Limits::default() };
    let mut table = ValueTable::default();
    table.hold(blob(1, 900), Use::Work);
    table.hold(blob(2, 500), Use::Spare);
    let begin = |table: &ValueTable, blob, purpose| {
        let store = StoreView { table, evicts: true, frees: 0 };
        Uploads::default().begin(store, &limits, (blob, purpose), stamp(1))
    };
    assert_eq!(begin(&table, blob(3, 100), Purpose::Argument), Ok(()));
    std::assert_matches!(begin(&table, blob(3, 101), Purpose::Argument), Err(Denial::Full(_)));
    assert_eq!(begin(&table, blob(3, 600), Purpose::Result(None)), Ok(()));
    let too_large = Denial::TooLarge { limit: 600, setting: "limits.blob_bytes" };
    assert_eq!(begin(&table, blob(3, 601), Purpose::Result(None)), Err(too_large));
    table.hold(blob(3, 200), Use::Work);
    assert_eq!(begin(&table, blob(4, 150), Purpose::Result(None)), Ok(()));
    std::assert_matches!(begin(&table, blob(4, 151), Purpose::Result(None)), Err(Denial::Full(_)));
    assert_eq!(begin(&table, blob(3, 200), Purpose::Argument), Ok(()), "it takes no more room");
}

#[test]
fn an_upload_is_listed_once_and_only_from_a_majority_of_the_present_voters() {
    let (mut uploads, table, one) = (Uploads::default(), ValueTable::default(), blob(1, 10));
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
    let view = StoreView { table: &table, evicts: true, frees: 0 };
    uploads.begin(view, &Limits::default(), (one, Purpose::Result(None)), stamp(3)).unwrap();
    let mut finish = |holders| {
        uploads.finish(stamp(3), Lease::ONCE, &Holders::Voters(nodes(holders)), &nodes(&[1, 2, 3]))
    };
    assert_eq!(finish(&[1, 4]), None);
    let store =
        ValueCommand::Store { blob: one, stamp: stamp(3), lease: Lease::ONCE, object: None };
    assert_eq!(finish(&[1, 3]), Some(store));
    assert_eq!(finish(&[1, 3]), None);
    assert_eq!(uploads.floor(9), 3);
    uploads.end(stamp(3));
    assert_eq!(uploads.floor(9), 9);
}

#[test]
fn only_default_limits_are_fitted_to_the_smallest_voter() {
    let (default, small) = (Limits::default(), Capacity::new(512 << 20, None));
    let smallest = Capacity::new(1 << 40, Some(1 << 40)).min(small).min(Capacity::default());
    let fitted = smallest.fit(&Limits { outcomes: 5_000_000, ..default.clone() });
    let payloads = fitted.queued_bytes + fitted.outcome_bytes + fitted.blobs_bytes;
    assert!(smallest == small && payloads < small.memory / 2, "{fitted:?}");
    assert_eq!(fitted.outcomes, 5_000_000);
    assert_eq!(Capacity::default().fit(&default), default);
    assert_eq!(Capacity::new(1 << 40, None).fit(&default), default);
}
