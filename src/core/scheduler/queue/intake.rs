//! Requests of clients to the leader (submit, follow) and the answers to them.

use crate::MonotonicTime;
use crate::config::did_you_mean;
use crate::ids::{FencingToken, FunctionHash, SessionId, TaskId};
use crate::messages::{Diagnosis, Effect, Finished, Progress, Refusal, ToClient};
use crate::proto::DiagnosisKind;
use crate::scheduler::extensions::fit_to_nodes;
use crate::scheduler::nodes::{WorkerState, check_timeout};
use crate::scheduler::{Scheduler, Step};
use crate::state::ClusterState;
use crate::state::active::spec_bytes;
use crate::state::command::{Command, Function, FunctionRef, TaskSpec};
use crate::state::depth::MAX_DEPTH;
use crate::state::values::distinct_bytes;
use crate::task::{Client, mapped_function};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// When a client may submit again after the queue was full.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// Children may exceed the limits of the queue by one part in so many. Otherwise a client that fills the queue would
/// fail accepted tasks, and end those that submit their own next round.
const ROOM_FOR_CHILDREN: u64 = 10;

/// Removes what a client has sent about its code, where that has no effect. A function that nodes registered runs with
/// their code; `map` names a chunk of calls after their function.
pub(crate) fn without_unused_code(state: &ClusterState, mut spec: Arc<TaskSpec>) -> Arc<TaskSpec> {
    let is_registered = || {
        let name = &spec.function.name;
        state.meaning(mapped_function(name)) == Some(FunctionHash(0))
    };
    if spec.bundle.is_some() && is_registered() {
        Arc::make_mut(&mut spec).bundle = None;
    }
    spec
}

/// A child that names no client belongs to that of its parent.
fn inherit_client(state: &ClusterState, spec: &mut Arc<TaskSpec>) {
    let Some(parent) = spec.parent.as_ref().filter(|_| spec.client.is_none()) else { return };
    let live = state.live().get(&parent.task).map(|live| (&live.spec.client, live.spec.session));
    let done = || state.done(parent.task).map(|done| (&done.client, done.session));
    let Some((client, session)) = live.or_else(done) else { return };
    Arc::make_mut(spec).client = Some(Client::passed_on(client, session));
}

/// Corrects the depth of a child. Its submitter cannot know which ancestors have ended.
fn set_depth(state: &ClusterState, spec: &mut Arc<TaskSpec>) -> Result<(), Refusal> {
    let depth = state.depth_of(spec).max(1);
    if depth != spec.depth() {
        Arc::make_mut(spec).parent.iter_mut().for_each(|parent| parent.depth = depth);
    }
    if depth > MAX_DEPTH { Err(Refusal::TooDeep) } else { Ok(()) }
}

impl Scheduler {
    pub(crate) fn on_submitted(
        &mut self,
        step: &mut Step,
        session: SessionId,
        functions: &[Arc<Function>],
        tasks: Vec<Arc<TaskSpec>>,
    ) {
        let brought = self.brought(step.state, functions);
        let bytes = brought.values().map(|function| function.source.size() as u64).sum();
        let (mut wanted, mut commands) = (BTreeSet::new(), Vec::new());
        for spec in tasks {
            let task = spec.id;
            match self.admit(step, (&brought, bytes), spec) {
                Ok(spec) => {
                    wanted.insert(spec.function.hash);
                    commands.push(self.submit(step, spec));
                }
                Err(refusal) => step.out.tell_client(session, ToClient::Rejected { task, refusal }),
            }
        }
        // Keep only functions that an accepted task uses.
        let kept = brought.into_iter().filter(|(hash, _)| wanted.contains(hash));
        step.out.propose(kept.map(|(_, function)| self.functions.register(function)));
        step.out.propose(commands);
    }

