//! Tests that a leader raises a new or a stored log to the oldest level that serves, before it proposes anything else.

use super::*;
use crate::state::levels::OLDEST_LEVEL;

const DEAD: NodeId = NodeId(2);

/// A new leader of a log that was written at level 9. Task 1 is assigned to a voter that never returns.
fn with_stored_log() -> Bench {
    let cluster = TestCluster::new(MonotonicTime(1_000_000), options()).playing_workers();
    let mut bench = Bench { cluster, effects: Vec::new() };
    let admit = |id| Command::Admit(Member { id, level: 9, voter: true, ..Member::default() });
    let submit = Command::Submit { spec: Arc::new(spec(1)), to: Some(DEAD) };
    let commands = vec![admit(LEADER), admit(DEAD), Command::Raise { level: 9 }, submit];
    bench.cluster.state_mut().apply(1, &Batch { at_ms: NOON_MS, commands });
    bench.restart();
    bench.cluster.step(LEADER, Event::VotersChanged { voters: [LEADER, DEAD].into() });
    bench.cluster.elect(LEADER);
    bench
}

fn proposed(bench: &mut Bench) -> Vec<Vec<Command>> {
    bench.cluster.proposals(LEADER).iter().map(|entry| entry.batch.commands.clone()).collect()
}

#[test]
fn a_stored_log_serves_although_one_of_its_voters_is_dead() {
    let mut bench = with_stored_log();
    assert_eq!((bench.state().level(), bench.holder(1)), (9, Some(DEAD)));
    bench.join(LEADER);
    assert_eq!((bench.state().level(), bench.holder(1)), (OLDEST_LEVEL, Some(LEADER)));
    bench.report(1, value());
    std::assert_matches!(bench.outcome(1), Some(Outcome::Value(_)));
}

#[test]
fn nothing_is_proposed_before_the_raise_also_if_its_first_proposal_fails() {
    let mut bench = with_stored_log();
    let removals = [LEADER, DEAD].map(|node| Command::Remove { node });
    let raise =
        Vec::from_iter(removals.into_iter().chain([Command::Raise { level: OLDEST_LEVEL }]));
    bench.cluster.propose(LEADER, Command::Cancel { task: TaskId(1) });
    assert_eq!(proposed(&mut bench), std::slice::from_ref(&raise));
    bench.cluster.fail_proposals(LEADER);
    bench.cluster.flush(LEADER);
    assert_eq!(proposed(&mut bench), [raise]);
    bench.settle();
    assert_eq!(bench.outcome(1), Some(Outcome::Cancelled));
}
