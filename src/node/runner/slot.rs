//! The state of one runner: its attempt, its loaded functions, and whether it is being killed. Also encodes attempts as
//! frames.

use super::Act;
use super::batch::NodeEnd;
use super::frame::{self, Frame, Kept, Load, Run, TO_RUNNER_LIMIT};
use super::gpus::{self, Given};
use super::output::AtWork;
use super::output::Tail;
use super::progress::LastProgress;
use super::subprocess::Runner;
use super::thread_slot::ThreadSlot;
use super::turns::Turn;
use bytes::Bytes;
use hustings_core::MonotonicTime;
use hustings_core::ids::{FencingToken, FunctionHash, TaskId};
use hustings_core::messages::{Assignment, Ended};
use hustings_core::state::command::{Failure, Function, Report};
use hustings_core::task::{Bundle, LastTask, TOO_LARGE_CLASSES};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Room in bytes for all of a usual frame but the arguments.
const FIELDS: usize = 256;

/// An attempt and its function.
#[derive(Clone)]
pub(super) struct Job {
    pub(super) assignment: Assignment,
    pub(super) function: Arc<Function>,
    /// True if it runs in a thread of this process.
    pub(super) in_thread: bool,
    /// The attempt's GPUs, set when it begins.
    pub(super) gpus: Given,
}

/// Where the attempts of a slot run.
#[derive(Clone)]
pub(super) enum Host {
    Process(Arc<Runner>),
    Thread(Arc<ThreadSlot>),
}

/// A running attempt.
pub(super) struct Busy {
    pub(super) seq: u64,
    pub(super) job: Job,
    pub(super) started: MonotonicTime,
    /// The timers to interrupt a thread, and to abandon it or kill a process.
    pub(super) timers: [Option<(MonotonicTime, u64)>; 2],
    pub(super) progress: LastProgress,
    /// The attempt waits for tasks that it submitted and takes no slot meanwhile.
    pub(super) paused: bool,
    pub(super) is_loading: bool,
}

/// A view of a running attempt, alone in its runner or not.
pub(super) struct Running<'a> {
    pub(super) seq: u64,
    pub(super) job: &'a Job,
    pub(super) started: MonotonicTime,
    /// `None`: it is that of its runner.
    pub(super) output: Option<&'a Tail>,
}

/// Why a runner is being killed or closed.
pub(super) enum KillReason {
    Cancelled,
    TimedOut(u64),
    Broken(String),
    /// Its memory is over the limit, both in bytes.
    TooLarge {
        bytes: u64,
        limit: u64,
    },
    /// It is idle, and another runner replaces it.
    Retired,
    /// The node stops, and its grace period is over.
    Stopped,
    /// The pool closes; nothing is reported.
    Closed,
}

/// A runner, from the decision to start it until its process is reaped.
#[derive(Default)]
pub(super) struct Slot {
    /// `None` until the process exists.
    pub(super) host: Option<Host>,
    pub(super) ready: bool,
    pub(super) created: MonotonicTime,
    /// The permit to start; held until the runner is ready.
    pub(super) turn: Option<Turn>,
    pub(super) busy: Option<Busy>,
    /// `None` if the runner takes no batches.
    pub(super) batch_memory: Option<NodeEnd>,
    /// The attempts that follow `busy` in an open batch, with the numbers of their runs.
    pub(super) following: VecDeque<(u64, Job)>,
    /// How long the last attempt took.
    pub(super) took: Duration,
    pub(super) doom: Option<KillReason>,
    /// True after its first attempt has ended, which shows that it started properly.
    pub(super) served: bool,
    /// Number of attempts that its process has begun.
    pub(super) begun: u64,
    /// It must be replaced after its present attempt.
    pub(super) is_old: bool,
    /// True if its memory was found well within the limit after its first attempt.
    pub(super) was_light: bool,
    /// The GPUs in the environment of the process. They cannot change after its first attempt.
    pub(super) gpus: String,
    /// The bundle of its first attempt. All later ones must have the same.
    pub(super) bundle: Option<Arc<Bundle>>,
    pub(super) loaded: BTreeSet<FunctionHash>,
    kept: Kept,
}

impl Job {
    pub(super) fn slots(&self) -> usize {
        self.assignment.spec.needs.as_ref().map_or(1, |needs| needs.slots.max(1) as usize)
    }

    /// True if this is the attempt of `task` with `token`.
    pub(super) fn is(&self, task: TaskId, token: FencingToken) -> bool {
        self.assignment.spec.id == task && self.assignment.token == token
    }

    pub(super) fn at_work(&self) -> AtWork {
        let Assignment { spec, attempt, .. } = &self.assignment;
        AtWork { function: self.function.name.as_str().into(), task: spec.id, attempt: *attempt }
    }

