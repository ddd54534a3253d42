//! Plans how failed tasks run again, so that no call runs twice and each gets the new runs of its inputs.
//!
//! Here a *retry* is a new run, not another attempt. It either *restarts* with the first step, or *resumes* the journal
//! of the failed run. Its *lineage* names that journal and the first run. A workflow has *handled* the failure of a
//! child if it has continued after it. It has *compensated* if it made calls after its own failure; these may have
//! undone earlier steps, so it resumes only by *force*.

use super::ClusterState;
use super::failures::FailedTask;
use super::journal_command::Key;
use super::renewal::derived_id;
use super::retention::End;
use crate::ids::{SessionId, TaskId};
use crate::task::{Client, GivenId, Lineage, OnDuplicate, Parent, TaskSpec, Timing};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One request to run failed tasks again.
#[derive(Clone, Copy, Debug)]
pub struct RetryRequest {
    /// The ids of the new tasks follow from it, so a request that is sent again makes no second task.
    pub nonce: u64,
    pub session: SessionId,
    /// Continue the journals instead of beginning with the first step.
    pub resume: bool,
    /// Run also a child whose failure was handled, and resume also if handlers made calls after the failure.
    pub force: bool,
    /// The caller named the tasks. They run again even if an earlier retry has finished.
    pub is_named: bool,
}

/// What to do with one failed task.
#[derive(Clone, Debug, PartialEq)]
pub enum Plan {
    Submit(Arc<TaskSpec>),
    /// No action: the given task already retries it.
    Runs(TaskId),
    Refused(&'static str),
}

/// The retry of an ancestor, which will submit a failed task again.
#[derive(Clone, Copy)]
enum AncestorRetry {
    OfThisRequest(TaskId),
    Earlier(TaskId),
}

const NO_ARGUMENTS: &str = "its arguments are not kept (keep_arguments, limits.argument_bytes); \
                            submit it again from its script";
const NO_JOURNAL: &str = "it cannot resume: its journal went to its cleanup, or exceeded limits.journal_bytes. With \
                          --from-start (from_start=True) it repeats all its steps";
const COMPENSATED: &str = "it cannot resume: it, its parent or its child made calls after the failure, which may have \
                           undone earlier steps; `hustings show` lists them. With --from-start (from_start=True) it \
                           repeats all its steps. Only if those calls had no lasting effect, as with an alert but not \
                           with a refund, a fallback or a next round, add --force (force=True): the run then forgets \
                           them";
const NOT_IN_HANDLERS: &str = "it cannot resume, also not with --force: it, its parent or its child made calls after \
                               the failure that were not in the handlers of that one failure, or failed below feature \
                               level 16. With --from-start (from_start=True) it repeats all its \
                               steps";
const HANDLED: &str = "its workflow has seen this failure and has continued, perhaps with a refund or with another \
                       call in its place; add --force (force=True) to run it all the same";
const RAN_AGAIN: &str = "it ran again already, and that run did not fail";

impl RetryRequest {
    fn new_id(self, failed: TaskId) -> TaskId {
        derived_id(failed, self.nonce)
    }
}

impl ClusterState {
    /// The last task in the chain of retries that begins with `task`.
    pub fn latest_run(&self, task: TaskId) -> TaskId {
        let next = |task: &TaskId| self.failures.get(*task)?.retried_as;
        // An id that was forgotten may be used again, so the chain may be a cycle.
        std::iter::successors(Some(task), next).take(self.failures.len() + 1).last().unwrap_or(task)
    }

    /// Like [`Self::latest_run`]; `None` if the task was not run again.
    pub fn latest_retry(&self, task: TaskId) -> Option<TaskId> {
        Some(self.latest_run(task)).filter(|latest| *latest != task)
    }

    /// Returns a plan for each of the tasks that needs one. Inputs come before the tasks that wait for them.
    pub fn plan_retries(
        &self,
        chosen: &[&FailedTask],
        request: RetryRequest,
    ) -> Vec<(TaskId, Plan)> {
        let own = |failed: &&FailedTask| Some((failed.spec.id, self.plan_retry(failed, request)?));
        let plans: BTreeMap<TaskId, Plan> = chosen.iter().filter_map(own).collect();
        let mut submitted = BTreeSet::new();
        let mut plan = |failed: &FailedTask| {
            let plan = match plans.get(&failed.spec.id)? {
                Plan::Runs(task) => Plan::Runs(*task),
                own => match self.retried_ancestor(failed, &plans, request) {
                    // Earlier retries were already reported.
                    Some(AncestorRetry::Earlier(_)) if !request.is_named => return None,
                    Some(AncestorRetry::Earlier(task) | AncestorRetry::OfThisRequest(task)) => {
                        Plan::Runs(task)
                    }
                    None => own.clone(),
                },
            };
            Some(match plan {
                // Two records of one chain resume the same journal.
                Plan::Submit(spec) if !submitted.insert(spec.id) => Plan::Runs(spec.id),
                plan => plan,
            })
        };
        inputs_first(chosen).filter_map(|failed| Some((failed.spec.id, plan(failed)?))).collect()
    }

