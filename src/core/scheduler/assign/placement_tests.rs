//! Tests each placement policy on a few nodes.

use super::*;
use crate::MonotonicTime;
use crate::config::Config;
use crate::ids::{FencingToken, TaskId};
use crate::scheduler::assign::durations::Durations;
use crate::scheduler::assign::durations::tests::spec;
use crate::scheduler::assign::pools::Pools;
use crate::scheduler::assign::reach::Reach;
use crate::scheduler::nodes::{TaskCost, Workers};
use crate::state::command::Member;
use crate::state::needs::Needs;
use crate::values::uploads::HEADROOM;
use std::sync::Arc;
use std::time::Duration;

/// Nodes with two slots each, and the leader's data about them.
struct Field {
    config: Config,
    workers: Workers,
    pools: Pools,
    durations: Durations,
    /// Tasks in the leader's queue.
    queued: usize,
}

impl Field {
    /// One node for each count, with that many tasks of the function `f`.
    fn new(placement: Placement, counts: &[usize]) -> Self {
        let mut field = Field {
            config: Config { placement, ..Config::default() },
            workers: Workers::default(),
            pools: Pools::default(),
            durations: Durations::default(),
            queued: 0,
        };
        for (i, assigned_count) in counts.iter().enumerate() {
            let member = Member { id: NodeId(i as u64 + 1), slots: 2, ..Member::default() };
            field.add(member, *assigned_count, "f");
        }
        field
    }

    fn add(&mut self, member: Member, assigned_count: usize, name: &str) {
        let id = member.id;
        let mut worker = WorkerState::new(member, MonotonicTime(0));
        (worker.open, worker.hops) = (true, Some(1));
        for task in 0..assigned_count {
            let (kind, needs) = (self.durations.kind_of(&spec(name, 0)), None);
            let task = TaskId(u128::from(id.0) * 1_000 + task as u128);
            worker.holds.hold(
                MonotonicTime(0),
                task,
                FencingToken(1),
                TaskCost { kind, needs, ..TaskCost::default() },
            );
        }
        self.workers.insert(worker);
    }

    fn change(&mut self, node: u64, change: impl FnOnce(&mut WorkerState)) {
        self.workers.get_mut(&NodeId(node)).map(change).unwrap();
    }

    /// Notes the duration of a task, so that its kind is known.
    fn learn(&mut self, name: &str, took_us: u64) {
        let kind = self.durations.kind_of(&spec(name, 0));
        self.durations.learn(kind, Duration::from_micros(took_us));
    }

    fn choose(&mut self, name: &str, needs: Option<Needs>, rng: &mut SeededRng) -> Option<u64> {
        let reach = Reach::new(&self.config);
        let cap = self.config.limits.node_queue;
        self.pools.tell_apart();
        self.pools.follow(&mut self.workers, &self.durations, &reach, cap);
        let kind = self.durations.kind_of(&spec(name, 0));
        let cost = TaskCost { kind, needs: needs.map(Arc::new), ..TaskCost::default() };
        let (limits, queued) = ((cap, self.config.limits.blobs_bytes / HEADROOM), self.queued);
        let from =
            Candidates::new(&self.workers, &self.pools, &self.durations, &cost, limits, queued);
        let policy = Policy::of(self.config.placement, self.pools.has_unreached());
        (policy.choose)(&from, rng).map(|node| node.0)
    }

    fn check(&mut self, name: &str, expected: Option<u64>) {
        let got = self.choose(name, None, &mut SeededRng::seeded(1));
        assert_eq!(got, expected, "{name:?} {:?}", self.config.placement);
    }

    /// How often each node is chosen.
    fn hits(&mut self, rounds: usize) -> Vec<usize> {
        let mut rng = SeededRng::seeded(7);
        let mut hits = vec![0; self.workers.len() + 1];
        for _ in 0..rounds {
            hits[self.choose("f", None, &mut rng).unwrap() as usize] += 1;
        }
        hits
    }
}

#[test]
fn a_window_takes_the_emptiest_node_and_stops_at_slots_plus_one() {
    let check = |counts: &[usize], expected: Option<u64>| {
        Field::new(Placement::Window, counts).check("f", expected);
    };
    check(&[1, 0, 2], Some(2));
    check(&[2, 2, 1], Some(3));
    check(&[2, 3, 3], Some(1));
    check(&[3, 3, 3], None);
    check(&[], None);
}

