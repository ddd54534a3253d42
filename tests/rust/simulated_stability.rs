//! Asserts the leader after a fault, and the number of terms that pass. Tests of faults on real processes cannot,
//! because a busy machine may cause an election at any time.

use crate::simulated_faults::{check, check_script, cut, reigns_after, spec};
use crate::simulation::{at, named, secs};
use hustings_core::config::Config;
use hustings_core::record::RecordKind;
use hustings_node::net::faults::LinkFault;
use hustings_sim::loads::Loads;
use hustings_sim::script::{Action, Step};
use hustings_sim::{Run, Spec, simulate};

/// The leaders from the first fault on, each with the terms that its election used.
fn changes(run: &Run) -> Vec<(&str, u64)> {
    reigns_after(run, 5.0).iter().map(|reign| (&*reign.name, reign.terms)).collect()
}

fn count(run: &Run, node: &str, kind: RecordKind) -> usize {
    run.rows.iter().filter(|row| &*row.name == node && row.record.kind == kind).count()
}

/// Checks the changes of leader in a run that `n1` leads at first.
fn check_changes(fault: &str, make: impl Fn() -> Spec, expected: &[(&str, u64)]) {
    check(fault, make, |run| {
        assert_eq!((&*run.reigns[0].name, &changes(run)[..]), ("n1", expected), "{fault}");
        format!("{expected:?}")
    });
}

/// Cuts the links between the pairs of five nodes that `is_cut` chooses, for ten seconds.
fn cut_pairs(is_cut: impl Fn(usize, usize) -> bool) -> Vec<Step> {
    let pairs = (1..=5).flat_map(|a| (1..=5).map(move |b| (a, b)));
    let cuts = pairs.filter(|(a, b)| a != b && is_cut(*a, *b));
    cuts.map(|(a, b)| at(5.0, cut(named(a), named(b)))).chain([at(15.0, Action::Heal)]).collect()
}

#[test]
fn a_follower_that_alone_suspects_the_leader_causes_no_election() {
    let cut_off = vec![at(5.0, cut(named(1), named(2))), at(5.0, cut(named(2), named(1)))];
    let fast_clock = vec![at(5.0, Action::ClockRate(named(2), 40.0))];
    for (fault, mut script) in [("cut off", cut_off), ("fast clock", fast_clock)] {
        script.push(at(10.0, Action::Heal));
        // The fast clock makes the gap between these heartbeats longer than a follower ever tolerates.
        let mut config = Config::profile("ci").unwrap();
        config.election.heartbeat = secs(0.5);
        (config.election.suspicion_min, config.election.suspicion_max) = (secs(1.9), secs(1.9));
        let make = || Spec { config: config.clone(), writes: 1.0, ..spec(3, 12.0, script.clone()) };
        check(fault, make, |run| {
            let lost = count(run, "n2", RecordKind::PollLost);
            assert!(lost > 0 && run.reigns.len() == 1, "{fault}: {lost} polls, {:#?}", run.reigns);
            format!("{lost} polls lost")
        });
    }
}

#[test]
fn in_a_chain_a_voter_with_a_majority_around_it_leads() {
    let script = cut_pairs(|a, b| a.abs_diff(b) > 1);
    check_script("chain", 5, 18.0, &script, |run| {
        let found = changes(run);
        std::assert_matches!(found[..], [.., ("n2" | "n3" | "n4", _)]);
        assert!(found.len() <= 2 && reigns_after(run, 8.0).is_empty(), "{:#?}", run.reigns);
        format!("{found:?}")
    });
}

#[test]
fn the_only_voter_that_reaches_all_others_takes_over() {
    // It has the worst score and hears the old leader, which must notice by itself that it has lost its quorum.
    let script = cut_pairs(|a, b| a != 5 && b != 5);
    check_changes("hub", || spec(5, 18.0, script.clone()), &[("n5", 1)]);
}

#[test]
fn frequent_reads_do_not_keep_a_leader_without_a_quorum_in_place() {
    let script = cut_pairs(|a, b| a != 5 && b != 5);
    let run = simulate(Spec { reads: 200.0, heal: false, ..spec(5, 7.0, script) }).unwrap();
    assert_eq!(changes(&run), [("n5", 1)]);
}

