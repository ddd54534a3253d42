//! The leader's view of each node: its session, its tasks, its speed, and when it was last heard.

use super::holdings::Holdings;
use super::task_cost::TaskCost;
use crate::MonotonicTime;
use crate::ids::{FencingToken, NodeId, TaskId};
use crate::messages::NodeStatus;
use crate::registry::{Code, Registry};
use crate::scheduler::assign::{Durations, Speed};
use crate::scheduler::queue::{Account, Charge};
use crate::scheduler::sorted_vec_map::SortedVecMap;
use crate::state::command::Member;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// How often a node without work sends its status within `limits.worker_lease`.
pub(crate) const IDLE_STATUSES_PER_LEASE: u32 = 3;

/// A node may hold this much work in advance, and what it does in a round trip to the leader, so that short tasks run
/// without a pause.
const WINDOW_US: u64 = 5_000;
/// Assumed time to start a runner process with its imports.
const START_US: u64 = 100_000;
/// Former members whose names are kept.
const MAX_FORMER: usize = 256;

#[derive(Clone, Debug, Default)]
pub struct WorkerState {
    pub member: Member,
    /// The functions that the node can run; `None`: not known yet, and assumed to be all.
    pub registry: Option<Arc<Registry>>,
    /// True once the inventory has arrived. Only then the node may get work.
    pub open: bool,
    /// When the node last sent anything.
    pub heard: MonotonicTime,
    pub status: NodeStatus,
    /// Assigned and proposed attempts.
    pub holds: Holdings,
    /// Number of attempts that this leader has assigned to the node, without steals.
    pub assignments: u64,
    /// Tasks that were asked back and not answered yet. `Some`: the thief that will get the task.
    pub revoking: BTreeMap<TaskId, Option<NodeId>>,
    /// Speed relative to other nodes.
    pub speed: Speed,
    /// Number of steps to the leader, each within its reach; `None`: out of reach.
    pub(crate) hops: Option<u32>,
    /// The least time of an exchange with the node. A long one lengthens its lease.
    pub(crate) exchange: Duration,
    /// The node's lease has ended, and the leader still waits for its long attempts.
    pub is_silent: bool,
    /// The waiting tasks were taken back, and no attempt has ended since. The node gets no tasks in advance.
    pub(crate) is_stalled: bool,
    pub(crate) stall_checked: MonotonicTime,
    /// The node was given up, and its removal is proposed.
    pub lost: bool,
    /// The node is in the list of changed nodes.
    touched: bool,
}

impl WorkerState {
    /// A new member without a session.
    pub fn new(member: Member, now: MonotonicTime) -> Self {
        WorkerState { member, heard: now, stall_checked: now, ..WorkerState::default() }
    }

    /// True if the session is open.
    pub fn answers(&self) -> bool {
        self.open && !self.lost
    }

    /// True if the node can run this code.
    pub fn runs(&self, code: &Code) -> bool {
        self.member.slots > 0 && self.registry.as_ref().is_none_or(|registry| registry.runs(code))
    }

    /// True if the node could run the task when it is idle and answers.
    pub(crate) fn could_run(&self, cost: &TaskCost) -> bool {
        !self.lost
            && self.runs(&cost.code)
            && cost.needs.as_ref().is_none_or(|needs| needs.is_met_by(&self.member))
    }

    pub(crate) fn has_waiting_parents(&self) -> bool {
        self.holds.paused() > 0
    }

    /// True if the node may get new work.
    pub(crate) fn eligible(&self) -> bool {
        self.answers() && !self.status.draining && self.member.slots > 0
    }

    /// The work that the node may hold in advance.
    pub(crate) fn window_us(&self) -> u64 {
        WINDOW_US + self.status.round_trip.as_micros() as u64
    }

    /// True if the node's distance decides how much work it may hold in advance.
    pub(crate) fn is_far(&self) -> bool {
        self.window_us() > 2 * WINDOW_US
    }

    /// Number of assigned and proposed tasks.
    pub(crate) fn assigned_count(&self) -> usize {
        self.holds.count()
    }

    pub fn slots(&self) -> u64 {
        u64::from(self.member.slots.max(1))
    }

    /// How long one slot is busy with the current tasks, in microseconds.
    pub(crate) fn backlog_us(&self, durations: &Durations) -> u64 {
        self.time_us(self.holds.work_us(durations) / self.slots())
    }

    /// How long another task would wait: for the current tasks, and for a new process if none is ready.
    pub(crate) fn wait_us(&self, durations: &Durations) -> u64 {
        let has_slot = self.holds.slots() < self.slots();
        let is_cold = has_slot && self.holds.count() >= self.status.runners as usize;
        self.backlog_us(durations).saturating_add(if is_cold { START_US } else { 0 })
    }

    /// Like [`WorkerState::backlog_us`], but counts the time since the last status.
    pub(crate) fn backlog_by(&self, now: MonotonicTime, durations: &Durations) -> u64 {
        let work_us = self.holds.work_by(now, durations, self.speed.ratio());
        self.time_us(work_us / self.slots())
    }