    /// Checks a task against the limits and resolves its function.
    fn admit(
        &self,
        step: &Step,
        (brought, brought_bytes): (&BTreeMap<FunctionHash, Arc<Function>>, u64),
        spec: Arc<TaskSpec>,
    ) -> Result<Arc<TaskSpec>, Refusal> {
        let limits = self.limits.get();
        let oldest_ms =
            self.log_clock.wall_ms(step.now).saturating_sub(limits.id_memory.as_millis() as u64);
        let may_renew = spec.given_id.as_ref().is_some_and(|given| given.renew);
        let is_old = spec.id.time_ms().is_some_and(|made| made < oldest_ms);
        if is_old && !may_renew && !step.state.knows(spec.id) {
            return Err(Refusal::IdExpired);
        }
        let spec = self.with_rules(step.state, spec);
        let mut spec = fit_to_nodes(step.state, limits, without_unused_code(step.state, spec));
        if spec.parent.is_some() {
            inherit_client(step.state, &mut spec);
            set_depth(step.state, &mut spec)?;
        }
        check_timeout(self.limits.get(), &spec)?;
        if spec.has_blobs() {
            let (bytes, limit) = (distinct_bytes(spec.blobs()), limits.blobs_bytes);
            if bytes > limit {
                return Err(Refusal::ValuesTooLarge { bytes, limit });
            }
        }
        let (tasks, bytes) = self.proposals.unfinished(step.state);
        let bytes = bytes + step.state.function_bytes() + brought_bytes;
        let room = |limit: u64| match spec.parent {
            Some(_) => limit.saturating_add(limit / ROOM_FOR_CHILDREN),
            None => limit,
        };
        let is_full = tasks >= room(limits.queued_tasks)
            || bytes + spec_bytes(&spec) > room(limits.queued_bytes);
        if is_full && !step.state.is_replayed(&spec) {
            let detail = format!(
                "{tasks} tasks, {bytes} bytes; limits.queued_tasks={}, limits.queued_bytes={}",
                limits.queued_tasks, limits.queued_bytes
            );
            return Err(Refusal::QueueFull { detail, retry_after: RETRY_AFTER });
        }
        let outcomes = step.state.retention().bytes();
        if self.limits.is_overfull()
            && outcomes > limits.outcome_bytes
            && !step.state.is_replayed(&spec)
        {
            let detail = format!(
                "outcomes take {outcomes} bytes, and limits.outcome_bytes has fallen to {} with the free disk space of \
                 a voter",
                limits.outcome_bytes
            );
            return Err(Refusal::QueueFull { detail, retry_after: RETRY_AFTER });
        }
        let Some(hash) = self.bind(step.state, brought, &spec.function) else {
            let Some(function) =
                self.with_full_name(step.now, step.state, &spec.function).map(Arc::new)
            else {
                return Err(self.unknown_function(step.now, step.state, &spec.function));
            };
            let spec = Arc::new(TaskSpec { function, ..(*spec).clone() });
            return self.admit(step, (brought, brought_bytes), spec);
        };
        if hash == spec.function.hash {
            return Ok(spec);
        }
        let function = Arc::new(FunctionRef { hash, ..(*spec.function).clone() });
        Ok(Arc::new(TaskSpec { function, ..(*spec).clone() }))
    }

    /// The registries of the members, the one whose code was loaded last first.
    pub fn registries(&self) -> Vec<Arc<crate::registry::Registry>> {
        let mut all =
            Vec::from_iter(self.workers.values().filter_map(|worker| worker.registry.clone()));
        all.sort_by_key(|registry| std::cmp::Reverse(registry.declared_ms()));
        all
    }

    /// For `work`, the only function that nodes registered as `__main__.work` or in another module.
    fn with_full_name(
        &self,
        now: MonotonicTime,
        state: &ClusterState,
        short: &FunctionRef,
    ) -> Option<FunctionRef> {
        let hash = FunctionHash(0);
        let mut matches = state.function_names().filter(|known| {
            known.strip_suffix(&short.name).is_some_and(|module| module.ends_with('.'))
                && state.meaning(known) == Some(hash)
        });
        let name = matches.next()?.to_owned();
        let is_only = matches.all(|other| other == name) && !self.are_voters_new(now, state);
        (is_only && short.hash == hash).then(|| FunctionRef { name, ..short.clone() })
    }

