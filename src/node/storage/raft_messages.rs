//! Converts openraft's types to the messages of `proto/hustings/v1/raft.proto` and back. Only these messages are sent
//! and stored, so an upgrade of openraft affects only this file.

use super::raft_types::{
    EncodedBatch, Entry, LogId, SnapshotMeta, StoredMembership, TypeConfig, UNKNOWN_KIND, Vote,
    Voter,
};
use bytes::Bytes;
use hustings_core::error::Error;
use hustings_core::proto as pb;
use hustings_core::state::levels::LATEST_LEVEL;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, Membership};
use std::collections::{BTreeMap, BTreeSet};

/// A message lacks a required field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed raft message: {0}")]
pub(crate) struct Malformed(String);

impl From<Malformed> for Error {
    fn from(malformed: Malformed) -> Self {
        Error::Consensus { problem: malformed.to_string() }
    }
}

/// A type of openraft that has a message.
pub(crate) trait ToProto {
    type Message;

    fn to_proto(&self) -> Self::Message;
}

macro_rules! to_proto {
    ($own:ty = $message:ty, |$it:ident| $write:expr) => {
        impl ToProto for $own {
            type Message = $message;

            fn to_proto(&self) -> $message {
                let $it = self;
                $write
            }
        }
    };
}

/// A type of openraft whose message may be malformed.
pub(crate) trait FromProto: ToProto + Sized {
    fn from_proto(message: Self::Message) -> Result<Self, Malformed>;
}

fn needed<T>(field: Option<T>, name: &str) -> Result<T, Malformed> {
    field.ok_or_else(|| Malformed(format!("{name} is missing")))
}

to_proto!(LogId = pb::LogId, |it| pb::LogId {
    term: it.committed_leader_id().term,
    index: it.index()
});

pub(crate) fn log_id_in(id: pb::LogId) -> LogId {
    LogId::new_term_index(id.term, id.index)
}

to_proto!(Vote = pb::Vote, |it| {
    let leader = it.leader_id();
    pb::Vote { term: leader.term, node: leader.voted_for, granted: it.is_committed() }
});

pub(crate) fn vote_in(vote: pb::Vote) -> Vote {
    match vote.granted {
        true => Vote::new_committed(vote.term, vote.node),
        false => Vote::new(vote.term, vote.node),
    }
}

to_proto!(Membership<u64, Voter> = pb::Membership, |it| {
    let sets = it.get_joint_config().iter();
    let voter = |(node, voter): (&u64, &Voter)| pb::Voter {
        node: *node,
        address: voter.address.clone(),
        name: voter.name.clone(),
    };
    pb::Membership {
        voters: sets.map(|set| pb::VoterSet { nodes: set.iter().copied().collect() }).collect(),
        nodes: it.nodes().map(voter).collect(),
    }
});

impl FromProto for Membership<u64, Voter> {
    fn from_proto(membership: pb::Membership) -> Result<Self, Malformed> {
        // Before the first entry there is no membership; openraft rejects an empty one.
        if membership.voters.is_empty() && membership.nodes.is_empty() {
            return Ok(Membership::default());
        }
        let sets: Vec<BTreeSet<u64>> =
            membership.voters.into_iter().map(|set| set.nodes.into_iter().collect()).collect();
        let voter = |pb::Voter { node, address, name }| (node, Voter { address, name });
        let nodes: BTreeMap<u64, Voter> = membership.nodes.into_iter().map(voter).collect();
        Membership::new(sets, nodes).map_err(|error| Malformed(error.to_string()))
    }
}

to_proto!(Entry = pb::LogEntry, |it| {
    use pb::log_entry::Payload as P;
    let (level, payload) = match &it.payload {
        EntryPayload::Blank => (0, P::Blank(true)),
        EntryPayload::Normal(batch) => (batch.level, P::Batch(batch.bytes.clone())),
        EntryPayload::Membership(membership) => (0, P::Membership(membership.to_proto())),
    };
    let pb::LogId { term, index } = it.log_id.to_proto();
    pb::LogEntry { term, index, level, payload: Some(payload) }
});

/// Converts a message to a log entry. An entry of unknown kind becomes a batch with a feature level that no store
/// accepts. If the entry were dropped, the leader would only send it again.
pub(crate) fn entry(message: pb::LogEntry) -> Result<Entry, Malformed> {
    use pb::log_entry::Payload as P;
    let beyond = |level| EntryPayload::Normal(EncodedBatch { level, bytes: Bytes::new() });
    let payload = match message.payload {
        None => beyond(UNKNOWN_KIND),
        Some(P::Batch(bytes)) => EntryPayload::Normal(EncodedBatch { level: message.level, bytes }),
        Some(_) if message.level > LATEST_LEVEL => beyond(message.level),
        Some(P::Blank(_)) => EntryPayload::Blank,
        Some(P::Membership(membership)) => {
            EntryPayload::Membership(Membership::from_proto(membership)?)
        }
    };
    Ok(Entry { log_id: LogId::new_term_index(message.term, message.index), payload })
}

to_proto!(SnapshotMeta = pb::SnapshotMeta, |it| pb::SnapshotMeta {
    last: it.last_log_id.map(|id| id.to_proto()),
    membership: Some(it.last_membership.membership().to_proto()),
    membership_set: it.last_membership.log_id().map(|id| id.to_proto()),
});

