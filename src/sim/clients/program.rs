//! The random program of a simulated client, and what it observes. It submits and cancels tasks, and sometimes submits
//! an old id again, with the same or other arguments.

use crate::invariants::{Fact, TaskFact};
use crate::loads::{exponential, unit};
use crate::total_queue::Kind;
use crate::work::{self, Work, content, word};
use crate::world::World;
use hustings_core::error::Error;
use hustings_core::ids::{SessionId, TaskId};
use hustings_core::rng::SeededRng;
use hustings_core::task::{Outcome, TaskSpec};
use hustings_node::client::{Attachments, Handle, Refusal, Settled, Upload};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Finished tasks that a program may submit again.
const REMEMBERED: usize = 64;
/// Futures of finished tasks that a program keeps as inputs for later tasks.
const KEPT_FUTURES: usize = 2;

pub(super) struct Call {
    pub spec: Arc<TaskSpec>,
    pub attachments: Attachments,
}

struct Open {
    spec: Arc<TaskSpec>,
    /// `None` while its values are uploaded.
    future: Option<Arc<Handle>>,
}

pub(super) struct Program {
    world: Arc<World>,
    work: Work,
    name: Arc<str>,
    chance: SeededRng,
    open: BTreeMap<TaskId, Open>,
    finished: VecDeque<Arc<TaskSpec>>,
    kept: VecDeque<Arc<Handle>>,
    /// Futures whose results were read, until they are gone.
    used: Vec<(TaskId, Weak<Handle>)>,
    /// Tasks that have just finished, and are submitted again at once.
    repeated: Vec<Arc<TaskSpec>>,
    /// Tasks that the program will cancel, and when.
    unwanted: BTreeSet<(Duration, TaskId)>,
    /// Tasks that it has cancelled, and those that wait for them.
    cancelled: BTreeSet<TaskId>,
    next_task: Duration,
}

impl Program {
    pub(super) fn new(world: Arc<World>, work: Work, name: Arc<str>, seed: u64) -> Self {
        let mut chance = SeededRng::seeded(seed);
        Program {
            next_task: world.elapsed() + pause(&work, &mut chance),
            world,
            work,
            name,
            chance,
            open: BTreeMap::new(),
            finished: VecDeque::new(),
            kept: VecDeque::new(),
            used: Vec::new(),
            repeated: Vec::new(),
            unwanted: BTreeSet::new(),
            cancelled: BTreeSet::new(),
        }
    }

    pub(super) fn next_deadline(&self) -> Duration {
        match self.unwanted.first() {
            _ if !self.repeated.is_empty() => Duration::ZERO,
            Some((due, _)) => self.next_task.min(*due),
            None => self.next_task,
        }
    }

    /// The next call that is due.
    pub(super) fn next_call(&mut self) -> Option<Call> {
        let mut old = self.repeated.pop();
        if old.is_none() {
            if self.world.elapsed() < self.next_task {
                return None;
            }
            self.next_task = self.world.elapsed() + pause(&self.work, &mut self.chance);
            if self.repeats() {
                old = self.finished.get(self.chance.below(self.finished.len())).cloned();
            }
        }
        if self.world.crowd.is_closing()
            || old.as_ref().is_some_and(|old| self.open.contains_key(&old.id))
        {
            return None;
        }
        let (spec, inputs) = match old {
            Some(old) if unit(&mut self.chance) < self.work.conflict => {
                // If the old task was cancelled before it was sent, this one is accepted, without those inputs.
                self.world.note(Fact::Task(TaskFact::Waits { task: old.id, inputs: [].into() }));
                (work::task(old.id, old.session, &[], &mut self.chance), Vec::new())
            }
            Some(old) => (old, Vec::new()),
            None => self.new_task(),
        };
        self.wait_for_inputs(&spec);
        self.world.crowd.unfinished.fetch_add(1, SeqCst);
        self.open.insert(spec.id, Open { spec: spec.clone(), future: None });
        let upload =
            work::uploads_of(&spec).map(|blob| Upload { blob, content: work::argument(blob.size) });
        let attachments = Attachments { values: Vec::from_iter(upload), inputs, parts: Vec::new() };
        Some(Call { spec, attachments })
    }

    /// Half of the repeated ids follow their outcome at once, and half come later.
    fn repeats(&mut self) -> bool {
        unit(&mut self.chance) < self.work.again / 2.0
    }

    fn new_task(&mut self) -> (Arc<TaskSpec>, Vec<Arc<Handle>>) {
        // The time in milliseconds comes first, as in a UUIDv7.
        let ms = u128::from(self.world.clock.today_us() / 1_000);
        let random = u128::from(self.chance.draw());
        let id = TaskId((ms << 80) | (7 << 76) | (2 << 62) | (random >> 2));
        if unit(&mut self.chance) < self.work.cancel {
            let due = self.world.elapsed() + exponential(&mut self.chance, self.work.mean);
            self.unwanted.insert((due, id));
        }
        if let Some(call) = self.work.cached_call(&mut self.chance) {
            let mut spec = work::task(id, SessionId::default(), &[], &mut self.chance);
            self.world.diary(|diary| diary.note_cached_call(id, call.digest));
            Arc::make_mut(&mut spec).cache = Some(call);
            return (spec, Vec::new());
        }
        let inputs = self.choose_inputs();
        let ids: Vec<TaskId> = inputs.iter().map(|future| future.id()).collect();
        let mut spec = work::task(id, SessionId::default(), &ids, &mut self.chance);
        Arc::make_mut(&mut spec).limit = self.work.limit(&mut self.chance);
        let size = self.work.large_size(&mut self.chance).filter(|_| spec.limit.is_none());
        (size.map(|size| work::enlarged(&spec, size)).unwrap_or(spec), inputs)
    }

