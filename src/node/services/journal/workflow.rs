//! Checks and answers the requests of workflows.

use super::{AttemptRequest, check_room, count_from, invalid};
use crate::proto as pb;
use bytes::Bytes;
use hustings_core::Convert;
use hustings_core::config::Limits;
use hustings_core::ids::{FunctionHash, TaskId};
use hustings_core::state::ClusterState;
use hustings_core::state::journal::{Journal, MAX_CALLS};
use hustings_core::state::journal_command::{Entry, EntryState, Key, WorkflowChange};
use hustings_core::state::needs::check_word;
use hustings_core::task::{TaskSpec, id_bytes};
use std::collections::BTreeSet;
use tonic::Status;

/// Bytes of the description of a call, and of a difference.
const MAX_TEXT: usize = 16 << 10;

pub(super) fn change_in(
    mut change: pb::WorkflowChange,
    log_ms: u64,
) -> Result<WorkflowChange, String> {
    for entry in &mut change.entries {
        check_word("name", &entry.name)?;
        count_from(log_ms, entry)?;
        entry.code_versions.clear();
    }
    let change = WorkflowChange::read(change, Some(&Bytes::copy_from_slice))?;
    let entries = || change.entries.iter();
    let problems = [
        (entries().any(|entry| entry.key.is_number()), "key: missing"),
        (entries().filter_map(Entry::blob).count() > 1, "entries: at most one may have a blob"),
        (entries().any(|entry| entry.call.len() > MAX_TEXT), "call: it is too long"),
        (change.difference.len() > MAX_TEXT, "difference: it is too long"),
        (
            change.awaited.len().max(change.repeated.len()).max(change.unread.len()) > MAX_CALLS,
            "too many keys",
        ),
    ];
    problems
        .into_iter()
        .find(|(is_there, _)| *is_there)
        .map_or(Ok(change), |(_, text)| Err(text.to_owned()))
}

/// False if this node may lack entries that the attempt has seen, as a leader does that was just elected.
pub(super) fn is_known(state: &ClusterState, request: &pb::StepsRequest) -> bool {
    let live = TaskId::from_bytes(&request.task_id).and_then(|task| state.live().get(&task));
    let Some((live, change)) = live.zip(request.workflow.as_ref()) else { return false };
    let journal = state.journal_of(&live.spec).filter(|journal| journal.workflow().is_some());
    live.token().0 == request.token
        && (change.begin.is_some()
            || journal.is_some_and(|journal| journal.next_order() >= change.seen))
}

impl AttemptRequest {
    /// The change to propose; `None` if it would change nothing.
    pub(super) fn workflow_change(
        &self,
        change: &WorkflowChange,
        state: &ClusterState,
        limits: &Limits,
        log_ms: u64,
    ) -> Result<Option<WorkflowChange>, Status> {
        let journal = self.journal(state).or_else(|| state.finishing(self.task, self.token));
        if change.begin.is_some() {
            let is_new = journal.is_none_or(Journal::is_unused);
            return Ok(is_new.then(|| change.clone()));
        }
        let Some(journal) = journal.filter(|journal| journal.workflow().is_some()) else {
            return Ok(None);
        };
        let new = change.entries.iter().filter(|entry| journal.get(entry.key).is_none()).count();
        if journal.entry_count() + new > MAX_CALLS {
            return Err(invalid(format!(
                "a workflow makes at most {MAX_CALLS} calls; do more in each step, or submit its next round"
            )));
        }
        for entry in &change.entries {
            check_room(state, limits, &entry.name, entry.state.value())?;
        }
        let is_kept = |task| state.live().contains_key(&task) || state.done(task).is_some();
        if let Some((_, task)) =
            change.joined.filter(|(_, task)| !is_kept(state.joined_task(*task)))
        {
            return Err(invalid(format!("the outcome of its child {task} is not kept any more")));
        }
        if self.suspends || !change.is_question() {
            return Ok(Some(change.clone()));
        }
        let awaited: Vec<Key> =
            state.journals().due(journal, change, log_ms).iter().map(|due| due.key).collect();
        Ok((!awaited.is_empty()).then(|| WorkflowChange { awaited, ..change.clone() }))
    }

    pub(super) fn answer_replaced(
        &self,
        change: &WorkflowChange,
        state: &ClusterState,
    ) -> pb::StepsResponse {
        let journal = state.finishing(self.task, self.token);
        let large = change.entries.iter().find(|entry| entry.blob().is_some());
        let known = large.and_then(|entry| journal?.get(entry.key));
        let missing_blob = known.is_some_and(|known| known.state == EntryState::Running);
        pb::StepsResponse {
            replaced: true,
            cleans_up: journal.is_some(),
            missing_blob,
            ..Default::default()
        }
    }
}

/// The entries that the change has written or ended.
pub(super) fn news<'j>(
    journal: &'j Journal,
    change: &WorkflowChange,
) -> impl Iterator<Item = &'j Entry> {
    let named = change.entries.iter().map(|entry| entry.key).chain(change.awaited.iter().copied());
    let is_new = |key: &Key| journal.get(*key).is_some_and(|entry| entry.order >= change.seen);
    let keys: BTreeSet<Key> =
        named.take_while(|_| journal.next_order() > change.seen).filter(is_new).collect();
    keys.into_iter().filter_map(|key| journal.get(key))
}

pub(super) fn status(
    state: &ClusterState,
    spec: &TaskSpec,
    log_ms: u64,
) -> Option<pb::WorkflowStatus> {
    let journal = state.journal_of(spec)?;
    Some(pb::WorkflowStatus {
        run: id_bytes(journal.workflow()?.run.to_bytes()),
        run_level: journal.workflow()?.level,
        next_order: journal.next_order(),
        now_ms: log_ms.saturating_add_signed(state.wall_offset_ms()),
        retries: Some(spec.retries_to_proto()),
        is_sent: spec.function.hash != FunctionHash(0),
        cleanup_grace_ms: state.rules().map_or(0, |rules| rules.cleanup_grace_ms),
    })
}
