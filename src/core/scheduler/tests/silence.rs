//! Nodes that fall silent, and a leader that is paused itself.

use super::*;

const WORKER: NodeId = NodeId(2);
const LEASE_MS: u64 = 3_000;

/// One worker, on which task 1 has run for `age_ms`. The task has no retries that a loss could spend.
fn running_for(config: Config, age_ms: u64) -> Bench {
    let mut bench = Bench::with(config, 0);
    bench.join(WORKER);
    bench.submit(TaskSpec { retries: 0, ..spec(1) });
    bench.run(WORKER, 1);
    bench.pass(age_ms);
    bench
}

#[test]
fn an_attempt_is_waited_for_as_long_as_it_has_run_between_the_lease_and_the_patience() {
    for (age_ms, patience_ms) in [(500, LEASE_MS), (20_000, 20_000), (HOUR_MS, 300_000)] {
        let mut bench = running_for(Config::default(), age_ms);
        bench.hear_nothing(patience_ms - 2 * TICK_MS);
        assert_eq!(bench.holder(1), Some(WORKER), "after {age_ms} ms of work");
        bench.hear_nothing(4 * TICK_MS);
        assert_eq!(bench.holder(1), None, "after {age_ms} ms of work");
        assert!(!bench.state().members().contains_key(&WORKER));
    }
}

#[test]
fn the_lease_of_a_distant_node_lasts_for_eight_exchanges() {
    let mut bench = running_for(Config::default(), 500);
    bench
        .tell(Event::SessionMeasured { node: WORKER, exchange: std::time::Duration::from_secs(1) });
    bench.hear_nothing(8_000 - 2 * TICK_MS);
    assert_eq!(bench.holder(1), Some(WORKER));
    bench.hear_nothing(4 * TICK_MS);
    assert_eq!(bench.holder(1), None);
}

#[test]
fn an_attempt_is_not_waited_for_beyond_its_timeout() {
    let mut bench = Bench::new(0);
    bench.join(WORKER);
    bench.submit(TaskSpec { timeout_ms: 70_000, ..spec(1) });
    bench.run(WORKER, 1);
    bench.pass(60_000);
    bench.hear_nothing(9_800);
    let (_, why) = bench.why(1);
    assert!(why.contains("n2 has been silent for 9.8 s"), "{why}");
    bench.hear_nothing(400);
    assert_eq!(bench.holder(1), None);
}

#[test]
fn the_last_attempt_before_a_quarantine_gets_all_the_patience() {
    let mut bench = running_for(Config::default(), 500);
    for _ in 1..Config::default().limits.crash_budget {
        bench.hear_nothing(LEASE_MS + 2 * TICK_MS);
        assert_eq!(bench.holder(1), None);
        bench.join(WORKER);
        bench.run(WORKER, 1);
    }
    bench.hear_nothing(299_000);
    assert_eq!(bench.holder(1), Some(WORKER));
    bench.hear_nothing(2_000);
    assert!(bench.outcome(1).is_some(), "it is quarantined");
}

#[test]
fn a_refused_connection_ends_a_long_attempt_at_once() {
    let mut bench = running_for(Config::default(), HOUR_MS);
    bench.tell(Event::SessionBroken { node: WORKER, refused: true });
    assert_eq!(bench.holder(1), None);
}

#[test]
fn a_silent_node_loses_what_it_has_not_begun_and_gets_nothing_new() {
    let mut bench = running_for(Config::default(), HOUR_MS);
    bench.submit(spec(2));
    assert_eq!(bench.holder(2), Some(WORKER));
    bench.hear_nothing(LEASE_MS + 2 * TICK_MS);
    bench.submit(spec(3));
    assert_eq!([1, 2, 3].map(|task| bench.holder(task)), [Some(WORKER), None, None]);
}

#[test]
fn a_node_that_returns_ends_the_attempts_that_were_given_up() {
    let mut bench = running_for(Config::default(), HOUR_MS);
    bench.submit(spec(2));
    let held = bench.held(WORKER);
    bench.hear_nothing(LEASE_MS + 2 * TICK_MS);
    bench.hear(WORKER, ToLeader::Inventory { incarnation: 0, held: held.clone() });
    let message = ToWorker::Abandon(vec![held[1]]);
    assert!(bench.said(&Effect::ToWorker { node: WORKER, message }), "{:?}", bench.effects);
    assert_eq!(bench.held(WORKER)[0], held[0], "the long attempt goes on");
}

#[test]
fn a_leader_does_not_charge_its_own_pause() {
    let mut bench = running_for(Config::default(), 500);
    bench.skip(HOUR_MS);
    bench.hear_nothing(LEASE_MS / 2);
    assert_eq!(bench.holder(1), Some(WORKER));
    assert!(bench.state().members().contains_key(&WORKER));
}
