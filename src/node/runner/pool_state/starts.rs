//! Starts runner processes and handles failed starts.

use super::{PoolState, Report, Timer};
use crate::runner::Act;
use crate::runner::backoff::TRIES;
use hustings_core::MonotonicTime;
use hustings_core::task::{Failure, Retry};

impl PoolState {
    pub(super) fn start(&mut self, now: MonotonicTime) {
        let id = self.number();
        self.runners.entry(id).or_default().created = now;
        self.acts.push(Act::Start(id));
    }

    /// Sets the pause before the next start, or returns the waiting attempts after too many failures.
    pub(super) fn start_failed(
        &mut self,
        now: MonotonicTime,
        report: Option<Report>,
        said: Option<String>,
    ) {
        let Some(report) = report else { return };
        self.acts.push(Act::Announce);
        if let Some(wait) = self.backoff.fail() {
            self.set_timer(now.after(wait), Timer::Restart);
        }
        let mut processes = self.runners.values().filter(|slot| !slot.is_thread());
        let hopeless = processes.all(|slot| slot.doom.is_some());
        if hopeless && self.backoff.is_exhausted() {
            let why = match &report {
                Report::Crashed(words) => words.as_str(),
                _ => "unknown",
            };
            let said = said.map_or_else(String::new, |said| format!("; it said: {said}"));
            let words = format!("no runner could be started in {TRIES} tries: {why}{said}");
            // The tasks are not the cause, so the leader tries other nodes. Programs catch this class if all fail.
            let failure = Failure::final_error("TaskLostError", words);
            let report = Report::NotLoaded(Failure { retry: Retry::AfterBackoff, ..failure });
            self.refuse_waiting(false, &report);
            self.acts
                .extend(self.sharing.take_waiting().map(|job| job.end_unbegun(report.clone())));
        }
    }
}
