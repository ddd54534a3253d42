//! Simulates clusters with faults. All promises must hold, a seed must give the same run again, and planted bugs must
//! be detected.

use hustings_core::config::Config;
use hustings_node::net::faults::LinkFault;
use hustings_sim::bugs::{BUGS, Bug};
use hustings_sim::chronicle::Cause;
use hustings_sim::failures::{FailureKind, Failures};
use hustings_sim::loads::Loads;
use hustings_sim::script::{Action, Step, Who};
use hustings_sim::world::NetworkModel;
use hustings_sim::{Run, Spec, simulate};
use std::collections::BTreeMap;
use std::time::Duration;
use strum::VariantArray;

pub fn secs(n: f64) -> Duration {
    Duration::from_secs_f64(n)
}

pub fn named(n: usize) -> Who {
    Who::Named(format!("n{n}").into())
}

pub fn at(seconds: f64, action: Action) -> Step {
    Step { at: secs(seconds), action }
}

/// Runs the simulation, which must keep all promises.
#[track_caller]
pub fn sound(spec: Spec, what: &str) -> Run {
    let run = simulate(spec).unwrap();
    assert!(run.violations.is_empty(), "{what}: {:#?}", run.violations);
    run
}

/// Requires that one of the first `seeds` hunts for a bug breaks `promise`, or any promise if that is `None`.
pub fn assert_seen(bug: Bug, seeds: u64, hunt: impl Fn(Bug, u64) -> Spec, promise: Option<&str>) {
    let found = (0..seeds).find_map(|seed| {
        let spec = Spec { bug: Some(bug), stop_at_violation: true, ..hunt(bug, seed) };
        let mut violations = simulate(spec).unwrap().violations.into_iter();
        Some((seed, violations.find(|it| promise.is_none_or(|name| name == it.promise))?))
    });
    let (seed, violation) = found.unwrap_or_else(|| panic!("{bug:?} was not seen"));
    eprintln!("{bug:?}: {} with seed {seed}: {}", violation.promise, violation.problem);
}

/// Requires that the hunts find nothing without their bugs. Many are the same then, and run only once.
pub fn assert_nothing_seen(bugs: &[Bug], seeds: u64, hunt: impl Fn(Bug, u64) -> Spec) {
    for seed in 0..seeds {
        let specs = bugs.iter().map(|bug| Spec { stop_at_violation: true, ..hunt(*bug, seed) });
        for (text, spec) in BTreeMap::from_iter(specs.map(|spec| (format!("{spec:?}"), spec))) {
            sound(spec, &text);
        }
    }
}

/// All kinds of failures, at a high rate.
pub fn chaos(nodes: usize, seed: u64, seconds: f64) -> Spec {
    let failures = Failures {
        mtbf: secs(8.0),
        mttr: secs(1.5),
        kinds: FailureKind::VARIANTS.iter().copied().filter(|kind| !kind.needs_disk()).collect(),
        // Without disks, data that a majority loses at the same time is really lost.
        spare_majority: seed.is_multiple_of(2) || seed.is_multiple_of(3),
        seed,
    };
    Spec {
        nodes,
        seed,
        duration: secs(seconds),
        loads: (0..nodes as u64).map(|n| Loads::noise(0.6, 0.2, seed ^ n).unwrap()).collect(),
        reads: 10.0,
        failures: Some(failures),
        disk: !seed.is_multiple_of(3),
        ..Spec::default()
    }
}

fn check(spec: Spec, what: &str) -> Run {
    let run = sound(spec, what);
    assert!(run.facts > 0 && run.writes.1 > 0, "{what}: nothing was seen");
    assert!(run.healed.is_some(), "{what}: not healed");
    run
}

#[test]
fn a_calm_cluster_elects_once_and_serves() {
    let run = check(Spec { duration: secs(30.0), ..Spec::default() }, "calm");
    assert_eq!(run.reigns.len(), 1, "{:?}", run.reigns);
    assert_eq!(run.reigns[0].cause, Cause::Founding);
    assert!(run.writes.1 + 2 >= run.writes.0, "{:?}", run.writes);
}

#[test]
fn the_best_survivor_takes_over_within_milliseconds() {
    let steps = (1..=10u32).flat_map(|n| {
        let round = f64::from(n) * 10.0;
        let restarts = (1..=5).map(move |node| at(round + 3.0, Action::Restart(named(node))));
        [at(round + 0.0137 * f64::from(n), Action::Kill(Who::Leader))].into_iter().chain(restarts)
    });
    let loads = (0..5).map(|n| Loads::noise(0.2 + 0.15 * f64::from(n), 0.0, 1).unwrap()).collect();
    let spec = Spec { duration: secs(120.0), script: steps.collect(), loads, ..Spec::default() };
    let run = check(spec, "kills");
    let failovers: Vec<_> = run.reigns.iter().filter(|r| r.cause == Cause::Failover).collect();
    assert_eq!(failovers.len(), 10, "{:#?}", run.reigns);
    for reign in failovers {
        assert_eq!(reign.best, Some(reign.leader), "{reign:?}");
        assert_eq!(reign.terms, 1, "{reign:?}");
    }
}