#[test]
fn a_window_is_counted_in_time_so_that_short_tasks_stream_and_long_ones_bind_late() {
    let mut field = Field::new(Placement::Window, &[3, 3]);
    field.learn("f", 100);
    field.check("f", Some(1));
    // Two slots with 5 ms of work each, in tasks of 0.1 ms.
    let mut field = Field::new(Placement::Window, &[99, 100]);
    field.learn("f", 100);
    field.check("f", Some(1));
    let mut field = Field::new(Placement::Window, &[100, 100]);
    field.learn("f", 100);
    field.check("unknown", None);
    field.check("f", None);
    // A task that takes a second may be the one that waits. Otherwise shorter tasks would pass it for ever.
    let mut field = Field::new(Placement::Window, &[2]);
    field.learn("long", 1_000_000);
    field.check("long", Some(1));
    let mut field = Field::new(Placement::Window, &[3]);
    field.learn("long", 1_000_000);
    field.check("long", None);
}

#[test]
fn a_place_that_a_short_task_could_take_is_open_to_a_long_or_unknown_one() {
    for (assigned_count, queued) in [(99, 0), (599, 10_000)] {
        let mut field = Field { queued, ..Field::new(Placement::Window, &[assigned_count]) };
        field.learn("f", 100);
        field.learn("long", 1_000_000);
        for name in ["f", "long", "unknown"] {
            field.check(name, Some(1));
        }
    }
}

#[test]
fn a_window_is_wide_only_while_the_queue_is_long() {
    // Two slots, and tasks of 1 ms.
    for (assigned_count, queued, expected) in
        [(10, 38, None), (10, 40, Some(1)), (59, 1_000, Some(1)), (60, 1_000, None)]
    {
        let mut field = Field { queued, ..Field::new(Placement::Window, &[assigned_count]) };
        field.learn("f", 1_000);
        field.check("f", expected);
    }
}

#[test]
fn a_far_node_gets_the_work_of_a_round_trip_in_advance() {
    let mut field = Field::new(Placement::Window, &[100]);
    field.learn("f", 100);
    field.check("f", None);
    field.change(1, |worker| worker.status.round_trip = Duration::from_millis(80));
    field.check("f", Some(1));
    let mut field = Field::new(Placement::Window, &[1_700]);
    field.learn("f", 100);
    field.change(1, |worker| worker.status.round_trip = Duration::from_millis(80));
    field.check("f", None);
}

#[test]
fn a_far_node_gets_work_though_a_near_one_that_is_full_would_do_it_sooner() {
    let mut field = Field::new(Placement::Window, &[100, 400]);
    field.learn("f", 100);
    field.check("f", None);
    field.change(2, |worker| worker.status.round_trip = Duration::from_millis(80));
    field.check("f", Some(2));
}

#[test]
fn a_window_never_exceeds_the_queue_of_a_node() {
    let mut field = Field::new(Placement::Window, &[3]);
    field.config.limits.node_queue = 3;
    field.learn("f", 1);
    field.check("f", None);
}

#[test]
fn among_idle_nodes_the_fastest_is_first() {
    let mut field = Field::new(Placement::Window, &[0, 0, 0]);
    field.learn("f", 1_000);
    for _ in 0..100 {
        field.change(2, |worker| worker.speed.learn(1_000, Duration::from_micros(500)));
    }
    field.check("f", Some(2));
}

#[test]
fn among_idle_nodes_one_with_a_process_ready_is_first_unless_it_is_busier_than_a_start_takes() {
    for placement in [Placement::Window, Placement::Lpt] {
        let mut field = Field::new(placement, &[0, 0, 0]);
        field.learn("f", 1_000);
        field.change(1, |worker| worker.speed.learn(1_000, Duration::from_micros(500)));
        field.change(3, |worker| worker.status.runners = 1);
        field.check("f", Some(3));
        // The only process there is busy, so a node with another idle process comes first.
        field.change(2, |worker| worker.status.runners = 2);
        let kind = field.durations.kind_of(&spec("f", 0));
        let hold = |worker: &mut WorkerState, task| {
            worker.holds.hold(
                MonotonicTime(0),
                TaskId(task),
                FencingToken(1),
                TaskCost { kind, ..TaskCost::default() },
            );
        };
        field.change(3, |worker| hold(worker, 1));
        field.check("f", Some(2));
        field.change(2, |worker| hold(worker, 2));
        field.check("f", Some(2));
        // The long task there takes longer than starting a process elsewhere.
        field.learn("f", 10_000_000);
        field.change(2, |worker| worker.heard = MonotonicTime(1));
        field.check("f", Some(1));
    }
}

