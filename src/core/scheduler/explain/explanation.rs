//! Explains to people why a task is in its current state, as a sentence and as data, with its history.

use super::rivals::about_rivals;
use super::survey::{Survey, lacking, unknown};
use super::suspension::suspension;
use crate::MonotonicTime;
use crate::ids::{NodeId, TaskId};
use crate::messages::Progress;
use crate::registry::Code;
use crate::scheduler::Scheduler;
use crate::scheduler::extensions::Lot;
use crate::scheduler::nodes::TaskCost;
use crate::scheduler::queue::Place;
use crate::state::ClusterState;
use crate::state::active::{ActiveTask, Holder};
use crate::state::command::Outcome;
use crate::state::history::{Step, StepKind, TaskHistory};
use crate::state::journal_command::Key;
use crate::state::limits::Gate;
use crate::state::retention::Done;
use crate::values::table::Use;

/// Queued tasks that are counted to find the position of a task.
const MAX_COUNTED: usize = 10_000;
/// Tasks that are named if another one waits for them.
const MAX_PARENTS: usize = 5;
/// Nodes that are named because they failed to load a function.
const MAX_FAILURES: usize = 4;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Explanation {
    /// One of `finished`, `running`, `assigned`, `proposed`, `delayed`, `sleeping`, `waiting`, `blocked`, `limited`,
    /// `infeasible`, `out_of_reach`, `no_node`, `full`, `store_full`, `queued`, `paused` and `unknown`.
    pub kind: &'static str,
    /// The explanation for people.
    pub sentence: String,
    /// The values in the sentence.
    pub facts: Vec<(&'static str, Fact)>,
    /// What happened to the task, oldest first.
    pub history: Vec<Told>,
    /// Number of steps left out of `history`.
    pub skipped: u32,
    pub progress: Option<Progress>,
}

impl Explanation {
    pub(super) fn new(kind: &'static str, sentence: impl Into<String>) -> Self {
        Explanation { kind, sentence: sentence.into(), ..Explanation::default() }
    }

    pub(super) fn with_facts(self, facts: Vec<(&'static str, Fact)>) -> Self {
        Explanation { facts, ..self }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    Text(String),
    /// A count, or a time in seconds.
    Number(f64),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Told {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    pub kind: &'static str,
    /// `NodeId(0)`: no node.
    pub node: NodeId,
    /// Empty if the node is no longer known.
    pub node_name: String,
    /// Number of the attempt, from 1; 0: none.
    pub attempt: u32,
}

pub fn explain(
    leader: &Scheduler,
    state: &ClusterState,
    now: MonotonicTime,
    task: TaskId,
) -> Explanation {
    explain_counting(leader, state, now, state.joined_task(task), MAX_COUNTED)
}

/// Like [`explain`], but counts at most `counted` tasks ahead of this one.
pub(super) fn explain_counting(
    leader: &Scheduler,
    state: &ClusterState,
    now: MonotonicTime,
    task: TaskId,
    counted: usize,
) -> Explanation {
    let ask = Question { leader, state, now, counted };
    if let Some(live) = state.live().get(&task) {
        let mut answer =
            suspension(state, live, leader.log_ms(now)).unwrap_or_else(|| match live.holder {
                Some(holder) => ask.held(task, live, holder),
                None => ask.waiting(task, live),
            });
        let entries = state.journal_of(&live.spec).map(|journal| journal.entries_from(Key(0)));
        let steps: Vec<_> = entries.into_iter().flatten().filter(|e| e.state.is_step()).collect();
        if let Some(last) = steps.iter().max_by_key(|step| (step.order, step.key)) {
            let count = steps.len();
            let steps = if count == 1 { "step is" } else { "steps are" };
            answer.sentence += &format!("; {count} {steps} done, the last was {}", last.name);
            answer.facts.push(("steps", Fact::Number(count as f64)));
        }
        answer.sentence += &ask.about_sick_nodes(&live.spec.function.name, |_| true);
        if matches!(answer.kind, "full" | "assigned" | "no_node") {
            answer.sentence += &ask.about_failures(live);
        }
        answer.sentence += &about_sharing(&live.spec, answer.kind);
        if let Some(cancelled) = live.spec.lineage().cancelled {
            answer.sentence += &format!("; it is the cleanup of task {cancelled}");
        }
        if !live.last_error.is_empty() && !live.is_suspended {
            answer.sentence += &format!("; its last error was {}", live.last_error);
            answer.facts.push(("last_error", Fact::Text(live.last_error.clone())));
        }
        answer.progress = leader.progress_of(state, task);
        ask.tell(&live.story, &mut answer);
        return answer;
    }
    let failed = || state.failures().get(task).map(|failed| &*failed.done);
    let mut answer = match state.done(task).or_else(failed) {
        Some(done) => Explanation {
            progress: leader.followers.final_progress(task).cloned(),
            ..ask.finished(done)
        },
        None if state.knows(task) => {
            Explanation::new("unknown", "it has finished; its outcome is not kept any more")
        }
        None => Explanation::new(
            "unknown",
            "the cluster does not know it: it was never accepted, or is long forgotten",
        ),
    };
    let later = state.receiver_of(task, "");
    if later != task {
        answer.sentence += &format!("; its workflow continues as task {later}");
        answer.facts.push(("continues_as", Fact::Text(later.to_string())));
    }
    answer
}

struct Question<'a> {
    leader: &'a Scheduler,
    state: &'a ClusterState,
    now: MonotonicTime,
    counted: usize,
}

impl Question<'_> {
    fn held(&self, task: TaskId, live: &ActiveTask, holder: Holder) -> Explanation {
        let name = self.name(holder.node);
        let given_ms = live.story.steps.last().map_or(live.story.submitted_ms, |s| s.at_ms);
        let since = self.seconds_since(given_ms);
        let worker = self.leader.workers().get(&holder.node);
        let attempt = holder.attempt;
        let mut facts = vec![
            ("node", Fact::Text(name.clone())),
            ("attempt", Fact::Number(attempt.into())),
            ("since_s", Fact::Number(since)),
        ];
        let mut waiting = worker.into_iter().flat_map(|worker| &worker.status.values.waiting);
        if let Some((_, size)) = waiting.find(|(waiting, _)| *waiting == task) {
            let what =
                format!("it has ended on {name}, and its result of {size} bytes waits there");
            return self.store_full(&what, facts);
        }
        if let Some(copy) = live.copy {
            let other = self.name(copy.node);
            facts.push(("copy_node", Fact::Text(other.clone())));
            facts.push(("copy_attempt", Fact::Number(copy.attempt.into())));
            let sentence = format!(
                "it takes longer than it should on {name}, attempt {attempt}: since {since:.1} s {other} has a copy, \
                 attempt {}; whichever ends first counts",
                copy.attempt
            );
            return Explanation::new("running", sentence).with_facts(facts);
        }
        if let Some(worker) = worker.filter(|worker| worker.status.running.contains(&task)) {
            let mut sentence =
                format!("it runs on {name}, attempt {attempt}, given there {since:.1} s ago");
            let problem = self.state.store_problem(&worker.status.values, worker.open);
            if worker.is_silent {
                let silence = self.now.since(worker.heard).as_secs_f64();
                sentence += &format!(
                    "; {name} has been silent for {silence:.1} s, and unless it returns the task goes elsewhere"
                );
            } else if worker.status.starting.contains(&task) {
                sentence += "; its runner still imports its code, which a timeout does not count";
            } else if !problem.is_empty() {
                sentence += &format!("; large inputs and results may wait there, since {problem}");
            }
            return Explanation::new("running", sentence).with_facts(facts);
        }
        let (queued, busy) = worker.map_or((0, 0), |p| (p.queued(), p.status.running.len()));
        facts.push(("queued_there", Fact::Number(queued as f64)));
        facts.push(("running_there", Fact::Number(busy as f64)));
        let open = worker.is_some_and(|worker| worker.open && !worker.lost);
        let state = match open {
            true => format!("{busy} run there and {queued} wait"),
            false => "it is not connected; unless it comes back the task goes elsewhere".to_owned(),
        };
        let sentence = format!(
            "it was given to {name} {since:.1} s ago, attempt {attempt}, and is not known to run: {state}"
        );
        Explanation::new("assigned", sentence).with_facts(facts)
    }

    /// The task waits for room in the store of large values. `what` starts the sentence.
    fn store_full(&self, what: &str, mut facts: Vec<(&'static str, Fact)>) -> Explanation {
        let (store, limit) = (self.state.blobs(), self.leader.limits().blobs_bytes);
        let (work, transit) = (store.bytes_for(Use::Work), store.bytes_for(Use::Transit));
        let sentence = format!(
            "{what} for room: unfinished tasks hold {work} bytes of large values, {transit} are being transferred, and \
             the limit is {limit} (limits.blobs_bytes)"
        );
        facts.push(("stored_bytes", Fact::Number(store.bytes() as f64)));
        facts.push(("limit_bytes", Fact::Number(limit as f64)));
        Explanation::new("store_full", sentence).with_facts(facts)
    }

    /// The task waits for other tasks.
    fn blocked(&self, live: &ActiveTask) -> Explanation {
        let parents: Vec<TaskId> = live.waits_for().collect();
        let shown = parents.iter().take(MAX_PARENTS).map(|task| {
            let name = self.state.live().get(task).map(|live| live.spec.function.name.as_str());
            format!("{task} ({})", name.unwrap_or("joined another one"))
        });
        let mut shown = shown.collect::<Vec<_>>().join(", ");
        if parents.len() > MAX_PARENTS {
            shown = format!("{shown} and {} more", parents.len() - MAX_PARENTS);
        }
        let facts = vec![("waits_for", Fact::Number(parents.len() as f64))];
        let sentence = format!("it waits for {shown}");
        Explanation::new("blocked", sentence).with_facts(facts)
    }

    fn waiting(&self, task: TaskId, live: &ActiveTask) -> Explanation {
        if live.awaits_object {
            let mut sentence = "its result is cached, and the leader looks for it".to_owned();
            if let Some(cause) = self.leader.held_up_by(task) {
                sentence += &format!("; {cause}");
            }
            return Explanation::new("blocked", sentence);
        }
        if live.is_blocked() {
            return self.blocked(live);
        }
        match self.leader.pending.place(task) {
            Some(Place::Proposed(node, _)) => {
                let name = self.name(*node);
                let sentence =
                    format!("it goes to {name} as soon as a majority has written that down");
                Explanation::new("proposed", sentence).with_facts(vec![("node", Fact::Text(name))])
            }
            Some(Place::Paused | Place::Queued(_) | Place::Limited(_))
                if self.leader.pending.paused(&live.spec.function.name).is_some() =>
            {
                let name = &live.spec.function.name;
                let sentence =
                    format!("its function is paused; end that with: hustings resume {name}");
                Explanation::new("paused", sentence)
            }
            Some(Place::Replacing(node)) => {
                let sentence = format!(
                    "it waits until {} has ended on {}",
                    if live.attempt == 0 {
                        "the call that it replaced"
                    } else {
                        "its last attempt"
                    },
                    self.name(*node)
                );
                Explanation::new("queued", sentence)
            }
            Some(Place::Delayed(_)) if live.is_held => Explanation::new(
                "delayed",
                "an earlier run has left it, and it is held until a call joins it",
            ),
            Some(Place::Delayed(due)) => delayed(live, due.since(self.now).as_secs_f64()),
            Some(_) if self.leader.extensions.values.holds_back(&live.spec) => {
                self.store_full("it does not start while results of its function wait", Vec::new())
            }
            Some(Place::Limited(lot)) => self.limited(live, *lot),
            Some(Place::Queued(spot)) => {
                self.queued(live, self.leader.pending.queue().ahead(*spot, self.counted))
            }
            None | Some(Place::Paused) if self.leader.scan.is_running() => Explanation::new(
                "queued",
                "the leader goes through the waiting tasks, and has not reached it",
            ),
            // The log is slightly ahead of the leader's queue.
            None | Some(Place::Paused) => {
                Explanation::new("queued", "it was accepted, or given back, this moment")
            }
        }
    }

    /// The task has a limit. It waits for a place there, or for a node.
    fn limited(&self, live: &ActiveTask, lot: Lot) -> Explanation {
        let (limited, log_ms) = (&self.leader.pending.limited, self.leader.log_ms(self.now));
        let ahead = limited.ahead(lot, self.counted);
        let limit = live.spec.limit.as_ref();
        let known = limit.and_then(|limit| self.state.limited_keys().get(&limit.key));
        let Some(known) = known else { return self.queued(live, ahead) };
        let key = &known.limit.key;
        let coming = limited.coming(key);
        let (running, most) = (known.live + coming, known.limit.concurrent);
        let why = match limited.gate(known, (self.now, &self.leader.log_clock), coming) {
            Gate::Open => {
                let first = limited.first_of(key).and_then(|first| self.state.live().get(&first));
                let cause = |first: &ActiveTask| match self
                    .leader
                    .reservations
                    .iter()
                    .any(|it| it.task == first.spec.id)
                {
                    true => "; it waits for its reservation".to_owned(),
                    false => self.about_failures(first),
                };
                let held_up = first.filter(|_| ahead > 0).map(|it| (it.spec.id, cause(it)));
                match held_up.filter(|(_, why)| !why.is_empty()) {
                    Some((first, why)) => format!("task {first} must start first{why}"),
                    None => return self.queued(live, ahead),
                }
            }
            Gate::Full if most == 0 || running < most => {
                format!("{}, and as many have a node but have not started", known.limit)
            }
            Gate::Full => format!("{running} of {most} run"),
            Gate::Until(at_ms) => {
                let left = seconds(at_ms.saturating_sub(log_ms));
                format!("{}, the next in {left:.1} s", known.limit)
            }
        };
        let more = if ahead == self.counted { "or more " } else { "" };
        let mut sentence =
            format!("it waits for its limit {key}: {why}, {ahead} {more}ahead of it");
        let parent = live.spec.parent.as_ref().map(|parent| parent.task);
        let parent = parent.and_then(|task| self.state.live().get(&task));
        let has_same = |parent: &ActiveTask| {
            parent.holder.is_some() && parent.spec.limit.as_ref().is_some_and(|l| l.key == *key)
        };
        if let Some(parent) = parent.filter(|parent| has_same(parent)) {
            let other = "if that one waits for it, give the tasks of a task a limit of their own";
            sentence = format!("{sentence}; its parent {} takes a place: {other}", parent.spec.id);
        }
        let facts = vec![
            ("limit", Fact::Text(key.to_string())),
            ("running", Fact::Number(running.into())),
            ("concurrent", Fact::Number(most.into())),
            ("per_second", Fact::Number(seconds(known.limit.per_second))),
            ("ahead", Fact::Number(ahead as f64)),
        ];
        Explanation::new("limited", sentence).with_facts(facts)
    }

    /// The task waits for a node, with `ahead` others before it.
    fn queued(&self, live: &ActiveTask, ahead: usize) -> Explanation {
        let nodes = Survey::new(self.leader, self.now, live);
        let (queue, limited) = (self.leader.pending.queue(), &self.leader.pending.limited);
        let waiting: usize = self.leader.waiting().iter().sum();
        let oldest = queue
            .oldest()
            .or_else(|| limited.heads.oldest())
            .and_then(|first| self.state.live().get(&first));
        let oldest = oldest.map_or(0.0, |live| self.seconds_since(live.story.submitted_ms));
        let waited = self.seconds_since(live.story.submitted_ms);
        let facts = [
            ("queued", waiting as f64),
            ("ahead", ahead as f64),
            ("oldest_s", oldest),
            ("waited_s", waited),
            ("members", nodes.members as f64),
            ("unmet", nodes.unmet as f64),
            ("without_function", nodes.without as f64),
            ("not_loaded", nodes.failing as f64),
            ("avoided", nodes.avoided as f64),
            ("silent", nodes.silent as f64),
            ("draining", nodes.draining as f64),
            ("out_of_reach", nodes.out_of_reach as f64),
            ("full", nodes.full as f64),
            ("free", nodes.free as f64),
        ];
        let more = if ahead == self.counted { "or more " } else { "" };
        let line = format!("queue {waiting}, oldest {oldest:.1} s, {ahead} {more}ahead of it");
        let (kind, sentence) = match (&live.spec.needs, nodes.full, nodes.free) {
            _ if nodes.members > 0 && nodes.without == nodes.members => {
                ("infeasible", unknown(self.leader, &live.spec))
            }
            (_, 0, 0) if nodes.failing > 0 => {
                let nodes = nodes.why_none(self.leader.options.config.out_of_reach);
                ("no_node", format!("{nodes}; {}", self.failures(live)))
            }
            (Some(needs), ..) if nodes.is_infeasible() => {
                ("infeasible", lacking(self.leader, needs))
            }
            (_, 0, 0) => {
                let kind = if nodes.out_of_reach > 0 { "out_of_reach" } else { "no_node" };
                (kind, nodes.why_none(self.leader.options.config.out_of_reach))
            }
            (_, full, 0) => {
                let knowing = if nodes.without > 0 { " that have its function" } else { "" };
                ("full", format!("all {full} nodes in reach{knowing} are full: {line}"))
            }
            (_, _, free) => {
                ("queued", format!("it is about to be placed on one of {free} nodes: {line}"))
            }
        };
        let facts = facts.into_iter().map(|(name, value)| (name, Fact::Number(value))).collect();
        let mut answer = Explanation::new(kind, sentence).with_facts(facts);
        if matches!(kind, "full" | "queued") {
            about_rivals(self.leader, &live.spec, &mut answer);
        }
        answer
    }

    /// The part of an explanation that names the sick nodes.
    fn about_sick_nodes(&self, function: &str, is_concerned: impl Fn(NodeId) -> bool) -> String {
        let sick =
            self.leader.failing_nodes.bans().filter(|(of, node, ban)| {
                ban.is_sick && of.name == function && is_concerned(*node)
            });
        sick.take(MAX_FAILURES)
            .map(|(_, node, ban)| {
                format!(
                    "; {} is avoided, since the function fails only there: {}",
                    self.name(node),
                    ban.error
                )
            })
            .collect()
    }

    /// The part of an explanation for a retry or a refused call that waits for other nodes.
    fn about_failures(&self, live: &ActiveTask) -> String {
        let cost = TaskCost::of(&live.spec, Default::default(), Code::of(&live.spec).into());
        if let Some(refused) = self.leader.refusals.of(live.spec.id)
            && !self.leader.refusing_nodes(&live.spec, &cost).is_empty()
        {
            let (node, error) = (self.name(refused.node), &refused.error);
            return format!(
                "; the code of {node} does not take its arguments ({error}), so it waits for a node with other code"
            );
        }
        let avoided = self.leader.avoided(self.now, (&live.spec, Some(live)), &cost);
        let last = live.failed_on().rfind(|step| avoided.contains(&step.node));
        last.map_or_else(String::new, |step| {
            format!("; it has failed on {}, so it waits for another node", self.name(step.node))
        })
    }

    /// Messages of the nodes that could not load the function.
    fn failures(&self, live: &ActiveTask) -> String {
        let failing = self.leader.failing_nodes.bans_of(&live.spec.function);
        let told = failing
            .filter(|(_, mark)| !mark.is_sick && !mark.is_lifted)
            .take(MAX_FAILURES)
            .map(|(node, mark)| {
                let left = mark.until.since(self.now).as_secs_f64();
                format!("{}: {}, tried again in {left:.1} s", self.name(node), mark.error)
            });
        told.collect::<Vec<_>>().join("; ")
    }

    fn finished(&self, done: &Done) -> Explanation {
        let word = outcome_word(&done.finished.outcome);
        let (attempts, ago) = (done.finished.attempts, self.seconds_since(done.finished_ms));
        let node = self.name(done.finished.node);
        let place = if done.finished.node.0 == 0 { String::new() } else { format!(" on {node}") };
        let tries = if attempts == 1 { "attempt" } else { "attempts" };
        let last = done.story.steps.last().map(|step| step.kind);
        let why = match &done.finished.outcome {
            Outcome::Failure(failure) => format!(": {}", failure.in_short()),
            Outcome::Lost(text) => format!(": {text}"),
            Outcome::TimedOut(ms) => format!(": it ran longer than {} s", seconds(*ms)),
            Outcome::NeverStarted(ms) => format!(": it never started within {} s", seconds(*ms)),
            Outcome::PastDeadline(ms) => format!(": its deadline of {} s passed", seconds(*ms)),
            Outcome::Cancelled if last == Some(StepKind::Replaced) => {
                ": another task took its key".to_owned()
            }
            Outcome::Value(_) if last == Some(StepKind::Cached) => {
                ": it has the result of an equal call".to_owned()
            }
            Outcome::Value(_) if last == Some(StepKind::TimedOut) => {
                ": it caught its timeout, and returned".to_owned()
            }
            Outcome::Value(_) if last == Some(StepKind::MatchedByPosition) => {
                ": a step got the result of other arguments; use @hs.workflow or ctx.named_step"
                    .to_owned()
            }
            Outcome::Value(_) if last == Some(StepKind::SignalsDropped) => {
                ": it left signals that it had not waited for".to_owned()
            }
            Outcome::Cancelled | Outcome::Value(_) => String::new(),
        };
        let sentence = format!("{word}{place} {ago:.1} s ago, after {attempts} {tries}{why}");
        let mut answer = Explanation::new("finished", sentence).with_facts(vec![
            ("outcome", Fact::Text(word.to_owned())),
            ("attempts", Fact::Number(attempts.into())),
            ("ago_s", Fact::Number(ago)),
        ]);
        let was_there = |node| done.story.steps.iter().any(|step| step.node == node);
        answer.sentence += &self.about_sick_nodes(&done.function, was_there);
        self.tell(&done.story, &mut answer);
        answer.history.push(self.told(done.finished_ms, word, done.finished.node, done.attempt));
        answer
    }

    fn tell(&self, story: &TaskHistory, answer: &mut Explanation) {
        let told =
            |step: &Step| self.told(step.at_ms, step.kind.into_str(), step.node, step.attempt);
        answer.history.push(self.told(story.submitted_ms, "accepted", NodeId(0), 0));
        answer.history.extend(story.steps.iter().map(told));
        answer.skipped = story.skipped;
    }

    fn told(&self, log_ms: u64, kind: &'static str, node: NodeId, attempt: u32) -> Told {
        let at_ms = self.leader.log_clock.on_the_wall(log_ms);
        Told { at_ms, kind, node, node_name: self.name(node), attempt }
    }

    fn name(&self, node: NodeId) -> String {
        match node.0 {
            0 => String::new(),
            _ => self.leader.workers.name_of(node),
        }
    }

    fn seconds_since(&self, at_ms: u64) -> f64 {
        seconds(self.leader.log_ms(self.now).saturating_sub(at_ms))
    }
}

pub(crate) fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}

/// What to add to an explanation of this kind.
fn about_sharing(spec: &crate::task::TaskSpec, kind: &str) -> String {
    match spec.reduced_concurrency {
        0 if spec.is_coroutine && spec.concurrency == 0 && matches!(kind, "full" | "assigned") => {
            "; each call of this coroutine takes a whole slot, \
             and with concurrency=100 they would share one"
                .to_owned()
        }
        0 => String::new(),
        1 => "; a runner that it shared has died or was blocked, so it runs alone".to_owned(),
        calls => format!(
            "; a runner that it shared has died or was blocked, \
             so it runs in a group of {calls}"
        ),
    }
}

fn delayed(live: &ActiveTask, left: f64) -> Explanation {
    let (failures, _) = live.mishaps();
    let sentence = match live.attempt {
        0 => format!("its start is delayed: it may start in {left:.1} s"),
        attempt => format!(
            "attempt {attempt} failed; retry {failures} of {} comes in {left:.1} s",
            live.spec.retries
        ),
    };
    let facts = vec![
        ("left_s", Fact::Number(left)),
        ("attempt", Fact::Number(live.attempt.into())),
        ("failures", Fact::Number(failures.into())),
    ];
    Explanation::new("delayed", sentence).with_facts(facts)
}

pub(super) fn outcome_word(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Value(_) => "succeeded",
        Outcome::Failure(_) | Outcome::TimedOut(_) => "failed",
        Outcome::Cancelled => "cancelled",
        Outcome::NeverStarted(_) | Outcome::PastDeadline(_) => "expired",
        Outcome::Lost(_) => "quarantined",
    }
}
