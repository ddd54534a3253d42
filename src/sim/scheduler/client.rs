//! The clients of the simulation, one for each workload. They submit tasks, follow them after a change of leader,
//! acknowledge outcomes, and measure how long tasks take.

use super::actions::Action;
use super::ideal::lower_bound;
use super::overtaking::Bug;
use super::spec::SchedulerSpec;
use super::workload::{Job, Workload};
use super::{OPENING, SchedulerSim};
use crate::total_queue::Kind;
use hustings_core::MonotonicTime;
use hustings_core::ids::{SessionId, TaskId};
use hustings_core::messages::{Finished, FromClient, Refusal, ToClient};
use hustings_core::state::command::{Function, FunctionSource, Outcome, TaskSpec};
use hustings_core::state::needs::Needs;
use hustings_node::clock::START;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Tasks in one message.
const CHUNK: usize = 256;
/// When a temporarily refused task is submitted again.
const SEND_AGAIN: Duration = Duration::from_millis(100);
/// Delay between an outcome and its acknowledgement, to collect several.
const ACKNOWLEDGE: Duration = Duration::from_millis(10);

pub(super) struct Clients {
    /// The training tasks, and then those of one client after the other.
    jobs: Vec<Job>,
    /// Number of training tasks, which run before the measurement.
    lessons: usize,
    /// The measured tasks of each client.
    ranges: Vec<Range<usize>>,
    /// By client and class.
    functions: BTreeMap<(usize, u32), Arc<Function>>,
    sent: Vec<Option<MonotonicTime>>,
    accepted: Vec<bool>,
    done: Vec<Option<MonotonicTime>>,
    left: usize,
    held: Vec<TaskId>,
    began: MonotonicTime,
    pub(super) failed: usize,
}

impl Clients {
    pub(super) fn new(spec: &SchedulerSpec) -> Self {
        let capacity = spec.all_speeds().iter().sum::<f64>() * f64::from(spec.slots);
        let draw = |(client, workload): (_, &Workload)| {
            workload.draw(spec.seed, client, (spec.slots, capacity))
        };
        let drawn = Vec::from_iter(spec.workloads().enumerate().map(draw));
        let mut jobs =
            Vec::from_iter(drawn.iter().flat_map(|(jobs, lessons)| &jobs[..*lessons]).copied());
        let (lessons, mut ranges) = (jobs.len(), Vec::new());
        for (own, lessons) in drawn {
            ranges.push(jobs.len()..jobs.len() + own.len() - lessons);
            jobs.extend(&own[lessons..]);
        }
        let mut functions = BTreeMap::new();
        for Job { client, class, .. } in jobs.iter().copied() {
            functions.entry((client, class)).or_insert_with(|| {
                let name = format!("work_{}", class as usize + client * u64::BITS as usize);
                let source = FunctionSource::Reference(format!("imagined:{name}"));
                Arc::new(Function::new(name, source))
            });
        }
        let count = jobs.len();
        Clients {
            jobs,
            lessons,
            ranges,
            functions,
            sent: vec![None; count],
            accepted: vec![false; count],
            done: vec![None; count],
            left: count,
            held: Vec::new(),
            began: START.after(OPENING),
            failed: 0,
        }
    }

    /// The measured tasks, without the training.
    pub(super) fn jobs(&self) -> &[Job] {
        &self.jobs[self.lessons..]
    }

    pub(super) fn bound(&self, spec: &SchedulerSpec) -> Duration {
        lower_bound(self.jobs(), &spec.all_speeds(), spec.slots)
    }

    pub(super) fn last_arrival(&self) -> Duration {
        self.jobs.iter().map(|job| job.comes).max().unwrap_or_default()
    }

    pub(super) fn began(&self) -> MonotonicTime {
        self.began
    }

    pub(super) fn is_done(&self) -> bool {
        self.left == 0
    }

    pub(super) fn finished(&self) -> usize {
        self.done[self.lessons..].iter().flatten().count()
    }

    pub(super) fn job(&self, task: TaskId) -> Job {
        self.jobs[index_of(task)]
    }

