//! How often things happen: densely, to break promises, or sparsely, so that a year is affordable.

use super::HOUR;
use std::time::Duration;

/// Who leads while the first voter keeps its process. A start or an election begins with empty collections, and so
/// would hide that they grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaders {
    /// The first voter is frozen and cut off like the others, but never killed.
    Changing,
    /// The first voter has no fault, and leads in one term.
    One,
}

#[derive(Clone, Copy)]
pub(super) struct Pace {
    /// Silence after which a worker's tasks are given to others. Longer than usual, so that statuses can be rare.
    pub worker_lease: Duration,
    /// Mean time between two graphs of tasks.
    pub orders: Duration,
    /// Time between two looks of the operator.
    pub looks: Duration,
    /// Mean time between two faults of one machine.
    pub calm: Duration,
    /// Mean time between two deploys.
    pub deploys: Duration,
    /// One in so many entries about runs, waiting tasks and journals is followed at once by a fault of its leader.
    pub strike_one_in: usize,
    /// So many of the first schedules are left out.
    pub skipped_schedules: usize,
    /// `None`: the first voter is like any other.
    pub leaders: Option<Leaders>,
}

impl Pace {
    pub(super) const DENSE: Pace = Pace {
        worker_lease: Duration::from_mins(1),
        orders: Duration::from_secs(90),
        looks: Duration::from_mins(1),
        calm: Duration::from_mins(15),
        deploys: Duration::from_mins(30),
        strike_one_in: 40,
        skipped_schedules: 0,
        leaders: None,
    };

    pub(super) fn sparse(leaders: Leaders) -> Pace {
        Pace {
            worker_lease: HOUR / 2,
            orders: HOUR * 2,
            looks: HOUR / 6,
            calm: HOUR * 24,
            deploys: HOUR * 24,
            strike_one_in: 100,
            skipped_schedules: 6,
            leaders: Some(leaders),
        }
    }

    pub(super) fn keeps_process(&self, machine: usize) -> bool {
        machine == 0 && self.leaders.is_some()
    }

    pub(super) fn only_leader(&self) -> Option<usize> {
        (self.leaders == Some(Leaders::One)).then_some(0)
    }
}
