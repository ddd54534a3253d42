//! Limits that follow the free space of the voters.

use super::*;
use crate::values::capacity::{Capacity, Room};

const GIB: u64 = 1 << 30;

fn three_voters() -> Bench {
    let mut bench = Bench::new(0);
    let capacity = Capacity::new(64 * GIB, Some(16 * GIB));
    for id in 1..=3 {
        let voter = Member { voter: true, slots: 1, capacity, ..Member::default() };
        bench.join_as(NodeId(id), voter);
    }
    bench.tell(Event::VotersChanged { voters: (1..=3).map(NodeId).collect() });
    bench.pass(5_000);
    bench
}

/// Lets a voter report its room, and returns the log's limit for outcomes afterwards.
fn report_room(bench: &mut Bench, node: u64, room: Room) -> u64 {
    let mut status = NodeStatus::default();
    status.values.room = Some(room);
    bench.hear(NodeId(node), ToLeader::Status(Box::new(status)));
    bench.pass(1_000);
    bench.state().rules().unwrap().outcome_bytes
}

#[test]
fn limits_follow_the_smallest_disk_down_and_up_but_not_a_full_minority() {
    let mut bench = three_voters();
    assert_eq!(report_room(&mut bench, 3, Room::new(GIB, false)), GIB / 16);
    assert_eq!(report_room(&mut bench, 3, Room::new(0, true)), GIB);
    assert_eq!(report_room(&mut bench, 3, Room::new(4 * GIB, false)), GIB / 4);
    assert_eq!(report_room(&mut bench, 3, Room::new(32 * GIB, false)), GIB);
}

#[test]
fn falling_limits_evict_nothing() {
    let mut bench = three_voters();
    for task in 1..=2 {
        bench.submit(spec(task));
        let large = Payload::inline(Codec::Json, vec![0; 40 << 20].into());
        bench.report(task, Report::Value(large));
    }
    assert_eq!(report_room(&mut bench, 3, Room::new(GIB, false)), GIB);
    assert!(bench.leader().is_overfull());
    assert!(bench.outcome(1).is_some() && bench.outcome(2).is_some());
    assert_eq!(report_room(&mut bench, 3, Room::new(4 * GIB, false)), GIB / 4);
    assert!(!bench.leader().is_overfull());
}
