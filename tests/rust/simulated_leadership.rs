//! Scripts on simulated voters ask for the leadership: it never overlaps, and passes on when it should.

use crate::simulation::{assert_seen, at, chaos, named, secs, sound};
use hustings_core::config::Config;
use hustings_sim::bugs::{Bug, LEADERSHIP_BUGS};
use hustings_sim::failures::FailureKind;
use hustings_sim::script::{Action, Who};
use hustings_sim::work::Work;
use hustings_sim::{Spec, simulate};

/// Every fault without disks. Every other clock is fast and the rest are slow, by as much as the promise allows.
fn hunt(seed: u64) -> Spec {
    let nodes = [3, 5, 3, 1][seed as usize % 4];
    let mut spec = Spec { leaderships: true, writes: 2.0, reads: 0.0, ..chaos(nodes, seed, 25.0) };
    if let Some(failures) = &mut spec.failures {
        failures.kinds.retain(|kind| *kind != FailureKind::Clock);
        failures.mtbf = secs(4.0);
    }
    let drift = |n| at(0.5, Action::ClockRate(named(n), [0.9, 1.1][(n + seed as usize) % 2]));
    spec.script = (1..=nodes).map(drift).collect();
    if seed % 5 == 4 {
        spec.config = Config::profile("raft").unwrap();
    }
    spec
}

#[test]
fn leaderships_never_overlap_whatever_fails() {
    let leaderships: u64 =
        (0..16).map(|seed| sound(hunt(seed), &format!("seed {seed}")).leaderships).sum();
    assert!(leaderships > 50, "only {leaderships} leaderships were checked");
}

#[test]
fn every_bug_planted_in_leaderships_is_seen() {
    for bug in LEADERSHIP_BUGS {
        assert_seen(*bug, 40, |_, seed| hunt(seed), Some("G22"));
    }
}

#[test]
fn a_planned_change_waits_for_the_step_of_a_job() {
    let run = |bug| {
        let handover = |n| at(2.0 * f64::from(n), Action::Handover(None));
        let (script, duration, job_step) = ((1..=3).map(handover).collect(), secs(8.0), secs(1.5));
        simulate(Spec { script, duration, job_step, leaderships: true, bug, ..Spec::default() })
            .unwrap()
    };
    let plain = run(None);
    assert_eq!((plain.violations.len(), plain.leaderships), (0, 4), "{:#?}", plain.violations);
    assert!(run(Some(Bug::CallbacksIgnored)).violations.iter().any(|it| it.promise == "G22"));
}

/// The number of leaderships, if `action` comes after 3 s and the run ends `later` seconds after it.
fn leaderships(action: Action, later: f64) -> u64 {
    let script = vec![at(3.0, action)];
    let (duration, work) = (secs(3.0 + later), Some(Work::default()));
    let spec = Spec { duration, script, work, leaderships: true, heal: false, ..Spec::default() };
    let run = sound(spec, "a change of leader");
    assert_eq!(run.reigns.len(), 2, "Raft waits for no lease");
    run.leaderships
}

#[test]
fn a_successor_waits_out_the_lease_of_a_dead_leader_and_not_a_released_one() {
    assert_eq!(leaderships(Action::Kill(Who::Leader), 0.97), 1);
    assert_eq!(leaderships(Action::Kill(Who::Leader), 1.07), 2);
    assert_eq!(leaderships(Action::Handover(None), 0.1), 2);
}
