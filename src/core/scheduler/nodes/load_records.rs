//! Records the load of each node at intervals.

use crate::record::{Record, RecordKind};
use crate::scheduler::{Scheduler, Step};

/// With more nodes than this, the interval grows, so that the number of records stays the same.
const LOAD_RECORDED: usize = 64;

impl Scheduler {
    pub(crate) fn record_loads(&mut self, step: &mut Step) {
        if step.now < self.next_load_record {
            return;
        }
        let intervals = (self.workers.len() / LOAD_RECORDED).max(1) as u32;
        self.next_load_record = step.now.after(self.options.intervals.load_records * intervals);
        for worker in self.workers.values().filter(|worker| worker.status.load.is_measured()) {
            let record = Record::new(RecordKind::Loaded)
                .term(self.term)
                .subject(worker.member.id)
                .score(worker.status.score)
                .value(worker.assigned_count() as f64)
                .detail(&worker.member.name);
            step.out.record(record);
        }
    }
}
