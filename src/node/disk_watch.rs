//! Watches a node's data directory. While its disk hangs or is full, the node ranks last and hands leadership over;
//! while it hangs, the node also takes no tasks. The simulation runs this code too.

use crate::clock::Clock;
use crate::driver::DriverHandle;
use crate::platform::spawn;
use crate::raft::Consensus;
use crate::storage::Storage;
use hustings_core::election::handover::HandoverReason;
use hustings_core::messages::Event;
use hustings_core::record::{Cause, Record, RecordKind};
use hustings_core::round_trips::Limit;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Number of checks within the timeout. Checks are counted instead of time, so that a pause of the process is not
/// charged to the disk.
const CHECKS: u32 = 10;
/// Shortest time between two handovers.
const HAND_OVER_EVERY: Duration = Duration::from_secs(2);

pub struct DiskWatch {
    pub storage: Arc<Storage>,
    pub consensus: Option<Arc<Consensus>>,
    pub driver: Option<DriverHandle>,
    pub clock: Clock,
    /// `limits.disk_timeout_s`.
    pub timeout: Duration,
    pub records: Box<dyn Fn(Record) + Send + Sync>,
}

impl DiskWatch {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let (mut oldest, mut checks, mut known) = (None, 0, (false, false));
        let mut hand_over_at = self.clock.now();
        let mut survey: Option<JoinHandle<()>> = None;
        loop {
            self.clock.sleep(self.timeout / CHECKS).await;
            let open = self.storage.health().oldest_operation();
            checks = if open.is_some() && open == oldest { checks + 1 } else { 0 };
            oldest = open;
            // A disk whose writes all take long is slow, and would otherwise hang at each of them.
            let limit = Limit::HUNG_DISK.at_least(self.timeout);
            let most = self.consensus.as_ref().map_or(self.timeout, |it| it.disk_limit(limit));
            let (is_hung, is_full) =
                (self.timeout * checks >= most * CHECKS, self.storage.is_full());
            if std::mem::replace(&mut known, (is_hung, is_full)) != (is_hung, is_full) {
                self.on_change(is_hung, is_full);
            }
            if (is_hung || is_full) && self.clock.now() >= hand_over_at {
                hand_over_at = self.clock.now().after(HAND_OVER_EVERY);
                self.hand_over(is_hung);
            }
            if survey.as_ref().is_none_or(JoinHandle::is_finished) {
                survey = self.storage.survey();
            }
        }
    }

    fn on_change(&self, is_hung: bool, is_full: bool) {
        self.storage.health().set_hung(is_hung);
        self.consensus.iter().for_each(|consensus| consensus.set_disk_state(is_hung, is_full));
        self.driver.iter().for_each(|driver| driver.handle(Event::DiskChanged { is_hung }));
        let (path, timeout) = (self.storage.path(), self.timeout);
        let (cause, problem) = match (is_hung, is_full) {
            (true, _) => (
                Cause::HUNG_DISK,
                format!("has not answered for {timeout:?} (limits.disk_timeout_s)"),
            ),
            (false, true) => (Cause::FULL, "is full, and takes no large values".to_owned()),
            (false, false) => (Cause::default(), "works again".to_owned()),
        };
        let record = Record::new(RecordKind::DiskChanged).cause(cause);
        (self.records)(record.detail(format!("the disk of {path} {problem}")));
    }

    fn hand_over(&self, is_hung: bool) {
        let Some(consensus) = self.consensus.clone().filter(|it| it.may_dispatch()) else { return };
        // Voters that are all full would pass leadership around.
        let Some(to) = consensus.successor().filter(|to| is_hung || to.score > 0.0) else { return };
        spawn(async move {
            // After a failure, the next check tries again.
            let _ = consensus.transfer_leader(Some(to.node), HandoverReason::SickDisk).await;
        });
    }
}
