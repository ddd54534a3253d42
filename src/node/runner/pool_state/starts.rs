//! Starts runner processes and handles failed starts.

use super::{PoolState, Report, Timer};
use crate::runner::Act;
use crate::runner::slot::Slot;
use hustings_core::MonotonicTime;

impl PoolState {
    pub(super) fn start(&mut self, acts: &mut Vec<Act>) {
        let id = self.number();
        self.runners.insert(id, Slot::default());
        acts.push(Act::Start(id));
    }

    /// Sets the pause before the next start, or gives up the waiting attempts after too many failures.
    pub(super) fn start_failed(
        &mut self,
        now: MonotonicTime,
        report: Option<Report>,
        said: Option<String>,
        acts: &mut Vec<Act>,
    ) {
        let Some(report) = report else { return };
        acts.push(Act::Announce);
        if let Some(wait) = self.backoff.fail() {
            let number = self.number();
            self.arm(now.after(wait), number, Timer::Restart, acts);
        }
        let mut processes = self.runners.values().filter(|slot| !slot.is_thread());
        let hopeless = processes.all(|slot| slot.doom.is_some());
        if let Some(rounds) = self.backoff.exhausted().filter(|_| hopeless) {
            let why = match &report {
                Report::Crashed(words) => words.as_str(),
                _ => "unknown",
            };
            let said = said.map_or_else(String::new, |said| format!("; it said: {said}"));
            let words = format!("no runner could be started in {rounds} tries: {why}{said}");
            let report = Report::Crashed(words);
            self.refuse_waiting(false, &report, acts);
            acts.extend(self.sharing.take_waiting().map(|job| job.end_unbegun(report.clone())));
        }
    }
}
