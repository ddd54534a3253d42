//! Checks the [conditions](hustings_core::conditions) of a node at intervals, and logs them.
//!
//! ```text
//!   this node's ──▶ task loop ──▶ its status for the leader
//!                       │ adds those of the cluster and of the other members, if it leads
//!                       └──▶ status, page, metric
//! ```

mod callers;
mod files;
mod lost_workers;
mod voters;

pub(crate) use callers::Callers;
pub(crate) use files::FileCheck;
pub(crate) use lost_workers::Leaving;

use crate::driver::Request;
use crate::log::conditions::ConditionLog;
use crate::membership::Handles;
use crate::platform::lock;
use crate::runner::Pool;
use hustings_core::conditions::{Condition, Kind, Usage, worst};
use lost_workers::LostWorkers;
use std::sync::Arc;
use std::time::Duration;

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The parts of a node that have conditions.
pub(crate) struct ConditionWatch {
    pub node: Arc<Handles>,
    pub callers: Arc<Callers>,
    pub pool: Arc<Pool>,
    pub files: Arc<FileCheck>,
    pub leaving: Arc<Leaving>,
}

impl ConditionWatch {
    /// Runs as long as the node.
    pub(crate) async fn run(self) {
        let (mut log, mut reading) = (ConditionLog::default(), None);
        let mut lost_workers = LostWorkers::default();
        loop {
            let done = reading.get_or_insert_with(|| self.files.start());
            if tokio::time::timeout(CHECK_EVERY, done).await.is_ok() {
                reading = None;
            }
            let mut own = self.find();
            if let Some(consensus) = &self.node.consensus {
                let (now, state) = (self.node.clock.now(), consensus.state());
                let lost = lost_workers.check(now, &state, &self.leaving, &self.node.dialler).await;
                // The other voters may only lack a link to the worker.
                own.extend(lost.into_iter().filter(|_| consensus.may_dispatch()));
                own.extend(voters::find(consensus, &self.node.me.name));
            }
            let own = worst(own);
            let asked = self.node.driver.ask(|answer| Request::Conditions(own.clone(), answer));
            let Ok(of_cluster) = asked.await else { return };
            log.tell(self.node.clock.now(), &[own, of_cluster].concat());
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    fn find(&self) -> Vec<Condition> {
        let (holder, limits) = (&self.files.holder, &self.node.config.limits);
        let mut found = lock(&self.files.found).clone();
        found.extend(self.node.tls.iter().flat_map(|tls| tls.conditions()));
        found.extend(self.callers.expiries());
        let parents = Usage {
            limit: "limits.waiting_parents",
            unit: "tasks that wait for tasks which they submitted",
            used: self.pool.waiting_parents() as u64,
            most: limits.waiting_parents as u64,
            remedy: "make them workflows, or raise the limit",
        };
        let functions = Usage {
            limit: "limits.functions",
            unit: "registered functions",
            used: self.files.functions.count() as u64,
            most: limits.functions,
            remedy: "raise the limit",
        };
        let usage = self.callers.usage().into_iter().chain([parents, functions]);
        found.extend(usage.filter_map(|it| it.condition(holder)));
        let Some(storage) = &self.node.view.storage else { return found };
        if storage.health().is_hung() {
            let text = format!("the disk of {holder} hangs (limits.disk_timeout_s); look at it");
            found.push(Condition::new(Kind::DiskHung, "", true, text));
        }
        found.extend(storage.space().filter(|space| space.is_short()).map(|space| {
            let how = if space.is_full() { "full" } else { "nearly full" };
            let mib = space.free >> 20;
            let text = format!(
                "the disk of {holder} is {how}, with {mib} MiB free; make room where its data directory is"
            );
            Condition::new(Kind::DiskSpace, "", space.is_full(), text)
        }));
        found
    }
}
