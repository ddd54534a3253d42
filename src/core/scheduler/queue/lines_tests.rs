//! Tests the order of one client's tasks, and parked groups.

use super::*;
use crate::scheduler::assign::durations::tests::spec;
use crate::scheduler::queue::order::BATCH_INTERVAL_MS;
use std::time::Duration;

struct Field {
    queue: Queue,
    durations: Durations,
}

impl Field {
    /// Knows that `short` takes 1 ms, and `long` 1 s.
    fn new() -> Self {
        let mut field = Field { queue: Queue::default(), durations: Durations::default() };
        field.learn("short", 1);
        field.learn("long", 1_000);
        field
    }

    fn learn(&mut self, name: &str, ms: u64) {
        let kind = self.durations.kind_of(&spec(name, 0));
        self.durations.learn(kind, Duration::from_millis(ms));
    }

    /// A function whose name ends with `!` is called by an executor.
    fn push(&mut self, id: u128, name: &str, (priority, depth): (u8, u32), since_ms: u64) -> Spot {
        let kind = self.durations.kind_of(&spec(name.trim_end_matches('!'), 0));
        let (account, in_order) =
            (Account { urgency: 9 - priority, client: 0 }, name.ends_with('!'));
        let cost = TaskCost { kind, account, in_order, ..TaskCost::default() };
        self.queue.push(TaskId(id), (priority, depth, 0), since_ms, cost)
    }

    fn push_all(&mut self, tasks: &[(&str, u64)]) {
        for (id, (name, since_ms)) in (0..).zip(tasks) {
            self.push(id, name, (5, 0), *since_ms);
        }
    }

    fn first(&mut self, order: Order) -> Option<(Spot, u128)> {
        let mut accounts = (0..10).map(|urgency| Account { urgency, client: 0 });
        let first = accounts.find_map(|it| self.queue.first(it, (order, &self.durations)));
        first.map(|(spot, task, _)| (spot, task.0))
    }

    fn drain(&mut self, order: Order) -> Vec<u128> {
        let mut tasks = Vec::new();
        while let Some((spot, task)) = self.first(order.for_turn(tasks.len() as u64)) {
            self.queue.remove(spot);
            tasks.push(task);
        }
        assert!(self.queue.is_empty() && self.queue.feasible.is_empty());
        tasks
    }
}

fn order_of(order: Order, tasks: &[(&str, u64)]) -> Vec<u128> {
    let mut field = Field::new();
    field.push_all(tasks);
    field.drain(order)
}

#[test]
fn priority_comes_before_arrival_whatever_the_line() {
    let mut field = Field::new();
    let tasks = [("short", 5), ("long", 5), ("short", 9), ("long", 0), ("short", 5)];
    for (id, (name, priority)) in (1..).zip(tasks) {
        field.push(id, name, (priority, 0), 0);
    }
    let depths = [1, 0, 0, 0, 0, 3, 0, 0, 0, 1];
    assert_eq!((field.queue.depths(), field.queue.oldest_ms()), (depths, Some(0)));
    assert_eq!(field.drain(Order::Accepted), [3, 1, 2, 5, 4]);
    assert_eq!((field.queue.depths(), field.queue.oldest_ms()), ([0; PRIORITIES], None));
}

#[test]
fn tasks_of_tasks_come_first_the_deepest_before_all_whatever_takes_longest() {
    for order in [Order::Accepted, Order::LongestOfBatch, Order::Longest] {
        let mut field = Field::new();
        field.push(1, "long", (5, 0), 0);
        field.push(2, "short", (5, 1), 5);
        field.push(3, "short", (5, 2), 9);
        field.push(4, "short", (9, 0), 9);
        assert_eq!(field.queue.oldest_ms(), Some(0));
        assert_eq!(field.drain(order), [4, 3, 2, 1]);
    }
}

#[test]
fn by_default_a_task_passes_only_those_of_its_batch() {
    let tasks = |ms| [("short", 0), ("short", 0), ("short", 1), ("long", ms)];
    // The first turn takes the oldest task.
    assert_eq!(order_of(Order::LongestOfBatch, &tasks(BATCH_INTERVAL_MS)), [0, 3, 1, 2]);
    assert_eq!(order_of(Order::LongestOfBatch, &tasks(BATCH_INTERVAL_MS + 1)), [0, 1, 3, 2]);
}

#[test]
fn the_calls_of_an_executor_neither_pass_nor_are_passed() {
    for order in [Order::LongestOfBatch, Order::Longest] {
        let tasks = [("short!", 0), ("short!", 0), ("long", 0), ("short", 0), ("long!", 0)];
        assert_eq!(order_of(order, &tasks), [0, 1, 2, 3, 4]);
    }
}

#[test]
fn longest_first_but_every_eighth_is_the_one_that_came_first() {
    let tasks = Vec::from_iter((0..20).map(|id| (if id < 4 { "short" } else { "long" }, 0)));
    let order = order_of(Order::Longest, &tasks);
    assert_eq!(order[..9], [0, 4, 5, 6, 7, 8, 9, 10, 1]);
    assert_eq!(order.len(), 20);
}

#[test]
fn a_task_passes_those_that_came_no_earlier_than_it_takes() {
    let tasks = |ms| [("short", 5_000), ("short", 5_900), ("short", 6_100), ("long", ms)];
    assert_eq!(order_of(Order::Longest, &tasks(6_900)), [0, 3, 1, 2]);
    assert_eq!(order_of(Order::Longest, &tasks(7_100)), [0, 1, 3, 2]);
}

#[test]
fn a_kind_that_turns_out_long_moves_ahead() {
    let mut field = Field::new();
    field.push_all(&[("long", 0), ("long", 0), ("new", 0)]);
    field.learn("new", 60_000);
    assert_eq!(field.drain(Order::Longest), [0, 2, 1], "the first turn is for age");
}

#[test]
fn parked_groups_are_passed_over_and_their_tasks_still_counted() {
    let mut field = Field::new();
    let spots =
        [(1, "short"), (2, "long"), (3, "other")].map(|(id, f)| field.push(id, f, (5, 0), 0));
    field.queue.park(spots[0], Parked::NoPlace);
    field.queue.park(spots[1], Parked::NoOffer);
    let first = |field: &mut Field| field.first(Order::Accepted).map(|(_, task)| task);
    assert_eq!(first(&mut field), Some(3));
    assert_eq!((field.queue.len(), field.queue.ahead(spots[2], 10)), (3, 2));
    assert_eq!(field.queue.oldest(), Some(TaskId(1)));
    field.queue.unpark(false);
    assert_eq!(first(&mut field), Some(1));
    field.queue.remove(spots[0]);
    assert_eq!(first(&mut field), Some(3), "the second waits for another kind of node");
    field.queue.unpark(true);
    assert_eq!(field.drain(Order::Accepted), [2, 3]);
}
