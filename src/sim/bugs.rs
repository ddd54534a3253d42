//! Bugs that a simulation can contain on purpose. Each breaks one rule of the cluster, so that tests can prove that the
//! invariants detect it.
//!
//! The bugs are in the simulated links, disks and clients. The product has no switches for them.

use crate::work::raised;
use crate::world::{SimVoter, World};
use bytes::Bytes;
use futures::FutureExt;
use hustings_core::election::boundary::{PollRefusal, PreVoteResponse};
use hustings_core::error::Result;
use hustings_core::ids::{LogIndex, NodeId, TaskId, Term};
use hustings_core::names::choose;
use hustings_core::proto as pb;
use hustings_core::state::ClusterState;
use hustings_core::state::command::{Command, Outcome, ReleaseCause, Released, TaskSpec};
use hustings_core::state::journal::Journal;
use hustings_core::state::journal_command::{EntryState, JournalChange, Key};
use hustings_core::state::levels::OLDEST_LEVEL;
use hustings_core::state::schedules::Fire;
use hustings_core::task::{Input, Report};
use hustings_core::values::ValueCommand;
use hustings_node::net::raft_transport::{HeartbeatReply, Reply};
use hustings_node::storage::Stores;
use std::sync::Arc;
use strum::VariantArray;

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Bug {
    /// A voter restarts without its last vote, and votes again in the same term.
    VoteNotPersisted,
    /// A voter grants every vote request in a term.
    TwoVotesInATerm,
    /// A voter votes for a candidate with a better score although its log is older.
    ScoreBeatsLog,
    /// A voter that does not answer counts as a vote.
    SilenceIsConsent,
    /// A node that lost its log returns under its old id.
    IdReusedAfterLoss,
    /// A leader dispatches tasks because its own state says that it leads, without a quorum's answers.
    DispatchOnServerState,
    /// The lease is measured by a wall clock that may be set back.
    LeaseOnWallClock,
    /// A write is acknowledged before a majority stores it.
    AckBeforeCommit,
    /// A read is answered from local state, without asking a quorum.
    StaleRead,
    /// Voters agree to a poll although they still hear the leader.
    PollIgnored,
    /// Voters call each other only at the addresses in the log.
    AddressNotLearned,
    /// A voter that refuses a candidate with an older log keeps its own, lower term.
    HigherTermIgnored,
    /// A leader stays while its heartbeats are answered, although it takes no calls or its entries do not arrive.
    StallIgnored,
    /// A message without an answer renews a leadership.
    SilenceRenews,
    /// A leadership is measured by a clock that stops while its node is frozen.
    LeaseClockStops,
    /// A planned change of leader does not wait for the script's callbacks.
    CallbacksIgnored,
    /// Time limits follow the time to open a connection, which includes no proxy, disk or pause.
    ConnectsMeasured,
    /// A cluster is continued from its oldest log.
    OlderLogContinued,
    /// A voter that has lost confirmed entries stays under its id.
    RollbackIgnored,
    /// Nothing watches the disks, so a leader whose disk hangs stays.
    HungDiskIgnored,
    /// Clocks do not count the time of a suspend.
    SuspendNotCounted,
    /// A disk reports a sync that did not happen.
    SyncForgets,
    /// The last record of a log is accepted although it was only partly written.
    TornTailAccepted,
    /// Reports count for any attempt, whatever token they have.
    TokenIgnored,
    /// A task with a known id is accepted even if its content differs.
    DedupeById,
    /// A client takes an answer that an outcome has overtaken for the answer to the next submission of that id.
    LateAnswerTaken,
    /// Stolen tasks are sent to the thief without an entry in the log.
    StealWithoutLog,
    /// An outcome is forgotten before its submitter has received it.
    OutcomeForgotten,
    /// The next time of a schedule is not moved in the entry that creates its run, so the run comes twice.
    RunTwice,
    /// A new leader does not make up for runs that were due while nobody led.
    MissedRunForgotten,
    /// A task starts without waiting for others.
    InputsIgnored,
    /// An input that has ended already counts as succeeded.
    FailedInputIgnored,
    /// A task starts although its limit does not allow it.
    LimitIgnored,
    /// The death of a shared runner counts against the crash budget of all its calls.
    SharedCrashCounts,
    /// An attempt for which no runner could be started counts against the crash budget.
    FailedStartCounts,
    /// Large tasks pass earlier ones of their limit.
    LimitReordered,
    /// A call starts while the one that it replaced still runs.
    ReplacedNotAwaited,
    /// The tasks of a paused function are not started again when it is resumed.
    ResumeForgotten,
    /// Cached calls run like others.
    CacheIgnored,
    /// All cached calls of a function have one key.
    ArgumentsNotKeyed,
    /// A call is held although the present run has made or joined it.
    JoinedCallHeld,
    /// An unread outcome goes at its usual time.
    UnreadExpires,
    /// The log does not have the time at which a node will stop.
    TimeLeftIgnored,
    /// A retry goes to the node on which it has failed.
    RetriedOnSameNode,
    /// A refusal counts as a failure, although nodes with other code are left.
    RefusalCounts,

    /// A child is known by its id alone, so it runs again once its outcome has expired.
    ChildNotJournaled,
    /// A sleep ends after half of its time.
    SleepShortened,
    /// A signal is acknowledged but not kept, unless its task waits already.
    EarlySignalLost,
    /// Of the waits of a workflow, the first in its code takes a signal, not the one with the oldest signal.
    SignalOvertakes,
    /// The next round of a workflow is not recognised, so it lacks the signals that were left.
    RoundLosesSignals,
    /// The log does not say that a resume was forced, so the workflow begins anew.
    ForceForgotten,
    /// The log does not have the failures of the step that submits a child, so a failed child never runs again.
    StepFailuresDropped,
    /// Each attempt of a step gives its child another id and key.
    ChildNamedByAttempt,
    /// The log does not say that the id of a signal is its sender's, so later rounds forget it.
    OwnSignalIdDropped,
    /// The result of a step is dropped if its workflow was cancelled meanwhile.
    LateStepDropped,
    /// A child is deeper than its parent, whichever ancestors have ended.
    EndedAncestorsCount,
    /// Every child has the depth 1, so no recursion would be stopped.
    AncestorsNotCounted,
    /// The ids of finished tasks are remembered for ever.
    IdsLeaked,
    /// An id that contains no time is forgotten for its age.
    GivenIdsExpire,
    /// A call joins the task that holds its key, whatever their arguments.
    OtherCallJoined,
    /// A large value is listed although only the leader has it.
    CopyNotAwaited,
    /// A voter drops its copy of a large value before it has seen whether the log lists it.
    CopyDroppedEarly,
    /// A voter does not fetch the large values that it lacks.
    RepairSkipped,
    /// Copies of uploads that failed are kept for ever.
    CopyLeaked,
    /// Read results stay in a full store.
    StoreUnbounded,
    /// A result counts as downloaded and dropped by its client as soon as it is there.
    DroppedUnread,
    /// A result whose download is deferred counts as downloaded and read, so it is evicted without a recall.
    RecallSkipped,
    /// The log does not keep the bundle of a task.
    BundleDropped,
    /// No task fails when those that hold a full store cannot end before it has room.
    FullStoreIgnored,
    /// A value counts as lost while the external store is not mounted.
    MarkerIgnored,
    /// The deletion of an object also hits other uploads of its value.
    DeletedByContent,
    /// A new leader does not look for objects that its predecessor has left.
    OrphansKept,
    /// A cached call ends with its stored result although nobody has looked for the object.
    HitUnchecked,
    /// Cached results stay in an external store that is full.
    CacheFillsStore,
}