    /// For the measured tasks of one client or of all: the time of the last outcome, and for each task after the
    /// warm-up the time from submission to outcome.
    pub(super) fn stays(&self, client: Option<usize>) -> (Option<MonotonicTime>, Vec<Duration>) {
        let all = self.lessons..self.jobs.len();
        let range = client.map_or(all, |client| self.ranges[client].clone());
        let stay = |index: usize| Some(self.done[index]?.since(self.sent[index]?));
        let stays = range.clone().filter(|index| !self.jobs[*index].is_warm_up).filter_map(stay);
        (self.done[range].iter().flatten().max().copied(), stays.collect())
    }

    fn function(&self, index: usize) -> &Arc<Function> {
        &self.functions[&(self.jobs[index].client, self.jobs[index].class)]
    }
}

fn id_of(index: usize) -> TaskId {
    TaskId(index as u128 + 1)
}

fn index_of(task: TaskId) -> usize {
    (task.0 as usize).wrapping_sub(1)
}

impl SchedulerSim<'_> {
    /// Submits the training tasks, or the real ones if there is no training.
    pub(super) fn submit_first(&mut self) {
        let at = START.after(OPENING);
        match self.client.lessons {
            0 => self.submit_work(at),
            count => {
                let mut from = 0;
                for own in self.client.jobs[..count].chunk_by(|a, b| a.client == b.client) {
                    self.cluster.plan_at(at, Action::Submit(from..from + own.len()));
                    from += own.len();
                }
            }
        }
    }

    fn submit_work(&mut self, at: MonotonicTime) {
        self.client.began = at;
        self.starving.begin(at);
        self.tally.begin(self.calls());
        for (workload, range) in self.spec.workloads().zip(self.client.ranges.clone()) {
            let size = if workload.comes_one_by_one() { 1 } else { CHUNK };
            for (chunk, from) in range.clone().step_by(size).enumerate() {
                let later = Duration::from_micros(if size == 1 { 0 } else { 200 * chunk as u64 });
                let comes = at.after(self.client.jobs[from].comes + later);
                self.cluster.plan_at(comes, Action::Submit(from..(from + size).min(range.end)));
            }
        }
    }

    pub(super) fn session_of(&self, client: usize) -> SessionId {
        SessionId(if self.spec.bug == Some(Bug::SharesIgnored) { 1 } else { client as u128 + 1 })
    }

    fn task(&self, index: usize) -> Arc<TaskSpec> {
        let Job { client, slots, .. } = self.client.jobs[index];
        let function = self.client.function(index).to_ref();
        let mut spec = TaskSpec::new(id_of(index), self.session_of(client), function);
        spec.idempotent = self.spec.workload_of(client).idempotent;
        spec.needs = (slots > 1).then(|| Arc::new(Needs { slots, ..Needs::default() }));
        spec.priority += u8::from(self.spec.bug == Some(Bug::ReservationsIgnored) && slots == 1);
        Arc::new(spec)
    }

    pub(super) fn submit(&mut self, range: Range<usize>) {
        let (first, client) = (self.client.lessons, self.client.jobs[range.start].client);
        if range.start == first && self.client.sent.get(first) == Some(&None) {
            self.meter.work_begins();
        }
        let open = range.filter(|index| self.client.done[*index].is_none());
        let open: Vec<usize> = open.collect();
        let (mut tasks, mut functions) = (Vec::with_capacity(open.len()), Vec::new());
        for index in open {
            if self.client.sent[index].is_none() {
                self.client.sent[index] = Some(self.cluster.now);
                self.see(Kind::Submitted, id_of(index));
            }
            tasks.push(self.task(index));
            let function = self.client.function(index);
            if !functions.iter().any(|known| Arc::ptr_eq(known, function)) {
                functions.push(function.clone());
            }
        }
        self.send(Action::FromClient(client, FromClient::Submit { functions, tasks }));
    }

    /// Each client sends a message about its own tasks among these.
    fn send_each(&mut self, mut tasks: Vec<TaskId>, message: fn(Vec<TaskId>) -> FromClient) {
        tasks.sort_by_key(|task| self.client.job(*task).client);
        while let Some(client) = tasks.first().map(|task| self.client.job(*task).client) {
            let own = tasks.partition_point(|task| self.client.job(*task).client == client);
            self.send(Action::FromClient(client, message(tasks.drain(..own).collect())));
        }
    }

    fn name_for(&self, task: TaskId) -> Arc<str> {
        format!("c{}", self.client.job(task).client + 1).into()
    }

    fn see(&mut self, kind: Kind, task: TaskId) {
        if self.spec.detail {
            self.diary.client_saw(self.cluster.elapsed(), kind, task, &self.name_for(task));
        }
    }

    /// After a change of leader: submits tasks again that were not accepted, and follows the others.
    pub(super) fn submit_again(&mut self) {
        let client = &self.client;
        let open = |index: &usize| client.sent[*index].is_some() && client.done[*index].is_none();
        let open: Vec<usize> = (0..client.jobs.len()).filter(open).collect();
        let (accepted, lost): (Vec<usize>, Vec<usize>) =
            open.into_iter().partition(|index| client.accepted[*index]);
        for index in lost {
            self.cluster.plan(Duration::ZERO, Action::Submit(index..index + 1));
        }
        self.send_each(accepted.into_iter().map(id_of).collect(), FromClient::Follow);
    }

    pub(super) fn on_answer(&mut self, message: ToClient) {
        match message {
            ToClient::Accepted(tasks) => self.on_accepted(&tasks),
            ToClient::Rejected { task, refusal } => self.on_refused(task, &refusal),
            ToClient::Outcomes(outcomes) => self.on_outcomes(&outcomes),
            // These tasks have no keys and report no progress. An unknown one stays unfinished, which the run reports.
            ToClient::Joined { .. }
            | ToClient::Progress { .. }
            | ToClient::Unknown(_)
            | ToClient::FollowInstead { .. }
            | ToClient::Recall(_)
            | ToClient::Diagnosis(_) => {}
        }
    }

    fn on_accepted(&mut self, tasks: &[TaskId]) {
        for task in tasks {
            let accepted = &mut self.client.accepted[index_of(*task)];
            if !std::mem::replace(accepted, true) {
                self.see(Kind::Accepted, *task);
            }
        }
    }

    fn on_refused(&mut self, task: TaskId, refusal: &Refusal) {
        let index = index_of(task);
        match refusal {
            Refusal::NotLeader
            | Refusal::Unknown
            | Refusal::Gathering
            | Refusal::QueueFull { .. } => {
                self.cluster.plan(SEND_AGAIN, Action::Submit(index..index + 1));
            }
            _ => {
                self.client.failed += 1;
                self.finish(index);
            }
        }
    }

    fn on_outcomes(&mut self, outcomes: &[Arc<Finished>]) {
        for finished in outcomes {
            if self.spec.detail {
                let (at, word) = (self.cluster.elapsed(), crate::work::word(&finished.outcome));
                self.diary.outcome(at, finished.task, &self.name_for(finished.task), true, &word);
            }
            if !matches!(finished.outcome, Outcome::Value(_)) {
                self.client.failed += 1;
            }
            if self.client.held.is_empty() {
                self.cluster.plan(ACKNOWLEDGE, Action::Acknowledge);
            }
            self.client.held.push(finished.task);
            self.finish(index_of(finished.task));
        }
    }

    fn finish(&mut self, index: usize) {
        if self.client.done[index].is_some() {
            return;
        }
        self.client.done[index] = Some(self.cluster.now.after(self.latency()));
        self.client.left -= 1;
        let lessons = self.client.lessons;
        if index < lessons && self.client.done[..lessons].iter().all(Option::is_some) {
            self.submit_work(self.cluster.now.after(OPENING));
        }
    }

    pub(super) fn acknowledge(&mut self) {
        let tasks = std::mem::take(&mut self.client.held);
        self.send_each(tasks, FromClient::Acknowledge);
    }
}