    /// Accepted or finished tasks that the next one waits for; usually none.
    fn choose_inputs(&mut self) -> Vec<Arc<Handle>> {
        if unit(&mut self.chance) >= self.work.waits {
            return Vec::new();
        }
        let open = self.open.values().filter(|open| open.spec.cache.is_none());
        let open = open.filter_map(|open| open.future.as_ref());
        let known: Vec<_> = open.filter(|future| future.is_answered()).chain(&self.kept).collect();
        let count = known.len().min(1 + self.chance.below(2));
        let first = self.chance.below(known.len());
        known.into_iter().cycle().skip(first).take(count).cloned().collect()
    }

    fn wait_for_inputs(&mut self, spec: &TaskSpec) {
        if spec.inputs.is_empty() {
            return;
        }
        let inputs: Arc<[TaskId]> = spec.inputs.iter().map(|input| input.task).collect();
        if inputs.iter().any(|input| self.cancelled.contains(input)) {
            self.expect_cancelled(spec.id);
        }
        self.world.note(Fact::Task(TaskFact::Waits { task: spec.id, inputs }));
    }

    /// The next task to cancel now, and whether its attempt may be killed.
    pub(super) fn next_cancellation(&mut self) -> Option<(TaskId, bool)> {
        self.unwanted.first().filter(|(due, _)| *due <= self.world.elapsed())?;
        let (_, task) = self.unwanted.pop_first()?;
        self.open.get(&task)?.future.as_ref()?;
        self.expect_cancelled(task);
        let is_affected = |program: &Self, spec: &TaskSpec| {
            !program.cancelled.contains(&spec.id)
                && spec.inputs.iter().any(|input| program.cancelled.contains(&input.task))
        };
        while let Some(open) = self.open.values().find(|open| is_affected(self, &open.spec)) {
            self.expect_cancelled(open.spec.id);
        }
        Some((task, self.chance.below(2) == 0))
    }

    /// The program cancels the task, or one that it waits for.
    fn expect_cancelled(&mut self, task: TaskId) {
        self.cancelled.insert(task);
        self.saw(Kind::Cancelled, task);
        self.world.note(Fact::Task(TaskFact::CancelAsked { task }));
    }

    /// The client has returned the `future` of a call, or has refused the call. An old id may have an old future.
    pub(super) fn on_submitted(&mut self, task: TaskId, future: Option<Arc<Handle>>) {
        match (self.open.get_mut(&task), future) {
            (Some(open), Some(future)) if future.settled().is_none() => open.future = Some(future),
            _ => drop(self.remove(task)),
        }
    }

    pub(super) fn on_accepted(&self, task: TaskId) {
        let Some(open) = self.open.get(&task) else { return };
        self.saw(Kind::Accepted, task);
        self.world.note(Fact::Task(TaskFact::Accepted { task, content: content(&open.spec) }));
    }

    pub(super) fn on_told(&self, task: TaskId, outcome: &Outcome) {
        let (at, word): (_, Arc<str>) = (self.world.elapsed(), word(outcome).into());
        self.world.diary(|diary| diary.outcome(at, task, &self.name, true, &word));
        self.world.note_at(at, Fact::Task(TaskFact::Told { task, outcome: word }));
    }

    pub(super) fn on_settled(&mut self, task: TaskId, settled: &Settled) {
        let Some(Open { spec, future }) = self.remove(task) else { return };
        match settled {
            // Its object may expire from now on.
            Settled::Outcome { .. } if spec.cache.is_some() => {}
            Settled::Outcome { .. } if self.repeats() => self.repeated.push(spec),
            Settled::Outcome { .. } => {
                self.finished.push_front(spec);
                self.finished.truncate(REMEMBERED);
                self.used.extend(future.iter().map(|future| (task, Arc::downgrade(future))));
                future.into_iter().for_each(|future| self.kept.push_front(future));
                self.kept.truncate(KEPT_FUTURES);
            }
            Settled::Refused { refusal, .. } => {
                self.saw(Kind::Refused, task);
                if *refusal == Refusal::IdConflict {
                    let content = content(&spec);
                    self.world.note(Fact::Task(TaskFact::Conflicted { task, content }));
                }
            }
            Settled::Failed(Error::TaskForgotten { .. }) => {
                self.world.diary(|diary| diary.client_lost(task));
                self.world.note(Fact::Task(TaskFact::Denied { task }));
            }
            // A conflict that the client has found itself, or a failed download, which G19 checks.
            Settled::Failed(_) => {}
        }
    }

    /// The tasks whose results were read, and whose futures have gone since the last call.
    pub(super) fn take_dropped(&mut self) -> Vec<TaskId> {
        let gone = self.used.extract_if(.., |(_, future)| future.strong_count() == 0);
        gone.map(|(task, _)| task).collect()
    }

    fn remove(&mut self, task: TaskId) -> Option<Open> {
        let open = self.open.remove(&task)?;
        self.world.crowd.unfinished.fetch_sub(1, SeqCst);
        Some(open)
    }

    pub(super) fn saw(&self, kind: Kind, task: TaskId) {
        let at = self.world.elapsed();
        self.world.diary(|diary| diary.client_saw(at, kind, task, &self.name));
    }
}

/// The time until a program's next task.
fn pause(work: &Work, chance: &mut SeededRng) -> Duration {
    if work.per_s <= 0.0 {
        return Duration::from_hours(1);
    }
    exponential(chance, Duration::from_secs_f64(work.clients as f64 / work.per_s))
}
