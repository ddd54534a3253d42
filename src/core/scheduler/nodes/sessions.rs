//! The leader's sessions with the nodes: what each node holds, its status and its reports.

use super::workers::WorkerState;
use crate::MonotonicTime;
use crate::conditions::Kind;
use crate::ids::{FencingToken, FunctionHash, NodeId, TaskId};
use crate::messages::{Assignment, Ended, NodeStatus, ToWorker};
use crate::record::{Record, RecordKind};
use crate::registry::Registry;
use crate::scheduler::{Scheduler, Step};
use crate::state::command::{Command, Failure, ReleaseCause, Report};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Function names in one command.
const NAMES: usize = 256;

impl Scheduler {
    /// A node sent its registered functions. New names are written to the log, so that their tasks are accepted even
    /// while the node is away.
    pub(crate) fn on_registry(&mut self, step: &mut Step, node: NodeId, registry: Arc<Registry>) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        self.failing_nodes.forget_node(node);
        let is_new = |name: &&String| step.state.meaning(name) != Some(FunctionHash(0));
        let names: Vec<String> = registry.functions().keys().filter(is_new).cloned().collect();
        self.extensions.schedules.on_registry(step.state, &registry);
        worker.registry = Some(registry);
        let offers = names.chunks(NAMES).map(|names| Command::Offer(names.to_vec()));
        step.out.propose(offers);
        self.log_declarations(step);
    }

    pub(crate) fn on_inventory(
        &mut self,
        step: &mut Step,
        (node, incarnation): (NodeId, u64),
        held: &[(TaskId, FencingToken)],
    ) {
        // If the node was restarted, it may have started attempts that it no longer holds. They end when the new
        // incarnation joins, and its session opens again then. Until then it gets no work.
        let is_known =
            |worker: &&mut WorkerState| !worker.lost && worker.member.incarnation == incarnation;
        let Some(worker) = self.workers.get_mut(&node).filter(is_known) else { return };
        worker.heard = step.now;
        if worker.is_silent {
            let name = &worker.member.name;
            let record = Record::new(RecordKind::PeerUp).subject(node).name(name);
            step.out.record(record.detail(format!("{name}: it is heard again")));
        }
        (worker.open, worker.is_silent) = (true, false);
        self.steals.forget_revocations(worker);
        self.reach.on_session_changed();
        self.held_parents.on_session_opened(node);
        // An earlier leader may have assigned these.
        let started: BTreeSet<TaskId> = worker.status.started().collect();
        for (task, _) in worker.holds.iter().filter(|(task, _)| !started.contains(task)) {
            if let Some(live) = step.task(task) {
                self.pending.limited.note_unstarted(step.state, &live.spec, node);
            }
        }
        let there: BTreeSet<(TaskId, FencingToken)> = held.iter().copied().collect();
        // Attempts that the node gave back are on their way to another node. If they were sent again, they would run on
        // both.
        let live = worker.holds.iter().filter(|(_, held)| !held.leaving);
        let live = live.map(|(task, held)| (task, held.token));
        let missing: Vec<(TaskId, FencingToken)> =
            live.filter(|pair| !there.contains(pair)).collect();
        let is_stale = |(task, token): &(TaskId, FencingToken)| {
            worker.holds.token(*task) != Some(*token)
                || worker.holds.get(*task).is_some_and(|held| held.leaving)
        };
        let stale: Vec<(TaskId, FencingToken)> = held
            .iter()
            .copied()
            .filter(is_stale)
            .filter(|(task, token)| step.state.finishing(*task, *token).is_none())
            .collect();
        let again = |(task, token): (TaskId, FencingToken)| {
            let live = step.task(task)?;
            let attempt = live.run_number(live.attempt_of(token)?.attempt);
            let (spec, end_by_ms) = (live.spec.clone(), self.end_by(Some(live)));
            Some(Assignment { spec, token, attempt, end_by_ms })
        };
        let assignments: Vec<Assignment> = missing.into_iter().filter_map(again).collect();
        // Sent at the end of this step, if this leader may dispatch.
        for assignment in assignments {
            self.to_workers.assign(node, assignment);
        }
        if !stale.is_empty() {
            step.out
                .tell_worker(node, ToWorker::Revoke(stale.iter().map(|(task, _)| *task).collect()));
            step.out.tell_worker(node, ToWorker::Abandon(stale));
        }
    }

    /// A node sent its status and the progress of its tasks.
    pub(crate) fn on_status(&mut self, step: &mut Step, node: NodeId, mut status: NodeStatus) {
        self.pass_on_progress(step, std::mem::take(&mut status.progress));
        let Some(worker) = self.workers.get_mut(&node) else { return };
        worker.heard = step.now;
        let speed = worker.speed.ratio();
        let begun = worker.holds.note_running(step.now, &status.running, &self.durations, speed);
        worker.holds.note_paused(&status.paused);
        let waiting_changed = worker.status.values.waiting != status.values.waiting;
        if worker.status.values.room != status.values.room {
            self.limits.outdate();
        }
        self.pending.limited.note_status(step.now, node, &status);
        let is_code_gone = status.conditions.iter().any(|it| it.is(Kind::Code));
        worker.status = status;
        if self.failing_nodes.note_code(node, is_code_gone) {
            self.pending.unpark(false);
        }
        if waiting_changed {
            self.throttle(step.state);
        }
        for task in begun {
            self.watch_attempt(step, task);
        }
        self.check_stall(step, node);
    }

    pub(crate) fn on_reported(&mut self, step: &mut Step, node: NodeId, reports: Vec<Ended>) {
        if let Some(worker) = self.workers.get_mut(&node) {
            worker.heard = step.now;
        }
        let mut commands = Vec::with_capacity(reports.len());
        let has_successors = step.state.blocked() > 0 || !step.state.limited_keys().is_empty();
        for mut ended in reports {
            let (task, token) = (ended.task, ended.token);
            let repeated =
                step.state.retention().get(task).is_some_and(|done| done.reported == token);
            if repeated {
                self.to_workers.settle(node, task);
            } else if self.judge_version(step, node, &mut ended) {
                self.pending.limited.note_begun(step.now, task, node);
                self.note_end(step, node, &ended);
                let cause = ReleaseCause::NotLoaded;
                commands.push(Command::Release { task, replaces: token, cause });
            } else {
                // A node that keeps failing would look fast, and its function short.
                if self.judge_node(step, node, &ended) <= 1 {
                    self.learn(step.now, node, &ended);
                }
                self.pending.limited.note_begun(step.now, task, node);
                self.note_end(step, node, &ended);
                let Ended { report, output, progress, .. } = ended;
                self.pass_on_progress(step, progress.map(|last| (task, token, *last)));
                if has_successors && let Report::Value(result) = &report {
                    self.expect_success(step, (task, token), result);
                }
                commands.push(match report {
                    Report::NotLoaded(failure) => {
                        self.on_not_loaded(step, node, (task, token), failure)
                    }
                    report => Command::Complete { task, token, node, report, output },
                });
            }
        }
        step.out.propose(commands);
    }

    /// `node` could not load a function. This costs the task nothing while another node can run it, or if nodes
    /// registered the function and may load it later. If a client sent the function and all nodes have failed since
    /// the task was assigned, it fails.
    fn on_not_loaded(
        &mut self,
        step: &Step,
        node: NodeId,
        (task, token): (TaskId, FencingToken),
        failure: Failure,
    ) -> Command {
        let live = step.task(task).filter(|live| live.attempt_of(token).is_some());
        if let Some(live) = live {
            let (cost, function) = (self.cost_of(&live.spec), &live.spec.function);
            self.failing_nodes.on_not_loaded(step.now, function, node, &failure);
            let now_ms = self.log_ms(step.now);
            let tried_ms = now_ms.saturating_sub(live.story.first_tried_ms().unwrap_or(now_ms));
            let tried = Duration::from_millis(tried_ms);
            let may = |worker: &WorkerState| {
                // If failures are slow, the first node is allowed again before the last one has failed.
                let failed = self.failing_nodes.last(function, worker.member.id);
                worker.could_run(&cost)
                    && !self.failing_nodes.cannot_load(function, worker.member.id)
                    && failed.is_none_or(|failed| step.now.since(failed) > tried)
            };
            if function.hash == FunctionHash(0) || self.workers.values().any(may) {
                return Command::Release { task, replaces: token, cause: ReleaseCause::NotLoaded };
            }
            self.failing_nodes.forget(function);
        }
        let (report, output) = (Report::Failure(failure), Bytes::new());
        Command::Complete { task, token, node, report, output }
    }

    /// An attempt ended on the node, so its next one has probably started. Another task may take its place at once, and
    /// shares the log entry that says how the attempt ended.
    fn note_end(&mut self, step: &Step, node: NodeId, ended: &Ended) {
        let (task, attempt) = (ended.task, (ended.token, ended.took));
        let worker = self.workers.get_mut(&node);
        if let Some(next) = worker.and_then(|worker| worker.note_end(step.now, task, attempt)) {
            self.watch_attempt(step, next);
        }
    }

    /// Learns the usual duration and result size of the kind, and the speed of the node.
    fn learn(&mut self, now: MonotonicTime, node: NodeId, ended: &Ended) {
        let Some(worker) = self.workers.get_mut(&node) else { return };
        let Some(held) = worker.holds.get(ended.task).filter(|held| held.token == ended.token)
        else {
            return;
        };
        // The node cannot have run the attempt for longer than it held it.
        let took = ended.took.min(now.since(held.since));
        let whole = matches!(ended.report, Report::Value(_) | Report::Failure(_));
        if !whole || took.is_zero() {
            return;
        }
        let kind = held.cost.kind;
        // A call that shares its slot mostly waits, which says nothing about its node.
        if let Some(usual_us) = self.durations.known_us(kind).filter(|_| held.cost.share.is_none())
        {
            worker.speed.learn(usual_us, took);
        }
        self.durations.learn(kind, took);
        if let Report::Value(result) = &ended.report {
            self.durations.learn_result(kind, result.blob.map_or(0, |blob| blob.size));
        }
    }
}
