//! Decides when this node suspects the leader, when it campaigns, and to whom a leader hands over. Pure functions.
//!
//! The score only decides *who polls first* and *to whom a leader hands over*. It never affects RequestVote: votes
//! follow Raft's rules alone, so safety and liveness are those of Raft.
//!
//! ```text
//!   appends, ECONNREFUSED ──▶ suspicion ──▶ campaign ──Poll──▶ voters ──quorum──▶ Campaign (RequestVote)
//!   heartbeat replies ──▶ peer_scores ──▶ ranking ──▶ (rank, patience, handover)
//!                     └──▶ stalls ──▶ the leader gives way
//! ```
//!
//! Besides Raft's terms, the files of this folder use these:
//!
//! - *score*: how well a voter could lead, computed from its load. Higher is better.
//! - *table*, or *ranking*: the voters in the order of their scores, as the leader sends it. *Rank* 0 is the first row.
//! - *caught up*: the voter was heard recently, and its log was close to the leader's.
//! - *suspicion*: a follower's belief that its leader is lost.
//! - *poll*: a candidate's pre-vote, which changes no term. A *campaign* is the Raft election that follows.
//! - *preference*: the refusal of a poll in favour of a candidate with a better score.
//! - *handover*, or *transfer*: a planned change of leader.
//! - *exchange*: a call and its answer. Time limits are multiples of its measured time; see `round_trips.rs`.
//! - *profile*: a named set of election settings. With that of *plain* Raft, there are no polls and ranks have no
//!   effect.
//! - *record*: an event in the history of the cluster, for people.

pub mod addresses;
pub mod answers;
pub mod boundary;
pub(crate) mod broadcast;
pub(crate) mod campaign;
pub mod formulas;
pub mod founding;
pub mod handover;
mod leader;
pub mod lease;
pub mod membership;
pub mod pace;
pub(crate) mod peer_scores;
mod plain;
pub mod ranking;
pub mod recovery;
pub mod score;
pub(crate) mod score_sanitizer;
mod scored;
pub mod slowness;
pub mod stalls;
pub(crate) mod suspicion;
pub mod voter;
pub(crate) mod watchdog;

use crate::MonotonicTime;
use crate::config::Config;
use crate::ids::{LogId, NodeId, Term};
use crate::record::{self, Record, RecordKind};
use crate::round_trips::{ByPeer, LONGEST_EXCHANGE, Limit, Samples};
use crate::sorted::set_membership;
use boundary::{ElectionEffect, PreVoteRequest, PreVoteResponse};
use broadcast::{Broadcast, is_news};
use campaign::Campaign;
use formulas::{Formula, Formulas};
use handover::{Stabiliser, Transfer};
use lease::{Contacts, Told};
use pace::Pace;
use peer_scores::PeerScores;
use plain::ElectionTimer;
use ranking::{MAX_RANKED, RankEntry, Ranking};
use score::TieBreak;
use score_sanitizer::ScoreSanitizer;
use scored::Scored;
use slowness::{Part, Slowness};
use stalls::{Failure, Stalls};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use suspicion::{Cause, Detector};
use watchdog::Watchdog;

/// Interval of ticks while this node watches no leader.
const IDLE: Duration = Duration::from_millis(250);
/// Most effects between two ticks. Later ones are dropped.
const MAX_PENDING: usize = 1_024;

/// The role of this node, as Raft reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum RaftRole {
    /// Also if no leader is known.
    #[default]
    Follower,
    Candidate,
    Leader,
    Learner,
}

/// The part of Raft's state that the election needs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RaftView {
    pub term: Term,
    pub role: RaftRole,
    pub leader: Option<NodeId>,
    /// Sorted.
    pub voters: Arc<[NodeId]>,
    pub last_log: LogId,
}