    /// Appends the Run frame of the attempt to `out`.
    pub(super) fn encode(
        &self,
        seq: u64,
        limit: usize,
        last: &mut LastTask,
        out: &mut Vec<u8>,
    ) -> Result<(), frame::FrameError> {
        let (spec, mut assignment) = (&self.assignment.spec, Vec::with_capacity(FIELDS));
        self.assignment.encode_bare(last, &mut assignment);
        // The arguments have their own field, to avoid a second copy. The runner asks for large values one by one.
        let payload = if spec.blob.is_none() { &spec.payload[..] } else { &[] };
        let assignment = assignment.as_slice();
        let gpus = self.gpus.names.as_str();
        let run = Run { seq, hash: self.function.hash, assignment, payload, gpus };
        frame::encode(&Frame::Run(run), limit, out)
    }

    /// The GPUs that the attempt needs, in thousandths.
    pub(super) fn wanted_gpus(&self) -> u64 {
        let needs = self.assignment.spec.needs.as_ref();
        needs.and_then(|needs| needs.resources.get(gpus::RESOURCE)).copied().unwrap_or(0)
    }

    /// The memory limit of the attempt in bytes; 0: none.
    pub(super) fn most_memory(&self, of_runners: u64) -> u64 {
        let own = self.assignment.spec.memory;
        [own, of_runners].into_iter().filter(|bytes| *bytes > 0).min().unwrap_or(0)
    }

    /// The action that reports the end of this attempt.
    pub(super) fn end(
        &self,
        report: Report,
        output: Bytes,
        took: Duration,
        progress: LastProgress,
    ) -> Act {
        let Assignment { spec, token, .. } = &self.assignment;
        Act::End(Ended {
            task: spec.id,
            token: *token,
            report,
            output,
            took,
            progress: progress.last,
        })
    }

    /// The action that reports that this attempt waits for other tasks, or continues.
    pub(super) fn pause(&self, paused: bool) -> Act {
        Act::Pause { task: self.assignment.spec.id, token: self.assignment.token, paused }
    }

    /// Reports the end of this attempt, which never began.
    pub(super) fn end_unbegun(&self, report: Report) -> Act {
        self.end(report, Bytes::new(), Duration::ZERO, LastProgress::default())
    }

    /// The report for an attempt that does not fit into a frame.
    pub(super) fn too_large(&self, error: &frame::FrameError) -> Report {
        let name = &self.function.name;
        Report::Failure(Failure {
            type_name: "hustings.PayloadTooLargeError".into(),
            retry: self.assignment.spec.retry_after(&TOO_LARGE_CLASSES),
            message: format!(
                "the arguments or the body of {name:?} do not fit to its runner: {error}; pass fewer inputs"
            ),
            ..Failure::default()
        })
    }
}

impl Slot {
    /// The slot of a thread.
    pub(super) fn of_thread(seat: Arc<ThreadSlot>) -> Self {
        Slot { host: Some(Host::Thread(seat)), ready: true, served: true, ..Slot::default() }
    }

    pub(super) fn is_starting(&self) -> bool {
        !self.ready && self.doom.is_none()
    }

    pub(super) fn process(&self) -> Option<u32> {
        match &self.host {
            Some(Host::Process(runner)) => Some(runner.pid),
            _ => None,
        }
    }

    pub(super) fn is_thread(&self) -> bool {
        matches!(self.host, Some(Host::Thread(_)))
    }

    /// True if a task with these GPUs can run in this process.
    pub(super) fn can_show(&self, gpus: &str) -> bool {
        self.begun == 0 || self.gpus == gpus
    }

    /// True if this process has the code of the attempt, or can still get it.
    pub(super) fn has_code_of(&self, job: &Job) -> bool {
        let own = self.bundle.as_ref().map(|bundle| bundle.archive.blob);
        self.begun == 0 || own == job.assignment.spec.bundle_blob()
    }

    /// Counts an attempt as begun, and encodes it: its function, if the runner does not have it, and the run.
    pub(super) fn begin(&mut self, job: &Job, seq: u64) -> Result<Vec<u8>, frame::FrameError> {
        let hash = job.function.hash;
        let spec = &job.assignment.spec;
        let sent = if spec.blob.is_none() { spec.payload.len() } else { 0 };
        let mut out = Vec::with_capacity(sent + FIELDS);
        let is_known = self.loaded.contains(&hash);
        if !is_known {
            let load =
                Load { hash, name: &job.function.name, source: (&job.function.source).into() };
            frame::encode(&Frame::Load(load), TO_RUNNER_LIMIT, &mut out)?;
        }
        job.encode(seq, TO_RUNNER_LIMIT, &mut LastTask::default(), &mut out)?;
        if !is_known {
            if self.kept.add(job.function.source.size()) {
                self.loaded.clear();
            }
            self.loaded.insert(hash);
        }
        if self.begun == 0 {
            self.bundle.clone_from(&spec.bundle);
        }
        self.begun += 1;
        Ok(out)
    }
}
