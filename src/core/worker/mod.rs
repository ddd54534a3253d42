//! The worker half of a node: it queues, starts and reports attempts, and gives tasks back. It obeys only the leader of
//! the highest term that it knows.

mod queue;

use crate::MonotonicTime;
use crate::ids::{FencingToken, FunctionHash, TaskId, Term};
use crate::messages::{Assignment, Effect, Ended, ToLeader, ToWorker};
use crate::outbox::Outbox;
use crate::state::command::{Member, TaskSpec};
use crate::state::needs::{Needs, Taken};
use crate::task::shares::{Share, Shares};
use queue::Queue;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

/// First wait after a request for work that brought none. Grows up to a bound.
const MIN_ASK_WAIT: Duration = Duration::from_millis(4);
/// Longest wait between two requests, if the steal policy has a cool-down. The leader then answers only new requests.
const MAX_ASK_WAIT: Duration = Duration::from_millis(250);
/// Longest wait without a cool-down. The leader then remembers idle nodes and gives them work later.
const MAX_REMINDER_WAIT: Duration = Duration::from_secs(2);
/// Each wait is then this many times the last one.
const REMINDER_GROWTH: u32 = 16;

#[derive(Debug, Default)]
pub struct Worker {
    cooldown: Duration,
    term: Term,
    connected: bool,
    draining: bool,
    /// See [`ToWorker::HoldParents`].
    holds_parents_below: u8,
    queue: Queue,
    /// Slots and resources of this node.
    pub(crate) me: Member,
    /// Free CPU, for requests for work.
    pub(crate) cpu_available: f64,
    running: BTreeMap<(TaskId, FencingToken), Running>,
    /// Attempts that the runners hold in their queues, in order. A runner that becomes free starts the next one at
    /// once. Attempts that have not started can be taken back.
    staged: VecDeque<Staged>,
    /// How many attempts may be staged.
    stage: usize,
    /// Slots of the attempts that share none.
    busy: u64,
    shares: Shares,
    /// The calls in `shares`, by group and age.
    sharing: BTreeSet<(u64, FencingToken, TaskId)>,
    taken: Taken,
    ended: BTreeMap<(TaskId, FencingToken), Ended>,
    /// See [`NodeStatus::starting`](crate::messages::NodeStatus::starting).
    starting: BTreeMap<FencingToken, TaskId>,
    ask_at: Option<MonotonicTime>,
    /// No attempt here has a greater token.
    greatest_token: FencingToken,
    ask_wait: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Running {
    needs: Option<Arc<Needs>>,
    share: Option<Share>,
    /// Cancelled; its outcome is ignored.
    killed: bool,
    /// The attempt waits for tasks that it submitted. It keeps its resources, but its slots are free.
    paused: bool,
}

impl Running {
    /// An attempt that was staged.
    fn plain(killed: bool) -> Self {
        Running { needs: None, share: None, killed, paused: false }
    }

