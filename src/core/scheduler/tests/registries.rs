//! Tests how function names are resolved, which nodes get their tasks, and what happens if a function cannot be loaded.

use super::*;
use crate::registry::Registry;

/// A function `name` as a client sends it.
fn sent(name: &str, place: &str) -> Function {
    Function::new(name.into(), FunctionSource::Reference(place.into()))
}

impl Bench {
    /// `node` registers these names, each as `shop:NAME`.
    fn register(&mut self, node: u64, names: &[&str], allow_pickle: bool) {
        let hash = |name: &&str| ((*name).to_owned(), sent(name, &format!("shop:{name}")).hash);
        let registry = Registry::new(names.iter().map(hash).collect(), allow_pickle);
        let registry = Arc::new(registry);
        self.hear(NodeId(node), ToLeader::Registry(registry));
    }

    /// Submits a task by function name only.
    fn ask(&mut self, id: u128, name: &str) {
        let function = FunctionRef::new(name.into(), FunctionHash(0));
        self.send(TaskSpec { function: function.into(), ..spec(id) }, vec![]);
    }

    /// Submits a task together with its function.
    fn bring(&mut self, id: u128, function: Function) {
        let spec = TaskSpec { function: function.to_ref().into(), ..spec(id) };
        self.send(spec, vec![Arc::new(function)]);
    }

    fn send(&mut self, spec: TaskSpec, functions: Vec<Arc<Function>>) {
        let tasks = vec![Arc::new(spec)];
        self.tell(Event::FromClient {
            session: SESSION,
            message: FromClient::Submit { functions, tasks },
        });
    }

    /// The hint in the refusal of a task with an unknown function.
    fn unknown(&self, wanted: u128) -> Option<&str> {
        self.effects.iter().find_map(|effect| {
            let Effect::ToClient { message, .. } = effect else { return None };
            let ToClient::Rejected { task, refusal } = message else { return None };
            let Refusal::UnknownFunction { hint, .. } = refusal else { return None };
            (*task == TaskId(wanted)).then_some(hint.as_str())
        })
    }
}

fn not_loaded(words: &str) -> Report {
    Report::NotLoaded(Failure {
        type_name: "builtins.ImportError".into(),
        message: words.into(),
        ..Failure::default()
    })
}

#[test]
fn a_call_by_name_gets_the_declared_options_also_while_no_node_has_the_function() {
    let mut bench = Bench::new(1);
    let options = crate::proto::TaskSpec { memory: 2, drop_arguments: true, ..Default::default() };
    let declared = [("mail".to_owned(), crate::task::Declaration::new(options).unwrap())];
    let registry = Registry::new([("mail".to_owned(), FunctionHash(1))].into(), false);
    let options_of = |bench: &mut Bench, id| {
        bench.ask(id, "mail");
        let spec = &bench.state().live()[&TaskId(id)].spec;
        (spec.memory, spec.drop_arguments)
    };
    bench.hear(NodeId(1), ToLeader::Registry(registry.with_options(declared.into()).into()));
    assert_eq!(options_of(&mut bench, 1), (2, true));
    bench.register(1, &[], false);
    assert_eq!(options_of(&mut bench, 2), (2, true));
    bench.register(1, &["mail"], false);
    bench.register(1, &[], false);
    assert_eq!(options_of(&mut bench, 3), (0, false), "a deploy has removed them");
}

#[test]
fn without_pickle_no_client_changes_what_a_name_means() {
    let options = EngineOptions::new(Arc::default());
    let mut bench = Bench::with_options(EngineOptions { takes_code: false, ..options }, 1);
    bench.register(1, &["mail"], false);
    // An older log may contain functions that clients sent.
    let old = Arc::new(sent("mail", "posixpath:join"));
    bench.commit(vec![Command::Register(old.clone())]);
    bench.bring(1, sent("posix.getcwd", "posix:getcwd"));
    bench.bring(2, (*old).clone());
    assert_eq!(bench.unknown(1), Some(""));
    assert!(bench.unknown(2).unwrap().contains("another one under that name"));
    bench.ask(3, "posix.getcwd");
    assert!(bench.unknown(3).is_some(), "nothing of a refused submit is kept");
    bench.ask(4, "mail");
    bench.bring(5, sent("mail", "shop:mail"));
    for id in [4, 5] {
        let function = &bench.state().live()[&TaskId(id)].spec.function;
        assert_eq!(function.hash, FunctionHash(0), "it is whatever its node registered");
    }
    assert_eq!(bench.state().functions().len(), 1);
}

