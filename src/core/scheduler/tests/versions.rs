//! Tests that a call waits for a node whose code takes it, and which versions a signal records.

use super::*;
use crate::registry::{Project, Registry};
use crate::task::Parent;

const OLD: u64 = 11;
const NEW: u64 = 22;

impl Bench {
    fn with_versions(versions: &[u64]) -> Self {
        let mut bench = Bench::of_nodes(options(), versions.len() as u64, &Member::default());
        (1..).zip(versions).for_each(|(node, version)| bench.deploy(node, *version));
        bench
    }

    fn deploy(&mut self, node: u64, code_version: u64) {
        let name = &spec(1).function.name;
        let signatures = [(name.clone(), format!("(v{code_version})"))].into();
        let registry = Registry::new([(name.clone(), FunctionHash(1))].into(), true);
        let registry = registry.with_project(Project { code_version, signatures });
        self.hear(NodeId(node), ToLeader::Registry(Arc::new(registry)));
    }

    /// Submits task 1, which an old node refuses while the new node 3 is full.
    fn with_refused_call() -> Self {
        let mut bench = Bench::with_versions(&[OLD, OLD, NEW]);
        let draining =
            |draining| ToLeader::Status(NodeStatus { draining, ..Default::default() }.into());
        bench.hear(NodeId(3), draining(true));
        bench.submit(TaskSpec { retries: 0, ..spec(1) });
        bench.report(1, refusal());
        bench
    }
}

fn refusal() -> Report {
    let (type_name, message) = ("builtins.TypeError".into(), "no express".into());
    Report::Failure(Failure { type_name, message, is_refusal: true, ..Failure::default() })
}

#[test]
fn a_refused_call_waits_for_other_code_without_cost_and_holds_up_no_other() {
    let mut bench = Bench::with_refused_call();
    bench.pass(60_000);
    assert_eq!((bench.holder(1), bench.state().live()[&TaskId(1)].mishaps()), (None, (0, 0)));
    let (_, sentence) = bench.why(1);
    assert!(sentence.contains("does not take its arguments (TypeError: no express)"), "{sentence}");
    bench.submit(spec(2));
    assert!(bench.holder(2).is_some());
    bench.hear(NodeId(3), ToLeader::Status(Box::default()));
    assert_eq!(bench.holder(1), Some(NodeId(3)));
    let live = &bench.state().live()[&TaskId(1)];
    assert_eq!(live.run_number(live.attempt), 1);
}

#[test]
fn a_call_fails_once_each_version_has_refused_it() {
    for (versions, tries) in [(&[OLD, OLD][..], 1), (&[OLD, OLD, NEW, NEW], 2), (&[1, 2, 3], 3)] {
        let mut bench = Bench::with_versions(versions);
        bench.submit(TaskSpec { retries: 0, ..spec(1) });
        let mut asked = BTreeSet::new();
        for _ in 0..tries {
            assert!(asked.insert(versions[bench.holder(1).unwrap().0 as usize - 1]));
            bench.report(1, refusal());
        }
        let Some(Outcome::Failure(failure)) = bench.outcome(1) else { panic!("{versions:?}") };
        assert_eq!((failure.message.as_str(), failure.is_refusal), ("no express", false));
        assert!(bench.leader().refusals.of(TaskId(1)).is_none());
    }
}

#[test]
fn a_refused_call_follows_a_deploy_and_fails_after_a_rollback() {
    let mut bench = Bench::with_refused_call();
    bench.deploy(2, NEW);
    assert_eq!(bench.holder(1), Some(NodeId(2)));

    let mut bench = Bench::with_refused_call();
    bench.deploy(3, OLD);
    bench.report(1, refusal());
    std::assert_matches!(bench.outcome(1), Some(Outcome::Failure(_)));
}

#[test]
fn the_child_of_a_workflow_outlasts_a_rollback_of_the_code_that_submitted_it() {
    let mut bench = Bench::with_versions(&[OLD, OLD]);
    let parent = Parent { depth: 1, is_workflow: true, code_version: NEW, ..Parent::default() };
    bench.submit(TaskSpec { retries: 0, parent: Some(Box::new(parent)), ..spec(1) });
    bench.report(1, refusal());
    bench.pass(60_000);
    assert_eq!((bench.holder(1), bench.outcome(1)), (None, None));
    bench.deploy(2, NEW);
    assert_eq!(bench.holder(1), Some(NodeId(2)));
    bench.report(1, refusal());
    std::assert_matches!(bench.outcome(1), Some(Outcome::Failure(_)));
}

#[test]
fn a_new_leader_fails_no_call_before_it_knows_the_code_of_all_nodes() {
    let mut bench = Bench::with_refused_call();
    bench.elect(NOON_MS);
    let node = bench.holder(1).unwrap();
    bench.deploy(node.0, OLD);
    bench.report(1, refusal());
    assert_eq!(bench.outcome(1), None);
    assert!(bench.holder(1).is_some_and(|other| other != node));
}

#[test]
fn a_signal_waits_a_moment_for_the_versions_and_check_gets_each_signature_once() {
    let mut bench = Bench::with_versions(&[NEW, OLD, NEW]);
    let versions = |bench: &Bench| bench.leader().code_versions(bench.cluster.now, &spec(1));
    assert_eq!(versions(&bench), Some([OLD, NEW].into()));
    assert_eq!(bench.leader().signatures(&spec(1).function.name), ["(v11)", "(v22)"].into());
    bench.elect(NOON_MS);
    bench.deploy(1, NEW);
    assert_eq!(versions(&bench), None);
    bench.hear_nothing(1_000);
    assert_eq!(versions(&bench), Some([NEW].into()));
}
