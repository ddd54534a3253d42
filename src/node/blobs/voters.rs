//! The other voters as places for blobs. A silent one must neither hold up tasks nor use up this node's connections.

use crate::net::leader_changes::LeaderChanges;
use crate::net::value_transport::{Peer, Transfer, TransferError};
use crate::platform::{lock, spawn};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hustings_core::MonotonicTime;
use hustings_core::ids::{BlobId, NodeId};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum number of copies on their way to one voter. Each has a connection of its own.
const COPIES_AT_ONCE: usize = 16;
/// For so long a replaced leader is asked for values last, since it may be frozen.
pub(super) const FORMER_LEADER_AVOIDED: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct Voter {
    pub peer: Peer,
    copies: Arc<Semaphore>,
    /// True if the last call got no answer.
    is_silent: AtomicBool,
}

impl Voter {
    /// Notes the result of a call.
    pub(crate) fn note<T>(&self, answer: &Transfer<T>) {
        let is_silent = matches!(answer, Err(TransferError::Unavailable(_)));
        self.is_silent.store(is_silent, Ordering::Relaxed);
    }
}

/// The voters and the leader, as this node knew them last.
#[derive(Debug, Default)]
pub(super) struct Voters {
    known: Mutex<Known>,
    leader_changes: LeaderChanges,
}

#[derive(Debug, Default)]
struct Known {
    others: Vec<Arc<Voter>>,
    told: Vec<(NodeId, String)>,
    leader: Option<Peer>,
    /// The leader before that, and until when it is avoided.
    former_leader: Option<(NodeId, MonotonicTime)>,
    /// The position of this node among the workers.
    rank: usize,
}

impl Voters {
    pub(crate) fn set_told(&self, voters: Vec<(NodeId, String)>, rank: usize) {
        let mut known = lock(&self.known);
        (known.told, known.rank) = (voters, rank);
    }

    /// The order in which to ask for a value. Workers take the followers in turn, so that each sends an equal share.
    /// The leader comes after them, since all uploads use its link.
    pub(crate) fn for_reading(
        &self,
        mut voters: Vec<Arc<Voter>>,
        id: BlobId,
        now: MonotonicTime,
    ) -> Vec<Arc<Voter>> {
        let known = lock(&self.known);
        let cost = |voter: &Arc<Voter>| {
            let leads = known.leader.as_ref().is_some_and(|leader| leader.id == voter.peer.id);
            let is_avoided =
                known.former_leader.is_some_and(|(id, until)| id == voter.peer.id && now < until);
            (is_avoided || voter.is_silent.load(Ordering::Relaxed), leads)
        };
        voters.sort_by_cached_key(cost);
        let followers = voters.iter().take_while(|voter| cost(voter) == (false, false)).count();
        voters[..followers].rotate_left((known.rank + usize::from(id.0[31])) % followers.max(1));
        voters
    }

    pub(crate) fn set_leader(&self, id: NodeId, address: &str, now: MonotonicTime) {
        let mut known = lock(&self.known);
        let former = known.leader.replace(Peer { id, address: address.to_owned() });
        if let Some(former) = former.filter(|former| former.id != id) {
            known.former_leader = Some((former.id, now.after(FORMER_LEADER_AVOIDED)));
            drop(known);
            self.leader_changes.notify();
        }
    }

    /// Runs a transfer with `leader`, which fails as soon as another node leads.
    pub(crate) async fn while_leading<T>(
        &self,
        leader: NodeId,
        transfer: impl Future<Output = Transfer<T>>,
    ) -> Transfer<T> {
        let is_replaced = || self.leader().is_some_and(|known| known.id != leader);
        self.leader_changes.limit(is_replaced, transfer).await
    }

    pub(crate) fn leader(&self) -> Option<Peer> {
        lock(&self.known).leader.clone()
    }

    /// The voters other than `me`, silent ones last: those of `group`, or else those that the leader named.
    pub(crate) fn others(
        &self,
        me: NodeId,
        group: Option<Vec<(NodeId, String)>>,
    ) -> Vec<Arc<Voter>> {
        let mut known = lock(&self.known);
        let present = group.unwrap_or_else(|| known.told.clone());
        let voter = |(id, address)| {
            let peer = Peer { id, address };
            known.others.iter().find(|voter| voter.peer == peer).cloned().unwrap_or_else(|| {
                let copies = Arc::new(Semaphore::new(COPIES_AT_ONCE));
                Arc::new(Voter { peer, copies, is_silent: false.into() })
            })
        };
        known.others = present.into_iter().filter(|(id, _)| *id != me).map(voter).collect();
        known.others.sort_by_cached_key(|voter| voter.is_silent.load(Ordering::Relaxed));
        known.others.clone()
    }
}

