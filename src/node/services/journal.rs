//! Writes to the journals of tasks for their attempts and for senders of signals, and reads them. Runs on the leader.

mod workflow;

use super::unavailable;
use crate::driver::{DriverHandle, Request};
use crate::net::wire;
use crate::proto as pb;
use crate::raft::Consensus;
use bytes::Bytes;
use hustings_core::Convert;
use hustings_core::config::Limits;
use hustings_core::ids::{FencingToken, TaskId};
use hustings_core::state::ClusterState;
use hustings_core::state::active::ActiveTask;
use hustings_core::state::command::{Codec, Payload};
use hustings_core::state::journal::{Journal, MAX_SIGNALS, MAX_STEPS};
use hustings_core::state::journal_command::{Blame, Entry, EntryState, JournalChange, Key, Signal};
use hustings_core::state::needs::check_word;
use hustings_core::task::{MAX_TIME_MS, PICKLE_REMEDY};
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

/// A client that has not heard `limits.payload_bytes` yet sends values up to its default in the log.
const DEFAULT_INLINE: u64 = 64 << 10;

/// How often a signal asks whether a new leader has the registries of the nodes.
const REGISTRY_POLL: Duration = Duration::from_millis(10);

/// The request of an attempt.
pub struct AttemptRequest {
    task: TaskId,
    token: FencingToken,
    /// `None`: the attempt only reads, from the key `from` on.
    change: Option<JournalChange>,
    from: Key,
    suspends: bool,
}

impl AttemptRequest {
    /// Reads and checks a request. `log_ms` is the time of the log's clock, from which a wait counts.
    pub fn new(request: pb::StepsRequest, log_ms: u64) -> Result<Self, Status> {
        let (task, token) = (wire::task_id(&request.task_id)?, FencingToken(request.token));
        let change = match (request.workflow, request.store, request.blame) {
            (Some(change), ..) => workflow::change_in(change, log_ms)
                .map(|change| Some(JournalChange::Workflow(token, change))),
            (None, Some(entry), _) => {
                entry_in(entry, log_ms).map(|entry| Some(JournalChange::Store(token, entry)))
            }
            (None, None, Some(blame)) => {
                Blame::from_proto(blame).map(|blame| Some(JournalChange::Blame(token, blame)))
            }
            (None, None, None) => Ok(None),
        };
        let from = match request.after_key.is_empty() {
            true => Ok(Key(request.from.into())),
            false => Key::from_bytes(&request.after_key).map(|key| Key(key.0.saturating_add(1))),
        };
        let (change, from) = (change.map_err(invalid)?, from.map_err(invalid)?);
        Ok(AttemptRequest { task, token, change, from, suspends: request.suspends })
    }

    fn live<'s>(&self, state: &'s ClusterState) -> Option<&'s ActiveTask> {
        let live = state.live().get(&self.task)?;
        live.attempt_of(self.token).map(|_| &**live)
    }

    fn journal<'s>(&self, state: &'s ClusterState) -> Option<&'s Journal> {
        state.journal_of(&self.live(state)?.spec)
    }

    /// The change to propose. `None` for a read, and for a question about a wait that the log would not change.
    pub fn change(
        &self,
        state: &ClusterState,
        limits: &Limits,
        log_ms: u64,
    ) -> Result<Option<(TaskId, JournalChange)>, Status> {
        if let Some(JournalChange::Workflow(token, change)) = &self.change {
            let change = self.workflow_change(change, state, limits, log_ms)?;
            return Ok(change.map(|change| (self.task, JournalChange::Workflow(*token, change))));
        }
        if let Some(JournalChange::Store(_, entry)) = &self.change {
            let journal = self.journal(state);
            match journal.and_then(|journal| journal.get(entry.key)) {
                Some(known) if entry.state.until_ms().is_some() && !is_due(known, log_ms) => {
                    return Ok(None);
                }
                None if journal.map_or(0, Journal::entry_count) >= MAX_STEPS as usize => {
                    return Err(invalid(too_many_steps()));
                }
                Some(_) | None => {}
            }
            check_room(state, limits, &entry.name, entry.state.value())?;
        }
        Ok(self.change.clone().map(|change| (self.task, change)))
    }

    /// The answer after the change was applied, with about `room` bytes at most.
    pub fn answer(&self, state: &ClusterState, log_ms: u64, room: usize) -> pb::StepsResponse {
        let mut response = pb::StepsResponse::default();
        let Some(live) = self.live(state) else {
            if let Some(JournalChange::Workflow(_, change)) = &self.change {
                return self.answer_replaced(change, state);
            }
            let cleans_up = state.cleans_up(self.task, self.token);
            return pb::StepsResponse { replaced: true, cleans_up, ..response };
        };
        let journal = self.journal(state);
        response.children_by_value = state.has_children_by_value(&live.spec);
        response.stable_digests = state.has_stable_digests(&live.spec);
        response.workflow = workflow::status(state, &live.spec, log_ms);
        let entry_out = |entry: &Entry| entry_out(state, journal, entry, log_ms);
        match &self.change {
            Some(JournalChange::Workflow(_, change)) if change.begin.is_none() => {
                let news = journal.into_iter().flat_map(|journal| workflow::news(journal, change));
                response.steps = news.map(entry_out).collect();
                response.missing_blob = !change.entries.is_empty()
                    && response
                        .workflow
                        .as_ref()
                        .is_some_and(|status| status.next_order == change.seen);
            }
            Some(JournalChange::Store(_, entry)) => {
                let is_stored = |known: &&Entry| {
                    known.state != EntryState::Cancelled || entry.state == EntryState::Cancelled
                };
                match journal.and_then(|journal| journal.get(entry.key)).filter(is_stored) {
                    None => response.missing_blob = true,
                    Some(known) if known.state == entry.state && known.state.is_step() => {}
                    Some(known) => response.steps.push(entry_out(known)),
                }
            }
            Some(JournalChange::Blame(..) | JournalChange::Signal(_)) => {}
            None | Some(JournalChange::Workflow(..)) => {
                let mut bytes = 0;
                for entry in journal.into_iter().flat_map(|j| j.entries_from(self.from)) {
                    bytes += entry.size();
                    if bytes > room && !response.steps.is_empty() {
                        return pb::StepsResponse { more: true, ..response };
                    }
                    response.steps.push(entry_out(entry));
                }
            }
        }
        response
    }
}