/// Voters with this round-trip time and up to 10 % jitter. One message in a hundred is lost.
fn far_apart(profile: &str, rtt_ms: f64, nodes: usize) -> Spec {
    let way = (secs(rtt_ms / 2e3), secs(rtt_ms * 1.1 / 2e3));
    Spec {
        nodes,
        duration: secs(15.0),
        config: Config::profile(profile).unwrap(),
        ways: NetworkModel { usual: way, loss: 0.01, ..NetworkModel::default() },
        ..Spec::default()
    }
}

#[test]
fn one_leader_at_any_distance_in_any_profile() {
    for (profile, rtt_ms, nodes) in
        [("lan", 26.0, 3), ("lan", 80.0, 5), ("lan", 300.0, 3), ("wan", 1.0, 3), ("wan", 300.0, 5)]
    {
        let what = format!("{profile}, {nodes} voters at {rtt_ms} ms");
        let run = check(far_apart(profile, rtt_ms, nodes), &what);
        assert_eq!(run.reigns.len(), 1, "{what}: {:?}", run.reigns);
    }
}

#[test]
fn a_dead_leader_is_replaced_within_a_few_round_trips() {
    for (rtt_ms, most) in [(80.0, 6.0), (300.0, 6.0)] {
        let mut spec = far_apart("lan", rtt_ms, 5);
        spec.ways.loss = 0.0;
        spec.script = vec![Step { at: secs(10.0137), action: Action::Kill(Who::Leader) }];
        let run = check(spec, &format!("{rtt_ms} ms"));
        let [_, next] = run.reigns.as_slice() else { panic!("{:?}", run.reigns) };
        let took = next.accepted.unwrap() - next.lost.unwrap();
        assert!(took < secs(rtt_ms * most / 1e3), "{took:?} at {rtt_ms} ms");
    }
}

#[test]
fn promises_hold_whatever_fails() {
    for seed in 0..12 {
        let nodes = [3, 5, 7][seed as usize % 3];
        let run = check(chaos(nodes, seed, 60.0), &format!("seed {seed}"));
        eprintln!("seed {seed} n={nodes}: {} reigns, {} messages", run.reigns.len(), run.messages);
    }
}

#[test]
fn a_seed_replays_to_the_last_message() {
    let told = |seed| {
        let run = simulate(chaos(5, seed, 30.0)).unwrap();
        (run.trace, run.messages, run.rows, run.writes)
    };
    for seed in [3, 4] {
        assert_eq!(told(seed), told(seed), "seed {seed}");
    }
    assert_ne!(told(3).0, told(4).0);
}

/// A simulation in which the bug can show: with ranked or plain elections, and slow or quick repairs.
fn hunt(bug: Bug, seed: u64) -> Spec {
    let nodes = 3 + 2 * (seed as usize % 2);
    // With disks, restarted nodes keep their data, unless the bug prevents it.
    let mut spec = Spec { disk: true, ..chaos(nodes, seed, 60.0) };
    if seed % 4 >= 2 {
        spec.config = Config::profile("raft").unwrap();
    }
    if let Some(failures) = spec.failures.as_mut().filter(|_| seed % 8 >= 4) {
        (failures.mtbf, failures.mttr) = (secs(1.0), secs(0.05));
        failures.kinds = vec![FailureKind::Kill, FailureKind::Partition];
        failures.spare_majority = false;
    }
    if bug == Bug::PollIgnored {
        // One voter does not hear the leader but hears all others, which do hear the leader. Plain Raft has no poll, so
        // such a voter would campaign there.
        (spec.failures, spec.config) = (None, Config::default());
        let fault = LinkFault { cut: true, ..LinkFault::default() };
        let deaf = Action::Link(Some(Who::Leader), Some(named(2)), fault);
        spec.script = vec![Step { at: secs(20.0), action: deaf }];
    }
    if bug == Bug::HigherTermIgnored {
        spec.config = Config::profile("raft").unwrap();
    }
    if bug == Bug::AddressNotLearned {
        // The first voter gets a new address; the others swap theirs with it.
        let voters = || (1..=nodes).map(named);
        let actions = voters().map(Action::Move).chain(voters().map(Action::Restart));
        spec.script = actions.map(|action| Step { at: secs(20.0), action }).collect();
        spec.failures = None;
    }
    if bug == Bug::IdReusedAfterLoss {
        // A majority never loses its data here, and lost seats are filled in time.
        spec.failures = chaos(nodes, seed, 60.0).failures;
        spec.disk = false;
        spec.failures.iter_mut().for_each(|failures| failures.spare_majority = true);
    }
    spec
}

#[test]
fn every_planted_bug_is_seen() {
    BUGS.iter().for_each(|bug| assert_seen(*bug, 400, hunt, None));
}

#[test]
fn without_a_bug_the_same_hunts_find_nothing() {
    assert_nothing_seen(BUGS, 6, hunt);
}

#[test]
fn impossible_simulations_are_refused_by_name() {
    let refused = |spec| simulate(spec).unwrap_err().to_string();
    assert!(refused(Spec { nodes: 0, ..Spec::default() }).starts_with("nodes: 0"));
    assert!(refused(Spec { nodes: 10, ..Spec::default() }).starts_with("nodes: 10"));
    assert!(refused(Spec { writes: f64::NAN, ..Spec::default() }).starts_with("writes_per_s: NaN"));
    assert!(refused(Spec { duration: Duration::ZERO, ..Spec::default() }).starts_with("seconds"));
    let mut config = Config::default();
    config.election.lease = Duration::from_millis(1);
    assert!(refused(Spec { config, ..Spec::default() }).contains("lease"));
}