    fn plan_retry(&self, failed: &FailedTask, request: RetryRequest) -> Option<Plan> {
        let spec = &*failed.spec;
        let renews = spec.given_id.as_ref().and_then(|given| given.renews);
        if renews.is_some_and(|before| request.new_id(before) == spec.id) {
            return None;
        }
        let chain = std::iter::successors(Some(failed), |run| self.failures.get(run.retried_as?));
        let made =
            |run: &FailedTask| run.retried_as.filter(|id| *id == request.new_id(run.spec.id));
        if let Some(task) = chain.take(self.failures.len()).find_map(made) {
            return Some(Plan::Runs(task));
        }
        if failed.retried_as.is_some() && !request.is_named {
            return None;
        }
        let latest = self.latest_run(spec.id);
        if self.live.contains_key(&latest) {
            return Some(Plan::Runs(latest));
        }
        // A cleanup makes no sense without the journal of its task.
        let resume = request.resume || spec.is_cleanup();
        let from = if resume { self.failures.get(latest) } else { Some(failed) };
        Some(match from {
            None => Plan::Refused(RAN_AGAIN),
            Some(from) if !from.has_arguments => Plan::Refused(NO_ARGUMENTS),
            Some(from) if resume && !from.is_resumable => Plan::Refused(NO_JOURNAL),
            Some(from) if resume && self.is_compensated(&from.spec, true) => {
                Plan::Refused(NOT_IN_HANDLERS)
            }
            Some(from) if resume && self.is_compensated(&from.spec, request.force) => {
                Plan::Refused(COMPENSATED)
            }
            Some(_) if !request.force && self.is_below_handled(failed) => Plan::Refused(HANDLED),
            Some(from) => Plan::Submit(Arc::new(self.retry_of(from, !resume, request))),
        })
    }

    /// True if a workflow has seen the failure of this child, and has not failed because of it.
    pub fn is_handled(&self, failed: &FailedTask) -> bool {
        let Some(parent) = failed.spec.parent.as_ref().filter(|_| failed.was_seen) else {
            return false;
        };
        let journal = self.journals.get(parent.journal);
        !journal.zip(parent.key).is_some_and(|(journal, key)| journal.repeats(key))
    }

    /// True if a workflow has handled the failure of this task or of one above it, also if it has then failed.
    fn is_below_handled(&self, failed: &FailedTask) -> bool {
        let above = |task: &&FailedTask| self.failures.get(task.spec.parent.as_ref()?.task);
        let has_compensated = |task: &FailedTask| {
            let journal = task.spec.parent.as_ref().and_then(|it| self.journals.get(it.journal));
            journal.is_some_and(|journal| journal.has_compensated(false))
        };
        let ancestors = std::iter::successors(Some(failed), above);
        // A client chooses the parent, so the ancestors may form a cycle.
        ancestors.take(self.failures.len()).any(|it| self.is_handled(it) || has_compensated(it))
    }

    fn is_compensated(&self, spec: &TaskSpec, is_forced: bool) -> bool {
        let of_parent = spec.parent.as_ref().and_then(|parent| self.journals.get(parent.journal));
        let mut ahead = Vec::from_iter(self.journal_of(spec));
        let mut seen = BTreeSet::new();
        // The children that it would resume count too, since they could only begin anew.
        while let Some(journal) = ahead.pop() {
            if journal.has_compensated(is_forced) {
                return true;
            }
            let children = journal.repeated_children().filter(|task| seen.insert(*task));
            let failed = children.filter_map(|task| self.failures.get(self.latest_run(task)));
            ahead.extend(failed.filter_map(|failed| self.journal_of(&failed.spec)));
        }
        of_parent.is_some_and(|journal| journal.has_compensated(is_forced))
    }