#[test]
fn a_straggler_makes_its_node_look_as_busy_as_it_is() {
    let mut field = Field::new(Placement::P2c, &[1, 2]);
    field.learn("f", 1_000);
    let (task, now) = (TaskId(1_000), MonotonicTime(60_000_000));
    let durations = std::mem::take(&mut field.durations);
    field.change(1, |worker| {
        worker.holds.note_running(MonotonicTime(0), &[task], &durations, 1.0);
        worker.holds.note_running(now, &[task], &durations, 1.0);
    });
    field.durations = durations;
    let hits = field.hits(1_000);
    assert!(hits[2] > 700, "it has run for a minute: {hits:?}");
}

#[test]
fn random_is_uniform_over_the_eligible_and_never_picks_the_draining() {
    let mut field = Field::new(Placement::Random, &[5, 0, 0, 0]);
    field.change(3, |worker| worker.status.draining = true);
    let hits = field.hits(3_000);
    assert_eq!(hits[3], 0);
    for node in [1, 2, 4] {
        assert!((850..1150).contains(&hits[node]), "{hits:?}");
    }
}

#[test]
fn of_two_draws_the_one_that_finishes_sooner() {
    let hits = Field::new(Placement::P2c, &[9, 9, 9, 0]).hits(4_000);
    // The idle node is chosen whenever it is drawn: in 7 of 16 cases.
    assert!((1_600..1_900).contains(&hits[4]), "{hits:?}");
    let mut field = Field::new(Placement::P2c, &[2, 2]);
    field.learn("f", 1_000);
    for _ in 0..500 {
        field.change(2, |worker| worker.speed.learn(1_000, Duration::from_micros(250)));
    }
    let hits = field.hits(1_000);
    assert!(hits[2] > 700, "the faster one finishes sooner: {hits:?}");
}

#[test]
fn auto_is_a_window_while_all_are_in_reach_and_pushes_when_one_is_not() {
    let mut field = Field::new(Placement::Auto, &[3, 3]);
    field.check("f", None);
    field.change(2, |worker| worker.hops = None);
    field.check("f", Some(1));
    // A draining node takes no work anyway, so the leader does not push because of it.
    field.change(2, |worker| worker.status.draining = true);
    field.check("f", None);
}

#[test]
fn nobody_out_of_reach_is_given_work() {
    for placement in [Placement::Window, Placement::Random, Placement::P2c, Placement::Lpt] {
        let mut field = Field::new(placement, &[0, 0]);
        field.change(1, |worker| worker.hops = None);
        field.check("f", Some(2));
        field.change(2, |worker| worker.hops = None);
        field.check("f", None);
    }
}

#[test]
fn what_a_task_needs_is_no_preference() {
    let gpus = |gpu: u64| [("gpu".to_owned(), gpu)].into_iter().collect();
    for placement in [Placement::Window, Placement::Random, Placement::P2c, Placement::Lpt] {
        let mut field = Field::new(placement, &[0, 0]);
        for id in [3, 4] {
            let labels = [("zone".to_owned(), if id == 3 { "eu" } else { "us" }.to_owned())];
            let member = Member {
                id: NodeId(id),
                slots: 2,
                labels: labels.into_iter().collect(),
                resources: gpus(1_000),
                ..Member::default()
            };
            field.add(member, 2, "f");
        }
        let eu = || Needs {
            labels: [("zone".to_owned(), "eu".to_owned())].into_iter().collect(),
            ..Needs::default()
        };
        let gpu = || Needs { resources: gpus(1_000), ..Needs::default() };
        let mut rng = SeededRng::seeded(3);
        for _ in 0..20 {
            assert_eq!(field.choose("f", Some(eu()), &mut rng), Some(3));
            let got = field.choose("f", Some(gpu()), &mut rng);
            std::assert_matches!(got, Some(3 | 4));
        }
        let big = Needs { slots: 3, ..Needs::default() };
        assert_eq!(field.choose("f", Some(big), &mut rng), None);
        // Its only GPU is taken, even if the task is still on its way.
        let cost = TaskCost { needs: Some(Arc::new(gpu())), ..TaskCost::default() };
        field.change(3, |worker| worker.holds.expect(TaskId(7), cost));
        for _ in 0..20 {
            assert_eq!(field.choose("f", Some(gpu()), &mut rng), Some(4));
        }
        field.change(3, |worker| worker.holds.stop_expecting(TaskId(7)));
        field.change(4, |worker| worker.open = false);
        assert_eq!(field.choose("f", Some(gpu()), &mut rng), Some(3));
    }
}
