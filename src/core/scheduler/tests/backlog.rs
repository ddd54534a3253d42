//! Tests that no step does work in proportion to the waiting tasks, and that their order holds across the slices.

use super::*;
use crate::task::{Input, Limit};
use crate::work;

const SLICE: usize = 16;

/// A leader without slots.
fn bench() -> Bench {
    Bench::of_nodes(
        EngineOptions { slice: SLICE, ..options() },
        1,
        &Member { slots: 0, ..Member::default() },
    )
}

fn limited(id: u128) -> TaskSpec {
    TaskSpec {
        limit: Some(Arc::new(Limit { key: "api".into(), concurrent: 1, per_second: 0 })),
        ..spec(id)
    }
}

impl Bench {
    /// Lets the leader work until nothing is due. Returns the most work of one step, `first` included.
    fn longest_step(&mut self, first: impl FnOnce(&mut TestCluster)) -> u64 {
        work::take();
        first(&mut self.cluster);
        let mut most = work::take();
        loop {
            if !self.cluster.commit() {
                if self.cluster.next_deadline(LEADER) > self.cluster.now {
                    return most;
                }
                self.cluster.step(LEADER, Event::TimerFired);
            }
            most = most.max(work::take());
        }
    }

    fn longest_step_after(&mut self, hours: u64) -> u64 {
        self.cluster.now = self.cluster.now.after(Duration::from_millis(hours * HOUR_MS));
        self.longest_step(|cluster| cluster.step(LEADER, Event::TimerFired))
    }

    fn assigned(&self) -> Vec<u128> {
        self.state().assigned().map(|live| live.spec.id.0).collect()
    }
}

/// The longest step of each event that concerns all of `count` tasks.
fn longest_steps(count: u128) -> Vec<(&'static str, u64)> {
    let mut bench = bench();
    for id in 1..=count {
        let timing = with_terms(id, u64::from(id % 3 == 0) * HOUR_MS, 0, 2 * HOUR_MS).timing;
        bench.submit(TaskSpec { timing, ..if id % 2 == 0 { limited(id) } else { spec(id) } });
    }
    let waiting = |bench: &Bench| bench.leader().waiting().iter().sum::<usize>() as u128;
    let pause = |paused| Command::PauseFunction { name: "f".into(), paused };
    let from_other = |message| Event::FromClient { session: SessionId(9), message };

    let mut steps = vec![("election", bench.longest_step(|cluster| cluster.elect(LEADER)))];
    assert_eq!((waiting(&bench), bench.leader().postponed() as u128), (count / 3 * 2, count / 3));
    steps.push(("end of the delays", bench.longest_step_after(1)));
    steps.push(("pause", bench.longest_step(|cluster| cluster.propose(LEADER, pause(true)))));
    assert_eq!((waiting(&bench), bench.leader().paused_tasks("f") as u128), (0, count));
    steps.push(("resumption", bench.longest_step(|cluster| cluster.propose(LEADER, pause(false)))));
    assert_eq!(waiting(&bench), count);
    bench.tell(from_other(FromClient::Follow((1..=count).map(TaskId).collect())));
    steps.push((
        "closed session",
        bench.longest_step(|cluster| cluster.step(LEADER, from_other(FromClient::Closed))),
    ));
    steps.push(("expiry", bench.longest_step_after(1)));
    assert_eq!(u128::from(bench.state().counters().expired), count);
    steps
}

#[test]
fn ten_times_the_backlog_makes_no_step_longer() {
    for ((event, small), (_, large)) in longest_steps(300).into_iter().zip(longest_steps(3_000)) {
        assert!(
            small > 0 && large <= small + small / 4 && large < 100 * SLICE as u64,
            "{event}: {small}, {large}"
        );
    }
}

#[test]
fn an_input_costs_the_same_however_many_others_its_task_has() {
    let work_for = |count: u128| {
        let mut bench = bench();
        (1..=count).for_each(|id| bench.submit(spec(id)));
        let inputs =
            (1..=count).chain([1]).map(|id| Input { position: 1, ..Input::of(TaskId(id)) });
        bench.submit(TaskSpec { inputs: inputs.collect(), ..spec(count + 1) });
        bench.join_as(NodeId(2), Member::default());
        work::take();
        for id in 1..=count {
            assert_eq!(bench.state().blocked(), 1);
            bench.report(id, value());
        }
        assert_eq!((bench.state().blocked(), bench.assigned()), (0, vec![count + 1]));
        work::take() / count as u64
    };
    let (small, large) = (work_for(100), work_for(1_000));
    assert!(large <= small + small / 4, "{small}, {large}");
}

#[test]
fn a_lapse_of_the_lease_keeps_the_queue_and_the_entries_of_that_time() {
    let mut bench = bench();
    (1..=200).for_each(|id| bench.submit(spec(id)));
    bench.tell(Event::LeaseLapsed);
    assert!(bench.said(&Effect::CloseSession { node: LEADER }) && !bench.leader().leads());
    bench.commit(vec![Command::Cancel { task: TaskId(7) }]);
    bench.effects.clear();
    bench.tell(Event::LeadershipGained { term: bench.leader().term() });
    assert!(!bench.leader().scan.is_running());
    assert_eq!(bench.leader().waiting()[5], 199);
    assert!(bench.said(&Effect::OpenSession { member: bench.state().members()[&LEADER].clone() }));
}

#[test]
fn a_new_leader_assigns_before_its_scan_ends_and_keeps_priorities_and_limits() {
    let mut bench = bench();
    let needs = Some(Arc::new(crate::state::needs::Needs { slots: 99, ..Default::default() }));
    (1..=1_000).for_each(|id| bench.submit(TaskSpec { needs: needs.clone(), ..spec(id) }));
    // The ids are not in the order of acceptance.
    bench.submit(limited(5_000));
    bench.submit(limited(4_000));
    bench.submit(TaskSpec { priority: 9, ..spec(9_000) });
    bench.elect(NOON_MS);
    bench.join_as(NodeId(2), Member { slots: 8, ..Member::default() });
    bench.submit(limited(3_000));
    bench.submit(TaskSpec { priority: 4, ..spec(3_001) });
    bench.submit(spec(3_002));
    assert!(bench.leader().scan.is_running());
    assert_eq!(bench.assigned(), [3_002, 9_000]);
    bench.longest_step(|_| {});
    assert_eq!(bench.assigned(), [3_001, 3_002, 5_000, 9_000]);
    bench.report(5_000, value());
    assert_eq!(bench.assigned(), [3_001, 3_002, 4_000, 9_000]);
}

#[test]
fn an_overdue_task_does_not_start_while_others_expire_before_it() {
    let mut bench = bench();
    (1..=200).for_each(|id| bench.submit(with_terms(id, 0, 1_000, 0)));
    let member = Member { id: NodeId(2), slots: 200, ..Member::default() };
    bench.tell(Event::JoinAsked { member });
    bench.cluster.now = bench.cluster.now.after(Duration::from_secs(1));
    bench.hear(NodeId(2), ToLeader::Inventory { incarnation: 0, held: vec![] });
    bench.longest_step(|_| {});
    assert_eq!(bench.state().counters().expired, 200);
}
