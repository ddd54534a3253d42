//! The model of the cluster: its first state, the possible steps, and the effect of each step.

use super::{Budget, Order, Size, Step};
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::config::{Config, Placement};
use hustings_core::engine::{EngineOptions, Intervals};
use hustings_core::ids::{FencingToken, NodeId, SessionId, TaskId};
use hustings_core::load::Load;
use hustings_core::messages::{Change, Event, Finished, FromClient, ToClient};
use hustings_core::state::command::{
    AssignCause, Codec, Command, Function, FunctionSource, Member, Payload, ReleaseCause, Report,
    TaskSpec,
};
use hustings_core::state::levels::LATEST_LEVEL;
use hustings_core::task::{Input, Limit};
use hustings_core::testing::{Delivery, Entry, Notice, TestCluster, TestNode};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const SESSION: SessionId = SessionId(1);
/// The leader is no worker.
const LEADER: NodeId = NodeId(9);
/// Longer than any run, so that no regular timer fires.
const NEVER: Duration = Duration::from_hours(1);

/// The history of the path that led to a state.
#[derive(Debug, Default)]
pub(super) struct Seen {
    begun: BTreeSet<(TaskId, FencingToken)>,
    pub(super) finished: BTreeSet<TaskId>,
    pub(super) delivered: BTreeMap<TaskId, Arc<Finished>>,
    pub(super) late: usize,
    pub(super) twice: bool,
}

pub(super) struct Model {
    pub(super) size: Size,
    pub(super) left: Budget,
    pub(super) cluster: TestCluster,
    pub(super) seen: Seen,
    pub(super) steals: usize,
    pub(super) copies: usize,
    pub(super) early: usize,
    pub(super) void: usize,
    /// Number of faults (dead nodes, broken sessions, new leaders) that hit a steal in progress.
    pub(super) disturbed: usize,
}

impl Model {
    /// All tasks are on the first node, and one of them runs. The other nodes have just joined and are idle.
    pub(super) fn new(size: Size) -> Self {
        let mut config = Config::default();
        config.placement = Placement::Random;
        config.set("steal.profit", 0.0).expect("the setting exists");
        config.steal.reach = f64::INFINITY;
        config.steal.cooldown = Duration::ZERO;
        config.limits.crash_budget = 100;
        config.limits.worker_lease = NEVER;
        let intervals = Intervals::all(NEVER);
        let options = EngineOptions { intervals, ..EngineOptions::new(Arc::new(config)) };
        let mut model = Model {
            size,
            left: size.budget,
            cluster: TestCluster::new(MonotonicTime(1_000_000), options),
            seen: Seen::default(),
            steals: 0,
            copies: 0,
            early: 0,
            void: 0,
            disturbed: 0,
        };
        model.cluster.start(Member { id: LEADER, ..Member::default() }, 1);
        model.cluster.elect(LEADER);
        model.join(NodeId(1));
        model.settle();
        if size.budget.waits > 0 {
            model.teach();
        }
        (1..=size.tasks).for_each(|id| model.submit(id));
        model.settle();
        assert_eq!(model.cluster.node(NodeId(1)).attempts().len(), 1);
        (2..=size.nodes).for_each(|node| model.join(NodeId(node)));
        model.settle();
        model
    }

    /// Runs a few tasks, so that their usual duration is known.
    fn teach(&mut self) {
        for id in 101..=103 {
            self.submit(id);
            self.settle();
            self.cluster.now = self.cluster.now.after(Duration::from_millis(100));
            let running = self.cluster.node(NodeId(1)).attempts().next();
            let (task, token) = running.expect("it was given to the only node");
            self.take(Step::Finish(NodeId(1), task, token));
            self.settle();
        }
        self.seen = Seen::default();
    }

    /// Delivers all messages and commits all proposals, but ends no attempt.
    fn settle(&mut self) {
        let is_due = |step: &Step| matches!(step, Step::Deliver(_) | Step::Commit);
        while let Some(step) = self.steps().into_iter().find(is_due) {
            self.take(step);
        }
    }

