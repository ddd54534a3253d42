//! Records the load of each node at intervals.

use super::workers::Workers;
use crate::MonotonicTime;
use crate::ids::Term;
use crate::record::{Record, RecordKind};
use crate::scheduler::Step;
use std::time::Duration;

/// With more nodes than this, the interval grows, so that the number of records stays the same.
const LOAD_RECORDED: usize = 64;

#[derive(Debug, Default)]
pub(crate) struct LoadRecords {
    pub(crate) interval: Duration,
    next: MonotonicTime,
}

impl LoadRecords {
    pub(crate) fn new(interval: Duration, next: MonotonicTime) -> Self {
        LoadRecords { interval, next }
    }

    pub(crate) fn next(&self) -> MonotonicTime {
        self.next
    }

    pub(crate) fn check(&mut self, step: &mut Step, term: Term, workers: &Workers) {
        if step.now < self.next {
            return;
        }
        self.next = step.now.after(self.interval * (workers.len() / LOAD_RECORDED).max(1) as u32);
        for worker in workers.values().filter(|worker| worker.status.load.is_measured()) {
            let record = Record::new(RecordKind::Loaded)
                .term(term)
                .subject(worker.member.id)
                .score(worker.status.score)
                .value(worker.assigned_count() as f64)
                .detail(&worker.member.name);
            step.out.record(record);
        }
    }
}
