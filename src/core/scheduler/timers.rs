//! All that the leader does at the end of a step, in order, and when each part needs the next step.

use super::queue::NEVER;
use super::{Scheduler, Step};
use crate::MonotonicTime;

/// Makes a variant of `Timer` of each row, with its `due` time and its action. An action runs in every step, and finds
/// out itself whether it has work. Without a time of its own it is not urgent, or follows from an event.
macro_rules! timers {
    (|$leader:ident, $step:ident| $($(#[$doc:meta])* $name:ident: due $at:expr => $run:expr;)*) => {
        enum Timer { $($(#[$doc])* $name),* }

        impl Scheduler {
            /// The earliest time of the wanted timers.
            #[inline(always)]
            fn first_due(&self, is_wanted: impl Fn(Timer) -> bool) -> Option<MonotonicTime> {
                let ($leader, mut first) = (self, NEVER);
                $(if is_wanted(Timer::$name) { first = first.min($at.unwrap_or(NEVER)); })*
                (first != NEVER).then_some(first)
            }

            /// Assigns queued tasks, does what is due, and sends the collected messages. Called once per step.
            pub(crate) fn flush(&mut self, $step: &mut Step) {
                let $leader = self;
                $($run;)*
            }
        }
    };
}

const AT_ONCE: MonotonicTime = MonotonicTime(0);
const NO_TIME: Option<MonotonicTime> = None;

timers! { |s, step|
    /// The next slice of the unfinished tasks, after an election or a pause.
    Scan: due s.scan.is_running().then_some(AT_ONCE) => s.scan_slice(step);
    Followers: due NO_TIME => s.followers.forget_closed(s.options.slice);
    /// A delay or a backoff ends, or a limit allows another start.
    Delay: due s.pending.next() => s.enqueue_due(step);
    /// A node on which a function failed may try again.
    Ban: due s.failing_nodes.next() => s.lift_bans(step);
    /// A proposal that failed is repeated.
    Proposal: due s.proposals.next() => s.proposals.check(step.now, step.out);
    Functions: due NO_TIME => s.forget_functions(step);
    Values: due NO_TIME => s.check_values(step);
    /// A node has been silent for too long.
    Lease: due s.leases.next() => s.check_leases(step);
    Handover: due NO_TIME => s.stay_for_silent_nodes(step);
    /// The `queue_timeout` or the `deadline` of a task.
    Deadline: due s.deadlines.next(s.options.slice) => s.check_deadlines(step);
    /// A node has too little time left for a task that waits there.
    LastStart: due s.last_starts.next() => s.check_last_starts(step);
    Schedule: due s.extensions.schedules.next() => s.check_schedules(step);
    LoadRecord: due Some(s.next_load_record) => s.record_loads(step);
    Limits: due NO_TIME => s.refit_limits(step);
    /// A node does not answer whether a task has started.
    Cancellation: due s.cancellations.next() => s.check_cancellations(step);
    Replacement: due NO_TIME => s.enqueue_replacements(step);
    /// Assignment. It goes on at once if the last step has placed a whole slice.
    Placement: due s.has_more_to_place.then_some(AT_ONCE) => s.place_waiting(step);
    Parents: due NO_TIME => s.hold_parents(step);
    /// Stealing for nodes that have asked before. One that was not worth its cost is tried again.
    Steal: due s.idle_workers.next() => s.offer_work(step);
    /// An attempt takes too long. Copies wait for queued tasks, whose time is among the others.
    Copy: due s.extensions.copies.next().filter(|_| s.proposals.may_assign())
        => s.copy_stragglers(step);
    Diagnosis: due NO_TIME => s.diagnose(step);
    Messages: due NO_TIME => s.to_workers.flush(step.state, step.out);
}

impl Scheduler {
    /// When the leader needs the next `TimerFired`.
    pub fn next_deadline(&self) -> Option<MonotonicTime> {
        if self.leads() { self.first_due(|_| true) } else { None }
    }

    /// The next time at which a task becomes ready or reaches a time limit, or a schedule is due.
    pub fn next_due(&self) -> Option<MonotonicTime> {
        use Timer::{Deadline, Delay, Placement, Proposal, Scan, Schedule};
        self.first_due(|timer| {
            matches!(timer, Scan | Delay | Proposal | Deadline | Schedule | Placement)
        })
    }
}
