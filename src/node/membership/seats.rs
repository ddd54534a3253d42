//! Keeps a node that lost its data from beginning a second history: a voter calls each address in its log at which
//! another node answers, and tells it whose seat that is.

use super::Handles;
use super::admission::AdmissionCalls;
use super::lifecycle::Reason;
use crate::platform::lock;
use crate::raft::Consensus;
use hustings_core::ids::ClusterId;
use hustings_core::record::{Record, RecordKind};
use hustings_core::state::command::Member;
use hustings_core::state::rivals::Listed;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

/// Maximum number of other clusters that are reported.
const MAX_REPORTED: usize = 16;

pub(crate) struct Seats {
    pub node: Arc<Handles>,
    pub admission: Arc<AdmissionCalls>,
    /// This node had no log when it started.
    pub began_empty: bool,
    pub reported: Mutex<BTreeSet<ClusterId>>,
}

impl Seats {
    /// Runs as long as the node.
    pub(crate) async fn call_replacements(self: Arc<Self>, consensus: Arc<Consensus>) {
        loop {
            let mut seats = consensus.refusing_voters().await;
            // A voter that has announced another address has not lost its data.
            seats.retain(|to| consensus.address_of(to.node).is_some_and(|it| *it == *to.address));
            let calls = seats.iter().map(|to| self.admission.call_seat(&to.address, &to.name));
            // The answers do not matter here. One that names a recovery restarts this node.
            futures::future::join_all(calls).await;
        }
    }

    /// The voter `caller` of the cluster `theirs` lists a voter of this node's name at this node's address.
    pub(crate) fn on_listed(&self, caller: &Member, theirs: ClusterId) {
        let Handles { view, lifecycle, leader, history, .. } = &*self.node;
        let Some(ours) = view.cluster() else {
            self.admission.founding.lock().add_witness(caller.address.clone());
            return leader.moved.notify_waiters();
        };
        let recoveries = view.recoveries();
        // A voter of a former cluster learns of the recovery from the refusal of its call.
        if ours == theirs || recoveries.iter().any(|recovery| recovery.former == theirs) {
            return;
        }
        let Some(consensus) = view.consensus.as_ref().filter(|it| it.is_founded()) else { return };
        let (name, address) = (caller.name.clone(), caller.address.clone());
        let listed = Listed {
            node: view.me.id,
            founds_alone: view.founds_alone.load(Ordering::Acquire),
            has_founded: !self.admission.introduce().list.is_empty(),
            began_empty: self.began_empty,
            leads_alone: consensus.voters().len() == 1 && leader.leads(),
        };
        if listed.must_yield(&consensus.state().lock()) {
            return lifecycle.rejoin(Reason::ListedElsewhere { name, address });
        }
        // `hustings status` asks the witnesses too, and so shows both clusters.
        self.admission.founding.lock().add_witness(address.clone());
        let mut reported = lock(&self.reported);
        if leader.is_connected() && reported.len() < MAX_REPORTED && reported.insert(theirs) {
            let detail = format!(
                "{name} at {address} still has the log of cluster {theirs}, which lists this node; this node belongs \
                 to cluster {ours}, which has none of that work"
            );
            let record = Record::new(RecordKind::SecondHistory).subject(caller.id).name(name);
            history.push(record.detail(detail));
        }
    }
}
