//! Tests what happens to attempts when their node restarts, its lease is checked, or a proposal fails.

use super::*;

#[test]
fn a_node_that_was_started_again_begins_no_attempt_under_an_old_token() {
    let mut bench = Bench::new(1);
    let node = NodeId(1);
    bench.submit(spec(1));
    let old = bench.state().live()[&TaskId(1)].token();
    assert_ne!(old, FencingToken(0));
    bench.effects.clear();
    // The leader reconnects to the node before its new incarnation has joined.
    bench.tell(Event::SessionBroken { node, refused: false });
    bench.hear(node, ToLeader::Inventory { incarnation: 1, held: vec![] });
    let sent =
        |effect: &Effect| matches!(effect, Effect::ToWorker { message: ToWorker::Assign(_), .. });
    assert!(!bench.effects.iter().any(sent), "{:?}", bench.effects);
    let again = Member { incarnation: 1, ..bench.state().members()[&node].clone() };
    bench.tell(Event::JoinAsked { member: again });
    bench.hear(node, ToLeader::Inventory { incarnation: 1, held: vec![] });
    bench.tell(Event::TimerFired);
    let live = &bench.state().live()[&TaskId(1)];
    assert!(live.token() > old && live.attempt == 2, "{live:?}");
    assert!(bench.effects.iter().any(sent));
}

#[test]
fn a_lease_is_looked_at_once_in_a_while_and_still_ends_on_time() {
    let mut bench = Bench::new(3);
    let lease_ms = Config::default().limits.worker_lease.as_millis() as u64;
    let lost = |bench: &Bench| bench.leader().workers().values().filter(|p| p.lost).count();
    bench.hear_nothing(lease_ms - 1);
    bench.hear(NodeId(2), ToLeader::Status(Box::default()));
    bench.tell(Event::TimerFired);
    assert_eq!((lost(&bench), bench.leader().workers().len()), (0, 3));
    bench.cluster.now = bench.cluster.now.after(Duration::from_millis(1));
    bench.tell(Event::TimerFired);
    assert_eq!(bench.leader().workers().len(), 2, "the third was not heard of");
    bench.hear_nothing(lease_ms - 2);
    assert_eq!(bench.leader().workers().len(), 2);
    bench.cluster.now = bench.cluster.now.after(Duration::from_millis(1));
    bench.tell(Event::TimerFired);
    assert_eq!(bench.leader().workers().len(), 1, "nor the second any more");
}

#[test]
fn an_assignment_that_did_not_enter_the_log_is_not_proposed_again_at_once() {
    let (node, task) = (NodeId(1), TaskId(1));
    let mut bench = Bench::new(0);
    bench.submit(spec(1));
    bench.join(node);
    let replaces = bench.state().live()[&task].token();
    let cause = ReleaseCause::HandedBack;
    bench.commit(vec![Command::Release { task, replaces, cause }]);
    let (to, cause) = (node, AssignCause::Placed);
    let failed = Command::Assign { task, to, cause, replaces: FencingToken(0) };
    bench.tell(Event::ProposalEnded { term: 1, commands: vec![failed], is_committed: false });
    bench.submit(spec(2));
    assert_eq!(bench.holder(2), None);
    let due = bench.leader().next_deadline().expect("it leads");
    assert!(due > bench.cluster.now && due <= bench.cluster.now.after(Duration::from_millis(20)));
    bench.pass(20);
    assert_eq!(bench.holder(2), Some(node));
}

/// Reports that `task` ended on node 1. Returns what the leader proposes before anything is committed.
fn proposed_at_the_end(bench: &mut Bench, task: TaskId, then: Option<Event>) -> Vec<Command> {
    let token = bench.state().live()[&task].token();
    let (report, output, took) = (value(), Bytes::new(), Duration::from_millis(1));
    let reports = vec![Ended { task, token, report, output, took, progress: None }];
    let message = ToLeader::Reports(reports);
    bench.cluster.handle(LEADER, Event::FromWorker { node: NodeId(1), message });
    bench.propose(then.unwrap_or(Event::TimerFired))
}

#[test]
fn the_next_task_takes_the_place_of_an_ended_one_in_the_same_entry() {
    let mut bench = Bench::new(1);
    (1..=4).for_each(|id| bench.submit(spec(id)));
    assert_eq!((bench.holder(2), bench.holder(3)), (Some(NodeId(1)), None), "one runs, one waits");
    let commands = proposed_at_the_end(&mut bench, TaskId(1), None);
    let assigned = |command: &Command| match command {
        Command::Assign { task, to, .. } => Some((*task, *to)),
        _ => None,
    };
    let assigned: Vec<_> = commands.iter().filter_map(assigned).collect();
    assert_eq!(assigned, [(TaskId(3), NodeId(1))], "{commands:?}");
    std::assert_matches!(commands[0], Command::Complete { task: TaskId(1), .. });
    bench.commit(commands);
    assert_eq!((bench.holder(3), bench.holder(4)), (Some(NodeId(1)), None));
    assert!(bench.outcome(1).is_some());
}

#[test]
fn a_lost_node_loses_also_what_ended_there_before_the_log_says_so() {
    let mut bench = Bench::new(1);
    bench.submit(spec(1));
    let broken = Event::SessionBroken { node: NodeId(1), refused: true };
    let commands = proposed_at_the_end(&mut bench, TaskId(1), Some(broken));
    // If the first command does not enter the log, the second one queues the task again.
    std::assert_matches!(commands[0], Command::Complete { task: TaskId(1), .. });
    std::assert_matches!(commands[1], Command::Release { task: TaskId(1), .. });
}

#[test]
fn a_failed_proposal_of_an_earlier_term_is_not_repeated() {
    let (node, task) = (NodeId(1), TaskId(1));
    let mut bench = Bench::new(1);
    bench.submit(spec(1));
    let token = bench.state().live()[&task].token();
    let commands =
        bench.propose(Event::FromWorker { node, message: ToLeader::Released(vec![task]) });
    std::assert_matches!(commands[..], [Command::Release { .. }]);
    // The same node leads again, and finds the attempt assigned. So it may run by now.
    bench.elect(NOON_MS);
    bench.tell(Event::ProposalEnded { term: 1, commands, is_committed: false });
    bench.pass(100);
    assert_eq!(bench.state().live()[&task].token(), token);
}
