//! Passes the task loop's batches to Raft in the order in which they were proposed.

use super::proposals::Commit;
use crate::raft::Consensus;
use futures::future::BoxFuture;
use hustings_core::ids::Term;
use hustings_core::state::command::Batch;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Proposes batches one after the other and answers when each is applied.
pub struct Committer {
    batches: mpsc::UnboundedSender<(Term, Batch, oneshot::Sender<bool>)>,
    consensus: Arc<Consensus>,
}

impl Committer {
    /// Starts the task that proposes. `Proposals` limits the entries in flight, which bounds the channel.
    pub fn start(consensus: Arc<Consensus>) -> Self {
        let (batches, mut waiting) =
            mpsc::unbounded_channel::<(Term, Batch, oneshot::Sender<bool>)>();
        let log = consensus.clone();
        tokio::spawn(async move {
            while let Some((term, batch, answer)) = waiting.recv().await {
                let proposal = log.propose(term, batch).await;
                tokio::spawn(async move {
                    let _ = answer.send(proposal.await.is_ok());
                });
            }
        });
        Committer { batches, consensus }
    }
}

impl Commit for Committer {
    fn commit(&self, term: Term, batch: Batch) -> BoxFuture<'static, bool> {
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
}