    /// Resolves the function of a task. Returns the hash of a function that a client sent, or 0 for the function that
    /// nodes registered under the name.
    pub(crate) fn bind(
        &self,
        state: &ClusterState,
        brought: &BTreeMap<FunctionHash, Arc<Function>>,
        function: &FunctionRef,
    ) -> Option<FunctionHash> {
        let (FunctionRef { name, hash, .. }, by_name) = (function, FunctionHash(0));
        let known_as = |worker: &WorkerState| {
            worker.registry.as_ref().and_then(|r| r.functions().get(name).copied())
        };
        let mut registered = self.workers.values().filter_map(known_as);
        let meaning = state.meaning(name);
        if *hash == by_name {
            let registered = meaning == Some(by_name) || registered.next().is_some();
            let own = || brought.values().find(|f| f.name == *name).map(|f| f.hash);
            match registered {
                true => Some(by_name),
                false => own().or(meaning).filter(|_| self.options.takes_code),
            }
        } else if self.options.takes_code {
            (self.functions.holds(state, *hash) || brought.contains_key(hash)).then_some(*hash)
        } else {
            // A client need not send a function that a node has registered with the same hash.
            registered.any(|known| known == *hash).then_some(by_name)
        }
    }

    /// The refusal for an unknown function. In a new cluster it is temporary, because each voter sends its registered
    /// functions only once its session is open.
    pub(crate) fn unknown_function(
        &self,
        now: MonotonicTime,
        state: &ClusterState,
        function: &FunctionRef,
    ) -> Refusal {
        let FunctionRef { name, hash, .. } = function;
        if self.are_voters_connecting(now, state) {
            return Refusal::Gathering;
        }
        let registered = state.meaning(name) == Some(FunctionHash(0));
        let hint = match registered && *hash != FunctionHash(0) && !self.options.takes_code {
            true => "; nodes registered another one under that name, and run no code that clients \
                     send (--allow-pickle)"
                .to_owned(),
            false => {
                did_you_mean(name, state.function_names().filter(|known| *known != name.as_str()))
            }
        };
        Refusal::UnknownFunction { name: name.to_owned(), hint }
    }

    fn submit(&mut self, step: &Step, spec: Arc<TaskSpec>) -> Command {
        self.proposals.add_submission(spec_bytes(&spec));
        // Queued tasks go first: a new task gets a node at once only if no queued one could use it. A known task has
        // its place already, a delayed task needs none yet, and a cached call may need none.
        let placed = step.state.knows(spec.id) || self.pending.place(spec.id).is_some();
        let wanted =
            !placed && spec.timing.delay_ms == 0 && spec.inputs.is_empty() && spec.cache.is_none();
        let to = if wanted { self.place_at_once(step, &spec) } else { None };
        Command::Submit { spec, to }
    }

    /// A submission joined an existing task. The client receives its outcome like the first submitter.
    pub(crate) fn on_joined(
        &mut self,
        step: &mut Step,
        session: SessionId,
        task: TaskId,
        existing: TaskId,
    ) {
        // The same entry or a later one may have dropped the outcome.
        let held =
            step.state.live().contains_key(&existing) || step.state.outcome(existing).is_some();
        let answer = match held {
            false => ToClient::Rejected { task, refusal: Refusal::OutcomeDropped },
            true if existing == task => ToClient::Accepted(vec![task]),
            true => ToClient::Joined { task, existing },
        };
        step.out.tell_client(session, answer);
        if held {
            self.follow_or_deny(step, session, vec![existing]);
        }
    }

    pub(crate) fn on_followed(&mut self, step: &mut Step, session: SessionId, tasks: Vec<TaskId>) {
        let unknown = self.follow_known(step, session, tasks);
        if !unknown.is_empty() {
            step.out.push(Effect::ConfirmRead { session, tasks: unknown });
        }
    }