    /// The retry of the highest ancestor that will submit this task again.
    fn retried_ancestor(
        &self,
        failed: &FailedTask,
        plans: &BTreeMap<TaskId, Plan>,
        request: RetryRequest,
    ) -> Option<AncestorRetry> {
        let (mut child, mut found) = (failed, None);
        for _ in 0..self.failures.len() {
            let parent = child.spec.parent.as_deref();
            let Some(parent) = parent.and_then(|parent| self.failures.get(parent.task)) else {
                break;
            };
            let journal = self.journals.get(parent.spec.journal());
            if request.resume && journal.is_some_and(|journal| journal.has_caught(child.spec.id)) {
                break;
            }
            let is_due = |task: &TaskId| !request.is_named || self.live.contains_key(task);
            let earlier = parent.retried_as.map(|task| self.latest_run(task)).filter(is_due);
            found = match plans.get(&parent.spec.id) {
                Some(Plan::Submit(spec)) => Some(AncestorRetry::OfThisRequest(spec.id)),
                Some(Plan::Runs(task)) => Some(AncestorRetry::OfThisRequest(*task)),
                Some(Plan::Refused(_)) | None => earlier.map(AncestorRetry::Earlier).or(found),
            };
            child = parent;
        }
        found
    }

    fn retry_of(&self, failed: &FailedTask, restarts: bool, request: RetryRequest) -> TaskSpec {
        let (spec, id) = (&*failed.spec, request.new_id(failed.spec.id));
        let given_id =
            GivenId { renews: Some(spec.id), text: spec.text_id().cloned(), ..GivenId::default() };
        // The parent's journal keeps the outcome, under a key that no call has.
        let key = Some(Key(id.0));
        let parent = spec.parent.as_deref();
        let mut dedup_key = spec.dedup_key.clone();
        // Another run does not do the steps that this one has left, so joining it would only hide them.
        if let Some(key) = &mut dedup_key
            && spec.workflow
            && key.on_duplicate != OnDuplicate::Replace
        {
            key.on_duplicate = OnDuplicate::Reject;
        }
        let is_forced = request.force && !restarts;
        TaskSpec {
            id,
            dedup_key,
            session: request.session,
            client: Some(Client::passed_on(&spec.client, spec.session)),
            timing: Timing { delay_ms: 0, ..spec.timing },
            trace: None,
            reduced_concurrency: 0,
            parent: parent.map(|parent| Box::new(Parent { key, survives: true, ..*parent })),
            given_id: Some(Box::new(given_id)),
            limit: spec.limit.as_ref().map(|limit| self.failures.newest_limit(limit)),
            lineage: Some(Box::new(Lineage { restarts, is_forced, ..self.next_lineage(spec, id) })),
            ..spec.clone()
        }
    }

    /// The lineage of task `id`, which runs a failed task again. The caller sets `restarts` and `is_forced`.
    pub(super) fn next_lineage(&self, failed: &TaskSpec, id: TaskId) -> Lineage {
        let journal = if self.journal_of(failed).is_some() { failed.journal() } else { id };
        Lineage { journal, has_suspended: false, ..failed.lineage() }
    }

    /// True if the task is to continue a journal that was dropped or taken since its retry was planned.
    pub(super) fn lacks_journal(&self, spec: &TaskSpec) -> bool {
        let owner = self.journals.get(spec.journal()).map(|journal| journal.owner());
        let has_failed = |owner| self.failures.get(owner).is_some_and(|failed| failed.is_resumable);
        spec.journal() != spec.id && !owner.is_some_and(has_failed)
    }

    /// How a finished task ended, as long as its id is remembered.
    pub(super) fn end_of(&self, task: TaskId) -> Option<End> {
        let failed = || self.failures.get(task).map(|_| End::Failed);
        self.journals.end_of(task).or_else(failed).or_else(|| self.retention.end_of(task))
    }
}

/// Sorts failed tasks by their submission, and puts each after those that it waited for.
fn inputs_first<'f>(chosen: &[&'f FailedTask]) -> impl Iterator<Item = &'f FailedTask> {
    let mut unseen: BTreeMap<TaskId, &FailedTask> =
        chosen.iter().map(|f| (f.spec.id, *f)).collect();
    let mut stack: Vec<(&FailedTask, bool)> = chosen.iter().map(|f| (*f, false)).collect();
    stack.sort_by_key(|(f, _)| std::cmp::Reverse((f.done.story.submitted_ms, f.spec.id)));
    std::iter::from_fn(move || {
        loop {
            let (failed, has_inputs) = stack.pop()?;
            if has_inputs {
                return Some(failed);
            }
            if unseen.remove(&failed.spec.id).is_some() {
                stack.push((failed, true));
                let inputs = failed.spec.inputs.iter().filter_map(|input| unseen.get(&input.task));
                stack.extend(inputs.map(|input| (*input, false)));
            }
        }
    })
}
