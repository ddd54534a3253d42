//! Lets a benchmark measure the time of the leader's work.

/// The kind of work that the leader does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Events of tasks, and the decisions that follow.
    Decide,
    /// Only statuses of nodes and timers: the cost of idle nodes.
    Listen,
    /// Requests of idle machines for work. Their number grows with the idle machines.
    Call,
    /// Applying a committed entry. Every voter does the same.
    Apply,
}

/// Measures the time of the leader's work. The simulation itself reads no clock.
pub trait Meter {
    /// The preparation is over. Earlier measurements do not count.
    fn work_begins(&mut self) {}
    fn begin(&mut self, _phase: Phase) {}
    fn end(&mut self, _phase: Phase) {}
}

pub(crate) struct Unmeasured;

impl Meter for Unmeasured {}
