//! Lists all decoders of external bytes, for fuzzers and for the test that damages valid input. A decoder must return
//! on any input.

use crate::driver::{intake, upstream};
use crate::net::{blob_wire, wire, wire_raft};
use crate::proto as pb;
use crate::runner::frame;
use crate::storage::raft_messages::{self, FromProto, append_answer};
use crate::storage::raft_types::{SnapshotMeta, TypeConfig};
use crate::tls::{authority, tokens};
use hustings_core::config::Limits;
use hustings_core::ids::SessionId;
use hustings_core::messages::Ended;
use hustings_core::state::ClusterState;
use hustings_core::state::command::Batch;
use openraft::EntryPayload;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};
use prost::Message;

#[derive(Clone, Copy)]
pub struct Decoder {
    pub name: &'static str,
    /// Decodes the bytes; true if they are valid.
    pub read: fn(&[u8]) -> bool,
}

const fn decoder(name: &'static str, read: fn(&[u8]) -> bool) -> Decoder {
    Decoder { name, read }
}

pub const DECODERS: [Decoder; 23] = [
    decoder("submit", submit),
    decoder("submit answer", message::<pb::SubmitResponse>),
    decoder("outcomes", message::<pb::OutcomesRequest>),
    decoder("outcomes answer", message::<pb::OutcomesResponse>),
    decoder("status answer", message::<pb::StatusResponse>),
    decoder("explanation", message::<pb::ExplainResponse>),
    decoder("faults", message::<pb::InjectFaultsRequest>),
    decoder("assign", assign),
    decoder("assign answer", assign_answer),
    decoder("join", join),
    decoder("poll", poll),
    decoder("heartbeat", heartbeat),
    decoder("blob", blob),
    decoder("raft append", raft::<pb::AppendEntries, AppendEntriesRequest<TypeConfig>>),
    decoder("raft append answer", raft_append_answer),
    decoder("raft vote", raft_vote),
    decoder("raft snapshot head", raft_snapshot_head),
    decoder("log entry", entry),
    decoder("snapshot", snapshot),
    decoder("enrolment", enrolment),
    decoder("join token", join_token),
    decoder("stored token", tokens::is_stored),
    decoder("runner frame", |bytes| frame::decode(bytes).is_ok()),
];

fn message<T: Message + Default>(bytes: &[u8]) -> bool {
    T::decode(bytes).is_ok()
}

/// Decodes a message and converts it to openraft's type.
fn raft<M: Message + Default, T: FromProto<Message = M>>(bytes: &[u8]) -> bool {
    M::decode(bytes).is_ok_and(|message| T::from_proto(message).is_ok())
}

fn raft_append_answer(bytes: &[u8]) -> bool {
    pb::AppendResult::decode(bytes).is_ok_and(|answer| append_answer(&answer).is_ok())
}

fn raft_vote(bytes: &[u8]) -> bool {
    // Three message types share this decoder because they look alike.
    let vote = raft::<pb::VoteRequest, VoteRequest<TypeConfig>>(bytes);
    let answer = raft::<pb::VoteResponse, VoteResponse<TypeConfig>>(bytes);
    let transfer = raft::<pb::LeaderTransfer, TransferLeaderRequest<TypeConfig>>(bytes);
    vote || answer || transfer
}

fn raft_snapshot_head(bytes: &[u8]) -> bool {
    let Ok(head) = pb::SnapshotHead::decode(bytes) else { return false };
    head.meta.is_some_and(|meta| SnapshotMeta::from_proto(meta).is_ok())
}

fn submit(bytes: &[u8]) -> bool {
    let Ok(request) = pb::SubmitRequest::decode(bytes) else { return false };
    let limits = Limits::default();
    let functions = request.functions.into_iter();
    let functions = functions.filter(|f| intake::function_in(f.clone(), &limits, true).is_ok());
    let tasks = request.tasks.into_iter();
    let taken = |spec| intake::spec_in(spec, SessionId::default(), &limits, true).is_ok();
    functions.count() + tasks.filter(|spec| taken(spec.clone())).count() > 0
}

fn assign(bytes: &[u8]) -> bool {
    let Ok(request) = pb::AssignTaskRequest::decode(bytes) else { return false };
    let read = upstream::instructions(request, &Limits::default());
    !(read.functions.is_empty() && read.messages.is_empty())
}

fn assign_answer(bytes: &[u8]) -> bool {
    let Ok(answer) = pb::AssignTaskResponse::decode(bytes) else { return false };
    let status = answer.status.is_some_and(|status| wire::status_in(status).is_ok());
    let reports = answer.reports.into_iter().filter_map(|report| Ended::from_proto(report).ok());
    let released = wire::task_ids(&answer.released).is_ok_and(|ids| !ids.is_empty());
    reports.count() > 0 || status || released
}

fn join(bytes: &[u8]) -> bool {
    let Ok(request) = pb::JoinRequest::decode(bytes) else { return false };
    request.me.is_some_and(|member| wire::member_in(member).is_ok())
}

/// The only message that is read from a caller without a certificate.
fn enrolment(bytes: &[u8]) -> bool {
    let Ok(request) = pb::EnrolRequest::decode(bytes) else { return false };
    authority::check_public_key(&request.public_key).is_ok()
}

fn join_token(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(|text| tokens::Token::parse(text).is_ok())
}

fn poll(bytes: &[u8]) -> bool {
    let answer = pb::PollResponse::decode(bytes).map(|answer| wire_raft::poll_answer(&answer));
    let question = pb::PollRequest::decode(bytes).map(|poll| wire_raft::poll_question(&poll));
    answer.is_ok() || question.is_ok_and(|question| question.score.is_finite())
}

fn heartbeat(bytes: &[u8]) -> bool {
    let reply = pb::HeartbeatResponse::decode(bytes).map(|r| wire_raft::heartbeat_reply(&r));
    let beat = pb::HeartbeatRequest::decode(bytes).map(|beat| wire_raft::heartbeat(&beat));
    reply.is_ok() || beat.is_ok()
}

fn blob(bytes: &[u8]) -> bool {
    let piece = pb::PutRequest::decode(bytes).is_ok();
    piece | pb::Blob::decode(bytes).is_ok_and(|blob| blob_wire::blob_in(&blob).is_ok())
}

/// Also applies the entry: no entry may crash a voter, because it would crash all of them.
fn entry(bytes: &[u8]) -> bool {
    let mut state = ClusterState::default();
    if let Ok(batch) = Batch::decode(bytes.to_vec().into()) {
        state.apply(1, &batch);
        state.apply(2, &batch);
    }
    let entry = pb::LogEntry::decode(bytes).ok().and_then(|entry| raft_messages::entry(entry).ok());
    match entry.map(|entry| entry.payload) {
        Some(EntryPayload::Normal(encoded)) => {
            let Ok(batch) = encoded.decode() else { return false };
            state.apply(3, &batch);
            true
        }
        Some(EntryPayload::Blank | EntryPayload::Membership(_)) => true,
        None => false,
    }
}

fn snapshot(mut bytes: &[u8]) -> bool {
    let Ok(mut state) = ClusterState::decode(&mut bytes) else { return false };
    let next = state.applied().saturating_add(1);
    if next > state.applied() {
        state.apply(next, &Batch::default());
    }
    true
}

#[cfg(test)]
#[path = "decoder_tests.rs"]
mod tests;