/// The state of the election loop. The node calls it under a mutex and performs the effects that [`Elector::tick`]
/// returns.
#[derive(Debug)]
pub struct Elector {
    me: NodeId,
    plain: bool,
    /// A script asks for leaderships.
    has_script: bool,
    /// See [`Effect::KeepLeading`](crate::messages::Effect::KeepLeading).
    kept_term: Option<Term>,
    /// Only for plain Raft.
    timer: ElectionTimer,
    ties: TieBreak,
    heartbeat: Limit,
    lease: Limit,
    stall: Limit,
    /// The wait for a successor. Settings that tolerate a slow leader must tolerate a slow successor too.
    takeover: Limit,
    stalls: Stalls,
    paces: ByPeer<NodeId, Pace>,
    /// The times of small durable writes on this node, and their median.
    writes: Samples,
    disk: Duration,
    /// How long the last vote took for which this node waited as a candidate.
    needed_vote: Duration,
    is_saving_vote: bool,
    /// The parts that were slow at some recent check.
    slow_parts: BTreeMap<(NodeId, Part), Slowness>,
    /// The time of the last tick or change of Raft.
    observed: MonotonicTime,
    /// `None` until the first measurement.
    own_score: Option<f64>,
    own_formula: Formula,
    /// Those that the voters have told this leader, and its own.
    formulas: Formulas,
    /// Voters that have told this leader that they have no measurement yet.
    unmeasured: BTreeSet<NodeId>,
    /// Voters whose loads are not measured.
    synthetic: BTreeSet<NodeId>,
    view: RaftView,
    detector: Detector,
    campaign: Campaign,
    ranking: Ranking,
    sanitizer: ScoreSanitizer,
    peers: PeerScores,
    broadcast: Broadcast,
    told_score: Option<f64>,
    /// The last term in which this node campaigned because the leader was lost, and when.
    stood_in: Term,
    stood_at: MonotonicTime,
    contacts: Contacts,
    stabiliser: Stabiliser,
    transfer: Transfer,
    /// The last term in which this node's script resigned.
    resigned_in: Term,
    watchdog: Watchdog,
    scored: Scored,
    pending: Vec<ElectionEffect>,
}

impl Elector {
    /// `seed` makes the random waits repeatable.
    pub fn new(me: NodeId, config: &Config, seed: u64) -> Self {
        let election = &config.election;
        Elector {
            me,
            plain: election.plain,
            has_script: false,
            kept_term: None,
            timer: ElectionTimer::new(election, seed),
            ties: TieBreak::of(&config.score),
            heartbeat: Limit::HEARTBEAT.at_least(election.heartbeat),
            lease: Limit::LEASE.at_least(election.dispatch_lease()),
            stall: Limit::STALL.at_least(election.suspicion_max * 2),
            stalls: Stalls::default(),
            paces: ByPeer::default(),
            writes: Samples::default(),
            disk: Duration::ZERO,
            needed_vote: Duration::ZERO,
            is_saving_vote: false,
            slow_parts: BTreeMap::new(),
            observed: MonotonicTime::default(),
            own_score: None,
            own_formula: Formula::of(&config.score),
            formulas: Formulas::default(),
            unmeasured: BTreeSet::new(),
            synthetic: BTreeSet::new(),
            view: RaftView::default(),
            detector: Detector::new(election),
            campaign: Campaign::new(election, seed),
            ranking: Ranking::default(),
            sanitizer: ScoreSanitizer::new(&config.score),
            peers: PeerScores::default(),
            broadcast: Broadcast::default(),
            told_score: None,
            stood_in: 0,
            stood_at: MonotonicTime::default(),
            contacts: Contacts::default(),
            stabiliser: Stabiliser::new(election),
            takeover: Limit::ELECTION.at_least(election.suspicion_min / 2),
            transfer: Transfer::default(),
            resigned_in: 0,
            watchdog: Watchdog::new(seed),
            scored: Scored::default(),
            pending: Vec::new(),
        }
    }

    /// Sets this node's score. Returns true if this node leads and should send a new table at once.
    pub fn set_score(&mut self, score: f64) -> bool {
        if score.is_finite() {
            self.own_score = Some(score);
        }
        self.view.role == RaftRole::Leader && self.has_news()
    }

    /// 0 before the first measurement, and for a while after this voter gave way, so that it ranks last.
    pub fn own_score(&self) -> f64 {
        self.own_score.filter(|_| !self.has_penalty()).unwrap_or_default()
    }