impl FromProto for SnapshotMeta {
    fn from_proto(meta: pb::SnapshotMeta) -> Result<Self, Malformed> {
        let membership = Membership::from_proto(meta.membership.unwrap_or_default())?;
        let set = meta.membership_set.map(log_id_in);
        Ok(SnapshotMeta {
            last_log_id: meta.last.map(log_id_in),
            last_membership: StoredMembership::new(set, membership),
        })
    }
}

to_proto!(VoteRequest<TypeConfig> = pb::VoteRequest, |it| pb::VoteRequest {
    vote: Some(it.vote.to_proto()),
    last_log: it.last_log_id.map(|id| id.to_proto()),
    leadership_transfer: it.leadership_transfer_from.is_some(),
});

impl FromProto for VoteRequest<TypeConfig> {
    fn from_proto(request: pb::VoteRequest) -> Result<Self, Malformed> {
        Ok(VoteRequest {
            vote: vote_in(needed(request.vote, "vote")?),
            last_log_id: request.last_log.map(log_id_in),
            // The message names no leader, so its receiver fills in the one that it follows.
            leadership_transfer_from: None,
        })
    }
}

to_proto!(VoteResponse<TypeConfig> = pb::VoteResponse, |it| pb::VoteResponse {
    vote: Some(it.vote.to_proto()),
    granted: it.vote_granted,
    last_log: it.last_log_id.map(|id| id.to_proto()),
});

impl FromProto for VoteResponse<TypeConfig> {
    fn from_proto(response: pb::VoteResponse) -> Result<Self, Malformed> {
        Ok(VoteResponse {
            vote: vote_in(needed(response.vote, "vote")?),
            vote_granted: response.granted,
            last_log_id: response.last_log.map(log_id_in),
        })
    }
}

to_proto!(AppendEntriesRequest<TypeConfig> = pb::AppendEntries, |it| pb::AppendEntries {
    vote: Some(it.vote.to_proto()),
    previous: it.prev_log_id.map(|id| id.to_proto()),
    committed: it.leader_commit.map(|id| id.to_proto()),
    entries: it.entries.iter().map(ToProto::to_proto).collect(),
    outline: None,
});

impl FromProto for AppendEntriesRequest<TypeConfig> {
    fn from_proto(request: pb::AppendEntries) -> Result<Self, Malformed> {
        let entries = request.entries.into_iter().map(entry);
        Ok(AppendEntriesRequest {
            vote: vote_in(needed(request.vote, "vote")?),
            prev_log_id: request.previous.map(log_id_in),
            leader_commit: request.committed.map(log_id_in),
            entries: entries.collect::<Result<_, _>>()?,
        })
    }
}

/// Converts openraft's answer to one append. `has_news` is true if this voter has a new score.
pub(crate) fn append_result(result: AppendResult<TypeConfig>, has_news: bool) -> pb::AppendResult {
    let told = pb::AppendResult { has_news, ..pb::AppendResult::default() };
    match result {
        Ok(matching) => pb::AppendResult { matching: matching.map(|id| id.to_proto()), ..told },
        Err(AppendError::Conflict { log_id: id, .. }) => {
            pb::AppendResult { conflict: Some(id.to_proto()), ..told }
        }
        Err(AppendError::HigherVote(vote)) => {
            pb::AppendResult { higher_vote: Some(vote.to_proto()), ..told }
        }
    }
}

/// Converts an append's result back to openraft's type.
pub(crate) fn append_answer(result: &pb::AppendResult) -> AppendResult<TypeConfig> {
    match (result.higher_vote, result.conflict) {
        (Some(vote), _) => Err(AppendError::HigherVote(vote_in(vote))),
        (None, Some(id)) => Err(AppendError::Conflict { log_id: log_id_in(id), hint: None }),
        (None, None) => Ok(result.matching.map(log_id_in)),
    }
}

to_proto!(TransferLeaderRequest<TypeConfig> = pb::LeaderTransfer, |it| pb::LeaderTransfer {
    from: Some(it.from_leader().to_proto()),
    to_node: *it.to_node_id(),
    last_log: it.last_log_id().map(ToProto::to_proto),
});

impl FromProto for TransferLeaderRequest<TypeConfig> {
    fn from_proto(request: pb::LeaderTransfer) -> Result<Self, Malformed> {
        let from = vote_in(needed(request.from, "from")?);
        Ok(TransferLeaderRequest::new(from, request.to_node, request.last_log.map(log_id_in)))
    }
}

/// Converts the answer of a transfer's target.
pub(crate) fn transfer_result(
    result: TransferLeaderResponse<TypeConfig>,
) -> pb::LeaderTransferResult {
    let agreed = pb::LeaderTransferResult::default();
    match result {
        Ok(()) => agreed,
        Err(TransferLeaderError::VoteChanged { actual, .. }) => {
            pb::LeaderTransferResult { other_vote: Some(actual.to_proto()), ..agreed }
        }
        Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
            let last_log = actual.map(|id| id.to_proto());
            pb::LeaderTransferResult { behind: true, last_log, ..agreed }
        }
    }
}

/// Converts a transfer's result back to openraft's answer to `request`.
pub(crate) fn transfer_answer(
    request: &TransferLeaderRequest<TypeConfig>,
    result: pb::LeaderTransferResult,
) -> TransferLeaderResponse<TypeConfig> {
    if let Some(vote) = result.other_vote {
        let (expected, actual) = (*request.from_leader(), vote_in(vote));
        return Err(TransferLeaderError::VoteChanged { expected, actual });
    }
    if result.behind {
        let expected = request.last_log_id().copied();
        let actual = result.last_log.map(log_id_in);
        return Err(TransferLeaderError::LogNotFlushed { expected, actual });
    }
    Ok(())
}
