//! Selects, orders and pages the tasks of a list. That may look at millions, so it reads a copy of the state, outside
//! of the task loop. The loop only describes the selected tasks.

use super::views::{Listed, key_of};
use super::{DriverHandle, Request};
use crate::net::task_filter::{TaskFilter, has_part, selects, selects_names};
use crate::platform::background::aside;
use crate::raft::Replica;
use hustings_core::error::Result;
use hustings_core::ids::TaskId;
use hustings_core::proto::{self as pb, Message, TaskState};

use std::collections::{BTreeMap, BTreeSet};

/// Tasks that the loop describes in one step.
const SLICE: usize = 1_024;
/// Bytes of the explained tasks in one answer; below the default of `limits.message_bytes`.
const EXPLAINED_BYTES: usize = 3 << 20;

pub(crate) struct TaskQuery {
    /// `Unspecified`: tasks in any state.
    pub filter: TaskState,
    pub only: TaskFilter,
    pub order: Order,
    pub limit: usize,
}

pub(crate) enum Order {
    /// These tasks, whatever [`TaskQuery::only`] says.
    Given(Vec<TaskId>),
    /// Unfinished tasks by id, then finished ones. The list starts after this task; the flag says whether it was
    /// finished.
    ById(Option<(TaskId, bool)>),
    /// The last accepted task first. The list starts after this time of acceptance and task.
    Newest(Option<(u64, TaskId)>),
}

pub(crate) async fn tasks(
    state: &Replica,
    driver: &DriverHandle,
    query: &TaskQuery,
) -> Result<pb::ListTasksResponse> {
    let (listed, total) = aside(|| select(state, query));
    let mut tasks = Vec::with_capacity(listed.len());
    for slice in listed.chunks(SLICE) {
        tasks.extend(driver.ask(|answer| Request::Tasks(slice.to_vec(), false, answer)).await?);
    }
    let last_accepted_ms = listed.last().map_or(0, |last| last.acceptance().0);
    Ok(pb::ListTasksResponse { tasks, total, last_accepted_ms })
}

/// The `limit` tasks that were accepted last, oldest first, each with its explanation.
pub(crate) async fn latest(
    state: &Replica,
    driver: &DriverHandle,
    limit: usize,
) -> Result<pb::ListTasksResponse> {
    let (filter, only) = Default::default();
    let query = TaskQuery { filter, only, order: Order::Newest(None), limit };
    let (listed, total) = aside(|| select(state, &query));
    let (mut tasks, mut bytes) = (Vec::new(), 0);
    for slice in listed.chunks(SLICE) {
        let rows = driver.ask(|answer| Request::Tasks(slice.to_vec(), true, answer)).await?;
        tasks.extend(rows.into_iter().take_while(|row| {
            bytes += row.encoded_len();
            bytes <= EXPLAINED_BYTES
        }));
    }
    tasks.reverse();
    Ok(pb::ListTasksResponse { tasks, total, last_accepted_ms: 0 })
}

/// Returns the selected tasks, and the number of all.
fn select(state: &Replica, query: &TaskQuery) -> (Vec<Listed>, u64) {
    let TaskQuery { filter, only, order, limit } = query;
    let state = state.lock();
    let (live, done) = (state.live().clone(), state.retention().done().clone());
    let assigned = state.assigned_ids().clone();
    // Of finished tasks, only the failed ones keep their key.
    let failed = state.failures().latest().take_while(|_| !only.key.is_empty());
    let with_key: BTreeSet<TaskId> =
        failed.filter(|it| key_of(&it.spec) == only.key).map(|it| it.spec.id).collect();
    let given = if let Order::Given(ids) = order { &ids[..] } else { &[] };
    let given = Vec::from_iter(given.iter().map(|id| state.joined_task(*id)));
    drop(state);

    let has_state = |task: &Listed| *filter == TaskState::Unspecified || task.state() == *filter;
    let is_selected = |task: &Listed| match task {
        Listed::Live(it) => selects(only, it.spec.id, &it.spec.function.name, key_of(&it.spec)),
        Listed::Done(it) => {
            let id = it.finished.task;
            selects(only, id, &it.function, if with_key.contains(&id) { &only.key } else { "" })
        }
    };
    // The name of a session is made anew for each task.
    let is_any = only.client.is_empty() && only.limit_key.is_empty();
    let has_names = |task: &Listed| is_any || selects_names(only, &task.client(), task.limit_key());
    let find = |id: &TaskId| {
        live.get(id).cloned().map(Listed::Live).or_else(|| done.get(id).cloned().map(Listed::Done))
    };
    let all_from = |first_live, first_done| {
        let may_wait = matches!(filter, TaskState::Unspecified | TaskState::Pending);
        let is_unfinished = matches!(filter, TaskState::Pending | TaskState::Assigned);
        let assigned = assigned.range(first_live..).take_while(|_| *filter == TaskState::Assigned);
        let live = live.range(first_live..).take_while(move |_| may_wait);
        let done = done.range(first_done..).take_while(move |_| !is_unfinished);
        assigned
            .filter_map(|(id, ())| find(id))
            .chain(live.map(|(_, it)| Listed::Live(it.clone())))
            .chain(done.map(|(_, it)| Listed::Done(it.clone())))
            .filter(|task| has_state(task) && is_selected(task) && has_names(task))
            .filter(|task| has_part(task.text_id(), &only.text_id))
    };
    let (first, next) = (TaskId(0), |task: &TaskId| TaskId(task.0.saturating_add(1)));
    let listed = match order {
        Order::Given(_) => given.iter().filter_map(find).filter(has_state).take(*limit).collect(),
        Order::ById(None) => all_from(first, first).take(*limit).collect(),
        Order::ById(Some((task, false))) => all_from(next(task), first).take(*limit).collect(),
        Order::ById(Some((task, true))) => {
            all_from(TaskId(u128::MAX), next(task)).take(*limit).collect()
        }
        Order::Newest(after) => newest(all_from(first, first), *after, *limit),
    };
    (listed, (live.len() + done.len()) as u64)
}

fn newest(
    all: impl Iterator<Item = Listed>,
    after: Option<(u64, TaskId)>,
    limit: usize,
) -> Vec<Listed> {
    let mut newest = BTreeMap::new();
    for task in all.filter(|task| after.is_none_or(|after| task.acceptance() < after)) {
        newest.insert(task.acceptance(), task);
        if newest.len() > limit {
            newest.pop_first();
        }
    }
    newest.into_values().rev().collect()
}