#[test]
fn a_voter_that_returns_causes_no_election() {
    let isolated = at(5.5, Action::Isolate(named(3)));
    let restarted = [at(5.0, Action::Kill(named(3))), at(6.0, Action::Restart(named(3)))];
    let script = [&restarted[..], &[isolated, at(9.0, Action::Heal)]].concat();
    check_changes("restarted behind a partition", || spec(3, 12.0, script.clone()), &[]);
    let script = vec![
        at(5.0, Action::Freeze(named(1))),
        at(5.0, Action::Isolate(named(1))),
        at(7.0, Action::Resume(named(1))),
        at(9.0, Action::Heal),
    ];
    check_changes("resumed behind a partition", || spec(3, 12.0, script.clone()), &[("n2", 1)]);
}

#[test]
fn a_voter_that_hears_nothing_loses_and_regains_its_seat_without_an_election() {
    let deaf = (1..=4).map(|n| at(5.0, cut(named(n), named(5))));
    let seats = [at(6.0, Action::Unseat(named(5))), at(9.0, Action::Seat(named(5)))];
    // A real voter repeats its request for a seat; a simulated one does not.
    let healed = [at(12.0, Action::Heal), at(15.0, Action::Seat(named(5)))];
    let script: Vec<Step> = deaf.chain(seats).chain(healed).collect();
    check_changes("deaf voter", || spec(5, 18.0, script.clone()), &[]);
}

#[test]
fn a_slow_leader_stays() {
    for delay in [0.1, 0.5] {
        let fault =
            LinkFault { delay: secs(delay), jitter: secs(delay / 5.0), ..LinkFault::default() };
        let script = vec![at(5.0, Action::Link(None, None, fault)), at(25.0, Action::Heal)];
        let mut config = Config::profile("ci").unwrap();
        let election = &mut config.election;
        (election.heartbeat, election.lease) = (secs(1.2), secs(5.0));
        (election.suspicion_min, election.suspicion_max) = (secs(2.5), secs(6.0));
        let make = || Spec { config: config.clone(), ..spec(3, 30.0, script.clone()) };
        check_changes(&format!("delay of {delay} s"), make, &[]);
    }
    let slow = |n| at(5.0, Action::SlowDisk(named(n), secs(0.25)));
    let config = Config::profile("ci").unwrap();
    let script: Vec<Step> = (1..=3).map(slow).collect();
    let make = || Spec { config: config.clone(), storage: true, ..spec(3, 15.0, script.clone()) };
    check_changes("slow disks", make, &[]);
}

#[test]
fn ranks_that_change_all_the_time_cause_no_handover() {
    let mut config = Config::default();
    config.election.score_tau = secs(1.0);
    let loads = || (0..3).map(|n| Loads::noise(0.8, 0.2, n).unwrap()).collect();
    let make = || Spec { config: config.clone(), loads: loads(), ..spec(3, 60.0, vec![]) };
    check("noise", make, |run| {
        let scored = run.rows.iter().map(|row| &row.record);
        let best = scored.filter(|it| it.kind == RecordKind::Scored && it.rank == 0);
        let mut best: Vec<_> = best.map(|record| record.subject).collect();
        best.dedup();
        assert!(best.len() > 3, "the noise was too weak to prove anything");
        assert_eq!(run.reigns.len(), 1, "{:#?}", run.reigns);
        format!("the best voter changed {} times", best.len() - 1)
    });
}

#[test]
fn a_handover_goes_to_the_best_voter_that_can_take_over() {
    let to_best = vec![at(5.0, Action::Handover(None))];
    check_changes("handover", || spec(5, 8.0, to_best.clone()), &[("n2", 1)]);
    for fault in [Action::Freeze(named(2)), Action::Kill(named(2))] {
        let handover = at(5.0, Action::Handover(Some(named(2))));
        let script = vec![at(5.0, fault.clone()), handover, at(7.0, Action::Resume(named(2)))];
        check_changes(&format!("{fault:?}"), || spec(5, 10.0, script.clone()), &[("n3", 1)]);
    }
}

#[test]
fn a_leader_that_finds_no_other_leads_again_in_a_newer_term() {
    let in_vain = |seconds, n| {
        let (freeze, handover) = (Action::Freeze(named(n)), Action::Handover(Some(named(n))));
        [at(seconds, freeze), at(seconds, handover), at(seconds + 1.0, Action::Resume(named(n)))]
    };
    // After the first handover, `n1` knows `n2` as a voter that failed to take over.
    let back = [at(7.0, Action::Handover(Some(named(1))))];
    let script = [&in_vain(5.0, 2)[..], &back, &in_vain(9.0, 3)].concat();
    let expected = [("n3", 1), ("n1", 1), ("n1", 2)];
    check_changes("nobody takes over", || spec(3, 12.0, script.clone()), &expected);
}
