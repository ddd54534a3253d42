//! Tests of the scheduler with a log that commits at once and nodes played by the test.

mod attempts;
mod backlog;
mod bundles;
mod cancellations;
mod client_names;
mod clients;
mod conditions;
mod copies;
mod depth;
mod diagnoses;
mod full_store;
mod identity;
mod large_values;
mod levels;
mod limits;
mod lone_tasks;
mod needs;
mod pauses;
mod registries;
mod requeueing;
mod room;
mod run_numbers;
mod sharing;
mod sick_nodes;
mod silence;
mod stalls;
mod starts;
mod steals;
mod stories;
mod successors;
mod time_left;
mod times;
mod versions;
mod wide_tasks;

use super::Scheduler;
use super::explain::explanation::explain;
use crate::MonotonicTime;
use crate::config::{Config, OutOfReach, Placement};
use crate::engine::EngineOptions;
use crate::ids::{FencingToken, FunctionHash, NodeId, SessionId, TaskId};
use crate::load::Position;
use crate::messages::{
    Effect, Ended, Event, FromClient, NodeStatus, Progress, Refusal, ToClient, ToLeader, ToWorker,
};
use crate::state::ClusterState;
use crate::state::command::{
    AssignCause, Batch, Codec, Command, DedupKey, Failure, Function, FunctionRef, FunctionSource,
    Member, OnDuplicate, Outcome, Payload, ReleaseCause, Report, TaskSpec, Timing,
};
use crate::state::levels::LATEST_LEVEL;
use crate::state::needs::Needs;
use crate::testing::{Notice, Proposal, TestCluster};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const SESSION: SessionId = SessionId(1);
const HOUR_MS: u64 = 3_600_000;
/// The wall clock at the start of the first leader.
const NOON_MS: u64 = 1_800_000_000_000;

/// A leader that runs is called at least this often.
const TICK_MS: u64 = 100;

const LEADER: NodeId = NodeId(1);

struct Bench {
    cluster: TestCluster,
    /// The effects for workers and clients.
    effects: Vec<Effect>,
}

impl Bench {
    fn new(nodes: u64) -> Self {
        Bench::with(Config::default(), nodes)
    }

    fn with(config: Config, nodes: u64) -> Self {
        Bench::with_options(EngineOptions::new(Arc::new(config)), nodes)
    }

    fn with_options(options: EngineOptions, nodes: u64) -> Self {
        let cluster = TestCluster::new(MonotonicTime(1_000_000), options).playing_workers();
        let mut bench = Bench { cluster, effects: Vec::new() };
        bench.restart();
        bench.elect(NOON_MS);
        for id in 1..=nodes {
            bench.join(NodeId(id));
        }
        bench
    }

    /// Nodes that are all like one.
    fn of_nodes(options: EngineOptions, nodes: u64, like: &Member) -> Self {
        let mut bench = Bench::with_options(options, 0);
        (1..=nodes).for_each(|id| bench.join_as(NodeId(id), like.clone()));
        bench
    }

    fn leader(&self) -> &Scheduler {
        self.cluster.node(LEADER).engine.scheduler()
    }

    fn state(&self) -> &ClusterState {
        self.cluster.state()
    }

    /// Starts the leader's node again, so that it has heard no leader.
    fn restart(&mut self) {
        self.cluster.start(Member { id: LEADER, ..Member::default() }, 7);
    }

    /// Starts a new term, in which the leader's wall clock shows `wall_ms`. All nodes connect.
    fn elect(&mut self, wall_ms: u64) {
        self.elect_with(wall_ms, |_| {});
    }

