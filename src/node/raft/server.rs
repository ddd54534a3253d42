//! Handles Raft messages from other voters. The gRPC service checks the envelopes first.

use super::heartbeats::RENEWAL;
use super::{Consensus, Inconsistency, stopped};
use crate::net::beats::MAX_WAITING;
use crate::net::raft_transport::{Heartbeat, HeartbeatReply, Lane};
use crate::platform::lock;
use crate::storage::leader_id::{LeaderId, NOBODY};
use crate::storage::raft_messages::{FromProto, ToProto, append_result, transfer_result, vote_in};
use crate::storage::raft_types::{LogId, Snapshot, SnapshotMeta, TypeConfig, Vote, position};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use hustings_core::MonotonicTime;
use hustings_core::election::RaftRole;
use hustings_core::election::boundary::{PreVoteRequest, PreVoteResponse};
use hustings_core::election::membership::is_stranger;
use hustings_core::election::stalls::StallReport;
use hustings_core::election::voter::{Position, refusal};
use hustings_core::error::{Error, Result};
use hustings_core::ids::{LogIndex, NodeId, Term};
use hustings_core::proto as pb;
use hustings_core::state::MAX_SNAPSHOT_BYTES;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use openraft::vote::RaftLeaderId;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

/// The content of a heartbeat that openraft has accepted, and until when a repetition needs no second look.
type Accepted = Mutex<Option<((Vote, Option<LogId>, Option<LogId>), MonotonicTime)>>;

fn stranger(node: NodeId) -> Error {
    Error::InvalidPeers { problem: format!("{node} is no voter of this group") }
}

impl Consensus {
    /// RequestVote. Only Raft's rules decide. A voter that suspects the leader, runs plain Raft, or leads without a
    /// quorum does not wait for the end of openraft's lease.
    pub async fn on_request_vote(&self, request: pb::VoteRequest) -> Result<pb::VoteResponse> {
        let is_transfer = request.leadership_transfer;
        let request = VoteRequest::<TypeConfig>::from_proto(request)?;
        let leader_id = *request.vote.leader_id();
        let its_log = position(request.last_log_id.as_ref());
        if self.is_stranger(NodeId(*leader_id.node_id()), its_log) {
            return Err(stranger(NodeId(*leader_id.node_id())));
        }
        self.observe_raft();
        let has_lost_quorum = self.raft_view().role == RaftRole::Leader && !self.holds_lease();
        let ignores_lease = has_lost_quorum || self.elector().ignores_lease(self.clock.now());
        let mut response = match is_transfer || ignores_lease {
            true => self.vote_despite_lease(request).await?,
            false => self.raft.vote(request).await.map_err(stopped)?,
        };
        let (candidate, term) = (NodeId(*leader_id.node_id()), leader_id.term);
        // openraft keeps its term when it refuses a candidate with an older log.
        if ignores_lease && response.vote.leader_id().term < term {
            response.vote = self.adopt_term(term).await?;
        }
        let record = if response.vote_granted {
            self.note_term(term);
            self.elector().on_vote_granted(self.clock.now(), term, candidate)
        } else {
            let last_log = position(response.last_log_id.as_ref());
            let own = Position { term: response.vote.leader_id().term, last_log };
            let its = Position { term, last_log: its_log };
            refusal(candidate, its, own, response.vote.is_committed())
        };
        (self.records)(record);
        Ok(response.to_proto())
    }

    /// Becomes a follower of `term` that has not voted, unless this node has reached that term. Returns its vote.
    pub(super) async fn adopt_term(&self, term: Term) -> Result<Vote> {
        // Every log of an earlier term ends before this.
        let last_log_id = Some(LogId::new(LeaderId::new(term, NOBODY).to_committed(), 0));
        let vote = Vote::new(term, NOBODY);
        Ok(self.vote_despite_lease(VoteRequest::new(vote, last_log_id)).await?.vote)
    }

