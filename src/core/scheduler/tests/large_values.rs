//! Tests where and how far in advance tasks with large results or inputs are placed.

use super::*;
use crate::ids::{BlobId, BlobRef, ClusterId};
use crate::task::Input;
use crate::values::capacity::Capacity;
use crate::values::external::Object;
use crate::values::{Lease, Stamp, ValueCommand};

pub(super) const MIB: u64 = 1 << 20;

/// Two machines with one slot each.
fn bench(config: Config) -> Bench {
    let options = EngineOptions::new(Arc::new(config));
    Bench::of_nodes(options, 2, &Member { slots: 1, ..Member::default() })
}

/// Lets the task end with a large result.
pub(super) fn produce(bench: &mut Bench, id: u128, size: u64) {
    let blob = BlobRef { id: BlobId([id as u8; 32]), size };
    let stamp = Stamp { index: bench.state().applied(), nonce: 1 };
    let object = Object { cluster: ClusterId::default(), stamp };
    let object = bench.state().uses_store().then(|| Box::new(object));
    let store = ValueCommand::Store { blob, stamp, lease: Lease::PATIENT, object };
    bench.commit(vec![Command::Value(store)]);
    bench.report(id, Report::Value(Payload::large(Codec::Json, Bytes::new(), blob)));
    std::assert_matches!(bench.outcome(id), Some(Outcome::Value(_)));
}

pub(super) fn consumer(id: u128, input: u128) -> TaskSpec {
    TaskSpec { inputs: [Input { position: 1, ..Input::of(TaskId(input)) }].into(), ..spec(id) }
}

#[test]
fn the_results_of_all_windows_take_a_quarter_of_the_store() {
    // By their time, 30 of these tasks fit into a window.
    for (size, held) in [(1, 30), (MIB - 1, 5), (MIB, 4), (2 * MIB, 2), (8 * MIB, 2)] {
        let mut config = Config::default();
        config.limits.blobs_bytes = 32 * MIB;
        let mut bench = bench(config);
        (1..=500).for_each(|id| bench.submit(spec(id)));
        bench.pass(1);
        produce(&mut bench, 1, size);
        // The window of the other node follows the estimate with its next status.
        bench.pass(0);
        let counts = [1, 2].map(|node| bench.held(NodeId(node)).len());
        assert_eq!(counts, [held; 2], "results of {size} bytes");
    }
}

#[test]
fn with_a_store_a_task_that_finds_no_idle_slot_waits_on_the_machine_of_its_input() {
    for (store, expected) in [("s3://bucket", [1, 2, 1, 1, 2]), ("", [1, 2, 1, 2, 0])] {
        let mut bench = bench(Config { external_store: store.into(), ..Config::default() });
        bench.submit(spec(100));
        assert_eq!(bench.holder(100), Some(NodeId(1)));
        // Without a known duration, each window has two tasks.
        produce(&mut bench, 100, MIB);
        (1..=5).for_each(|id| bench.submit(consumer(id, 100)));
        let nodes = [1, 2, 3, 4, 5].map(|id| bench.holder(id).map_or(0, |node| node.0));
        assert_eq!(nodes, expected, "store {store:?}");
    }
}

#[test]
fn large_inputs_wait_for_a_node_that_holds_them_and_fail_on_any_if_none_does() {
    let node = |memory| Member { capacity: Capacity { memory, storage: 0 }, ..Member::default() };
    let mut bench = Bench::of_nodes(options(), 1, &node(50 * MIB));
    bench.submit(spec(1));
    produce(&mut bench, 1, 60 * MIB);
    bench.submit(consumer(2, 1));
    assert_eq!(bench.holder(2), Some(LEADER));
    bench.report(2, value());
    bench.join_as(NodeId(2), node(60 * MIB));
    (3..=6).for_each(|id| bench.submit(consumer(id, 1)));
    let ask = ToLeader::AskForWork { free_slots: 1, cpu_available: 1.0 };
    bench.hear(LEADER, ask);
    let is_steal =
        |it: &Effect| matches!(it, Effect::ToWorker { message: ToWorker::Revoke(_), .. });
    assert!(bench.held(LEADER).is_empty() && !bench.effects.iter().any(is_steal));
    assert_eq!(bench.holder(3), Some(NodeId(2)));
}