    fn is_plain(&self) -> bool {
        self.needs.is_none() && self.share.is_none()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Staged {
    task: TaskId,
    token: FencingToken,
    killed: bool,
}

impl Worker {
    /// `cooldown` is the shortest time between two requests for work. Up to `stage` attempts may wait in the queues of
    /// the runners.
    pub(crate) fn new(me: Member, cooldown: Duration, stage: usize) -> Self {
        Worker { me, cooldown, stage, ask_wait: MIN_ASK_WAIT, ..Worker::default() }
    }

    /// False if a leader of a later term has connected.
    pub fn obeys(&self, term: Term) -> bool {
        term >= self.term
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.connected
    }

    /// The highest term of a leader that opened a session.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Number of attempts that have not started.
    pub fn queued(&self) -> usize {
        self.queue.len() + self.staged.len()
    }

    /// Functions of the queued attempts.
    pub fn functions(&self) -> BTreeSet<FunctionHash> {
        self.queue.iter().map(|assignment| assignment.spec.function.hash).collect()
    }

    pub fn running(&self) -> Vec<TaskId> {
        self.running.keys().map(|(task, _)| *task).collect()
    }

    /// Running tasks that wait for tasks they submitted.
    pub fn paused(&self) -> Vec<TaskId> {
        let paused = self.running.iter().filter(|(_, running)| running.paused);
        paused.map(|((task, _), _)| *task).collect()
    }

    /// Number of reports that no leader has settled.
    pub fn unsettled(&self) -> usize {
        self.ended.len()
    }

    /// True if nothing is queued, running or unsettled.
    pub fn is_idle(&self) -> bool {
        self.queued() == 0 && self.running.is_empty() && self.ended.is_empty()
    }

    pub fn is_draining(&self) -> bool {
        self.draining
    }

    /// When the worker needs the next `TimerFired`.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        self.ask_at.filter(|_| self.connected)
    }

    /// The session with the leader has ended.
    pub(crate) fn on_disconnected(&mut self, out: &mut Outbox) {
        self.connected = false;
        self.hold_parents(0, out);
        // A cool-down continues. If it began anew, leaders that change more often would prevent all steals.
        if self.cooldown.is_zero() {
            self.ask_at = None;
        }
    }

    /// The runners gave back a staged attempt, or kept it because it has begun.
    pub(crate) fn on_taken_back(
        &mut self,
        attempt: (TaskId, FencingToken),
        has_begun: bool,
        out: &mut Outbox,
    ) {
        if has_begun {
            return out.tell_leader(ToLeader::Kept(vec![attempt.0]));
        }
        self.starting.remove(&attempt.1);
        self.unstage(attempt);
        out.tell_leader(ToLeader::Released(vec![attempt.0]));
    }

    /// The runners work on these attempts. Several runners need not start staged attempts in their order; those that
    /// were passed over are staged again.
    pub(crate) fn on_begun(&mut self, begun: &[(TaskId, FencingToken)]) {
        for attempt in begun {
            if self.running.contains_key(attempt) {
                continue;
            }
            let mut plain = self.running.iter().filter(|(_, r)| r.is_plain() && !r.paused);
            let passed = plain.rfind(|(other, _)| !begun.contains(other));
            let Some((&(task, token), &Running { killed, .. })) = passed else { return };
            if let Some(staged) = self.unstage(*attempt) {
                self.running.remove(&(task, token));
                self.staged.push_front(Staged { task, token, killed });
                let running = Running::plain(staged.killed);
                self.running.insert(*attempt, running);
            }
        }
    }

    pub(crate) fn on_message(
        &mut self,
        now: MonotonicTime,
        term: Term,
        message: ToWorker,
        out: &mut Outbox,
    ) {
        if !self.obeys(term) {
            return;
        }
        match message {
            ToWorker::Assign(assignments) => self.on_assigned(assignments),
            ToWorker::Revoke(tasks) => self.on_revoked(&tasks, out),
            ToWorker::Kill(tasks) => {
                let all = FencingToken(0)..=FencingToken(u64::MAX);
                tasks.into_iter().for_each(|task| self.kill(task, all.clone(), out));
            }
            ToWorker::Abandon(attempts) => {
                attempts.into_iter().for_each(|(task, token)| self.kill(task, token..=token, out));
            }
            ToWorker::Settle(tasks) => self.on_settled(&tasks),
            ToWorker::HoldParents { below } => self.hold_parents(below, out),
            // These concern the connections of the node, not its tasks.
            ToWorker::Members(_) | ToWorker::Heartbeat => return,
        }
        self.advance(now, out);
    }

    fn hold_parents(&mut self, below: u8, out: &mut Outbox) {
        if std::mem::replace(&mut self.holds_parents_below, below) != below {
            out.push(Effect::HoldParents { below });
        }
    }

    /// A node that drains takes no work.
    pub(crate) fn set_draining(&mut self, draining: bool) {
        self.draining = draining;
    }

    /// Does what is possible after a change: hands back, starts and stages attempts, and asks for work.
    pub(crate) fn advance(&mut self, now: MonotonicTime, out: &mut Outbox) {
        self.hand_back(out);
        self.start_next(out);
        self.stage_next(out);
        self.ask_for_work(now, out);
    }

    /// Tells a new leader what this node holds.
    pub(crate) fn on_connected(&mut self, term: Term, out: &mut Outbox) {
        self.term = term;
        self.connected = true;
        self.hold_parents(0, out);
        self.ask_wait = MIN_ASK_WAIT;
        let staged = self.staged.iter().map(|staged| (staged.task, staged.token));
        let queued = self.queue.iter().map(|a| (a.spec.id, a.token));
        let started = self.running.keys().chain(self.ended.keys()).copied();
        let held = staged.chain(queued).chain(started).collect();
        out.tell_leader(ToLeader::Inventory { incarnation: self.me.incarnation, held });
        if !self.ended.is_empty() {
            out.tell_leader(ToLeader::Reports(self.ended.values().cloned().collect()));
        }
    }

    fn on_assigned(&mut self, assignments: Vec<Assignment>) {
        for assignment in assignments {
            let (task, token) = (assignment.spec.id, assignment.token);
            if token > self.greatest_token {
                self.greatest_token = token;
            } else if self.newest_token(task).is_some_and(|newest| newest >= token) {
                continue; // Repeated, or older than the attempt held here.
            }
            self.queue.push(assignment);
        }
        self.ask_wait = MIN_ASK_WAIT;
        self.ask_at = None;
    }

    fn newest_token(&self, task: TaskId) -> Option<FencingToken> {
        let all = (task, FencingToken(0))..=(task, FencingToken(u64::MAX));
        let queued = self.queue.token(task);
        let staged = self.staged.iter().find(|staged| staged.task == task).map(|s| s.token);
        let running = self.running.range(all.clone()).map(|((_, token), _)| *token);
        let ended = self.ended.range(all).map(|((_, token), _)| *token);
        queued.into_iter().chain(staged).chain(running).chain(ended).max()
    }

    fn on_settled(&mut self, tasks: &[TaskId]) {
        for task in tasks {
            let all = (*task, FencingToken(0))..=(*task, FencingToken(u64::MAX));
            self.ended.extract_if(all, |_, _| true).for_each(drop);
        }
    }

    fn on_revoked(&mut self, tasks: &[TaskId], out: &mut Outbox) {
        let (mut released, mut kept) = (Vec::new(), Vec::new());
        for task in tasks {
            let staged = self.staged.iter().find(|staged| staged.task == *task && !staged.killed);
            match staged {
                _ if self.queue.remove(*task) => released.push(*task),
                Some(staged) => out.push(Effect::TakeBack { task: *task, token: staged.token }),
                None => kept.push(*task),
            }
        }
        if !released.is_empty() {
            out.tell_leader(ToLeader::Released(released));
        }
        if !kept.is_empty() {
            out.tell_leader(ToLeader::Kept(kept));
        }
    }

    fn kill(&mut self, task: TaskId, tokens: RangeInclusive<FencingToken>, out: &mut Outbox) {
        let attempts = (task, *tokens.start())..=(task, *tokens.end());
        for ((_, token), running) in self.running.range_mut(attempts) {
            running.killed = true;
            out.push(Effect::KillRunner { task, token: *token });
        }
        for staged in self.staged.iter_mut().filter(|s| s.task == task && tokens.contains(&s.token))
        {
            staged.killed = true;
            out.push(Effect::KillRunner { task, token: staged.token });
        }
    }

    /// Returns true if the attempt was killed, so that it is not reported.
    pub(crate) fn on_ended(&mut self, ended: Ended, out: &mut Outbox) -> bool {
        let attempt = (ended.task, ended.token);
        self.starting.remove(&ended.token);
        let killed = match self.running.remove(&attempt) {
            Some(running) => {
                self.give_back(attempt, &running);
                running.killed
            }
            // The runners started and finished the attempt before this node noticed.
            None => self.unstage(attempt).is_some_and(|staged| staged.killed),
        };
        if killed {
            return true;
        }
        self.ended.insert(attempt, ended.clone());
        if self.connected {
            out.tell_leader(ToLeader::Reports(vec![ended]));
        }
        false
    }

    pub(crate) fn on_paused(&mut self, attempt: (TaskId, FencingToken), paused: bool) {
        if let Some(Staged { killed, .. }) = self.unstage(attempt) {
            // The runners started the attempt before this node noticed.
            self.busy += 1;
            self.running.insert(attempt, Running::plain(killed));
        }
        let Some(running) = self.running.get_mut(&attempt).filter(|r| r.paused != paused) else {
            return;
        };
        running.paused = paused;
        let running = running.clone();
        self.count_slots(attempt, &running, !paused);
    }

    /// While the node drains, returns queued attempts and new ones to the leader.
    fn hand_back(&mut self, out: &mut Outbox) {
        if !self.draining || !self.connected || self.queued() == 0 {
            return;
        }
        let released = self.queue.drain();
        if !released.is_empty() {
            out.tell_leader(ToLeader::Released(released));
        }
        for Staged { task, token, .. } in self.staged.iter().filter(|staged| !staged.killed) {
            out.push(Effect::TakeBack { task: *task, token: *token });
        }
    }

    fn unstage(&mut self, attempt: (TaskId, FencingToken)) -> Option<Staged> {
        let at = self.staged.iter().position(|staged| (staged.task, staged.token) == attempt)?;
        self.staged.remove(at)
    }

    /// Stages attempts, so that a free runner can start the next one at once. Only attempts that need a single slot are
    /// staged, and only in the order of the queue.
    fn stage_next(&mut self, out: &mut Outbox) {
        if self.draining || self.stage == 0 || !self.running.values().all(Running::is_plain) {
            return;
        }
        while self.staged.len() < self.stage && self.free_slots() == 0 {
            let next = self.queue.first();
            let is_light = |spec: &TaskSpec| {
                spec.needs.is_none() && spec.concurrency == 0 && !spec.has_large_arguments()
            };
            if !next.is_some_and(|next| is_light(&next.spec)) {
                return;
            }
            let Some(assignment) = self.queue.pop(|_| true) else { return };
            let (task, token) = (assignment.spec.id, assignment.token);
            self.staged.push_back(Staged { task, token, killed: false });
            self.run(assignment, out);
        }
    }

    fn start_next(&mut self, out: &mut Outbox) {
        // A slot is free, so its runner has started the first staged attempt by now.
        while self.free_slots() > 0
            && let Some(Staged { task, token, killed }) = self.staged.pop_front()
        {
            self.busy += 1;
            self.running.insert((task, token), Running::plain(killed));
        }
        while !self.draining
            && let Some(assignment) = self.pop_next()
        {
            let (spec, attempt) = (&assignment.spec, (assignment.spec.id, assignment.token));
            let running =
                Running { needs: spec.needs.clone(), share: spec.share(), ..Running::plain(false) };
            self.count_slots(attempt, &running, true);
            if let Some(needs) = &running.needs {
                self.taken.take(needs);
            }
            self.running.insert(attempt, running);
            self.run(assignment, out);
        }
    }

    fn run(&mut self, assignment: Assignment, out: &mut Outbox) {
        if assignment.spec.has_rate() {
            self.starting.insert(assignment.token, assignment.spec.id);
        }
        out.push(Effect::Run(assignment));
    }

    pub(crate) fn on_started(&mut self, token: FencingToken) {
        self.starting.remove(&token);
    }

    pub(crate) fn starting(&self) -> Vec<TaskId> {
        self.starting.values().copied().collect()
    }

    /// Removes the next attempt that can start from the queue.
    fn pop_next(&mut self) -> Option<Assignment> {
        let (me, taken, free) = (&self.me, &self.taken, self.free_slots());
        if free > 0 {
            // An idle node starts whatever the leader sends, even if the leader has outdated data about it.
            let idle = self.running.is_empty();
            return self.queue.pop(|assignment| match &assignment.spec.needs {
                None => true,
                Some(needs) => idle || (u64::from(needs.slots) <= free && needs.fits(me, taken)),
            });
        }
        if self.sharing.is_empty() {
            return None;
        }
        // A call passes an attempt that waits for a slot only while its group has older calls, which keep the slot
        // anyway. So a steady stream of calls cannot keep it for ever.
        let first = self.queue.first()?.token;
        self.queue.pop_passing(|Assignment { spec, token, .. }| {
            let Some(share) = spec.share().filter(|share| self.shares.has_room(*share)) else {
                return false;
            };
            let older = (share.group, FencingToken(0), TaskId(0))..(share.group, first, TaskId(0));
            (*token == first || self.sharing.range(older).next().is_some())
                && spec.needs.as_ref().is_none_or(|needs| needs.fits(me, taken))
        })
    }

    /// The attempt takes its slots, or leaves them.
    fn count_slots(
        &mut self,
        (task, token): (TaskId, FencingToken),
        running: &Running,
        takes: bool,
    ) {
        match (running.share, takes) {
            (Some(share), true) => {
                self.shares.add(share);
                self.sharing.insert((share.group, token, task));
            }
            (Some(share), false) => {
                self.shares.remove(share);
                self.sharing.remove(&(share.group, token, task));
            }
            (None, true) => self.busy += slots_of(running.needs.as_deref()),
            (None, false) => {
                self.busy = self.busy.saturating_sub(slots_of(running.needs.as_deref()))
            }
        }
    }

    fn give_back(&mut self, attempt: (TaskId, FencingToken), running: &Running) {
        if !running.paused {
            self.count_slots(attempt, running, false);
        }
        if let Some(needs) = &running.needs {
            self.taken.give_back(needs);
        }
    }

    fn free_slots(&self) -> u64 {
        // Leaders of earlier releases assign tasks to nodes without slots too.
        u64::from(self.me.slots.max(1)).saturating_sub(self.busy + self.shares.slots())
    }

    fn ask_for_work(&mut self, now: MonotonicTime, out: &mut Outbox) {
        if !self.connected {
            return;
        }
        let free = self.free_slots();
        let takes_work = !self.draining && self.me.slots > 0;
        if !takes_work || free == 0 || self.queue.len() > 0 {
            self.ask_at = None;
            return;
        }
        match self.ask_at {
            // The node has just become idle. Assignments from the leader may arrive first.
            None => self.ask_at = Some(now.after(self.ask_wait.max(self.cooldown))),
            Some(at) if at <= now => {
                let (free_slots, cpu_available) = (free as u32, self.cpu_available);
                out.tell_leader(ToLeader::AskForWork { free_slots, cpu_available });
                let (growth, most) = match self.cooldown.is_zero() {
                    true => (REMINDER_GROWTH, MAX_REMINDER_WAIT),
                    false => (2, MAX_ASK_WAIT),
                };
                self.ask_wait = (self.ask_wait * growth).min(most);
                self.ask_at = Some(now.after(self.ask_wait.max(self.cooldown)));
            }
            Some(_) => {}
        }
    }
}

fn slots_of(needs: Option<&Needs>) -> u64 {
    needs.map_or(1, |needs| u64::from(needs.slots.max(1)))
}

#[cfg(test)]
mod tests;