    fn join(&mut self, id: NodeId) {
        let (level, address) = (LATEST_LEVEL, id.to_string());
        let member = Member { id, slots: 1, level, address, ..Member::default() };
        self.cluster.start(member.clone(), 0);
        let load = Load { cpu_available: 1.0, ..Load::default() };
        self.cluster.step(id, Event::Measured { load, score: 1.0 });
        self.cluster.step(LEADER, Event::JoinAsked { member });
    }

    fn submit(&mut self, id: u128) {
        let function = Function::new("f".into(), FunctionSource::Reference("m:f".into()));
        let (order, limit) =
            (self.size.order, Limit { key: "k".into(), concurrent: 1, per_second: 0 });
        let spec = TaskSpec {
            inputs: Box::from_iter(
                (order == Order::Inputs && id > 1).then(|| Input::of(TaskId(id - 1))),
            ),
            limit: (order == Order::Limit).then(|| limit.into()),
            idempotent: self.size.budget.waits > 0,
            ..TaskSpec::new(TaskId(id), SESSION, function.to_ref())
        };
        let (functions, tasks) = (vec![Arc::new(function)], vec![Arc::new(spec)]);
        let message = FromClient::Submit { functions, tasks };
        self.cluster.step(LEADER, Event::FromClient { session: SESSION, message });
    }

    fn living_workers(&self) -> impl Iterator<Item = &TestNode> {
        self.cluster.nodes().filter(|node| node.is_up() && node.member.id != LEADER)
    }

