//! Passes the task loop's batches to Raft in the order in which they were proposed.

use super::handle::DriverHandle;
use crate::platform::spawn;
use crate::raft::Consensus;
use futures::future::{BoxFuture, OptionFuture};
use hustings_core::ids::Term;
use hustings_core::messages::Event;
use hustings_core::state::command::Batch;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

// Maximum number of attempts to confirm leadership with a quorum, and the pause between them.
const CONFIRMATIONS: u32 = 20;
const CONFIRM_AGAIN: Duration = Duration::from_millis(50);

/// Proposes batches to Raft if this node still leads `term`. Calls made in order enter the log in order.
pub trait Commit: Send + Sync {
    /// Resolves to true once the batch is committed and applied here, to false if that is not known.
    fn commit(&self, term: Term, batch: Arc<Batch>) -> BoxFuture<'static, bool>;

    /// Resolves to true once a quorum has confirmed after this call that this node leads, and everything committed
    /// until then is applied here. Resolves to false if there is no quorum in time.
    fn confirm(&self) -> BoxFuture<'static, bool>;

    /// True if this node has its quorum's lease right now. Only asked while it leads.
    fn may_dispatch(&self) -> bool;

    /// Performs [`Effect::KeepLeading`](hustings_core::messages::Effect::KeepLeading).
    fn keep_leading(&self, term: Term, is_kept: bool);
}

/// Proposes an entry, and tells the task loop when that has ended. Without a log, every proposal fails.
pub(super) fn propose(
    commit: Option<&dyn Commit>,
    term: Term,
    batch: Batch,
    driver: &DriverHandle,
) {
    let (batch, driver) = (Arc::new(batch), driver.clone());
    let outcome = OptionFuture::from(commit.map(|commit| commit.commit(term, batch.clone())));
    spawn(async move {
        let is_committed = outcome.await.unwrap_or(false);
        let commands = Arc::unwrap_or_clone(batch).commands;
        driver.handle(Event::ProposalEnded { term, commands, is_committed });
    });
}

/// Sends `then` to the task loop once a quorum has confirmed that this node leads. Without a quorum nothing is sent:
/// the caller is disconnected when this leadership ends and asks the next leader.
pub(super) fn confirm(commit: Option<Arc<dyn Commit>>, then: Event, driver: &DriverHandle) {
    let (Some(commit), driver) = (commit, driver.clone()) else { return };
    spawn(async move {
        for _ in 0..CONFIRMATIONS {
            if commit.confirm().await {
                return driver.handle(then);
            }
            tokio::time::sleep(CONFIRM_AGAIN).await;
        }
    });
}

/// Proposes batches one after the other and answers when each is applied.
pub struct Committer {
    batches: mpsc::UnboundedSender<(Term, Arc<Batch>, oneshot::Sender<bool>)>,
    consensus: Arc<Consensus>,
}

impl Committer {
    /// Starts the task that proposes. The engine limits the entries in flight, which bounds the channel.
    pub fn start(consensus: Arc<Consensus>) -> Self {
        let (batches, mut waiting) =
            mpsc::unbounded_channel::<(Term, Arc<Batch>, oneshot::Sender<bool>)>();
        let log = consensus.clone();
        spawn(async move {
            while let Some((term, batch, answer)) = waiting.recv().await {
                let proposal = log.propose(term, batch).await;
                spawn(async move {
                    let _ = answer.send(proposal.await.is_ok());
                });
            }
        });
        Committer { batches, consensus }
    }
}

impl Commit for Committer {
    fn commit(&self, term: Term, batch: Arc<Batch>) -> BoxFuture<'static, bool> {
        let (answer, answered) = oneshot::channel();
        let (consensus, begun) = (self.consensus.clone(), self.consensus.now());
        let _ = self.batches.send((term, batch, answer));
        Box::pin(async move {
            let committed = answered.await.unwrap_or(false);
            if committed {
                consensus.note_commit(begun);
            }
            committed
        })
    }

    fn confirm(&self) -> BoxFuture<'static, bool> {
        let consensus = self.consensus.clone();
        Box::pin(async move { consensus.confirm().await.is_ok() })
    }

    fn may_dispatch(&self) -> bool {
        self.consensus.may_dispatch()
    }

    fn keep_leading(&self, term: Term, is_kept: bool) {
        self.consensus.keep_leading(term, is_kept);
    }
}