/// Bugs of elections and of the log, with the names for tests and scripts.
pub const BUGS: &[Bug] = between(Bug::VoteNotPersisted, Bug::HigherTermIgnored);

/// Bugs of leaderships, for simulations whose scripts ask for them.
pub const LEADERSHIP_BUGS: &[Bug] = between(Bug::SilenceRenews, Bug::LeaseClockStops);

/// Bugs of tasks and disks, for simulations that have some.
pub const TASK_BUGS: &[Bug] = between(Bug::SyncForgets, Bug::FailedInputIgnored);

/// Bugs of recoveries and of sick machines, for simulations with these faults.
pub const RECOVERY_BUGS: &[Bug] = between(Bug::OlderLogContinued, Bug::SuspendNotCounted);

/// Bugs of large values, for simulations that have some.
pub const VALUE_BUGS: &[Bug] = between(Bug::CopyNotAwaited, Bug::FullStoreIgnored);

/// Bugs of the external store, for simulations that have one.
pub const STORE_BUGS: &[Bug] = between(Bug::MarkerIgnored, Bug::CacheFillsStore);

/// Bugs that only the simulation of many hours can show.
pub(crate) const HOURS_BUGS: &[Bug] = between(Bug::LimitIgnored, Bug::LateStepDropped);

/// How late a run is that [`Bug::MissedRunForgotten`] forgets.
const MISSED_MS: u64 = 300;

