//! Tests the turns of keys, without a log.

use super::*;
use crate::scheduler::assign::durations::Durations;
use crate::scheduler::assign::durations::tests::spec;
use crate::scheduler::queue::Order;

const NOW: MonotonicTime = MonotonicTime(0);

fn cost(durations: &mut Durations, name: &str) -> TaskCost {
    TaskCost { kind: durations.kind_of(&spec(name, 0)), ..TaskCost::default() }
}

/// Takes the next `count` tasks. The log knows none of the keys, so their places are always free.
fn take(limited: &mut Limited, lots: &BTreeMap<TaskId, Lot>, count: usize) -> Vec<u128> {
    let (clock, state) = (LogClock::default(), ClusterState::default());
    let mut order = Vec::new();
    while order.len() < count {
        limited.follow(NOW, &clock, &state);
        let order_of_heads = (Order::Accepted, &Durations::default());
        let first = limited.heads.first(Default::default(), order_of_heads);
        let Some((_, task, _)) = first else { break };
        let lane = limited.take(lots[&task]).unwrap();
        limited.give_back(lane);
        order.push(task.0);
    }
    order
}

#[test]
fn keys_take_turns_however_many_tasks_and_functions_each_has() {
    let (mut limited, mut durations) = (Limited::default(), Durations::default());
    let mut lots = BTreeMap::new();
    for id in 0..10_000 {
        let cost = cost(&mut durations, &format!("f{}", id % 7));
        let lot = limited.push(TaskId(id), (5, 0, 0), 0, cost, &"large".into());
        lots.insert(TaskId(id), lot);
    }
    take(&mut limited, &lots, 100);
    for id in 10_000..10_010 {
        let cost = cost(&mut durations, "f0");
        let lot = limited.push(TaskId(id), (5, 0, 0), 9, cost, &"small".into());
        lots.insert(TaskId(id), lot);
    }
    let order = take(&mut limited, &lots, 20);
    assert_eq!(order.iter().filter(|id| **id >= 10_000).count(), 10, "{order:?}");
    let lot = limited.push(TaskId(1 << 20), (9, 0, 0), 9, TaskCost::default(), &"large".into());
    lots.insert(TaskId(1 << 20), lot);
    assert_eq!(take(&mut limited, &lots, 1), [1 << 20], "a higher priority goes before turns");
    assert_eq!(limited.depths().iter().sum::<usize>(), 10_000 - 110);
    take(&mut limited, &lots, usize::MAX);
    assert!(limited.lanes.is_empty() && limited.groups.is_empty() && limited.by_like.is_empty());
    assert!(limited.by_key.is_empty() && limited.heads.is_empty() && limited.due.is_empty());
    assert_eq!((limited.keys(), limited.oldest_ms()), ([0, 0], None));
}

#[test]
fn tasks_of_one_key_keep_their_order_and_leave_from_anywhere() {
    let (mut limited, mut lots) = (Limited::default(), BTreeMap::new());
    for (id, rank) in [(1, (5, 0)), (2, (5, 0)), (3, (9, 0)), (4, (5, 1)), (5, (5, 0))] {
        let lot = limited.push(
            TaskId(id),
            (rank.0, rank.1, 0),
            id as u64,
            TaskCost::default(),
            &"k".into(),
        );
        lots.insert(TaskId(id), lot);
    }
    assert_eq!((limited.ahead(lots[&TaskId(5)], 9), limited.oldest_ms()), (4, Some(1)));
    limited.remove(lots[&TaskId(2)]);
    limited.remove(lots[&TaskId(2)]);
    assert_eq!(take(&mut limited, &lots, 9), [3, 4, 1, 5]);
}
