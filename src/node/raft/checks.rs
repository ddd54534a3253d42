//! Checks appends before openraft sees them, and notices when this voter's log does not fit its cluster's.
//!
//! A leader of release `c6d17e6` or earlier can send an append that skips purged entries, and one whose commit is of a
//! later term than its vote. A follower would get a hole in its log, or apply an entry that was overwritten.

use super::Consensus;
use crate::storage::raft_types::{LogId, TypeConfig, Vote, position};
use hustings_core::ids::{LogIndex, NodeId, Term};
use hustings_core::proto as pb;
use hustings_core::state::outline::{LogOutline, contradicts};
use openraft::LogIdOptionExt;
use openraft::raft::AppendEntriesRequest;

/// Why a voter must take no further part in its cluster under its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inconsistency {
    /// It lacks the entry at `index`, which it has confirmed to the leader.
    RolledBack { index: LogIndex },
    /// The log of `leader` contradicts the entry (term, index) that this voter knows to be committed.
    Contradicted { leader: NodeId, committed: (Term, LogIndex) },
    /// The term that begins with the entry `first` here had another leader in the log of `leader`.
    Forked { leader: NodeId, first: (Term, LogIndex) },
}

/// True if `request` leaves no gap, and has no commit of a later term than its own.
fn is_well_formed(request: &AppendEntriesRequest<TypeConfig>) -> bool {
    let mut entries = request.entries.iter().zip(request.prev_log_id.next_index()..);
    entries.all(|(entry, index)| entry.log_id.index() == index)
        && position(request.leader_commit.as_ref()).0 <= request.vote.leader_id().term
}

impl Consensus {
    /// True if openraft may see this append.
    pub(super) fn admits(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        outline: Option<pb::LogOutline>,
    ) -> bool {
        let entries = request.entries.iter().map(|entry| &entry.log_id);
        let ids = request.prev_log_id.iter().chain(entries);
        is_well_formed(request) && self.fits_log(&request.vote, ids, outline)
    }

    /// True if the entries `ids` and the `outline` of the leader with this `vote` fit this voter's log.
    pub(super) fn fits_log<'a>(
        &self,
        vote: &Vote,
        mut ids: impl Iterator<Item = &'a LogId>,
        outline: Option<pb::LogOutline>,
    ) -> bool {
        let log = &self.stores.log;
        let committed = position(log.committed().as_ref());
        // A leader of an earlier term may have entries that were replaced since. Raft refuses it.
        let term = vote.leader_id().term;
        let is_current =
            || term >= committed.0 && log.vote().is_none_or(|own| term >= own.leader_id().term);
        let (leader, outline) =
            (NodeId(vote.leader_id().voted_for), outline.map(LogOutline::from_proto));
        let lacks_committed = ids.any(|id| contradicts(position(Some(id)), committed))
            || outline.as_ref().is_some_and(|its| its.excludes(committed));
        let found = match lacks_committed {
            true => Some(Inconsistency::Contradicted { leader, committed }),
            false => outline
                .and_then(|its| self.outline().fork_from(&its))
                .map(|first| Inconsistency::Forked { leader, first }),
        };
        if let Some(found) = found.filter(|_| is_current()) {
            let _ = self.inconsistency.set(found);
        }
        // After a rollback, a term can have had another leader. openraft would answer with that vote, and the sender
        // would stop leading without giving way to an election.
        let is_rival = log.vote().is_some_and(|own| own.partial_cmp(vote).is_none());
        !is_rival && self.inconsistency.get().is_none()
    }

    pub(crate) fn outline(&self) -> LogOutline {
        self.progress.outline(&self.stores.log)
    }

    /// Waits until this voter finds that its log does not fit its cluster's. It takes no entries from then on.
    pub async fn inconsistency(&self) -> Inconsistency {
        *self.inconsistency.wait().await
    }
}