/// Runs `copy` for each of the `others` until they and this node are a majority, and returns those that have a copy.
/// Copies that have begun by then go on. A voter that got none fetches the value when it finds it in the log.
pub(super) async fn copy_to_majority<F>(
    others: Vec<Arc<Voter>>,
    copy: impl Fn(Arc<Voter>) -> F,
) -> Transfer<BTreeSet<NodeId>>
where
    F: Future<Output = Transfer<()>> + Send + 'static,
{
    let need = others.len().div_ceil(2);
    let in_turn = |voter: Arc<Voter>| {
        let (id, turn, copy) = (voter.peer.id, voter.copies.clone().acquire_owned(), copy(voter));
        async move {
            let turn = turn.await;
            let copying = spawn(async move {
                let _turn = turn;
                copy.await.map(|()| id)
            });
            copying.await.unwrap_or_else(|error| Err(TransferError::Unavailable(error.to_string())))
        }
    };
    let mut copies: FuturesUnordered<_> = others.into_iter().map(in_turn).collect();
    let (mut holders, mut problem) = (BTreeSet::new(), String::new());
    while holders.len() < need {
        match copies.next().await {
            Some(Ok(voter)) => drop(holders.insert(voter)),
            Some(Err(TransferError::Unavailable(text))) => problem = text,
            Some(Err(_)) => problem = "a voter has no room, or is behind the log".to_owned(),
            None => {
                let (have, need) = (holders.len() + 1, need + 1);
                let text = format!("{have} voters hold the blob, {need} must; {problem}");
                return Err(TransferError::Unavailable(text));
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
        let group = (1..=3).map(|id| (NodeId(id), format!("host:{id}"))).collect();
        voters.others(NodeId(3), Some(group))
    }

    fn silence() -> Transfer<()> {
        Err(TransferError::Unavailable("refused".into()))
    }

    #[test]
    fn a_silent_voter_is_asked_last_until_it_answers() {
        let voters = Voters::default();
        let first = two(&voters).remove(0);
        first.note(&silence());
        assert_eq!(two(&voters)[0].peer.id, NodeId(2));
        first.note(&Ok(()));
        assert_eq!(two(&voters)[0].peer.id, NodeId(1));
    }

    #[test]
    fn workers_read_a_value_from_the_followers_in_turn() {
        let order = |rank, value| {
            let voters = Voters::default();
            voters.set_told((1..=3).map(|id| (NodeId(id), String::new())).collect(), rank);
            voters.set_leader(NodeId(1), "", MonotonicTime(0));
            let all = voters.for_reading(
                voters.others(NodeId(9), None),
                BlobId([value; 32]),
                MonotonicTime(0),
            );
            Vec::from_iter(all.iter().map(|voter| voter.peer.id.0))
        };
        assert_eq!([order(0, 0), order(1, 0), order(2, 0)], [[2, 3, 1], [3, 2, 1], [2, 3, 1]]);
        assert_eq!(order(0, 1), [3, 2, 1]);
    }

    #[tokio::test]
    async fn a_silent_voter_holds_up_no_majority_and_gets_few_copies() {
        let (voters, begun) = (Voters::default(), Arc::new(AtomicUsize::new(0)));
        let copy = |voter: Arc<Voter>| {
            let begun = begun.clone();
            async move {
                if voter.peer.id == NodeId(1) {
                    begun.fetch_add(1, Ordering::Relaxed);
                    std::future::pending::<()>().await;
                }
                Ok(())
            }
        };
        for _ in 0..10 * COPIES_AT_ONCE {
            assert_eq!(copy_to_majority(two(&voters), copy).await.unwrap(), [NodeId(2)].into());
        }
        assert_eq!(begun.load(Ordering::Relaxed), COPIES_AT_ONCE);
    }

    #[tokio::test]
    async fn this_node_alone_is_no_majority() {
        let error = copy_to_majority(two(&Voters::default()), |_| async { silence() }).await;
        let expected = "1 voters hold the blob, 2 must; refused".to_owned();
        assert_eq!(error, Err(TransferError::Unavailable(expected)));
    }
}