    /// The steps that are possible in this state.
    pub(super) fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<Step> = self.cluster.pending().into_iter().map(Step::Deliver).collect();
        for worker in self.living_workers() {
            let node = worker.member.id;
            steps.extend(worker.attempts().map(|(task, token)| Step::Finish(node, task, token)));
            if self.left.asks > 0 && worker.engine.worker().next_deadline().is_some() {
                steps.push(Step::Ask(node));
            }
            if self.left.deaths > 0 && self.living_workers().count() > 1 {
                steps.push(Step::Die(node));
            }
            if self.left.breaks > 0 && self.cluster.stream(LEADER, node).is_some() {
                steps.push(Step::Break(node));
            }
        }
        if self.left.requeues > 0 && self.living_workers().all(|it| it.attempts().len() == 0) {
            let assigned = self.cluster.state().assigned().map(|live| (live.spec.id, live.token()));
            let ended = assigned.filter(|attempt| self.seen.begun.contains(attempt));
            steps.extend(ended.map(|(task, token)| Step::Requeue(task, token)));
        }
        let possible = [
            (self.cluster.uncommitted() > 0, Step::Commit),
            (self.cluster.uncommitted() > 1, Step::CommitAll),
            (self.left.elections > 0, Step::Elect),
            (self.left.waits > 0, Step::Wait),
        ];
        steps.extend(possible.into_iter().filter_map(|(is_so, step)| is_so.then_some(step)));
        steps
    }

    pub(super) fn take(&mut self, step: Step) {
        match step {
            Step::Deliver(delivery) => self.cluster.deliver(delivery, 1),
            Step::Commit => self.commit(1),
            Step::CommitAll => self.commit(usize::MAX),
            Step::Finish(node, task, token) => {
                let value = Payload::inline(Codec::Json, Bytes::from(token.0.to_string()));
                self.cluster.end_attempt(node, (task, token), Report::Value(value));
            }
            Step::Ask(node) => self.ask(node),
            Step::Die(node) => {
                self.left.deaths -= 1;
                self.note_disturbance(Some(node));
                self.cluster.kill(node);
            }
            Step::Break(node) => {
                self.left.breaks -= 1;
                self.note_disturbance(Some(node));
                let stream = self.cluster.stream(LEADER, node).expect("the step was possible");
                self.cluster.cut(stream);
                self.cluster.deliver(Delivery::EndToLeader(stream), 1);
            }
            Step::Requeue(task, replaces) => {
                self.left.requeues -= 1;
                let cause = ReleaseCause::NodeLost { started: true };
                self.cluster.node_mut(LEADER).engine.propose(Command::Release {
                    task,
                    replaces,
                    cause,
                });
                self.cluster.step(LEADER, Event::TimerFired);
            }
            Step::Wait => {
                self.left.waits -= 1;
                self.cluster.now = self.cluster.now.after(Duration::from_secs(1));
                self.cluster.step(LEADER, Event::TimerFired);
            }
            Step::Elect => {
                self.left.elections -= 1;
                self.note_disturbance(None);
                self.cluster.step_down(LEADER);
                self.cluster.fail_proposals(LEADER);
                self.cluster.elect(LEADER);
            }
        }
        self.deliver_at_once();
        self.observe();
        self.check();
    }

    /// Routine messages and the end of a stream on a worker are no steps, which keeps the search small.
    fn deliver_at_once(&mut self) {
        while let Some(delivery) = self.cluster.pending().into_iter().find(|delivery| {
            self.cluster.is_routine(*delivery) || matches!(delivery, Delivery::EndToWorker(_))
        }) {
            self.cluster.deliver(delivery, 1);
        }
    }

    fn observe(&mut self) {
        while let Some(notice) = self.cluster.poll_notice() {
            if let Notice::Started { assignment, .. } = notice {
                let attempt = (assignment.spec.id, assignment.token);
                assert!(self.seen.begun.insert(attempt), "{attempt:?} began twice");
            } else if let Notice::ToClient { message: ToClient::Outcomes(outcomes), .. } = notice {
                for finished in outcomes {
                    let earlier = self.seen.delivered.insert(finished.task, finished.clone());
                    assert!(earlier.is_none_or(|earlier| earlier == finished), "two outcomes");
                }
            }
        }
    }

    /// Only the clock of this node advances, to its next request for work.
    fn ask(&mut self, node: NodeId) {
        self.left.asks -= 1;
        let (now, due) =
            (self.cluster.now, self.cluster.node(node).engine.worker().next_deadline());
        self.cluster.now = due.unwrap_or(now);
        self.cluster.step(node, Event::TimerFired);
        self.cluster.now = now;
    }

    fn commit(&mut self, count: usize) {
        let entries: Vec<Entry> =
            std::iter::from_fn(|| self.cluster.apply_next()).take(count).collect();
        for Entry { changes, .. } in &entries {
            let ends = changes.iter().any(|it| matches!(it, Change::Finished { .. }));
            self.early +=
                usize::from(ends && changes.iter().any(|it| matches!(it, Change::Assigned { .. })));
        }
        for change in entries.iter().flat_map(|entry| &entry.changes) {
            match change {
                Change::Finished { finished, .. } => {
                    assert!(self.seen.finished.insert(finished.task), "finished twice");
                }
                Change::Assigned { cause: AssignCause::Stolen, .. } => self.steals += 1,
                Change::Assigned { cause: AssignCause::Copied, .. } => self.copies += 1,
                Change::Assigned { spec, .. } if self.size.order != Order::None => {
                    assert_eq!(spec.id.0, self.seen.finished.len() as u128 + 1, "out of order");
                }
                Change::AssignmentVoid { .. } => self.void += 1,
                Change::LateCompletion { .. } => self.seen.late += 1,
                _ => {}
            }
        }
        entries.into_iter().for_each(|entry| self.cluster.announce(entry));
    }

    /// Counts a fault during a steal from or to `node`, or during any steal if `node` is `None`.
    fn note_disturbance(&mut self, node: Option<NodeId>) {
        let concerns = |victim: NodeId, thief: &Option<NodeId>| {
            thief.is_some() && node.is_none_or(|node| node == victim || *thief == Some(node))
        };
        let workers = self.cluster.node(LEADER).engine.scheduler().workers().values();
        let under_way = workers
            .flat_map(|worker| worker.revoking.values().map(|thief| (worker.member.id, thief)))
            .any(|(victim, thief)| concerns(victim, thief));
        self.disturbed += usize::from(under_way);
    }
}