    /// The node reported the end of an attempt. Returns the task that has probably started next. If tasks need
    /// resources or share slots, this cannot be known.
    pub(super) fn note_end(
        &mut self,
        now: MonotonicTime,
        task: TaskId,
        attempt: (FencingToken, Duration),
    ) -> Option<TaskId> {
        self.holds.end(now, task, attempt);
        self.is_stalled = false;
        self.status.running.retain(|running| *running != task);
        let is_known = self.holds.taken().is_empty() && self.holds.shares().calls() == 0;
        if is_known { self.holds.begin_next(now) } else { None }
    }

    /// Time on this node for work that takes `work_us` at usual speed.
    pub(crate) fn time_us(&self, work_us: u64) -> u64 {
        (work_us as f64 / self.speed.ratio()) as u64
    }

    /// True if calls share some of its slots. They leave one only for a task that waits on this node.
    pub(crate) fn frees_slots_on_demand(&self) -> bool {
        self.holds.shares().calls() > 0
    }

    /// Number of attempts that are neither running nor asked back, as far as the leader knows.
    pub fn queued(&self) -> usize {
        let others = self.running() + self.revoking.len() + self.holds.leaving();
        self.holds.len().saturating_sub(others)
    }

    /// Number of running attempts. The last status may be outdated, so all slots are assumed to be in use, unless tasks
    /// need resources.
    fn running(&self) -> usize {
        let known = self.status.running.len();
        if !self.holds.taken().is_empty() {
            return known;
        }
        if self.holds.shares().calls() > 0 {
            return if self.holds.slots() <= self.slots() { self.holds.len() } else { known };
        }
        let all = self.holds.count() as u64 * self.slots();
        let fill = all.checked_div(self.holds.slots()).unwrap_or(0) as usize;
        known.max(fill.min(self.holds.len()))
    }

    /// The log no longer assigns the task to this node.
    pub fn let_go(&mut self, task: TaskId) {
        self.holds.let_go(task);
        self.status.running.retain(|running| *running != task);
    }
}

/// All members. Remembers which ones have changed, so that derived data can be updated.
#[derive(Debug, Default)]
pub struct Workers {
    states: SortedVecMap<NodeId, Box<WorkerState>>,
    touched: VecDeque<NodeId>,
    /// Names of the last members that have left, for the histories of tasks.
    former: VecDeque<(NodeId, String)>,
}

impl Workers {
    pub fn get(&self, node: &NodeId) -> Option<&WorkerState> {
        self.states.get(*node).map(|worker| &**worker)
    }

    pub fn get_mut(&mut self, node: &NodeId) -> Option<&mut WorkerState> {
        let worker = self.states.get_mut(*node)?;
        if !std::mem::replace(&mut worker.touched, true) {
            self.touched.push_back(*node);
        }
        Some(worker)
    }

    pub fn insert(&mut self, worker: WorkerState) {
        let node = worker.member.id;
        self.touched.push_back(node);
        self.states.insert(node, Box::new(WorkerState { touched: true, ..worker }));
    }

    /// Removes a node that is no longer a member.
    pub fn remove(&mut self, node: &NodeId) -> Option<WorkerState> {
        self.touched.push_back(*node);
        self.states.remove(*node).map(|worker| *worker)
    }

    /// Keeps the name of a member that has left.
    pub(crate) fn remember(&mut self, member: Member) {
        if self.former.len() == MAX_FORMER {
            self.former.pop_front();
        }
        self.former.push_back((member.id, member.name));
    }

    pub(crate) fn name_of(&self, node: NodeId) -> String {
        let former = || self.former.iter().find(|(id, _)| *id == node).map(|(_, name)| name);
        let name = self.get(&node).map(|worker| &worker.member.name).or_else(former);
        name.map_or_else(|| node.to_string(), String::clone)
    }

    pub fn contains_key(&self, node: &NodeId) -> bool {
        self.states.contains(*node)
    }

    pub fn values(&self) -> impl Iterator<Item = &WorkerState> {
        self.states.iter().map(|(_, worker)| &**worker)
    }

    pub fn keys(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.states.iter().map(|(node, _)| node)
    }

    pub fn len(&self) -> usize {
        self.states.len()
    }

    pub fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// True if [`Workers::pop_changed`] has a node.
    pub(crate) fn has_changed(&self) -> bool {
        !self.touched.is_empty()
    }

    /// Passes on what the nodes that have changed charge the clients.
    pub(crate) fn take_charges(&mut self, mut take: impl FnMut(Account, Charge)) {
        for node in &self.touched {
            let Some(worker) = self.states.get_mut(*node) else { continue };
            worker.holds.take_charges().for_each(|(account, charge)| take(account, charge));
        }
    }

    /// The next node that has changed or was removed.
    pub(crate) fn pop_changed(&mut self) -> Option<NodeId> {
        let node = self.touched.pop_front()?;
        if let Some(worker) = self.states.get_mut(node) {
            worker.touched = false;
        }
        Some(node)
    }

    /// Updates the number of steps from the leader to each node.
    pub(crate) fn set_hops(&mut self, hops: impl Fn(&WorkerState) -> Option<u32>) {
        for (node, worker) in self.states.iter_mut() {
            let found = hops(worker);
            if found != worker.hops {
                worker.hops = found;
                if !std::mem::replace(&mut worker.touched, true) {
                    self.touched.push_back(node);
                }
            }
        }
    }
}

#[cfg(test)]
impl std::ops::Index<&NodeId> for Workers {
    type Output = WorkerState;

    fn index(&self, node: &NodeId) -> &WorkerState {
        self.get(node).unwrap()
    }
}
