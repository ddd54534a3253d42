//! The events of this scenario.

use super::attempts::Program;
use crate::driver::AttemptId;
use hustings_core::ids::{TaskId, Term};
use hustings_core::messages::Event;
use hustings_core::state::command::{Command, Report};
use hustings_core::testing::Delivery;

/// Something that reaches the process of a machine. While the process is frozen, it waits.
#[derive(Debug)]
pub(crate) enum Input {
    /// This many messages arrive.
    Deliver(Delivery, usize),
    /// A majority holds this many of the entries in flight.
    Committed {
        term: Term,
        count: usize,
    },
    /// The proposals of earlier terms are given up.
    Failed,
    /// There is a leader of a higher term.
    Deposed {
        term: Term,
    },
    /// A client, or a machine without a stream, speaks to the leader.
    Asked(Event),
    AttemptEnded(AttemptId, Report),
    /// This attempt kills the runner that it shares.
    RunnerDies(AttemptId),
    /// The attempt of a task with a journal goes on.
    Continue(AttemptId, Program),
    /// An attempt or a client asks the leader to change a journal, or an operator to pause a function.
    Write(Command),
    Wake,
    /// Ask to join, unless there is a stream.
    Join {
        again: u32,
    },
}

#[derive(Debug)]
pub(crate) enum Action {
    /// `instance` counts the starts of the process; a later one gets nothing of this.
    To {
        machine: usize,
        instance: u64,
        input: Box<Input>,
    },
    Elect,
    Fault {
        machine: usize,
    },
    /// A fault of a leader, just after it has proposed something.
    Strike {
        machine: usize,
    },
    Repair {
        machine: usize,
    },
    /// All machines go down.
    Blackout,
    /// A deploy or a rollback reaches this machine.
    Deploy {
        machine: usize,
    },
    /// A client submits tasks.
    Order,
    /// It sends again what nobody accepted.
    Resend,
    Cancel {
        task: TaskId,
    },
    Signal {
        task: TaskId,
        names: &'static [&'static str],
    },
    /// A sender repeats the signals to which it has given ids.
    RepeatSignals {
        task: TaskId,
    },
    /// An operator resumes a failed workflow.
    Resume {
        task: TaskId,
    },
    /// The script of the cached calls starts again.
    Rerun,
    /// An operator compares the schedules with what they should be.
    Operate,
    /// A worker goes for good, and a new one comes.
    ReplaceWorker,
    /// A new client comes, submits and goes.
    Visit,
}