    /// openraft ignores the lease only for a transfer from the leader that this voter follows at that moment.
    async fn vote_despite_lease(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>> {
        let mut own = self.server.value().vote;
        loop {
            let request = VoteRequest { leadership_transfer_from: Some(own), ..request };
            let response = self.raft.vote(request).await.map_err(stopped)?;
            if response.vote_granted || response.vote == own {
                return Ok(response);
            }
            own = response.vote;
        }
    }

    /// Handles a stream of appends and returns the answers in order.
    pub fn on_append(
        self: &Arc<Self>,
        lane: Lane,
        requests: BoxStream<'static, Result<pb::AppendEntries>>,
    ) -> BoxStream<'static, Result<pb::AppendResult>> {
        let this = self.clone();
        let sender = AtomicU64::new(0);
        let requests = requests.map(move |message| match message {
            Ok(mut message) => {
                let outline = message.outline.take();
                let request = AppendEntriesRequest::<TypeConfig>::from_proto(message).ok()?;
                if !this.admits(&request, outline) {
                    return None;
                }
                // An empty append on the replication lane only carries the commit index. It depends on the load, so it
                // does not count as a heartbeat.
                let is_heartbeat = lane == Lane::Heartbeat && request.entries.is_empty();
                sender.store(this.note_append(&request, is_heartbeat).0, Relaxed);
                Some(request)
            }
            Err(_) => {
                this.clone().doubt_later(NodeId(sender.load(Relaxed)));
                None
            }
        });
        let requests = requests
            .take_while(|request| futures::future::ready(request.is_some()))
            .filter_map(futures::future::ready);
        let answers = match lane {
            Lane::Heartbeat => self.answer_heartbeats(requests).boxed(),
            Lane::Replication => self.raft.stream_append(requests.boxed()).map_err(stopped).boxed(),
        };
        let this = self.clone();
        answers
            .map_ok(move |result| {
                let is_news = lane == Lane::Heartbeat && this.elector().has_news();
                append_result(result, is_news)
            })
            .boxed()
    }

