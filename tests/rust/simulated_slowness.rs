//! Simulates voters with slow links, disks and processors. They must elect and commit (G30), and be quick again once
//! the slowness has ended.

use crate::simulation::{at, named, secs, sound};
use hustings_node::net::faults::LinkFault;
use hustings_sim::bugs::Bug;
use hustings_sim::script::{Action, Step, Who};
use hustings_sim::slowness::{EXCHANGES, Slowness};
use hustings_sim::world::NetworkModel;
use hustings_sim::{Run, Spec, simulate};
use std::time::Duration;

/// The times of the sweep, in ms.
const TIMES: [u64; 6] = [1, 30, 150, 500, 1_500, 5_000];
const NONE: [u64; 3] = [0; 3];

/// Three voters with these times in ms, whose leader is killed once they had the time to elect it. A link takes the
/// round trip of its slower end.
fn slow(trips: [u64; 3], syncs: [u64; 3], pauses: [u64; 3], seed: u64) -> Spec {
    let ms = Duration::from_millis;
    let mut ways = NetworkModel::default();
    for (a, b) in [(0, 1), (0, 2), (1, 2)] {
        let way = ms(trips[a].max(trips[b]).max(1)) / 2;
        ways.between.insert((format!("n{}", a + 1), format!("n{}", b + 1)), (way * 4 / 5, way));
    }
    let slowness = Slowness {
        syncs: syncs.map(ms).into(),
        pauses: pauses.map(ms).into(),
        is_proxied: !seed.is_multiple_of(4),
    };
    let exchange = slowness.slowest_exchange(&ways);
    let limit = exchange * EXCHANGES;
    Spec {
        nodes: 3,
        seed,
        ways,
        storage: syncs != NONE,
        slowness: Some(slowness),
        writes: (2.0 / exchange.as_secs_f64()).max(2.0),
        script: vec![Step { at: limit, action: Action::Kill(Who::Leader) }],
        duration: limit * 2 + exchange * 4,
        heal: false,
        stop_at_violation: true,
        ..Spec::default()
    }
}

/// Each time for all voters, for one, for two, and with another one for each. `SLOW_SEEDS` repeats that.
fn sweep(spec: impl Fn([u64; 3], u64) -> Spec) {
    let seeds: u64 = std::env::var("SLOW_SEEDS").map_or(1, |text| text.parse().unwrap());
    let mut problems = Vec::new();
    for (round, (step, t)) in
        (0..seeds).flat_map(|round| (0..).zip(TIMES).map(move |it| (round, it)))
    {
        for (kind, mut times) in (0..).zip([[t, t, t], [t, 1, 1], [t, t, 1], [t, t / 3, t / 10]]) {
            let seed = round * 101 + step * 5 + kind;
            times.rotate_right(seed as usize % 3);
            let run = simulate(spec(times, seed)).unwrap();
            if !run.violations.is_empty() || run.reigns.len() < 2 {
                problems.push(format!(
                    "{times:?}, seed {seed}: {} leaders, {:?}",
                    run.reigns.len(),
                    run.violations.first()
                ));
            }
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}

/// The longest time between two commits, of which the second is after `from`.
fn longest_gap(run: &Run, from: Duration) -> Duration {
    let gaps = run.acknowledged.windows(2).filter(|two| two[1].0 > from);
    gaps.map(|two| two[1].0 - two[0].0).max().unwrap_or(Duration::MAX)
}

#[test]
fn voters_with_slow_links_elect_and_commit() {
    sweep(|times, seed| slow(times, NONE, NONE, seed));
}

#[test]
fn voters_with_slow_disks_elect_and_commit() {
    sweep(|times, seed| slow(NONE, times, NONE, seed));
}

#[test]
fn disks_that_are_always_slower_than_their_timeout_do_not_count_as_hung() {
    let run = simulate(slow(NONE, [8_000; 3], NONE, 1)).unwrap();
    assert!(run.violations.is_empty() && run.reigns.len() >= 2, "{:?}", run.violations);
}

#[test]
fn throttled_voters_elect_and_commit() {
    sweep(|times, seed| slow(NONE, NONE, times, seed));
}

#[test]
fn voters_that_are_slow_in_every_way_elect_and_commit() {
    sweep(|[a, b, c], seed| slow([a, b, c], [b, c, a], [c, a, b], seed));
}

#[test]
fn limits_that_follow_the_time_to_connect_are_found() {
    for trips in [[150; 3], [1_500; 3]] {
        let run = simulate(Spec { bug: Some(Bug::ConnectsMeasured), ..slow(trips, NONE, NONE, 1) })
            .unwrap();
        assert!(
            run.violations.iter().any(|it| it.promise == "G30"),
            "{trips:?}: {:?}",
            run.violations
        );
    }
}

/// The first claim of a leader may be too short, since little is measured by then.
#[test]
fn a_script_on_slow_machines_gets_and_keeps_its_leadership() {
    for (trips, syncs, pauses) in
        [([1_500; 3], NONE, NONE), (NONE, [1_500; 3], NONE), (NONE, NONE, [500; 3])]
    {
        let run = sound(Spec { leaderships: true, ..slow(trips, syncs, pauses, 1) }, "slow");
        let (held, leaders) = (run.leaderships, run.reigns.len() as u64);
        assert!(
            (2..=leaders * 2).contains(&held),
            "{trips:?} {syncs:?} {pauses:?}: {held} of {leaders}"
        );
    }
}

#[test]
fn neither_a_partition_nor_a_pause_nor_past_slowness_delays_the_next_failover() {
    let late = LinkFault { delay: secs(1.0), ..LinkFault::default() };
    let failover = |fault: Option<(Action, Action)>, after: f64| {
        let steps = fault.into_iter().flat_map(|(begin, end)| [(2.0, begin), (20.0, end)]);
        let steps = steps.chain([(20.0 + after, Action::Freeze(Who::Leader))]);
        let script = steps.map(|(seconds, action)| at(seconds, action)).collect();
        let spec = Spec {
            nodes: 3,
            script,
            writes: 100.0,
            duration: secs(23.0 + after),
            heal: false,
            ..Spec::default()
        };
        longest_gap(&simulate(spec).unwrap(), secs(20.0 + after))
    };
    let usual = failover(None, 2.0);
    for (fault, after) in [
        ((Action::Isolate(named(2)), Action::Heal), 2.0),
        ((Action::Freeze(named(2)), Action::Resume(named(2))), 2.0),
        ((Action::Link(None, None, late), Action::Heal), 90.0),
    ] {
        let took = failover(Some(fault.clone()), after);
        assert!(took <= usual + secs(0.03), "{fault:?}: {took:?} instead of {usual:?}");
    }
}