const fn between(first: Bug, last: Bug) -> &'static [Bug] {
    Bug::VARIANTS.split_at(last as usize + 1).0.split_at(first as usize).1
}

impl Bug {
    pub fn parse(name: &str) -> Result<Self> {
        let all =
            [BUGS, TASK_BUGS, VALUE_BUGS, HOURS_BUGS, RECOVERY_BUGS, &[Bug::StallIgnored]].concat();
        choose(&all, "bug", name, "is no planted bug; choose one of")
    }
}

/// Changes a command about schedules, waiting tasks or journals that is proposed at `at_ms`, if the bug demands it.
pub(super) fn distort(
    bug: Bug,
    state: &ClusterState,
    at_ms: u64,
    mut command: Command,
) -> Vec<Command> {
    let mut added = Vec::new();
    match (bug, &mut command) {
        (Bug::RunTwice, Command::FireSchedule(fire)) => {
            let next_ms = fire.next_ms + (fire.next_ms - fire.due_ms);
            added.push(Command::FireSchedule(Fire {
                due_ms: fire.next_ms,
                next_ms,
                ..fire.clone()
            }));
        }
        (Bug::MissedRunForgotten, Command::FireSchedule(fire)) => {
            fire.run &= fire.due_ms + MISSED_MS > at_ms;
        }
        (Bug::HitUnchecked, Command::Submit { spec, .. }) => {
            added.push(Command::Value(ValueCommand::Checked(vec![spec.id])));
        }
        (Bug::CacheFillsStore, Command::Value(ValueCommand::EvictSpare(bytes))) => {
            command = Command::Value(ValueCommand::MakeRoom(*bytes));
        }
        (Bug::ResumeForgotten, Command::PauseFunction { paused: false, .. }) => return Vec::new(),
        (Bug::JoinedCallHeld, Command::Hold { accepted, .. }) => *accepted = u64::MAX,
        (Bug::IdsLeaked, Command::Adopt(rules)) => {
            (rules.id_memory_ms, rules.remembered_ids) = (u64::MAX, u64::MAX)
        }
        (Bug::GivenIdsExpire, Command::Raise { level }) => *level = OLDEST_LEVEL,
        (Bug::DroppedUnread, Command::Adopt(rules)) => rules.dropped_bytes = 1,
        (Bug::DroppedUnread, &mut Command::Complete { task, .. }) => {
            let session = state.live().get(&task).map(|live| live.spec.session).unwrap_or_default();
            let released = Box::new(Released { dropped: vec![task], ..Released::default() });
            let delivered = Command::Value(ValueCommand::Delivered(vec![task]));
            added = vec![delivered, Command::ReleaseOutcomes { session, released }];
        }
        (Bug::RetriedOnSameNode, Command::Assign { task, to, .. }) => {
            let failed = state.live().get(&*task).and_then(|live| live.failed_on().next_back());
            *to = failed.map_or(*to, |step| step.node);
        }
        (Bug::TimeLeftIgnored, Command::Admit(member)) => member.ends_ms = 0,
        (Bug::SharedCrashCounts, Command::Complete { report, .. }) => {
            if let Report::CrashedTogether(text, _) = report {
                *report = Report::Crashed(text.clone());
            }
        }
        (
            Bug::FailedStartCounts | Bug::RefusalCounts,
            &mut Command::Release { task, replaces: token, cause: ReleaseCause::NotLoaded },
        ) => {
            let report = match bug {
                Bug::RefusalCounts => raised(token),
                _ => Report::Crashed("no runner".to_owned()),
            };
            command =
                Command::Complete { task, token, node: NodeId(0), report, output: Bytes::new() };
        }
        (_, Command::Submit { spec, to }) => distort_task(bug, state, Arc::make_mut(spec), to),
        (_, Command::Journal { task, change }) => distort_journal(bug, state, at_ms, *task, change),
        _ => {}
    }
    std::iter::once(command).chain(added).collect()
}