    fn answer_heartbeats(
        self: &Arc<Self>,
        requests: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static,
    ) -> impl Stream<Item = Result<AppendResult<TypeConfig>>> + Send + 'static {
        let shared = Arc::new((self.clone(), Accepted::default()));
        let answers = requests.map(move |request| {
            let shared = shared.clone();
            async move { shared.0.answer_heartbeat(request, &shared.1).await }
        });
        // Later heartbeats are noticed while the first one waits, for example for a slow disk.
        answers.buffered(MAX_WAITING)
    }

    /// A repeated heartbeat gets the same answer without openraft, while this voter has the same vote and no further
    /// entry. A later vote is stored before any other node learns that it was given.
    async fn answer_heartbeat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
        accepted: &Accepted,
    ) -> Result<AppendResult<TypeConfig>> {
        let (vote, previous, log) = (request.vote, request.prev_log_id, &self.stores.log);
        let (content, now) = ((vote, previous, request.leader_commit), self.clock.now());
        let is_repeated = request.entries.is_empty()
            && lock(accepted).is_some_and(|(known, until)| known == content && now < until)
            && (log.vote(), log.last()) == (Some(vote), previous)
            && !self.stopping.load(Relaxed);
        let answer = match is_repeated {
            true => Ok(previous),
            // Boxed, so that the future of a repetition is small.
            false => Box::pin(self.raft.append_entries(request)).await.map_err(stopped)?,
        };
        match answer {
            // A heartbeat names the last entry that this voter has confirmed to its sender.
            Err(AppendError::Conflict { .. }) => {
                let index = position(previous.as_ref()).1;
                let _ = self.inconsistency.set(Inconsistency::RolledBack { index });
                return Err(stopped(format!("this voter has lost entry {index}")));
            }
            // A leader that cannot commit must lose its lease, so that clients are told.
            Ok(_) if self.is_hung.load(Relaxed) => {
                return Err(stopped("the disk of this voter hangs"));
            }
            Ok(_) if !is_repeated => *lock(accepted) = Some((content, now.after(RENEWAL))),
            Ok(_) | Err(AppendError::HigherVote(_)) => {}
        }
        Ok(answer)
    }

    fn note_append(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        is_heartbeat: bool,
    ) -> NodeId {
        let leader_id = *request.vote.leader_id();
        let leader = NodeId(*leader_id.node_id());
        let mine = self.server.value().vote.leader_id().term;
        if leader_id.term >= mine && leader != self.me {
            let now = self.clock.now();
            self.elector().on_append(now, leader, leader_id.term, is_heartbeat);
        }
        leader
    }

    /// Receives a snapshot: first its head, then the encoded state in pieces.
    pub async fn on_install_snapshot(
        &self,
        head: pb::SnapshotHead,
        mut pieces: BoxStream<'static, Result<Bytes>>,
    ) -> Result<pb::Vote> {
        let pb::SnapshotHead { vote, meta, size, checksum, outline } = head;
        let (Some(vote), Some(meta)) = (vote, meta) else {
            return Err(stopped("a snapshot's head lacks its vote, or what it covers"));
        };
        let meta = SnapshotMeta::from_proto(meta)?;
        if !self.fits_log(&vote_in(vote), meta.last_log_id.iter(), outline) {
            return Err(stopped("this voter's log does not fit the leader's"));
        }
        if size > MAX_SNAPSHOT_BYTES {
            return Err(Error::PayloadTooLarge {
                what: "snapshot".into(),
                size: size as usize,
                limit: MAX_SNAPSHOT_BYTES as usize,
                setting: "fixed; lower limits.queued_bytes and limits.outcome_bytes",
            });
        }
        let mut receiving = self.stores.snapshots.receive().await.map_err(stopped)?;
        let mut left = size;
        while let Some(piece) = pieces.next().await {
            let piece = piece?;
            let beyond =
                || stopped(format!("a snapshot is longer than the {size} bytes announced"));
            left = left.checked_sub(piece.len() as u64).ok_or_else(beyond)?;
            receiving.take(piece).await.map_err(stopped)?;
        }
        let data = receiving.finish().map_err(stopped)?;
        if left > 0 || data.checksum() != checksum {
            return Err(stopped(format!(
                "a snapshot of {size} bytes did not arrive as it was sent"
            )));
        }
        let snapshot = Snapshot { meta, snapshot: data };
        let installed = self.raft.install_full_snapshot(vote_in(vote), snapshot).await;
        Ok(installed.map_err(stopped)?.vote.to_proto())
    }

    /// TransferLeader. The target may be this node or another one.
    pub async fn on_transfer_leader(
        &self,
        transfer: pb::LeaderTransfer,
    ) -> Result<pb::LeaderTransferResult> {
        let request = TransferLeaderRequest::from_proto(transfer)?;
        let response = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        Ok(transfer_result(response))
    }

    /// A candidate asks whether this voter also suspects the leader. The answer includes this voter's term.
    pub fn on_poll(&self, question: &PreVoteRequest) -> Result<(Term, PreVoteResponse)> {
        if self.is_stranger(question.candidate, question.last_log) {
            return Err(stranger(question.candidate));
        }
        self.observe_raft();
        let now = self.clock.now();
        let term = self.server.value().vote.leader_id().term;
        Ok((term, self.elector().on_poll(now, question)))
    }

    /// True if the candidate is not a voter. A removed node must not disturb the group.
    fn is_stranger(&self, candidate: NodeId, its_log: (Term, LogIndex)) -> bool {
        let view = self.raft_view();
        is_stranger(candidate, its_log, &view.voters, view.last_log)
    }

    /// Stores the leader's ranking and returns this node's score.
    pub fn on_heartbeat(&self, heartbeat: Heartbeat) -> HeartbeatReply {
        let view = self.raft_view();
        // The answer renews a leadership, and openraft may show a vote only after it has been sent.
        let term = view.term.max(self.highest_term());
        let (mut elector, mut stalls) = (self.elector(), StallReport::default());
        if heartbeat.term >= view.term {
            stalls = elector.report_stalls(heartbeat.wants_trials);
            for row in heartbeat.table.iter().filter(|row| row.node != self.me) {
                elector.set_synthetic(row.node, heartbeat.synthetic.contains(&row.node));
            }
            elector.on_table(heartbeat.term, heartbeat.table);
            elector.on_told(heartbeat.told);
        }
        let load = *lock(&self.load);
        let handovers = elector.own_handovers(self.clock.now());
        HeartbeatReply {
            term,
            score: elector.tell_score(),
            load,
            last_log: view.last_log,
            handovers,
            formula: elector.own_formula(),
            is_unmeasured: !elector.is_measured(),
            stalls,
        }
    }

    /// A stream that never sends. Its end tells the other side that this process is gone.
    pub fn on_tether<T: Send + 'static>(&self) -> BoxStream<'static, T> {
        stream::pending().boxed()
    }

    /// Gives the elector the present state of Raft, before it is asked for a decision.
    pub(super) fn observe_raft(&self) {
        let log = &self.stores.log;
        let write = log.take_write_time().map(|time| self.clock.unstretch(time));
        let (now, is_saving_vote, view) =
            (self.clock.now(), log.is_saving_vote(), self.raft_view());
        self.note_role(&view);
        let mut elector = self.elector();
        elector.set_disk(write, is_saving_vote);
        elector.on_raft_changed(now, view);
    }
}