#[test]
fn with_pickle_a_clients_function_is_its_own() {
    let mut bench = Bench::new(1);
    bench.register(1, &["mail"], true);
    let (one, other) = (sent("mail", "mine:mail"), sent("mail", "theirs:mail"));
    bench.bring(1, one.clone());
    bench.bring(2, other.clone());
    bench.ask(3, "mail");
    let hash = |id| bench.state().live()[&TaskId(id)].spec.function.hash;
    assert_eq!([hash(1), hash(2), hash(3)], [one.hash, other.hash, FunctionHash(0)]);
    // A name that no node registered means the first function sent under it.
    bench.bring(4, sent("free", "mine:free"));
    bench.bring(5, sent("free", "theirs:free"));
    bench.ask(6, "free");
    let hash = |id| bench.state().live()[&TaskId(id)].spec.function.hash;
    assert_eq!(hash(6), hash(4));
    bench.register(1, &["mail", "free"], true);
    bench.ask(7, "free");
    assert_eq!(bench.state().live()[&TaskId(7)].spec.function.hash, FunctionHash(0));
}

#[test]
fn tasks_go_only_to_nodes_that_have_their_function() {
    let mut bench = Bench::new(3);
    bench.register(1, &["mail", "export"], false);
    bench.register(2, &["mail", "export"], false);
    bench.register(3, &["letter", "export"], false);
    for id in 1..=8 {
        bench.ask(id, "letter");
    }
    bench.ask(9, "mail");
    bench.ask(10, "export");
    let there = |bench: &Bench, id| bench.state().live()[&TaskId(id)].holder.map(|h| h.node.0);
    assert!((1..=8).all(|id| there(&bench, id).is_none_or(|node| node == 3)));
    assert!(matches!(there(&bench, 9), Some(1 | 2)), "it does not wait behind the others");
    // An idle node does not steal tasks whose function it lacks.
    let thief = NodeId(if there(&bench, 9) == Some(1) { 2 } else { 1 });
    let (free_slots, cpu_available) = (1, 1.0);
    bench.effects.clear();
    bench.hear(thief, ToLeader::AskForWork { free_slots, cpu_available });
    assert!(
        !bench
            .effects
            .iter()
            .any(|effect| matches!(effect, Effect::ToWorker { message: ToWorker::Revoke(_), .. }))
    );
    // The only node with the function leaves. Its tasks are still accepted and wait.
    bench.tell(Event::RemovalAsked { node: NodeId(3) });
    bench.ask(11, "letter");
    let (kind, sentence) = bench.why(11);
    assert_eq!(kind, "infeasible");
    assert!(sentence.contains("no node has the function \"letter\""), "{sentence}");
    assert!(sentence.contains("these nodes have: n1, n2: export, mail"), "{sentence}");
    bench.join(NodeId(4));
    bench.register(4, &["letter"], false);
    bench.pass(1);
    assert!(bench.state().live().values().any(|live| live.holder.is_some_and(|h| h.node.0 == 4)));
}

#[test]
fn an_import_that_fails_on_a_node_costs_the_task_nothing() {
    let mut bench = Bench::new(2);
    bench.register(1, &["mail"], false);
    bench.register(2, &["mail"], false);
    bench.ask(1, "mail");
    let first = bench.holder(1).unwrap();
    bench.report(1, not_loaded("no module"));
    let second = bench.holder(1).unwrap();
    assert_ne!(first, second);
    assert_eq!(bench.state().live()[&TaskId(1)].mishaps(), (0, 0));
    // No node can load the function, so the task waits until one may be tried again.
    bench.report(1, not_loaded("no database"));
    assert_eq!(bench.holder(1), None);
    let (kind, sentence) = bench.why(1);
    assert_eq!(kind, "no_node");
    assert!(sentence.contains("2 could not load its function"), "{sentence}");
    assert!(sentence.contains("n2: builtins.ImportError: no "), "{sentence}");
    bench.ask(2, "mail");
    assert_eq!(bench.holder(2), None);
    bench.pass(1_000);
    assert!(bench.holder(1).is_some());
    bench.report(1, value());
    std::assert_matches!(bench.outcome(1), Some(Outcome::Value(_)));
}

#[test]
fn a_clients_function_that_no_node_can_load_fails_its_task() {
    let mut bench = Bench::new(3);
    for node in 1..=3 {
        bench.register(node, &[], true);
    }
    bench.bring(1, sent("f", "nowhere:f"));
    let mut seen = BTreeSet::new();
    for round in 0..3 {
        assert_eq!(bench.outcome(1), None, "{round}");
        assert!(seen.insert(bench.holder(1).unwrap()), "each is asked once");
        let retries = bench.state().live()[&TaskId(1)].spec.retries;
        assert_eq!((bench.state().live()[&TaskId(1)].mishaps(), retries), ((0, 0), 3));
        bench.report(1, not_loaded("no module"));
    }
    // From now on this is a normal failure that uses up retries.
    assert_eq!(bench.state().live()[&TaskId(1)].mishaps(), (1, 0));
    bench.pass(2_000);
    assert!(bench.holder(1).is_some());
}

