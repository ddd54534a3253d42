//! Tests the goals of fair scheduling on whole simulations, and that the invariant finds its planted bugs.

use super::tests::check;
use super::workload::{Knowledge, Sizes, Workload};
use super::*;

fn secs(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

fn tasks(tasks: usize, mean_s: f64) -> Workload {
    Workload { tasks, mean: secs(mean_s), ..Workload::default() }
}

fn cluster((machines, slots): (usize, u32), workloads: &[Workload]) -> SchedulerSpec {
    let (workload, others) = (workloads[0].clone(), workloads[1..].to_vec());
    SchedulerSpec { machines, slots, workload, others, seed: 1, ..SchedulerSpec::default() }
}

/// Clients with tasks from `shortest_s` to 10 s, each with this much work.
fn mixed_clients(count: usize, shortest_s: f64, work_s: f64) -> Vec<Workload> {
    let mean_s = |at: usize| shortest_s * (10.0 / shortest_s).powf(at as f64 / (count - 1) as f64);
    (0..count).map(|at| tasks((work_s / mean_s(at)) as usize, mean_s(at))).collect()
}

fn assert_equal_shares(spec: &SchedulerSpec) {
    let clients = check(spec).figures.clients;
    let shares = Vec::from_iter(clients.iter().map(|it| it.share * clients.len() as f64));
    assert!(shares.iter().all(|share| (0.9..=1.1).contains(share)), "{shares:?}");
}

#[test]
fn clients_get_equal_time_whatever_their_tasks_take() {
    assert_equal_shares(&cluster((1, 1), &mixed_clients(2, 0.05, 150.0)));
    assert_equal_shares(&cluster((2, 4), &mixed_clients(2, 0.05, 150.0)));
    assert_equal_shares(&cluster((2, 4), &mixed_clients(20, 0.1, 150.0)));
}

#[test]
fn shares_hold_again_after_each_failover() {
    let mut spec = cluster((3, 2), &[tasks(2_000, 0.05), tasks(100, 1.0)]);
    spec.elections = vec![secs(3.0), secs(10.0), secs(20.0)];
    assert_equal_shares(&spec);
}

#[test]
fn a_client_that_comes_late_has_saved_up_nothing() {
    let late = Workload { start: secs(30.0), ..tasks(200, 0.5) };
    assert_equal_shares(&cluster((2, 2), &[tasks(600, 0.5), late]));
}

#[test]
fn a_client_with_wide_tasks_gets_as_much_as_one_with_narrow_ones() {
    for machines in [1, 4] {
        let wide = Workload { wide: 1.0, ..tasks(150 * machines, 1.0) };
        assert_equal_shares(&cluster((machines, 4), &[tasks(600 * machines, 1.0), wide]));
    }
}

#[test]
fn a_small_job_runs_as_on_half_of_the_slots() {
    for (other_s, count, own_s) in [(1.0, 100, 0.01), (0.02, 4, 1.0), (0.1, 40, 0.1)] {
        let constant = |workload| Workload { sizes: Sizes::Constant, ..workload };
        let small = Workload { start: secs(2.1), ..tasks(count, own_s) };
        for machines in [(8, 1), (2, 4)] {
            let spec = cluster(machines, &[tasks(2_000, other_s), small.clone()].map(constant));
            let took = check(&spec).figures.clients[1].makespan;
            let on_half = count.div_ceil(4) as f64 * own_s;
            assert!(took <= secs(1.2 * on_half + 2.0 * other_s), "{took:?} beside {other_s} s");
        }
    }
}

#[test]
fn without_shares_a_small_job_waits_for_the_backlog() {
    let small = Workload { start: secs(1.0), ..tasks(1, 0.1) };
    let mut spec = cluster((2, 1), &[tasks(200, 0.1), small]);
    spec.config.fair_shares = false;
    assert!(check(&spec).figures.clients[1].makespan > secs(8.0));
}

#[test]
fn a_stream_of_short_and_long_tasks_waits_as_in_one_queue() {
    let (sizes, knowledge) = (Sizes::Bimodal, Knowledge::Names);
    let stream = Workload { sizes, knowledge, rho: Some(0.9), ..tasks(2_000, 1.0) };
    let Figures { stays, ideal, .. } = check(&cluster((4, 1), &[stream])).figures;
    assert!(stays.mean < ideal.mean.mul_f64(1.05), "{stays:?} {ideal:?}");
}

#[test]
fn wide_tasks_wait_for_two_tasks_at_most_and_leave_few_slots_idle() {
    for machines in [1, 4] {
        let workload = Workload { wide: 0.05, ..tasks(1_500, 1.0) };
        let figures = check(&cluster((machines, 4), std::slice::from_ref(&workload))).figures;
        let all = figures.makespan.unwrap() * 4 * machines as u32;
        assert!(figures.busy >= all.mul_f64(0.9), "{figures:?}");
        assert!(figures.wide_waits.max <= secs(2.0 * 1.5), "{figures:?}");
        // One function has both lengths, so every estimate is wrong. The long tasks take 6.9 s.
        let workload = Workload { sizes: Sizes::Bimodal, ..workload };
        let figures = check(&cluster((machines, 4), &[workload])).figures;
        assert!(figures.wide_waits.max <= secs(2.0 * 6.91), "{figures:?}");
    }
}

#[test]
fn no_task_is_passed_for_long_whatever_the_clients_do_and_whoever_dies() {
    use strum::VariantArray;
    for seed in 0..12 {
        let mut rng = SeededRng::seeded(seed);
        let mut workload = || Workload {
            sizes: Sizes::VARIANTS[rng.below(Sizes::VARIANTS.len())],
            knowledge: Knowledge::VARIANTS[rng.below(Knowledge::VARIANTS.len())],
            wide: [0.0, 0.05, 0.5][rng.below(3)],
            rho: [None, Some(0.6)][rng.below(2)],
            start: secs(rng.below(3) as f64),
            ..tasks(150, [0.01, 0.1, 0.3][rng.below(3)])
        };
        let workloads = [workload(), workload(), workload()];
        let mut spec = SchedulerSpec { seed, ..cluster((1 + seed as usize % 3, 3), &workloads) };
        if seed % 2 == 1 {
            spec.churn = Some(Churn { mtbf: secs(5.0), mttr: secs(0.3) });
            spec.elections = vec![secs(0.5), secs(2.5)];
            spec.config.limits.crash_budget = 1_000;
        }
        check(&spec);
    }
}

#[test]
fn the_invariant_finds_ignored_shares_and_ignored_reservations() {
    let small = Workload { start: secs(1.0), ..tasks(4, 0.1) };
    let wide = Workload { wide: 0.05, ..tasks(400, 0.1) };
    for (bug, workloads) in
        [(Bug::SharesIgnored, vec![tasks(400, 0.1), small]), (Bug::ReservationsIgnored, vec![wide])]
    {
        let spec = cluster((1, 4), &workloads);
        check(&spec);
        let found = run(&SchedulerSpec { bug: Some(bug), ..spec }).unwrap().unfairness;
        assert!(found.is_some_and(|text| text.contains("was passed for")), "{bug:?}");
    }
}
