//! Simulated runners: an attempt takes virtual time, then returns, raises an exception or crashes. It ends with its
//! node.

use crate::invariants::{Fact, TaskFact, ValueFact};
use crate::total_queue::Kind;
use crate::work::{Work, has_its_bundle, is_intact};
use crate::world::{Instance, World};
use hustings_core::ids::{FencingToken, NodeId, TaskId};
use hustings_core::messages::{Assignment, Ended};
use hustings_core::state::command::{Function, Report};
use hustings_node::platform::{lock, spawn};
use hustings_node::runner::executor::TaskExecutor;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;

/// Running attempts, with a signal to kill each.
type Busy = BTreeMap<(TaskId, FencingToken), Arc<Notify>>;

/// The runners of one instance of a node.
pub(crate) struct Runners {
    world: Arc<World>,
    node: NodeId,
    name: Arc<str>,
    instance: Arc<Instance>,
    work: Work,
    ends: UnboundedSender<Vec<Ended>>,
    /// A map of plain values is consistent even after a panic.
    busy: Arc<Mutex<Busy>>,
}

impl Runners {
    /// `ends` receives the reports.
    pub(crate) fn new(
        world: Arc<World>,
        (node, name): (NodeId, Arc<str>),
        instance: Arc<Instance>,
        work: Work,
        ends: UnboundedSender<Vec<Ended>>,
    ) -> Self {
        Runners { world, node, name, instance, work, ends, busy: Arc::default() }
    }

    fn begin(&self, assignment: Assignment) {
        let (task, token) = (assignment.spec.id, assignment.token);
        let (takes, mut report) = self.work.fate(task, token);
        for (blob, content) in assignment.spec.contents() {
            self.world.note(Fact::Value(ValueFact::Received {
                task,
                is_intact: is_intact(blob, content),
            }));
        }
        if !has_its_bundle(&assignment.spec) {
            self.world.note(Fact::Value(ValueFact::OtherBundle { task }));
        }
        let killed = Arc::new(Notify::new());
        lock(&self.busy).insert((task, token), killed.clone());
        let (world, node, name) = (self.world.clone(), self.node, self.name.clone());
        world.note(Fact::Task(TaskFact::Began { node, task, token }));
        world.tell(Kind::Started, task, &name, Some(token));
        let (instance, ends, busy) = (self.instance.clone(), self.ends.clone(), self.busy.clone());
        spawn(async move {
            tokio::select! {
                biased;
                // A runner does not outlive its node.
                () = instance.over() => return,
                () = killed.notified() => report = Report::Crashed("killed".to_owned()),
                () = world.clock.sleep(takes) => {}
            }
            if !instance.awake().await {
                return;
            }
            lock(&busy).remove(&(task, token));
            let done = matches!(report, Report::Value(_));
            world.note(Fact::Task(TaskFact::Ended { task, token, done }));
            world.tell(Kind::Ended, task, &name, Some(token));
            let output = bytes::Bytes::new();
            let ended = Ended { task, token, report, output, took: takes, progress: None };
            let _ = ends.send(vec![ended]);
        });
    }
}

impl TaskExecutor for Runners {
    fn run(&self, attempts: Vec<(Assignment, Arc<Function>)>) {
        attempts.into_iter().for_each(|(assignment, _)| self.begin(assignment));
    }

    fn kill(&self, task: TaskId, token: FencingToken) {
        if let Some(killed) = lock(&self.busy).get(&(task, token)) {
            killed.notify_one();
        }
    }
}
