//! Lists the unfinished tasks and the schedules with all that a replay needs, one page at a time.

use super::description::{ROOM, add_call};
use hustings_core::Convert;
use hustings_core::ids::TaskId;
use hustings_core::proto::{self as pb, Message, describe_request::Page};
use hustings_core::scheduler::Scheduler;
use hustings_core::state::ClusterState;
use hustings_core::task::TaskSpec;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// Calls in one page, which is one step of the task loop.
const PAGE: usize = 128;

pub(super) fn page(state: &ClusterState, leader: &Scheduler, page: &Page) -> pb::CallPage {
    let request = pb::DescribeRequest { entries: u32::MAX, ..Default::default() };
    let mut known: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut call = |spec: &TaskSpec, attempt| {
        let signatures = known.entry(spec.function.name.clone()).or_insert_with_key(|name| {
            leader.signatures(name).into_iter().map(str::to_owned).collect()
        });
        let signatures = signatures.clone();
        let info = Some(pb::TaskInfo { attempt, task_id: spec.id.write(), ..Default::default() });
        let mut call = pb::DescribeResponse { info, signatures, ..Default::default() };
        add_call(state, leader, (spec, true), &request, &mut call);
        call
    };
    match page {
        Page::TasksAfter(id) => {
            let first = TaskId::from_bytes(id).map_or(Some(0), |id| id.0.checked_add(1));
            let tasks = first.into_iter().flat_map(|first| state.live().range(TaskId(first)..));
            fill(tasks.map(|(_, live)| call(&live.spec, live.run_number(live.attempt))))
        }
        Page::SchedulesAfter(name) => {
            let rest = state.schedules().range::<String, _>((Excluded(name), Unbounded));
            // A deploy replaces the schedules that code declares.
            let stored = rest.filter(|(_, it)| it.schedule.declared_ms == 0);
            fill(stored.map(|(name, it)| pb::DescribeResponse {
                schedule: name.clone(),
                ..call(&it.schedule.task, 0)
            }))
        }
    }
}

fn fill(all: impl Iterator<Item = pb::DescribeResponse>) -> pb::CallPage {
    let mut bytes = 0;
    let calls = all.take(PAGE).take_while(|call| {
        let is_first = bytes == 0;
        bytes += call.encoded_len();
        is_first || bytes < ROOM
    });
    pb::CallPage { calls: calls.collect() }
}
