//! Converts between protobuf and core types for elections, and checks received values.

use crate::net::raft_transport::{Heartbeat, HeartbeatReply};
use crate::proto;
use hustings_core::election::boundary::{PollRefusal, PreVoteRequest, PreVoteResponse};
use hustings_core::election::formulas::Formula;
use hustings_core::election::handover::PastHandovers;
use hustings_core::election::lease::Told;
use hustings_core::election::pace::OwnDelays;
use hustings_core::election::ranking::{MAX_RANKED, RankEntry};
use hustings_core::election::stalls::StallReport;
use hustings_core::ids::{ClusterId, NodeId, Term};
use hustings_core::load::Load;
use hustings_core::round_trips::LONGEST_EXCHANGE;
use std::time::Duration;

/// Longest wait that a voter may ask for.
const MAX_RETRY: Duration = Duration::from_secs(10);

pub fn envelope(cluster: Option<ClusterId>, from: NodeId, to: NodeId) -> proto::Envelope {
    let cluster_id = cluster.map(|c| c.to_bytes().to_vec().into()).unwrap_or_default();
    proto::Envelope { cluster_id, from_node: from.0, to_node: to.0, ..Default::default() }
}

pub(crate) fn poll_request(
    envelope: proto::Envelope,
    question: &PreVoteRequest,
) -> proto::PollRequest {
    proto::PollRequest {
        envelope: Some(envelope),
        suspect_node: question.suspect.0,
        term: question.term,
        last_log_term: question.last_log.0,
        last_log_index: question.last_log.1,
        score: question.score,
        rank: question.rank,
        insistent: question.insistent,
    }
}

/// Reads a poll. The candidate is the sender in the envelope.
pub fn poll_question(request: &proto::PollRequest) -> PreVoteRequest {
    PreVoteRequest {
        candidate: NodeId(request.envelope.as_ref().map_or(0, |e| e.from_node)),
        suspect: NodeId(request.suspect_node),
        term: request.term,
        last_log: (request.last_log_term, request.last_log_index),
        score: finite(request.score),
        rank: request.rank,
        insistent: request.insistent,
    }
}

pub fn poll_response(term: Term, answer: PreVoteResponse) -> proto::PollResponse {
    use proto::PollRefusal as Wire;
    let (agrees, refusal, retry_after) = match answer {
        PreVoteResponse::Agree => (true, Wire::Unspecified, Duration::ZERO),
        PreVoteResponse::Refuse { reason, retry_after } => {
            let refusal = match reason {
                PollRefusal::LeaderAlive => Wire::LeaderAlive,
                PollRefusal::StaleLog => Wire::StaleLog,
                PollRefusal::BetterCandidate => Wire::BetterCandidate,
                PollRefusal::ILead => Wire::ILead,
                PollRefusal::JustVoted => Wire::JustVoted,
            };
            (false, refusal, retry_after)
        }
    };
    let retry_after_us = retry_after.min(MAX_RETRY).as_micros() as u32;
    proto::PollResponse { agrees, refusal: refusal as i32, retry_after_us, term }
}

/// Reads the term and the answer of a poll. An unknown refusal counts as "the leader is alive".
pub(crate) fn poll_answer(response: &proto::PollResponse) -> (Term, PreVoteResponse) {
    use proto::PollRefusal as Wire;
    if response.agrees {
        return (response.term, PreVoteResponse::Agree);
    }
    let reason = match response.refusal() {
        Wire::StaleLog => PollRefusal::StaleLog,
        Wire::BetterCandidate => PollRefusal::BetterCandidate,
        Wire::ILead => PollRefusal::ILead,
        Wire::JustVoted => PollRefusal::JustVoted,
        Wire::LeaderAlive | Wire::Unspecified => PollRefusal::LeaderAlive,
    };
    let retry_after = Duration::from_micros(u64::from(response.retry_after_us)).min(MAX_RETRY);
    (response.term, PreVoteResponse::Refuse { reason, retry_after })
}

pub fn heartbeat_request(
    envelope: proto::Envelope,
    heartbeat: &Heartbeat,
) -> proto::HeartbeatRequest {
    let rank = |row: &RankEntry| proto::Rank {
        node: row.node.0,
        score: row.score,
        caught_up: row.caught_up,
    };
    proto::HeartbeatRequest {
        envelope: Some(envelope),
        term: heartbeat.term,
        table: heartbeat.table.iter().take(MAX_RANKED).map(rank).collect(),
        leased: heartbeat.told.leased,
        reachable: heartbeat.told.reachable,
        synthetic: heartbeat.synthetic.iter().map(|node| node.0).collect(),
        wants_trials: heartbeat.wants_trials,
    }
}

pub fn heartbeat(request: &proto::HeartbeatRequest) -> Heartbeat {
    let row = |rank: &proto::Rank| RankEntry {
        node: NodeId(rank.node),
        // The elector checks scores and counts invalid ones.
        score: rank.score,
        caught_up: rank.caught_up,
    };
    Heartbeat {
        term: request.term,
        table: request.table.iter().take(MAX_RANKED).map(row).collect(),
        told: Told { term: request.term, leased: request.leased, reachable: request.reachable },
        synthetic: request.synthetic.iter().take(MAX_RANKED).copied().map(NodeId).collect(),
        wants_trials: request.wants_trials,
    }
}

