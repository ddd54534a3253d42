//! The rows of the history, which notebooks can plot: one flat row for each event.

mod fields;

pub use fields::{Cause, Fields};

use crate::ids::{NodeId, TaskId, Term};

/// The kind of a [`Record`]. Its text is the `kind` column. The comments name the columns that are set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum RecordKind {
    /// `name`: the address of this node's page, if it serves one. Pages of other nodes lead there.
    NodeStarted,
    NodeStopped,
    /// This node no longer hears the leader (`subject`). `value`: seconds of silence. It has a `cause`.
    Suspected,
    /// The suspected leader (`subject`) was heard again. `value`: seconds of silence.
    FalseSuspicion,
    /// This node asked the voters whether they also suspect the leader (`rank`, `score`).
    Polled,
    /// The poll did not find a majority; `cause` or `detail` says why.
    PollLost,
    /// This node campaigns in `term` with `rank` and `score`.
    Campaigned,
    /// This voter granted its vote in `term` to `subject`.
    Voted,
    /// This voter refused its vote in `term` to `subject`; `cause` says why.
    VoteRefused,
    /// This node became leader of `term`.
    BecameLeader,
    SteppedDown,
    /// This node follows `subject` in `term`.
    Followed,
    /// The leader hands over to `subject`; `cause` says why.
    HandoverStarted,
    /// The leader's table, about four times a second for each node, and sooner if the order changed: `subject`,
    /// `score`, `rank`. Rows with the score of a synthetic load have that `cause`.
    Scored,
    /// `subject` reported an impossible score. `score`: the value used instead; `value`: number of corrections so far,
    /// recorded for the first, second, fourth and so on; `detail`: the reported score.
    ScoreCorrected,
    /// Number of tasks on a node, four times a second: `subject`; `value`: queued and running tasks.
    Loaded,
    /// The storage of this node failed or is full (`cause`), and the node stops.
    StorageFailed,
    /// This node's disk hangs or is full (`cause`), or is well again (no `cause`).
    DiskChanged,
    /// The cluster continues from one log or from a backup, so accepted work may be lost. `value`: the last entry kept.
    Recovered,
    /// This node gave up its id and its log, and joins again; `cause` says why.
    Rejoined,
    /// A voter of another cluster (`subject`, called `name`) lists this node's name and address.
    SecondHistory,
    /// `subject`, called `name`, became a member.
    MemberJoined,
    /// `subject`, called `name`, was lost or removed (`cause`). `value`: seconds since it was last heard.
    MemberLost,
    /// `subject`, called `name`, is silent for `value` seconds. It gets no work, and its long attempts are waited for.
    MemberSilent,
    /// The process of the voter `subject`, called `name`, ended `value` seconds ago.
    PeerDown,
    /// A node called `name`, which was down or silent, answers again.
    PeerUp,
    /// `subject` has announced an orderly stop.
    PeerStopping,
    /// A runner has started or imported a function, and `task`, which waited for that, begins.
    RunnerReady,
    /// A callback of this node's leadership raised an exception: `detail`.
    CallbackFailed,
    /// Rows up to this one were dropped; `cause` says which: those of `tasks`, or of `elections`, members and faults.
    EventsDropped,
    /// The function `name` fails on `subject` and succeeds elsewhere, so that node gets only probes of it. `detail` has
    /// the error.
    NodeAvoided,
    /// The function `name` succeeds on `subject` again.
    NodeRecovered,
    /// `subject` has a new position: `detail`.
    MemberMoved,
    /// `subject` stole `task` from node `name`.
    Stolen,
    /// `task` takes too long on node `name`, and `subject` runs a copy.
    Copied,
    /// `task` failed on `subject` and runs again; `detail` says how it failed.
    Retried,
    /// `task` was taken from `subject` and runs elsewhere; `detail` says why.
    Reassigned,
    /// `task` failed finally. `subject`: its last node; `name`: its function; `detail`: function, key, node and error.
    TaskFailed,
    /// A task changed the limit of its key. `value`: how often that happened to this key, recorded for the first,
    /// second, fourth time and so on; `detail`: the key, the new limit and the old one.
    LimitChanged,
    /// `subject` reported an attempt of `task` that had been replaced. The report was refused.
    LateCompletion,
    /// A schedule was added, removed, paused or resumed. `detail`: its name, and which of these.
    ScheduleChanged,
    /// A schedule left out runs. `value`: how many; `detail`: its name.
    ScheduleSkipped,
    /// A fault of `subject`, or of the link from the writer to `subject`, was injected or ended: `cause`, `groups`.
    /// Without a `subject` it concerns the whole network.
    Fault,
}

/// One row. The node's history adds the writer, the time and the order.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub kind: RecordKind,
    /// 0 if the event does not belong to a term.
    pub term: Term,
    /// The node that the event is about.
    pub subject: NodeId,
    pub score: f64,
    /// 0 is the best.
    pub rank: u32,
    pub task: Option<TaskId>,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// Its meaning depends on the kind.
    pub value: f64,
    /// Text for people. Programs read `fields` instead.
    pub detail: String,
    pub fields: Fields,
}

impl Record {
    /// A row in which only the kind is set.
    pub fn new(kind: RecordKind) -> Self {
        Record {
            kind,
            term: 0,
            subject: NodeId(0),
            score: 0.0,
            rank: 0,
            task: None,
            attempt: 0,
            value: 0.0,
            detail: String::new(),
            fields: Fields::default(),
        }
    }

    /// A row about an injected fault.
    pub fn fault(cause: Cause) -> Self {
        Record::new(RecordKind::Fault).detail(cause.as_str().replace('_', " ")).cause(cause)
    }

    /// A row that stands for dropped ones.
    pub fn dropped(cause: Cause) -> Self {
        Record::new(RecordKind::EventsDropped).detail(cause.as_str()).cause(cause)
    }

    /// A row about a partition into these groups of node names.
    pub fn partition(groups: Vec<Vec<String>>) -> Self {
        let sides: Vec<String> = groups.iter().map(|group| group.join(" ")).collect();
        let mut record = Record::fault(Cause::PARTITIONED);
        record.fields.groups = groups;
        record.detail(format!("partitioned: {}", sides.join(" | ")))
    }

    pub fn cause(mut self, cause: Cause) -> Self {
        self.fields.cause = cause;
        self
    }

    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.fields.name = name.into();
        self
    }

    pub fn term(mut self, term: Term) -> Self {
        self.term = term;
        self
    }

    pub fn subject(mut self, node: NodeId) -> Self {
        self.subject = node;
        self
    }

    pub fn score(mut self, score: f64) -> Self {
        self.score = score;
        self
    }

    pub fn rank(mut self, rank: u32) -> Self {
        self.rank = rank;
        self
    }

    pub fn task(mut self, task: TaskId, attempt: u32) -> Self {
        self.task = Some(task);
        self.attempt = attempt;
        self
    }

    pub fn value(mut self, value: f64) -> Self {
        self.value = value;
        self
    }

    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.detail = detail.into();
        self
    }
}
