//! Collects the values for one scrape.

use super::tasks::{SharedTally, TaskTally};
use crate::driver::leadership::LeaderTracker;
use crate::driver::views::Figures;
use crate::driver::{DriverHandle, Request};
use crate::histogram::Histogram;
use crate::log::history::History;
use crate::log::lines::LOGBOOK;
use crate::membership::ClusterView;
use crate::platform::lock;
use crate::spans::{SpanCounts, SpanQueue};
use crate::storage::Storage;
use crate::tls::Tls;
use crate::tls::material::Material;
use hustings_core::election::slowness::Delay;
use hustings_core::error::Result;
use std::sync::Arc;

/// The parts of a node that its metrics are read from.
pub(crate) struct Sources {
    pub view: Arc<ClusterView>,
    pub driver: DriverHandle,
    pub leader: Arc<LeaderTracker>,
    pub history: Arc<History>,
    pub tally: SharedTally,
    pub spans: Option<Arc<SpanQueue>>,
    pub tls: Option<Arc<Tls>>,
}

/// The values for one scrape.
pub(super) struct Gathered {
    pub node: String,
    pub id: String,
    pub cluster: String,
    pub votes: bool,
    pub leads: bool,
    pub term: u64,
    /// Numbers of voters and of reachable voters; `None` on a node without Raft.
    pub voters: Option<(usize, usize)>,
    /// Histograms of round trips and of commits.
    pub times: Option<(Histogram, Histogram)>,
    /// With the names of their voters.
    pub delays: Vec<(String, Delay)>,
    pub(crate) log_dropped: u64,
    /// `None` if spans are not exported.
    pub spans: Option<SpanCounts>,
    pub certificate: Option<Arc<Material>>,
    /// `None` without a data directory.
    pub storage: Option<Arc<Storage>>,
    pub tally: TaskTally,
    pub seen: Figures,
}

impl Sources {
    pub(super) async fn gather(&self) -> Result<Gathered> {
        let mut seen = self.driver.ask(Request::Figures).await?;
        let view = self.view.consensus.as_ref().map(|consensus| {
            let view = consensus.view();
            if let Some(leader_metrics) = seen.leader_metrics.as_mut() {
                let strangers =
                    view.voters.keys().filter(|voter| !leader_metrics.known.contains(voter));
                leader_metrics.gone += strangers.count();
            }
            let times = (consensus.round_trips(), consensus.commit_times());
            (view.term, (view.voters.len(), consensus.reachable_voters()), times)
        });
        let heard = self.leader.hint().map_or(0, |leader| leader.term);
        let cluster = self.view.cluster().map(|id| id.to_string()).unwrap_or_default();
        Ok(Gathered {
            node: self.view.me.name.clone(),
            id: self.view.me.id.to_string(),
            cluster,
            votes: self.view.member().voter,
            leads: self.leader.leads(),
            term: view.as_ref().map_or(heard, |(term, ..)| *term),
            voters: view.as_ref().map(|(_, voters, _)| *voters),
            times: view.map(|(.., times)| times),
            delays: self.view.consensus.as_ref().map(|it| it.delays()).unwrap_or_default(),
            log_dropped: LOGBOOK.dropped_in_all(),
            spans: self.spans.as_ref().map(|queue| queue.counts()),
            certificate: self.tls.as_ref().map(|tls| tls.current()),
            storage: self.view.storage.clone(),
            tally: lock(&self.tally).clone(),
            seen,
        })
    }
}
