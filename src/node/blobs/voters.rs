//! The other voters as places for blobs. A silent one must neither hold up tasks nor use up this node's connections.

use crate::core::ids::NodeId;
use crate::error::{Error, Result};
use crate::node::client::lock;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum number of copies on their way to one voter. Each has a connection of its own.
const COPIES_AT_ONCE: usize = 16;

#[derive(Debug)]
pub struct Voter {
    pub id: NodeId,
    pub address: String,
    copies: Arc<Semaphore>,
    /// True if the last call got no answer.
    is_silent: AtomicBool,
}

impl Voter {
    pub fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Relaxed);
    }
}

/// The voters that this node knew last.
#[derive(Debug, Default)]
pub struct Voters(Mutex<Vec<Arc<Voter>>>);

impl Voters {
    /// The `present` voters in the order in which to ask them: silent ones last. All others are forgotten.
    pub fn in_order<'a>(
        &self,
        present: impl Iterator<Item = (NodeId, &'a str)>,
    ) -> Vec<Arc<Voter>> {
        let mut known = lock(&self.0);
        let voter = |(id, address): (NodeId, &str)| {
            let found = known.iter().find(|voter| voter.id == id && voter.address == address);
            found.cloned().unwrap_or_else(|| {
                let copies = Arc::new(Semaphore::new(COPIES_AT_ONCE));
                Arc::new(Voter { id, address: address.to_owned(), copies, is_silent: false.into() })
            })
        };
        *known = present.map(voter).collect();
        known.sort_by_cached_key(|voter| voter.is_silent.load(Ordering::Relaxed));
        known.clone()
    }
}

/// Runs `copy` for each of the `others` until they and this node are a majority, and returns its size. Copies that have
/// begun by then go on. A voter that got none fetches the blob when it finds it in the log.
pub async fn copy_to_majority<F>(
    others: Vec<Arc<Voter>>,
    copy: impl Fn(Arc<Voter>) -> F,
) -> Result<u32>
where
    F: Future<Output = Result<u32>> + Send + 'static,
{
    let voters = others.len() as u32 + 1;
    let need = voters / 2 + 1;
    let in_turn = |voter: Arc<Voter>| {
        let (turn, copy) = (voter.copies.clone().acquire_owned(), copy(voter));
        async move {
            let turn = turn.await;
            let copying = tokio::spawn(async move {
                let _turn = turn;
                copy.await
            });
            copying.await
        }
    };
    let mut copies: FuturesUnordered<_> = others.into_iter().map(in_turn).collect();
    let (mut holders, mut problem, mut full) = (1, String::new(), None::<Duration>);
    while holders < need {
        match copies.next().await {
            Some(Ok(Ok(_))) => holders += 1,
            Some(Ok(Err(error))) => {
                problem = error.to_string();
                if let Error::QueueFull { retry_after, .. } = error {
                    full = Some(retry_after);
                }
            }
            Some(Err(error)) => problem = error.to_string(),
            None => {
                let detail = format!("{holders} voters hold the blob, {need} must; {problem}");
                return Err(match full {
                    Some(retry_after) => Error::QueueFull { detail, retry_after },
                    None => Error::NoQuorum { detail },
                });
            }
        }
    }
    Ok(holders)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    fn two(voters: &Voters) -> Vec<Arc<Voter>> {
        voters.in_order([(NodeId(1), "one:1"), (NodeId(2), "two:1")].into_iter())
    }

    #[test]
    fn a_silent_voter_is_asked_last_until_it_answers() {
        let voters = Voters::default();
        let first = two(&voters).remove(0);
        first.set_silent(true);
        assert_eq!(two(&voters)[0].id, NodeId(2));
        first.set_silent(false);
        assert_eq!(two(&voters)[0].id, NodeId(1));
    }

    #[tokio::test]
    async fn a_silent_voter_holds_up_no_majority_and_gets_few_copies() {
        let (voters, begun) = (Voters::default(), Arc::new(AtomicUsize::new(0)));
        let copy = |voter: Arc<Voter>| {
            let begun = begun.clone();
            async move {
                if voter.id == NodeId(1) {
                    begun.fetch_add(1, Ordering::Relaxed);
                    std::future::pending::<()>().await;
                }
                Ok(1)
            }
        };
        for _ in 0..10 * COPIES_AT_ONCE {
            assert_eq!(copy_to_majority(two(&voters), copy).await.unwrap(), 2);
        }
        assert_eq!(begun.load(Ordering::Relaxed), COPIES_AT_ONCE);
    }

    #[tokio::test]
    async fn this_node_alone_is_no_majority() {
        let refuse = |_| async { Err(Error::NoQuorum { detail: "refused".into() }) };
        let error = copy_to_majority(two(&Voters::default()), refuse).await.unwrap_err();
        assert!(error.to_string().contains("1 voters hold the blob, 2 must"), "{error}");
    }
}