/// `to` is the node that the submission assigns the task to.
fn distort_task(bug: Bug, state: &ClusterState, spec: &mut TaskSpec, to: &mut Option<NodeId>) {
    match (bug, &mut spec.parent) {
        (Bug::InputsIgnored, _) => spec.inputs = Box::default(),
        (Bug::FailedInputIgnored, _) => {
            let failed = |input: &Input| {
                let end = state.outcome(input.task).map(|finished| &finished.outcome);
                end.is_some_and(|outcome| !matches!(outcome, Outcome::Value(_)))
            };
            spec.inputs = spec.inputs.iter().filter(|input| !failed(input)).cloned().collect();
        }
        (Bug::OtherCallJoined, _) => spec.has_stored_rules = true,
        (Bug::CacheIgnored, _) => spec.cache = None,
        (Bug::ArgumentsNotKeyed, _) => spec.cache.iter_mut().for_each(|call| call.digest = 1),
        (Bug::UnreadExpires, _) => spec.reserves_outcome = false,
        (Bug::ForceForgotten, _) => spec.lineage.iter_mut().for_each(|it| it.is_forced = false),
        (Bug::LimitIgnored, _) => spec.limit = None,
        (Bug::LimitReordered, _) if spec.payload.len() > 100 => spec.priority += 1,
        (Bug::ReplacedNotAwaited, _) if spec.dedup_key.is_some() => {
            *to = state.members().keys().next().copied();
        }
        (Bug::RoundLosesSignals, _) if spec.workflow => spec.dedup_key = None,
        (Bug::ChildNotJournaled, Some(parent)) => parent.key = None,
        (Bug::AncestorsNotCounted, Some(parent)) => parent.depth = 1,
        (Bug::EndedAncestorsCount, Some(parent)) => {
            parent.depth = state.live().get(&parent.task).map_or(0, |live| live.spec.depth()) + 1;
        }
        (Bug::StepFailuresDropped, Some(parent)) => parent.step_failures = 0,
        (Bug::ChildNamedByAttempt, Some(parent)) if parent.step_failures > 0 => {
            spec.id.0 ^= u128::from(parent.step_failures) << 32;
            (parent.key, *to) = (Some(Key(spec.id.0)), None);
        }
        _ => {}
    }
}

fn distort_journal(
    bug: Bug,
    state: &ClusterState,
    at_ms: u64,
    task: TaskId,
    change: &mut JournalChange,
) {
    match (bug, change) {
        (Bug::OwnSignalIdDropped, JournalChange::Signal(signal)) => signal.has_own_id = false,
        (Bug::SleepShortened, JournalChange::Store(_, entry)) => {
            if let EntryState::Sleeping { until_ms } = &mut entry.state {
                *until_ms = at_ms.midpoint(*until_ms);
            }
        }
        (Bug::EarlySignalLost, JournalChange::Signal(signal)) => {
            let mut open = state.journals().get(task).into_iter().flat_map(Journal::open);
            if !open.any(|entry| matches!(entry.state, EntryState::Waiting { .. })) {
                signal.name.clear();
            }
        }
        (Bug::SignalOvertakes, JournalChange::Workflow(_, change)) => change.awaited.truncate(1),
        (Bug::LateStepDropped, JournalChange::Workflow(_, change)) => {
            if !state.live().contains_key(&task) {
                change.entries.clear();
            }
        }
        _ => {}
    }
}