pub fn heartbeat_response(reply: &HeartbeatReply) -> proto::HeartbeatResponse {
    proto::HeartbeatResponse {
        term: reply.term,
        score: reply.score,
        load: Some(reply.load.to_proto()),
        last_log_term: reply.last_log.0,
        last_log_index: reply.last_log.1,
        recent_handovers: reply.handovers.recent,
        resigned_in: reply.handovers.resigned_in,
        formula: reply.formula.as_str().to_owned(),
        is_unmeasured: reply.is_unmeasured,
        calls_fail_ms: reply.stalls.calls_fail_for.as_millis().try_into().unwrap_or(u32::MAX),
        is_writing: reply.stalls.is_writing,
        answer_calls: reply.stalls.answer_calls.iter().map(|node| node.0).collect(),
        answer_large_calls: reply.stalls.answer_large_calls.iter().map(|node| node.0).collect(),
    }
}

pub(crate) fn heartbeat_reply(response: &proto::HeartbeatResponse) -> HeartbeatReply {
    let nodes = |ids: &[u64]| ids.iter().take(MAX_RANKED).copied().map(NodeId).collect();
    HeartbeatReply {
        term: response.term,
        // The elector checks scores and counts invalid ones.
        score: response.score,
        load: Load::from_proto(response.load.unwrap_or_default()),
        last_log: (response.last_log_term, response.last_log_index),
        handovers: PastHandovers {
            recent: response.recent_handovers,
            resigned_in: response.resigned_in,
        },
        formula: Formula::from_text(&response.formula),
        is_unmeasured: response.is_unmeasured,
        stalls: StallReport {
            calls_fail_for: Duration::from_millis(response.calls_fail_ms.into()),
            is_writing: response.is_writing,
            answer_calls: nodes(&response.answer_calls),
            answer_large_calls: nodes(&response.answer_large_calls),
        },
    }
}

pub fn probe_response(delays: OwnDelays) -> proto::ProbeResponse {
    let [disk_us, processor_us] = [delays.disk, delays.processor].map(|it| it.as_micros() as u64);
    proto::ProbeResponse { disk_us, processor_us, ..Default::default() }
}

pub(crate) fn probe_answer(response: proto::ProbeResponse) -> OwnDelays {
    let time = |us| Duration::from_micros(us).min(LONGEST_EXCHANGE);
    OwnDelays { disk: time(response.disk_us), processor: time(response.processor_us) }
}

fn finite(x: f64) -> f64 {
    if x.is_finite() { x } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_and_answers_survive_the_wire() {
        let question = PreVoteRequest {
            candidate: NodeId(7),
            suspect: NodeId(9),
            term: 3,
            last_log: (3, 44),
            score: 0.75,
            rank: 2,
            insistent: true,
        };
        let envelope = envelope(Some(ClusterId(5)), NodeId(7), NodeId(8));
        assert_eq!(poll_question(&poll_request(envelope, &question)), question);
        let retry_after = Duration::from_micros(1_234);
        for answer in [
            PreVoteResponse::Agree,
            PreVoteResponse::Refuse { reason: PollRefusal::LeaderAlive, retry_after },
            PreVoteResponse::Refuse { reason: PollRefusal::StaleLog, retry_after },
            PreVoteResponse::Refuse { reason: PollRefusal::BetterCandidate, retry_after },
            PreVoteResponse::Refuse { reason: PollRefusal::ILead, retry_after },
            PreVoteResponse::Refuse { reason: PollRefusal::JustVoted, retry_after },
        ] {
            assert_eq!(poll_answer(&poll_response(4, answer)), (4, answer));
        }
    }

    #[test]
    fn heartbeats_survive_the_wire() {
        let row = |score| RankEntry { node: NodeId(1), score, caught_up: true };
        let told = Told { term: 2, leased: true, reachable: 4 };
        let sent = Heartbeat {
            term: 2,
            table: vec![row(0.5), row(-3.0)],
            told,
            synthetic: vec![NodeId(3)],
            wants_trials: true,
        };
        let got = heartbeat(&heartbeat_request(proto::Envelope::default(), &sent));
        assert_eq!(got, sent);
        let load = Load { cpu_available: 0.3, uptime_s: 9.0, ..Load::default() };
        let handovers = PastHandovers { recent: 2, resigned_in: 1 };
        let stalls = StallReport {
            calls_fail_for: Duration::from_millis(750),
            is_writing: true,
            answer_calls: [NodeId(2), NodeId(3)].into(),
            answer_large_calls: [NodeId(3)].into(),
        };
        let (formula, is_unmeasured) = (Formula::from_text("cpu 1"), true);
        let (term, score, last_log) = (2, 0.4, (2, 8));
        let reply = HeartbeatReply {
            term,
            score,
            load,
            last_log,
            handovers,
            formula,
            is_unmeasured,
            stalls,
        };
        assert_eq!(heartbeat_reply(&heartbeat_response(&reply)), reply);
    }
}