    /// Like [`Bench::elect`]; `statuses` plays what the nodes send before their inventories.
    fn elect_with(&mut self, wall_ms: u64, statuses: impl FnOnce(&mut Self)) {
        let now = self.cluster.now;
        self.cluster.node_mut(LEADER).process.set_wall_ms(now, wall_ms);
        self.cluster.elect(LEADER);
        // A leader opens a stream to its own node too.
        self.tell(Event::LeaderConnected { term: self.leader().term() });
        self.tell(Event::LeaderDisconnected);
        statuses(self);
        let members: Vec<NodeId> = self.state().members().keys().copied().collect();
        for node in members {
            let (held, incarnation) = (self.held(node), self.state().members()[&node].incarnation);
            self.hear(node, ToLeader::Inventory { incarnation, held });
        }
    }

    fn join(&mut self, id: NodeId) {
        self.join_as(id, Member { slots: 1, ..Member::default() });
    }

    fn join_as(&mut self, id: NodeId, like: Member) {
        let (name, address) = (format!("n{}", id.0), id.to_string());
        let member = Member { id, name, address, level: LATEST_LEVEL, ..like };
        self.tell(Event::JoinAsked { member });
        self.hear(id, ToLeader::Inventory { incarnation: 0, held: vec![] });
    }

    fn held(&self, node: NodeId) -> Vec<(TaskId, FencingToken)> {
        let here = |token: &FencingToken| *token != FencingToken(0);
        let live = self.state().live().iter();
        let all = live.flat_map(|(task, live)| {
            live.holder.into_iter().chain(live.copy).map(|holder| (*task, holder))
        });
        all.filter(|(_, holder)| holder.node == node)
            .map(|(task, holder)| (task, holder.token))
            .filter(|(_, token)| here(token))
            .collect()
    }

    /// Passes one event to the leader and commits its proposals at once.
    fn tell(&mut self, event: Event) {
        self.cluster.step(LEADER, event);
        self.settle();
    }

    fn hear(&mut self, node: NodeId, message: ToLeader) {
        self.tell(Event::FromWorker { node, message });
    }

    /// Passes one event to the leader and returns its proposals, which are not committed.
    fn propose(&mut self, event: Event) -> Vec<Command> {
        self.cluster.step(LEADER, event);
        self.collect_effects();
        self.cluster.proposals(LEADER).drain(..).flat_map(|entry| entry.batch.commands).collect()
    }

    /// Commits these commands, and then what the leader proposes.
    fn commit(&mut self, commands: Vec<Command>) {
        let batch = Batch { at_ms: self.leader().log_ms(self.cluster.now), commands };
        let proposal = Proposal::new(self.leader().term(), 0, batch);
        self.cluster.proposals(LEADER).push_back(proposal);
        self.settle();
    }

    fn settle(&mut self) {
        while self.cluster.commit() {}
        self.collect_effects();
    }

    fn collect_effects(&mut self) {
        while let Some(notice) = self.cluster.poll_notice() {
            self.effects.push(match notice {
                Notice::ToPlayedWorker(effect) => effect,
                Notice::ToClient { session, message } => Effect::ToClient { session, message },
                Notice::CancelAnswered { request, cancelled } => {
                    Effect::AnswerCancel { request, cancelled }
                }
                Notice::Record { record, .. } => Effect::Record(record),
                Notice::Proposed { .. } => continue,
                Notice::Sent { .. }
                | Notice::Broken(_)
                | Notice::Started { .. }
                | Notice::Killed { .. } => panic!("the test plays the workers: {notice:?}"),
            });
        }
    }

    fn pass(&mut self, ms: u64) {
        self.cluster.now = self.cluster.now.after(Duration::from_millis(ms));
        for node in self.state().members().keys().copied().collect::<Vec<_>>() {
            // No lease expires. `run` sets the running tasks.
            let worker = self.leader().workers().get(&node);
            let status = worker.map(|worker| worker.status.clone()).unwrap_or_default();
            let message = ToLeader::Status(Box::new(status));
            self.cluster.handle(LEADER, Event::FromWorker { node, message });
        }
        self.tell(Event::TimerFired);
    }

    /// Lets time pass in which the leader runs and hears nobody.
    fn hear_nothing(&mut self, ms: u64) {
        (0..ms / TICK_MS).for_each(|_| self.skip(TICK_MS));
        self.skip(ms % TICK_MS);
    }