type End = (Term, LogIndex);

/// Grants a vote that Raft's rules forbid, if the bug demands it.
pub(super) fn grant_wrongly(
    world: &World,
    voter: NodeId,
    candidate: NodeId,
    request: &pb::VoteRequest,
    (theirs, mine): (End, End),
) -> Option<pb::VoteResponse> {
    let wrong = match world.bug? {
        Bug::TwoVotesInATerm => true,
        Bug::ScoreBeatsLog => theirs < mine && score_of(world, candidate) > score_of(world, voter),
        _ => false,
    };
    wrong.then(|| grant(request))
}

/// Refuses a candidate with an older log before the voter has seen its term, if the bug demands it.
pub(super) fn refuse_unseen(
    bug: Option<Bug>,
    term: Term,
    (theirs, mine): (End, End),
) -> Option<pb::VoteResponse> {
    let vote = Some(pb::Vote { term, ..Default::default() });
    let last_log = Some(pb::LogId { term: mine.0, index: mine.1 });
    let is_wrong = bug == Some(Bug::HigherTermIgnored) && theirs < mine;
    is_wrong.then_some(pb::VoteResponse { vote, granted: false, last_log })
}

/// Makes up the answer of a silent voter to a leader's table, if the bug demands it.
pub(super) fn answer_for_the_silent(
    bug: Option<Bug>,
    term: Term,
    answer: Reply<HeartbeatReply>,
) -> Reply<HeartbeatReply> {
    if bug != Some(Bug::SilenceRenews) {
        return answer;
    }
    let made_up = HeartbeatReply { term, ..HeartbeatReply::default() };
    async move { Ok(answer.await.unwrap_or(made_up)) }.boxed()
}

/// Leaves out what a voter says of stalls, if the bug demands it.
pub(super) fn hide_stalls(bug: Option<Bug>, reply: HeartbeatReply) -> HeartbeatReply {
    match bug {
        Some(Bug::StallIgnored) => HeartbeatReply { stalls: Default::default(), ..reply },
        _ => reply,
    }
}

fn grant(request: &pb::VoteRequest) -> pb::VoteResponse {
    pb::VoteResponse { vote: request.vote, granted: true, last_log: None }
}

fn score_of(world: &World, node: NodeId) -> f64 {
    world.voter_of(node).map_or(0.0, |voter| voter.consensus.own_score())
}

/// Changes a voter's answer to a poll, if the bug demands it.
pub(super) fn agree_wrongly(bug: Option<Bug>, answer: PreVoteResponse) -> PreVoteResponse {
    let PreVoteResponse::Refuse { reason, .. } = answer else { return answer };
    let agrees = match bug {
        Some(Bug::PollIgnored) => reason == PollRefusal::LeaderAlive,
        Some(Bug::ScoreBeatsLog) => reason == PollRefusal::StaleLog,
        Some(Bug::TwoVotesInATerm) => reason != PollRefusal::ILead,
        _ => false,
    };
    if agrees { PreVoteResponse::Agree } else { answer }
}

/// Counts a missing answer as a vote, if the bug demands it.
pub(super) fn count_the_silent(
    bug: Option<Bug>,
    asked: pb::VoteRequest,
    answer: Reply<pb::VoteResponse>,
) -> Reply<pb::VoteResponse> {
    if bug != Some(Bug::SilenceIsConsent) {
        return answer;
    }
    async move { Ok(answer.await.unwrap_or_else(|_| grant(&asked))) }.boxed()
}

/// The id and data with which a dead node restarts, if the bug changes them.
pub(super) fn surviving(bug: Option<Bug>, voter: &SimVoter) -> Option<(NodeId, Stores)> {
    match bug? {
        Bug::VoteNotPersisted => voter.stores.log.forget_vote(),
        Bug::TornTailAccepted => voter.stores.log.tear_tail(),
        Bug::IdReusedAfterLoss => return Some((voter.id, Stores::default())),
        _ => return None,
    }
    Some((voter.id, voter.stores.clone()))
}