    /// Like `on_followed`, after a quorum has confirmed that this leader is current. Tasks unknown here are unknown to
    /// the cluster.
    pub(crate) fn follow_or_deny(
        &mut self,
        step: &mut Step,
        session: SessionId,
        tasks: Vec<TaskId>,
    ) {
        let mut unknown = Vec::new();
        for task in self.follow_known(step, session, tasks) {
            match step.state.joined_task(task) {
                existing if existing == task => unknown.push(task),
                existing => {
                    step.out.tell_client(session, ToClient::FollowInstead { task, existing })
                }
            }
        }
        if !unknown.is_empty() {
            step.out.tell_client(session, ToClient::Unknown(unknown));
        }
    }

    /// Delivers outcomes and follows unfinished tasks. Returns the unknown ones.
    fn follow_known(
        &mut self,
        step: &mut Step,
        session: SessionId,
        tasks: Vec<TaskId>,
    ) -> Vec<TaskId> {
        let (mut outcomes, mut unknown) = (Vec::new(), Vec::new());
        for task in tasks {
            if let Some(retry) = step.state.latest_retry(task) {
                let (kind, text) = (DiagnosisKind::Retried, retry.to_string());
                step.out.tell_client(session, ToClient::Diagnosis(Diagnosis { task, kind, text }));
            }
            if let Some(finished) = step.state.outcome(task) {
                if let Some(progress) = self.followers.final_progress(task).cloned() {
                    step.out.tell_client(session, ToClient::Progress { task, progress });
                }
                self.extensions.values.on_delivery(step, session, finished);
                outcomes.push(finished.clone());
            } else if step.state.live().contains_key(&task) || self.pending.place(task).is_some() {
                // The submitter gets the outcome in any case.
                if step.task(task).is_none_or(|live| live.spec.session != session) {
                    self.followers.add(session, task);
                }
                if let Some(progress) = self.progress_of(step.state, task) {
                    step.out.tell_client(session, ToClient::Progress { task, progress });
                }
            } else {
                unknown.push(task);
            }
        }
        if !outcomes.is_empty() {
            step.out.tell_client(session, ToClient::Outcomes(outcomes));
        }
        unknown
    }

    /// Sends the outcome of a task to its submitter and to the clients that follow it.
    pub(crate) fn deliver(
        &mut self,
        step: &mut Step,
        finished: &Arc<Finished>,
        submitter: SessionId,
    ) {
        let followers = self.followers.take(finished.task);
        let submitter = (!followers.contains(&submitter)).then_some(submitter);
        for session in followers.into_iter().chain(submitter) {
            self.extensions.values.on_delivery(step, session, finished);
            step.out.tell_client(session, ToClient::Outcomes(vec![finished.clone()]));
        }
    }

    /// Tells clients the progress of the live attempts of their tasks.
    pub(crate) fn pass_on_progress(
        &mut self,
        step: &mut Step,
        progress: impl IntoIterator<Item = (TaskId, FencingToken, Progress)>,
    ) {
        for (task, token, progress) in progress {
            if step.task(task).is_some_and(|live| live.attempt_of(token).is_some()) {
                self.on_progress(step, task, progress);
            }
        }
    }

    pub(crate) fn on_progress(&mut self, step: &mut Step, task: TaskId, progress: Progress) {
        let Some(live) = step.task(task) else { return };
        let others = self.followers.of(task).filter(|session| *session != live.spec.session);
        for session in others.chain([live.spec.session]) {
            step.out.tell_client(session, ToClient::Progress { task, progress: progress.clone() });
        }
        self.followers.note_progress(task, progress);
    }

    /// The last progress of an unfinished task. That of a workflow outlasts a change of leader.
    pub(crate) fn progress_of(&self, state: &ClusterState, task: TaskId) -> Option<Progress> {
        let stored =
            || state.journal_of(&state.live().get(&task)?.spec)?.workflow()?.progress.as_ref();
        self.followers.progress(task).or_else(stored).cloned()
    }
}
