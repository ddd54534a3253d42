//! Collects all that the cluster stores of one task.

use super::tasks::{Listed, key_of, row};
use hustings_core::Convert;
use hustings_core::MonotonicTime;
use hustings_core::ids::TaskId;
use hustings_core::proto as pb;
use hustings_core::proto::Message;
use hustings_core::scheduler::Scheduler;
use hustings_core::state::ClusterState;
use hustings_core::state::journal::Journal;
use hustings_core::state::journal::workflow::REPEATED;
use hustings_core::state::journal_command::Key;
use hustings_core::task::TaskSpec;
use std::cmp::Reverse;

/// Children and unread signals that are listed.
const MAX_LISTED: usize = 100;
/// Bytes of the entries in one answer, and of the signals.
pub(super) const ROOM: usize = 1 << 20;

pub fn describe(
    state: &ClusterState,
    (leader, now): (&Scheduler, MonotonicTime),
    request: &pb::DescribeRequest,
) -> pb::DescribeResponse {
    let page = request.page.as_ref().map(|page| super::unfinished::page(state, leader, page));
    let mut answer = pb::DescribeResponse { page, ..Default::default() };
    let Some(listed) = id_of(state, request).and_then(|id| find(state, id)) else { return answer };
    let id = listed.acceptance().1;
    let (failed, cleanup) = (state.failures().get(id), state.cleanup_of(id));
    let (spec, output, result) = match &listed {
        Listed::Live(live) => (Some(&*live.spec), &live.output, None),
        Listed::Done(done) => (
            failed.map(|it| &*it.spec).or(cleanup.map(|it| it.0)),
            &done.finished.output,
            Some(done.finished.outcome.write()),
        ),
    };
    let info = answer.info.insert(row(state, (leader, now), &listed, true));
    if let (Some((cleanup, holder)), Some(why)) = (cleanup, &mut info.explanation) {
        why.sentence += &format!("; its cleanup, task {}, has not ended", cleanup.id);
        if let Some(member) = holder.and_then(|it| state.members().get(&it.node)) {
            (info.node_name, info.node_address) =
                (member.name.clone(), member.address_for_clients().to_owned());
        }
    }
    answer.outcome = Some(pb::Outcome { output: output.clone(), result, ..Default::default() });
    answer.retried_as = failed.and_then(|it| it.retried_as).write();
    answer.latest_retry = state.latest_retry(id).write();
    answer.is_journal_gone = failed.is_some_and(|it| !it.is_resumable);

    let children = state.known_children(spec.map_or(id, |spec| spec.journal()));
    let mut sorted = Vec::from_iter(&children);
    sorted.sort_by_cached_key(|id| {
        (state.failures().get(**id).is_none(), !state.live().contains_key(*id))
    });
    let known = sorted.into_iter().filter_map(|id| find(state, *id));
    answer.children =
        known.take(MAX_LISTED).map(|child| row(state, (leader, now), &child, false)).collect();
    answer.child_count = children.len() as u32;

    if let Some(spec) = spec {
        add_call(
            state,
            leader,
            (spec, failed.is_none_or(|it| it.has_arguments)),
            request,
            &mut answer,
        );
    }
    answer
}

/// Adds the task, its function and its journal.
pub(super) fn add_call(
    state: &ClusterState,
    leader: &Scheduler,
    (spec, has_arguments): (&TaskSpec, bool),
    request: &pb::DescribeRequest,
    answer: &mut pb::DescribeResponse,
) {
    answer.has_arguments = !spec.drop_arguments && has_arguments;
    let task = answer.task.insert(spec.to_proto());
    if !answer.has_arguments {
        (task.payload, task.blob, task.shared, task.inputs) = Default::default();
    }
    let function = state.functions().get(&spec.function.hash).filter(|_| request.with_function);
    answer.function = function.map(|it| it.to_proto());
    answer.stable_digests = state.has_stable_digests(spec);
    if let Some(journal) = state.journal_of(spec) {
        add_journal(leader, journal, request, answer);
    }
}

fn id_of(state: &ClusterState, request: &pb::DescribeRequest) -> Option<TaskId> {
    if request.key.is_empty() {
        return TaskId::from_bytes(&request.task_id).map(|id| state.joined_task(id));
    }
    let failed = || state.failures().latest().find(|it| key_of(&it.spec) == request.key);
    state.holder_of(&request.key).or_else(|| failed().map(|it| it.retried_as.unwrap_or(it.spec.id)))
}

fn find(state: &ClusterState, id: TaskId) -> Option<Listed> {
    let failed = || state.failures().get(id).map(|it| &it.done);
    let done = || state.retention().done().get(&id).or(state.journals().done(id)).or_else(failed);
    state.live().get(&id).cloned().map(Listed::Live).or_else(|| done().cloned().map(Listed::Done))
}

fn add_journal(
    leader: &Scheduler,
    journal: &Journal,
    request: &pb::DescribeRequest,
    answer: &mut pb::DescribeResponse,
) {
    let wall = |ms: u64| if ms == 0 { 0 } else { leader.on_the_wall(ms) };
    let is_workflow = journal.workflow().is_some();
    let calls =
        || journal.entries_from(Key(0)).filter(|it| !is_workflow || it.position != REPEATED);
    let mut entries: Vec<_> = calls().take_while(|_| request.entries > 0).collect();
    entries.sort_unstable_by_key(|entry| Reverse((entry.order, entry.key)));
    let wanted = entries.into_iter().skip(request.skipped as usize).take(request.entries as usize);
    answer.entries = within_room(wanted.map(|entry| {
        let (stored, child) = (entry.to_proto(), journal.child(entry.key).write());
        let (began_ms, changed_ms) = (wall(entry.began_ms), wall(entry.changed_ms));
        pb::StepResult {
            child,
            began_ms,
            changed_ms,
            until_ms: stored.until_ms.map(wall),
            ..stored
        }
    }));
    answer.entry_count = calls().count() as u32;
    let signals = journal.unread_signals().iter().take(MAX_LISTED);
    answer.signals =
        within_room(signals.map(|it| pb::Signal { at_ms: wall(it.at_ms), ..it.to_proto() }));
    answer.signal_count = journal.unread_signals().len() as u32;
    answer.run_level = journal.workflow().map_or(0, |workflow| workflow.level);
    answer.run = journal.workflow().map(|workflow| workflow.run).write();
}

fn within_room<T: Message>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut bytes = 0;
    items
        .take_while(|item| {
            let fits = bytes < ROOM;
            bytes += item.encoded_len();
            fits
        })
        .collect()
}
