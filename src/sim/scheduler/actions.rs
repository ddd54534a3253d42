//! The events of this scenario.

use crate::driver::AttemptId;
use hustings_core::ids::Term;
use hustings_core::messages::FromClient;
use hustings_core::state::command::Report;
use hustings_core::testing::Delivery;
use std::ops::Range;

/// A future event. Machines are numbered from 0.
#[derive(Debug)]
pub(crate) enum Action {
    /// This many messages arrive.
    Deliver(Delivery, usize),
    /// The oldest entry is committed, unless its leader was replaced.
    Committed {
        term: Term,
    },
    /// An attempt ends on this machine.
    Ended(usize, AttemptId, Report),
    /// A timer of a machine.
    Wake {
        machine: usize,
    },
    /// A message of the client with this number arrives at the leader.
    FromClient(usize, FromClient),
    /// One client submits these tasks, except finished ones.
    Submit(Range<usize>),
    /// The clients acknowledge the outcomes that they have received.
    Acknowledge,
    /// A machine asks to join, and repeats this until it is a member.
    Join {
        machine: usize,
    },
    Die {
        machine: usize,
    },
    /// A dead machine restarts.
    Return {
        machine: usize,
    },
    /// The leader dies.
    LeaderDies,
    /// A new leader is elected.
    Elected,
}