/// True if the log would end this wait or open it again.
fn is_due(wait: &Entry, log_ms: u64) -> bool {
    wait.state == EntryState::Cancelled || wait.state.until_ms().is_some_and(|end| end <= log_ms)
}

fn invalid(problem: String) -> Status {
    Status::invalid_argument(problem)
}

fn too_many_steps() -> String {
    format!("a task has at most {MAX_STEPS} steps, sleeps and waits; do more in each step")
}

/// Reads an entry of an attempt.
fn entry_in(mut entry: pb::StepResult, log_ms: u64) -> Result<Entry, String> {
    check_word("name", &entry.name)?;
    entry.code_versions.clear();
    if entry.number >= MAX_STEPS {
        return Err(too_many_steps());
    }
    count_from(log_ms, &mut entry)?;
    let entry = Entry::read(entry, Some(&Bytes::copy_from_slice))?;
    match entry.state {
        EntryState::Elapsed | EntryState::Signalled(_) => Err("state: nodes set this one".into()),
        EntryState::Running | EntryState::Child => {
            Err("state: only workflows have this one".into())
        }
        _ if entry.key.is_number() && !entry.state.is_step() => Err("key: missing".into()),
        _ => Ok(Entry { order: 0, call: Bytes::new(), began_ms: 0, changed_ms: 0, ..entry }),
    }
}

/// Converts the length of a sleep or wait to its end.
fn count_from(log_ms: u64, entry: &mut pb::StepResult) -> Result<(), String> {
    if entry.until_ms.is_some_and(|ms| ms > MAX_TIME_MS) {
        return Err(format!("until_ms: it exceeds {MAX_TIME_MS}, a year"));
    }
    // The clock counts whole milliseconds, and no wait may end early.
    entry.until_ms = entry.until_ms.map(|ms| log_ms + ms + u64::from(ms > 0));
    Ok(())
}

fn entry_out(
    state: &ClusterState,
    journal: Option<&Journal>,
    entry: &Entry,
    log_ms: u64,
) -> pb::StepResult {
    let child = journal.and_then(|journal| journal.child(entry.key));
    let is_cleaning_up = child.is_some_and(|task| state.journals().is_cleaning_up(task));
    let entry = entry.to_proto();
    pb::StepResult {
        until_ms: entry.until_ms.map(|ms| ms.saturating_sub(log_ms)),
        child: child.write(),
        is_cleaning_up,
        ..entry
    }
}

/// Journals are measured without the waiting tasks, so that a full queue fails no task that has begun.
fn check_room(
    state: &ClusterState,
    limits: &Limits,
    name: &str,
    value: Option<&Payload>,
) -> Result<(), Status> {
    let size = value.map_or(0, |value| value.body.len() as u64);
    let inline = limits.payload_bytes.max(DEFAULT_INLINE);
    if size > inline {
        return Err(invalid(format!("a value of more than {inline} bytes must be sent as a blob")));
    }
    let most = state.rules().map_or(limits.queued_bytes, |rules| rules.queued_bytes);
    let taken = state.journals().live_bytes();
    if taken + size > most {
        return Err(Status::resource_exhausted(format!(
            "no room for the value of {name:?}: the journals of unfinished tasks take {taken} bytes, the limit is \
             {most} (limits.queued_bytes); raise it, or return less from steps"
        )));
    }
    Ok(())
}

/// A signal of a client.
pub struct SignalRequest {
    task: TaskId,
    signal: Signal,
}

