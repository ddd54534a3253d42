//! Bugs that a simulation can contain on purpose. Each breaks one rule of the cluster, so that tests can prove that the
//! invariants detect it.
//!
//! The bugs are in the simulated links, disks and clients. The product has no switches for them.

use crate::work::raised;
use crate::world::{SimVoter, World};
use futures::FutureExt;
use hustings_core::election::boundary::{PollRefusal, PreVoteResponse};
use hustings_core::error::Result;
use hustings_core::ids::{LogIndex, NodeId, Term};
use hustings_core::names::choose;
use hustings_core::proto as pb;
use hustings_core::state::ClusterState;
use hustings_core::state::command::{
    Command, Member, Outcome, ReleaseCause, Released, Rules, TaskSpec,
};
use hustings_core::state::journal::Journal;
use hustings_core::state::journal::entry::{EntryState, JournalChange, Key};
use hustings_core::state::schedules::Fire;
use hustings_core::task::Input;
use hustings_core::task::Report;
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
    /// An unread outcome goes at its usual time, although its client has not closed.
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
    command: Command,
) -> Vec<Command> {
    match (bug, command) {
        (Bug::RunTwice, Command::FireSchedule(fire)) => {
            let next_ms = fire.next_ms + (fire.next_ms - fire.due_ms);
            let again = Fire { due_ms: fire.next_ms, next_ms, ..fire.clone() };
            vec![Command::FireSchedule(fire), Command::FireSchedule(again)]
        }
        (Bug::MissedRunForgotten, Command::FireSchedule(fire)) => {
            let run = fire.run && fire.due_ms + MISSED_MS > at_ms;
            vec![Command::FireSchedule(Fire { run, ..fire })]
        }
        (Bug::InputsIgnored, Command::Submit { spec, to }) => {
            let spec = Arc::new(TaskSpec { inputs: Box::default(), ..(*spec).clone() });
            vec![Command::Submit { spec, to }]
        }
        (Bug::HitUnchecked, Command::Submit { spec, to }) => {
            let checked = Command::Value(ValueCommand::Checked(vec![spec.id]));
            vec![Command::Submit { spec, to }, checked]
        }
        (Bug::CacheFillsStore, Command::Value(ValueCommand::EvictSpare(bytes))) => {
            vec![Command::Value(ValueCommand::MakeRoom(bytes))]
        }
        (Bug::ResumeForgotten, Command::PauseFunction { paused: false, .. }) => Vec::new(),
        (
            Bug::CacheIgnored | Bug::ArgumentsNotKeyed | Bug::UnreadExpires,
            Command::Submit { mut spec, to },
        ) => {
            let TaskSpec { cache, reserves_outcome, .. } = Arc::make_mut(&mut spec);
            match bug {
                Bug::CacheIgnored => *cache = None,
                Bug::ArgumentsNotKeyed => cache.iter_mut().for_each(|call| call.digest = 1),
                _ => *reserves_outcome = false,
            }
            vec![Command::Submit { spec, to }]
        }
        (Bug::JoinedCallHeld, Command::Hold { tasks, .. }) => {
            vec![Command::Hold { tasks, accepted: u64::MAX }]
        }
        (Bug::ForceForgotten, Command::Submit { mut spec, to }) => {
            Arc::make_mut(&mut spec).lineage.iter_mut().for_each(|it| it.is_forced = false);
            vec![Command::Submit { spec, to }]
        }
        (Bug::DroppedUnread, Command::Adopt(rules)) => {
            vec![Command::Adopt(Rules { dropped_bytes: 1, ..rules })]
        }
        (Bug::DroppedUnread, complete @ Command::Complete { task, .. }) => {
            let session = state.live().get(&task).map(|live| live.spec.session).unwrap_or_default();
            let released = Box::new(Released { dropped: vec![task], ..Released::default() });
            let delivered = Command::Value(ValueCommand::Delivered(vec![task]));
            vec![complete, delivered, Command::ReleaseOutcomes { session, released }]
        }
        (Bug::RetriedOnSameNode, Command::Assign { task, to, cause, replaces }) => {
            let failed = state.live().get(&task).and_then(|live| live.failed_on().next_back());
            vec![Command::Assign { task, to: failed.map_or(to, |step| step.node), cause, replaces }]
        }
        (Bug::TimeLeftIgnored, Command::Admit(member)) => {
            vec![Command::Admit(Member { ends_ms: 0, ..member })]
        }
        (
            Bug::SharedCrashCounts,
            Command::Complete {
                task,
                token,
                node,
                report: Report::CrashedTogether(text, _),
                output,
            },
        ) => {
            vec![Command::Complete { task, token, node, report: Report::Crashed(text), output }]
        }
        (
            Bug::FailedStartCounts,
            Command::Release { task, replaces, cause: ReleaseCause::NotLoaded },
        ) => {
            let (report, output) = (Report::Crashed("no runner".to_owned()), Default::default());
            vec![Command::Complete { task, token: replaces, node: NodeId(0), report, output }]
        }
        (
            Bug::RefusalCounts,
            Command::Release { task, replaces, cause: ReleaseCause::NotLoaded },
        ) => {
            let (report, output) = (raised(replaces), Default::default());
            vec![Command::Complete { task, token: replaces, node: NodeId(0), report, output }]
        }
        (Bug::LimitReordered, Command::Submit { mut spec, to }) if spec.payload.len() > 100 => {
            Arc::make_mut(&mut spec).priority += 1;
            vec![Command::Submit { spec, to }]
        }
        (Bug::ReplacedNotAwaited, Command::Submit { spec, .. }) if spec.dedup_key.is_some() => {
            vec![Command::Submit { spec, to: state.members().keys().next().copied() }]
        }
        (Bug::LimitIgnored, Command::Submit { spec, to }) => {
            let spec = Arc::new(TaskSpec { limit: None, ..(*spec).clone() });
            vec![Command::Submit { spec, to }]
        }
        (Bug::FailedInputIgnored, Command::Submit { spec, to }) => {
            let failed = |input: &Input| {
                let end = state.outcome(input.task).map(|finished| &finished.outcome);
                end.is_some_and(|outcome| !matches!(outcome, Outcome::Value(_)))
            };
            let mut spec = (*spec).clone();
            spec.inputs = spec.inputs.into_iter().filter(|input| !failed(input)).collect();
            vec![Command::Submit { spec: Arc::new(spec), to }]
        }
        (Bug::ChildNotJournaled, Command::Submit { mut spec, to }) => {
            if let Some(parent) = &mut Arc::make_mut(&mut spec).parent {
                parent.key = None;
            }
            vec![Command::Submit { spec, to }]
        }
        (Bug::EndedAncestorsCount | Bug::AncestorsNotCounted, Command::Submit { mut spec, to }) => {
            if let Some(parent) = &mut Arc::make_mut(&mut spec).parent {
                let above =
                    state.live().get(&parent.task).filter(|_| bug == Bug::EndedAncestorsCount);
                parent.depth = above.map_or(0, |live| live.spec.depth()) + 1;
            }
            vec![Command::Submit { spec, to }]
        }
        (Bug::IdsLeaked, Command::Adopt(rules)) => {
            vec![Command::Adopt(Rules { id_memory_ms: u64::MAX, ..rules })]
        }
        (Bug::StepFailuresDropped, Command::Submit { mut spec, to }) => {
            Arc::make_mut(&mut spec).parent.iter_mut().for_each(|it| it.step_failures = 0);
            vec![Command::Submit { spec, to }]
        }
        (Bug::ChildNamedByAttempt, Command::Submit { mut spec, .. })
            if spec.parent.as_ref().is_some_and(|parent| parent.step_failures > 0) =>
        {
            let TaskSpec { id, parent, .. } = Arc::make_mut(&mut spec);
            if let Some(parent) = parent {
                id.0 ^= u128::from(parent.step_failures) << 32;
                parent.key = Some(Key(id.0));
            }
            vec![Command::Submit { spec, to: None }]
        }
        (Bug::OwnSignalIdDropped, Command::Journal { task, mut change }) => {
            if let JournalChange::Signal(signal) = &mut *change {
                signal.has_own_id = false;
            }
            vec![Command::Journal { task, change }]
        }
        (Bug::SleepShortened, Command::Journal { task, mut change }) => {
            if let JournalChange::Store(_, entry) = &mut *change
                && let EntryState::Sleeping { until_ms } = &mut entry.state
            {
                *until_ms = at_ms.midpoint(*until_ms);
            }
            vec![Command::Journal { task, change }]
        }
        (Bug::EarlySignalLost, Command::Journal { task, mut change }) => {
            let mut open = state.journals().get(task).into_iter().flat_map(Journal::open);
            if let JournalChange::Signal(signal) = &mut *change
                && !open.any(|entry| matches!(entry.state, EntryState::Waiting { .. }))
            {
                signal.name.clear();
            }
            vec![Command::Journal { task, change }]
        }
        (Bug::SignalOvertakes | Bug::LateStepDropped, Command::Journal { task, mut change }) => {
            match &mut *change {
                JournalChange::Workflow(_, change) if bug == Bug::SignalOvertakes => {
                    change.awaited.truncate(1)
                }
                JournalChange::Workflow(_, change) if !state.live().contains_key(&task) => {
                    change.entries.clear()
                }
                _ => {}
            }
            vec![Command::Journal { task, change }]
        }
        (Bug::RoundLosesSignals, Command::Submit { mut spec, to }) if spec.workflow => {
            Arc::make_mut(&mut spec).dedup_key = None;
            vec![Command::Submit { spec, to }]
        }
        (_, command) => vec![command],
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
    world.holder(node).map_or(0.0, |post| post.consensus.own_score())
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
pub(super) fn surviving(bug: Option<Bug>, post: &SimVoter) -> Option<(NodeId, Stores)> {
    match bug? {
        Bug::VoteNotPersisted => {
            post.stores.log.forget_vote();
            Some((post.id, post.stores.clone()))
        }
        Bug::TornTailAccepted => {
            post.stores.log.tear_tail();
            Some((post.id, post.stores.clone()))
        }
        Bug::IdReusedAfterLoss => Some((post.id, Stores::default())),
        _ => None,
    }
}