#[test]
fn slow_failures_to_load_do_not_pass_a_task_between_nodes_for_ever() {
    let mut config = Config::default();
    config.limits.worker_lease = Duration::from_hours(1);
    let mut bench = Bench::with(config, 2);
    for node in 1..=2 {
        bench.register(node, &[], true);
    }
    bench.bring(1, sent("f", "nowhere:f"));
    for failures in 0..4 {
        let mut seen = BTreeSet::new();
        for _ in 0..2 {
            bench.pass(90_000);
            assert_eq!(bench.state().live()[&TaskId(1)].mishaps(), (failures, 0));
            assert!(seen.insert(bench.holder(1).unwrap()), "each is asked once for each retry");
            bench.report(1, not_loaded("no module"));
        }
    }
    std::assert_matches!(bench.outcome(1), Some(Outcome::Failure(_)));
}

#[test]
fn a_node_counts_as_tried_if_another_task_failed_to_load_there_meanwhile() {
    let mut bench = Bench::new(2);
    for node in 1..=2 {
        bench.register(node, &[], true);
    }
    for id in 1..=2 {
        bench.bring(id, sent("f", "nowhere:f"));
    }
    assert_ne!(bench.holder(1), bench.holder(2));
    let failures_after_report = |bench: &mut Bench, id| {
        bench.pass(10);
        bench.report(id, not_loaded("no module"));
        bench.state().live()[&TaskId(id)].mishaps().0
    };
    assert_eq!([1, 2, 1].map(|id| failures_after_report(&mut bench, id)), [0, 1, 1]);
    bench.pass(10);
    bench.bring(3, sent("f", "nowhere:f"));
    assert_eq!(failures_after_report(&mut bench, 3), 0, "earlier failures do not count");
}

#[test]
fn functions_that_no_task_names_are_forgotten_after_a_while_or_where_there_are_many() {
    let mut config = Config::default();
    config.set("limits.functions", 2.0).unwrap();
    let mut bench = Bench::with(config, 1);
    bench.register(1, &[], true);
    let kept = |bench: &Bench| bench.state().functions().len();
    for id in 1..=5 {
        bench.bring(id, sent(&format!("f{id}"), "m:f"));
        bench.pass(1);
    }
    assert_eq!(kept(&bench), 5, "tasks name them, however many");
    for id in 1..=4 {
        bench.report(id, value());
    }
    bench.pass(15_000);
    assert_eq!(kept(&bench), 3, "two that are idle, and one that is not");
    let names = (1..=4).map(|id| format!("f{id}"));
    let gone = names.filter(|name| bench.state().meaning(name).is_none()).collect::<Vec<_>>();
    assert_eq!(gone.len(), 2);
    bench.send(TaskSpec { function: sent(&gone[0], "m:f").to_ref().into(), ..spec(11) }, vec![]);
    assert!(bench.unknown(11).is_some(), "its client is asked to bring it again");
    bench.bring(12, sent(&gone[0], "m:f"));
    assert!(bench.state().live().contains_key(&TaskId(12)));
    for _ in 0..41 {
        bench.pass(15_000);
    }
    assert_eq!(kept(&bench), 2, "those that tasks name");
    let mut snapshot = Vec::new();
    bench.state().encode(&mut snapshot).unwrap();
    let copy = ClusterState::decode(&mut snapshot.as_slice()).unwrap();
    assert_eq!(copy, *bench.state());
}

#[test]
fn a_short_name_waits_for_a_voter_that_never_joined_but_not_for_a_dead_one() {
    let mut bench = Bench::new(2);
    bench.register(1, &["shop.work"], false);
    bench.tell(Event::SessionBroken { node: NodeId(2), refused: true });
    bench.pass(10_000);
    for (task, absent, is_accepted) in [(1, 2, true), (2, 9, false)] {
        bench.tell(Event::VotersChanged { voters: BTreeSet::from([NodeId(1), NodeId(absent)]) });
        bench.elect(NOON_MS);
        assert!(!bench.state().members().contains_key(&NodeId(absent)));
        bench.ask(task, "work");
        assert_eq!(bench.state().knows(TaskId(task)), is_accepted);
    }
}