    pub fn is_measured(&self) -> bool {
        self.own_score.is_some()
    }

    pub fn own_formula(&self) -> Formula {
        self.own_formula.clone()
    }

    /// True if the next tick has effects.
    pub fn has_effects(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Notes whether the load of `node` is synthetic, so that its score is labelled.
    pub fn set_synthetic(&mut self, node: NodeId, is_synthetic: bool) {
        if self.synthetic.len() >= MAX_RANKED {
            self.synthetic.retain(|known| self.view.voters.contains(known));
        }
        set_membership(&mut self.synthetic, node, is_synthetic);
    }

    pub fn is_synthetic(&self, node: NodeId) -> bool {
        self.synthetic.contains(&node)
    }

    /// True if this node's score differs from the one that the leader was last told.
    pub fn has_news(&self) -> bool {
        self.told_score.is_some_and(|told| is_news(told, self.own_score()))
    }

    /// Returns this node's score and notes that the leader is told now.
    pub fn tell_score(&mut self) -> f64 {
        self.told_score = Some(self.own_score());
        self.own_score()
    }

    /// The leader that this node may suspect; `None` in plain Raft.
    pub fn watched(&self) -> Option<NodeId> {
        self.detector.leader().filter(|_| !self.plain)
    }

    /// The last table of scores.
    pub fn ranking(&self) -> &Ranking {
        &self.ranking
    }

    /// The leader of `term` sent entries or a heartbeat. Only regular heartbeats (`is_heartbeat`) are measured.
    pub fn on_append(
        &mut self,
        now: MonotonicTime,
        leader: NodeId,
        term: Term,
        is_heartbeat: bool,
    ) {
        if self.plain {
            self.timer.restart(now);
        }
        if let Some(gap) = self.detector.on_append(now, leader, term, is_heartbeat) {
            let record = Record::new(RecordKind::FalseSuspicion).term(term).subject(leader);
            self.record(record.value(gap.as_secs_f64()));
        }
        if self.detector.suspected(now).is_none() {
            self.campaign.reset();
            self.campaign.on_leader_heard(term);
        }
    }

    /// The port of `leader` refused a connection.
    pub fn on_connection_evidence(&mut self, now: MonotonicTime, leader: NodeId) {
        self.detector.on_refused(now, leader);
    }

    /// This node granted a real vote. The caller records it at once, before the candidate learns of it: an effect would
    /// wait for the next tick, and the vote would appear in the history after the leader that it elected.
    #[must_use]
    pub fn on_vote_granted(&mut self, now: MonotonicTime, term: Term, to: NodeId) -> Record {
        self.campaign.on_vote_granted(now, term);
        self.timer.restart(now);
        Record::new(RecordKind::Voted).term(term).subject(to)
    }

    pub fn on_raft_changed(&mut self, now: MonotonicTime, view: RaftView) {
        let was_leading = self.view.role == RaftRole::Leader;
        let leads = view.role == RaftRole::Leader;
        let new_term = view.term != self.view.term;
        if new_term && view.role == RaftRole::Candidate {
            if view.term != self.stood_in {
                // The founding or a handover has begun this candidacy.
                self.timer.restart(now);
            }
            // Raft shows a vote once it is on disk. Only then are the voters asked.
            self.campaign.on_vote_granted(now, view.term);
        }
        if was_leading && (!leads || new_term) {
            let record = Record::new(RecordKind::SteppedDown).term(self.view.term).subject(self.me);
            self.record(match self.gave_way_in(self.view.term) {
                Some(Failure::Calls) => {
                    record.cause(record::Cause::NO_CALLS).detail("the voters cannot call it")
                }
                Some(Failure::Entries) => {
                    record.cause(record::Cause::NO_ENTRIES).detail("its entries do not arrive")
                }
                None => record,
            });
            self.formulas = Formulas::default();
            self.stabiliser.on_following();
            self.transfer.on_ended();
            self.detector.on_stepped_down(now);
        }
        if leads && (!was_leading || new_term) {
            let record = Record::new(RecordKind::BecameLeader).term(view.term).subject(self.me);
            self.record(record.score(self.own_score()));
            self.formulas.set(self.me, self.own_formula());
            self.unmeasured.clear();
            self.stabiliser.on_leading(now);
            if let Some(these) = self.passed_over(&view) {
                self.stabiliser.allow_early_except(these);
            }
            // Start with the last leader's table, without that leader, until the voters have answered this one.
            self.peers.inherit(now, &self.ranking, self.detector.leader());
            self.scored = Scored::default();
            self.broadcast = Broadcast::default();
        }
        if let Some(leader) = view.leader.filter(|l| *l != self.me)
            && (new_term || view.leader != self.view.leader)
        {
            self.record(Record::new(RecordKind::Followed).term(view.term).subject(leader));
        }
        self.detector.on_term(view.term);
        let before = std::mem::replace(&mut self.view, view);
        if before.voters != self.view.voters {
            self.forget_former_voters(&before.voters);
        }
        self.follow_paces(now);
    }

    /// The tables of peers are bounded, so former voters would in the end keep new ones out.
    fn forget_former_voters(&mut self, before: &[NodeId]) {
        for node in before.iter().filter(|node| !self.view.voters.contains(node)) {
            self.paces.remove(node);
            self.synthetic.remove(node);
            self.unmeasured.remove(node);
            self.formulas.set(*node, Formula::default());
            self.contacts.forget(*node);
            self.peers.forget(*node);
            self.sanitizer.forget(*node);
        }
    }

    /// Voters that could have become leader instead of this node. An early handover to them is not allowed. `None`:
    /// this node replaced a lost leader and makes no early handover.
    fn passed_over(&self, view: &RaftView) -> Option<BTreeSet<NodeId>> {
        // The cluster has its first leader: the first scores may be wrong, and the best node may not have started yet.
        let is_first = !self.view.voters.is_empty() && self.view.last_log == (0, 0);
        if is_first {
            return Some(BTreeSet::new());
        }
        let was_handed = self.stood_in != view.term;
        was_handed.then(|| view.voters.iter().copied().collect())
    }

    /// The leader of `term` sent its table.
    pub fn on_table(&mut self, term: Term, mut rows: Vec<RankEntry>) {
        for row in &mut rows {
            row.score = self.take_claim(row.node, row.score);
        }
        if term >= self.ranking.term() && self.view.role != RaftRole::Leader {
            self.ranking = Ranking::adopt(term, rows);
        }
    }

    /// The leader said whether it has a quorum.
    pub fn on_told(&mut self, told: Told) {
        self.contacts.on_told(told);
    }

    /// The leader that this follower hears, unless that leader has said that it lost its quorum.
    pub fn heard_leader(&self, now: MonotonicTime) -> Option<NodeId> {
        let follows = self.view.role == RaftRole::Follower && !self.suspects(now);
        let heard =
            self.view.leader.filter(|leader| follows && self.detector.leader() == Some(*leader));
        heard.filter(|_| self.contacts.is_leased(self.view.term))
    }

    /// True if this voter grants a vote before the lease of its leader has ended.
    pub fn ignores_lease(&self, now: MonotonicTime) -> bool {
        self.plain || self.suspects(now)
    }

    /// True if this node suspects the leader, or leads itself after a failed handover.
    pub fn suspects(&self, now: MonotonicTime) -> bool {
        match self.view.role {
            RaftRole::Leader => self.transfer.has_failed(),
            _ => self.suspicion(now).is_some(),
        }
    }

    /// How long this voter still waits for a sign of its leader or, if it suspects the leader, for its turn to poll.
    /// `None` if it leads.
    pub fn patience(&self, now: MonotonicTime) -> Option<Duration> {
        if self.view.role == RaftRole::Leader {
            return None;
        }
        let due = match self.suspicion(now) {
            _ if self.plain => self.timer.deadline(),
            Some(_) => self.campaign.deadline(),
            None => self.detector.deadline(now),
        };
        due.map(|due| due.since(now))
    }

    /// How long a poll waits for answers.
    pub fn poll_ttl(&self) -> Duration {
        self.campaign.round()
    }

    /// True if a quorum agrees already, so that the poll can end early.
    pub fn is_poll_decided(&self, answers: &[(NodeId, PreVoteResponse)]) -> bool {
        self.agreeing(answers) >= self.quorum()
    }

    /// The poll has ended: by quorum, with all answers, or by timeout.
    pub fn on_poll_closed(&mut self, now: MonotonicTime, answers: &[(NodeId, PreVoteResponse)]) {
        for (node, _) in answers {
            self.contacts.on_answer(now, *node);
        }
        let Some(question) = self.campaign.close_poll() else { return };
        let words: Vec<PreVoteResponse> = answers.iter().map(|(_, answer)| *answer).collect();
        self.watchdog.on_poll(self.quorum(), &words);
        let suspects = self.suspects(now) && self.is_voter();
        // The term has grown since the question: another candidate campaigns already, and this node may have voted for
        // it.
        let overtaken = self.view.term != question.term;
        let yields = overtaken
            || self.awaits_disk(now)
            || self.campaign.must_yield(now, (question.rank, self.me));
        if suspects && !yields && self.agreeing(answers) >= self.quorum() {
            self.campaign.on_campaigned(now, self.view.term + 1, question.rank);
            return self.start_campaign(now, question.score, question.rank);
        }
        self.campaign.on_poll_lost(now, &words, yields);
        let (cause, detail) = match (suspects, yields) {
            (false, _) => (record::Cause::LEADER_HEARD, "the leader is heard again".into()),
            (true, true) => (record::Cause::YIELDED, "yields to another candidate".into()),
            (true, false) => (record::Cause::default(), voter::describe(&words)),
        };
        let record = Record::new(RecordKind::PollLost).term(self.view.term).cause(cause);
        if self.campaign.is_notable() {
            self.record(record.subject(question.suspect).rank(question.rank).detail(detail));
        }
    }

    /// Makes all decisions that are due, and returns the effects in order.
    pub fn tick(&mut self, now: MonotonicTime) -> Vec<ElectionEffect> {
        self.detector.tick(now);
        self.follow_paces(now);
        if self.view.role == RaftRole::Leader {
            self.detector.on_leading(now, self.me, self.view.term);
            self.campaign.reset();
            self.repair_transfer(now);
        } else if self.is_voter() && !self.plain {
            self.tick_follower(now);
        } else {
            self.campaign.reset();
        }
        if self.view.role == RaftRole::Leader || !self.is_voter() {
            self.timer.stop();
        }
        if !self.plain {
            self.tick_watchdog(now);
        }
        let next = match self.view.role {
            RaftRole::Leader => self.next_duty(now),
            _ if !self.is_voter() => now.after(IDLE),
            _ if self.plain => self.tick_plain(now),
            _ => self.next_look(now),
        };
        self.detector.promise(next);
        std::mem::take(&mut self.pending)
    }

    /// The latest time of the next [`Elector::tick`]. If the tick comes later, this node knows that it is slow itself.
    pub fn next_tick(&self) -> Option<MonotonicTime> {
        self.detector.promised()
    }

    fn next_look(&self, now: MonotonicTime) -> MonotonicTime {
        let look = self.detector.next_look(now);
        let Some(due) = self.suspicion(now).and_then(|_| self.campaign.deadline()) else {
            return look;
        };
        // If the deadline has passed, the node waits for an answer and not for the clock.
        if due > now { look.min(due) } else { look }
    }

    fn tick_follower(&mut self, now: MonotonicTime) {
        let Some((since, cause)) = self.detector.suspected(now) else {
            self.campaign.reset();
            return;
        };
        let dead = self.detector.leader();
        if dead.is_some() && self.detector.announce() {
            let silence = self.detector.contact().map_or(Duration::ZERO, |at| now.since(at));
            let (cause, detail) = match cause {
                Cause::Silence => (record::Cause::SILENCE, "silence"),
                Cause::Refused => (record::Cause::REFUSED, "connection refused"),
            };
            let record = Record::new(RecordKind::Suspected).term(self.view.term);
            let record = record.subject(dead.unwrap_or_default()).value(silence.as_secs_f64());
            self.record(record.cause(cause).detail(detail));
        }
        let ranked = !self.ranking.rows().is_empty();
        let rank = ranked.then(|| self.ranking.rank_of(self.me, dead));
        let due = self.campaign.due(since, rank, self.own_score());
        let must_wait =
            self.campaign.is_polling(now) || self.awaits_disk(now) || self.abstains(now);
        if now >= due && !must_wait {
            self.open_poll(now, dead.unwrap_or_default(), rank.unwrap_or(0));
        }
    }

    fn open_poll(&mut self, now: MonotonicTime, suspect: NodeId, rank: u32) {
        debug_assert!(self.view.role != RaftRole::Leader && !self.plain);
        let question = PreVoteRequest {
            candidate: self.me,
            suspect,
            term: self.view.term,
            last_log: self.view.last_log,
            score: self.agreed_score(),
            rank,
            insistent: self.campaign.is_insistent(),
        };
        self.campaign.open_poll(now, question.clone());
        let record = Record::new(RecordKind::Polled).term(question.term).subject(suspect);
        if self.campaign.is_notable() {
            self.record(record.score(question.score).rank(rank));
        }
        if self.quorum() == 1 {
            self.on_poll_closed(now, &[]);
        } else {
            let spared = self.campaign.is_orderly().then_some(suspect);
            self.push(ElectionEffect::Poll(question, spared));
        }
    }

    fn start_campaign(&mut self, now: MonotonicTime, score: f64, rank: u32) {
        (self.stood_in, self.stood_at) = (self.view.term + 1, now);
        let record = Record::new(RecordKind::Campaigned).term(self.stood_in).subject(self.me);
        self.record(record.score(score).rank(rank));
        self.push(ElectionEffect::Campaign);
    }

    fn tick_watchdog(&mut self, now: MonotonicTime) {
        let heard = self.detector.suspected(now).is_none() && self.detector.leader().is_some();
        let content = heard || self.view.role == RaftRole::Leader || !self.is_voter();
        let (content, patience) = (content || self.awaits_disk(now), self.campaign.watchdog());
        if self.watchdog.tick(now, content, patience) {
            self.campaign_now(now);
        }
    }

    /// True while this node's last vote is on its way to its disk. Raft shows the earlier term until then, and a
    /// campaign would void that vote. Raft drops the campaign of a node that has just lost its seat, so that wait ends.
    fn awaits_disk(&self, now: MonotonicTime) -> bool {
        let is_queued = self.stood_in > self.view.term;
        self.is_saving_vote || (is_queued && now.since(self.stood_at) < LONGEST_EXCHANGE)
    }

    /// Since when and why the leader is suspected. `None` in plain Raft, which has only its timer.
    fn suspicion(&self, now: MonotonicTime) -> Option<(MonotonicTime, Cause)> {
        self.detector.suspected(now).filter(|_| !self.plain)
    }

    /// This node's score in the last table, which all voters share; without a table its own measurement.
    fn agreed_score(&self) -> f64 {
        self.ranking.row(self.me).map_or(self.own_score(), |row| row.score)
    }

    fn is_voter(&self) -> bool {
        self.view.voters.contains(&self.me)
    }

    fn quorum(&self) -> usize {
        self.view.voters.len() / 2 + 1
    }

    /// Number of voters that agree, including this node.
    fn agreeing(&self, answers: &[(NodeId, PreVoteResponse)]) -> usize {
        let agrees = |voter: &&NodeId| {
            **voter == self.me || answers.contains(&(**voter, PreVoteResponse::Agree))
        };
        self.view.voters.iter().filter(agrees).count()
    }

    fn record(&mut self, mut record: Record) {
        let scored = match record.kind {
            RecordKind::Scored | RecordKind::Campaigned | RecordKind::BecameLeader => {
                Some(record.subject)
            }
            RecordKind::Polled => Some(self.me),
            _ => None,
        };
        if scored.is_some_and(|node| self.is_synthetic(node)) {
            record = record.cause(record::Cause::SYNTHETIC).detail("synthetic load");
        }
        self.push(ElectionEffect::Record(record));
    }

    fn push(&mut self, effect: ElectionEffect) {
        if self.pending.len() < MAX_PENDING {
            self.pending.push(effect);
        }
    }
}