    /// Lets time pass in which the leader does not run.
    fn skip(&mut self, ms: u64) {
        self.cluster.now = self.cluster.now.after(Duration::from_millis(ms));
        self.tell(Event::TimerFired);
    }

    fn submit(&mut self, spec: TaskSpec) {
        let function = Function::new("f".into(), FunctionSource::Reference("m:f".into()));
        let spec = TaskSpec { function: function.to_ref().into(), ..spec };
        let functions = vec![Arc::new(function)];
        let tasks = vec![Arc::new(spec)];
        self.tell(Event::FromClient {
            session: SESSION,
            message: FromClient::Submit { functions, tasks },
        });
    }

    fn run(&mut self, node: NodeId, task: u128) {
        let running = vec![TaskId(task)];
        let status = NodeStatus { running, ..NodeStatus::default() };
        self.hear(node, ToLeader::Status(Box::new(status)));
    }

    fn report(&mut self, task: u128, report: Report) {
        let message = self.end_of(task, report, 1);
        self.hear(self.holder(task).unwrap(), message);
    }

    fn succeed_after(&mut self, task: u128, ms: u64) {
        let message = self.end_of(task, value(), ms);
        self.hear(self.holder(task).unwrap(), message);
    }

    fn end_of(&self, task: u128, report: Report, ms: u64) -> ToLeader {
        let (task, took) = (TaskId(task), Duration::from_millis(ms));
        let token = self.state().live()[&task].token();
        ToLeader::Reports(vec![Ended {
            task,
            token,
            report,
            output: Bytes::new(),
            took,
            progress: None,
        }])
    }

    /// The node that runs the copy of a task.
    fn copy(&self, task: u128) -> Option<NodeId> {
        self.state().live().get(&TaskId(task))?.copy.map(|copy| copy.node)
    }

    /// Runs three tasks for a short time, so that their usual duration is known.
    fn teach(&mut self) {
        for id in 1_001..=1_003 {
            self.submit(spec(id));
            self.pass(1);
            self.report(id, value());
        }
    }

    fn outcome(&self, task: u128) -> Option<Outcome> {
        self.state().outcome(TaskId(task)).map(|finished| finished.outcome.clone())
    }

    fn holder(&self, task: u128) -> Option<NodeId> {
        self.state().live()[&TaskId(task)].holder.map(|holder| holder.node)
    }

    /// The explanation for the state of `task`.
    fn why(&self, task: u128) -> (&'static str, String) {
        let told = explain(self.leader(), self.state(), self.cluster.now, TaskId(task));
        (told.kind, told.sentence)
    }

    fn said(&self, effect: &Effect) -> bool {
        self.effects.contains(effect)
    }
}

fn options() -> EngineOptions {
    EngineOptions::new(Arc::default())
}

fn spec(id: u128) -> TaskSpec {
    let function = FunctionRef::new(String::new(), Default::default());
    TaskSpec { retries: 3, backoff_ms: 1_000, ..TaskSpec::new(TaskId(id), SESSION, function) }
}

fn with_terms(id: u128, delay_ms: u64, queue_timeout_ms: u64, deadline_ms: u64) -> TaskSpec {
    TaskSpec { timing: Timing { delay_ms, queue_timeout_ms, deadline_ms }, ..spec(id) }
}

fn with_key(id: u128, on_duplicate: OnDuplicate) -> TaskSpec {
    let dedup_key = Some(Box::new(DedupKey { key: "k".into(), on_duplicate }));
    TaskSpec { dedup_key, ..spec(id) }
}

fn value() -> Report {
    Report::Value(Payload::inline(Codec::Json, "1".into()))
}

fn failure() -> Report {
    let (type_name, message) = ("ValueError".into(), "no".into());
    Report::Failure(Failure { type_name, message, ..Failure::default() })
}