impl SignalRequest {
    /// Reads and checks a request. The signal goes to the task that the named one joined, or that runs it again.
    pub fn new(
        request: pb::SendSignalRequest,
        state: &ClusterState,
        allow_pickle: bool,
    ) -> Result<Self, Status> {
        let task = state.latest_run(state.joined_task(wire::task_id(&request.task_id)?));
        let signal = request.signal.ok_or_else(|| invalid("signal: missing".into()))?;
        let signal = pb::Signal { code_versions: Vec::new(), ..signal };
        let signal = Signal::read(signal, Some(&Bytes::copy_from_slice)).map_err(invalid)?;
        check_word("name", &signal.name).map_err(invalid)?;
        if signal.value.codec == Codec::Pickle && !allow_pickle {
            return Err(invalid(PICKLE_REMEDY.to_owned()));
        }
        Ok(SignalRequest { task: state.receiver_of(task, &signal.name), signal })
    }

    /// The change to propose; `None` if the task is not unfinished.
    pub fn change(
        &self,
        state: &ClusterState,
        limits: &Limits,
    ) -> Result<Option<(TaskId, JournalChange)>, Status> {
        let Some(live) = state.live().get(&self.task) else { return Ok(None) };
        let journal = state.journal_of(&live.spec).filter(|j| !j.has_signal(self.signal.id));
        if journal.is_some_and(|journal| journal.signal_count() >= MAX_SIGNALS) {
            return Err(invalid(format!("a task receives at most {MAX_SIGNALS} signals")));
        }
        check_room(state, limits, &self.signal.name, Some(&self.signal.value))?;
        Ok(Some((self.task, JournalChange::Signal(self.signal.clone()))))
    }

    /// The answer after the change was applied. A task that has ended since may have ended because of it.
    pub fn answer(&self, state: &ClusterState, was_proposed: bool) -> pb::SendSignalResponse {
        let has_come = |live: &Arc<ActiveTask>| {
            state.journal_of(&live.spec).is_some_and(|journal| journal.has_signal(self.signal.id))
        };
        let task = state.latest_run(self.task);
        let live = state.live().get(&state.receiver_of(task, &self.signal.name));
        if live.is_none() && state.has_ended_with_signal(task, self.signal.id) {
            return pb::SendSignalResponse::default();
        }
        let missed = live.is_none() && state.has_missed_signal(task, self.signal.id);
        let is_known = state.knows(self.task) || state.failures().get(self.task).is_some();
        pb::SendSignalResponse {
            unknown: !was_proposed && !is_known,
            finished: missed || (!was_proposed && is_known && live.is_none()),
            missed,
            missing_blob: live.is_some_and(|live| !has_come(live)),
        }
    }
}

/// Serves the request of an attempt on this node, which leads. Returns once a majority has stored its change.
pub(super) async fn serve(
    consensus: &Arc<Consensus>,
    driver: &DriverHandle,
    limits: &Limits,
    request: pb::StepsRequest,
) -> Result<pb::StepsResponse, Status> {
    let state = consensus.state();
    // Each write of a workflow is checked by the log, so only its first answer must be current.
    let begins = request.workflow.as_ref().map(|change| change.begin.is_some());
    let is_read = begins.unwrap_or(request.store.is_none());
    if begins.is_some() && !workflow::is_known(&state.lock(), &request) {
        consensus.confirm().await.map_err(unavailable)?;
    }
    let is_step = request.store.as_ref().is_some_and(|entry| entry.value.is_some());
    let log_ms =
        if is_step { 0 } else { driver.ask(Request::LogTime).await.map_err(unavailable)? };
    let request = AttemptRequest::new(request, log_ms)?;
    let change = request.change(&state.lock(), limits, log_ms)?;
    match change {
        Some(change) => commit(driver, change).await?,
        None if is_read => consensus.confirm().await.map_err(unavailable)?,
        None => {}
    }
    Ok(request.answer(&state.lock(), log_ms, limits.message_bytes as usize / 2))
}

/// Serves a signal on this node, which leads. Returns once a majority has stored it.
pub(super) async fn signal(
    consensus: &Arc<Consensus>,
    driver: &DriverHandle,
    (limits, allow_pickle): (&Limits, bool),
    request: pb::SendSignalRequest,
) -> Result<pb::SendSignalResponse, Status> {
    let state = consensus.state();
    // A leader that was replaced may not know the task.
    consensus.confirm().await.map_err(unavailable)?;
    let mut request = SignalRequest::new(request, &state.lock(), allow_pickle)?;
    loop {
        let versions = driver.ask(|answer| Request::CodeVersions(request.task, answer)).await;
        if let Some(versions) = versions.map_err(unavailable)? {
            request.signal.code_versions = versions;
            break;
        }
        tokio::time::sleep(REGISTRY_POLL).await;
    }
    let change = request.change(&state.lock(), limits)?;
    let was_proposed = change.is_some();
    if let Some(change) = change {
        commit(driver, change).await?;
    }
    Ok(request.answer(&state.lock(), was_proposed))
}

async fn commit(
    driver: &DriverHandle,
    (task, change): (TaskId, JournalChange),
) -> Result<(), Status> {
    let committed = driver.ask(|answer| Request::ChangeJournal(task, change.into(), answer)).await;
    committed.map_err(|_| Status::unavailable("this node does not lead (any more)"))
}
