//! Decides when a script may act as the only leader. This lease is independent of elections and of tasks.
//!
//! ```text
//!   leads ──the earlier lease is over──▶ claim in the log ──a majority answers──▶ held ──▶ lapsed, deposed or released
//! ```
//!
//! A lease counts from the sending of a message that a majority answered in the holder's term. One voter of that
//! majority votes for the successor, and does so after its answer. So the lease ends at most one length after the
//! successor was elected. The log has that length. Only a leader that has waited it out claims, so each claim proves
//! that all earlier leases are over.
//!
//! A leadership keeps the length that its claim committed. If the voters become too slow for that, it ends, and the
//! leader claims a longer one.
//!
//! All times are of a clock that runs through pauses of the process and of the machine.

use crate::MonotonicTime;
use crate::election::answers::majority_time;
use crate::ids::{NodeId, Term};
use std::collections::BTreeMap;
use std::time::Duration;

/// Leaderships never overlap while the rate of each clock is off by at most this share. chrony slews by up to 8.3 %.
pub const MAX_DRIFT: f64 = 0.1;
/// Renewals within one length of the lease.
const RENEWALS: u32 = 8;

/// The last leadership, as the log has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseRecord {
    pub token: u64,
    /// 0: it was released.
    pub length_ms: u64,
}

record! { LeaseRecord = pb::LeaseRecord { token, length_ms } }

impl LeaseRecord {
    fn length(self) -> Duration {
        Duration::from_millis(self.length_ms)
    }

    /// How long a successor with a fast clock waits for a holder with a slow one.
    fn wait(self) -> Duration {
        self.length().mul_f64((1.0 + MAX_DRIFT) / (1.0 - MAX_DRIFT))
    }
}

/// The inputs of a leader's tick.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    pub term: Term,
    /// `None` until an entry of `term` is applied, and while the cluster lacks the feature.
    pub logged: Option<LeaseRecord>,
    /// One set, or two while the voters change. A majority of each must answer.
    pub voters: &'a [Vec<NodeId>],
    /// The length of a new lease.
    pub length: Duration,
    /// A new claim that is not in the log after this time counts as lost.
    pub claim_timeout: Duration,
    /// Milliseconds since 1970. Tokens start there, so that they also grow in a cluster that has lost its log.
    pub wall_ms: u64,
}

/// The driver's actions after a tick.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Actions {
    pub propose: Option<LeaseRecord>,
    /// Send a message to all voters, and report their answers.
    pub ask_voters: bool,
    /// The longest time until the next tick.
    pub next: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Waiting,
    /// The claim is proposed again if it is not held by `until`.
    Claimed {
        record: LeaseRecord,
        until: MonotonicTime,
    },
    Held {
        record: LeaseRecord,
        until: MonotonicTime,
    },
    /// This leader hands over, and claims nothing more.
    Released,
}

/// One term that this node leads.
#[derive(Debug, Default)]
struct Tenure {
    term: Term,
    since: MonotonicTime,
    /// When the last message was sent that each voter has answered.
    answered: BTreeMap<NodeId, MonotonicTime>,
    ask_at: MonotonicTime,
    /// The leases of all earlier leaders are over.
    has_claimed: bool,
    phase: Phase,
}

/// One voter's part in leaderships.
#[derive(Debug, Default)]
pub struct Leadership {
    me: NodeId,
    highest_term: Term,
    last_token: u64,
    is_stopped: bool,
    /// Planned changes of leader that are under way. Meanwhile nothing is held or claimed.
    pauses: u32,
    /// The script's callbacks run.
    is_busy: bool,
    tenure: Option<Tenure>,
}

impl Leadership {
    pub fn new(me: NodeId) -> Self {
        Leadership { me, ..Leadership::default() }
    }

    /// The term with which this voter must answer a leader.
    pub fn highest_term(&self) -> Term {
        self.highest_term
    }

    /// This node knows of `term`. For a vote, this must be called before the candidate learns of it. Returns true if
    /// that ends the time in which this node led.
    pub fn on_term(&mut self, term: Term) -> bool {
        self.highest_term = self.highest_term.max(term);
        self.tenure.take_if(|tenure| tenure.term < term).is_some()
    }

    /// Raft reports this node's role in `term`. Returns true if the node begins or ceases to lead.
    pub fn on_role(&mut self, now: MonotonicTime, term: Term, leads: bool) -> bool {
        let (is_deposed, leads) = (self.on_term(term), leads && !self.is_stopped);
        if term < self.highest_term || leads == self.tenure.is_some() {
            return is_deposed;
        }
        self.tenure = leads.then(|| Tenure { term, since: now, ..Tenure::default() });
        true
    }

    /// This node stops, whatever Raft still reports.
    pub fn on_stopped(&mut self) {
        (self.is_stopped, self.tenure) = (true, None);
    }

    /// `voter`, which is in `its_term`, answered a message that this node `sent` as the leader of `term`.
    pub fn on_answer(&mut self, voter: NodeId, term: Term, sent: MonotonicTime, its_term: Term) {
        if let Some(tenure) = self.tenure.as_mut().filter(|t| t.term == term && its_term <= term) {
            let last = tenure.answered.entry(voter).or_default();
            *last = sent.max(*last);
        }
    }

    /// The token of the leadership that this node holds. Once a token is not returned, it never is again.
    pub fn held(&mut self, now: MonotonicTime) -> Option<u64> {
        let tenure = self.tenure.as_mut()?;
        let Phase::Held { record, until } = tenure.phase else { return None };
        if now >= until {
            tenure.phase = Phase::Waiting;
        }
        (now < until).then_some(record.token)
    }

    /// Ends the leadership as if its lease had run out. A node that still leads gets a new one.
    pub fn expire(&mut self) {
        self.held(MonotonicTime(u64::MAX));
    }

    /// A change of leader is planned: ends the leadership, and claims none until [`Leadership::resume`].
    pub fn pause(&mut self) {
        self.pauses += 1;
        if let Some(tenure) = self.tenure.as_mut().filter(|it| !matches!(it.phase, Phase::Released))
        {
            tenure.phase = Phase::Waiting;
        }
    }

    pub fn resume(&mut self) {
        self.pauses = self.pauses.saturating_sub(1);
    }

    pub fn is_paused(&self) -> bool {
        self.pauses > 0
    }

    /// Returns true if callbacks may begin with `token`. A planned change then waits for [`Leadership::end_callbacks`].
    pub fn begin_callbacks(&mut self, now: MonotonicTime, token: u64) -> bool {
        self.is_busy = self.held(now) == Some(token);
        self.is_busy
    }

    pub fn end_callbacks(&mut self) {
        self.is_busy = false;
    }

    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// The claim was not accepted for the log.
    pub fn on_claim_lost(&mut self, claim: LeaseRecord) {
        if let Some(tenure) = &mut self.tenure
            && matches!(tenure.phase, Phase::Claimed { record, .. } if record == claim)
        {
            tenure.phase = Phase::Waiting;
        }
    }

    /// Ends the leadership before a handover. Returns the record that spares the successor its wait.
    pub fn release(&mut self) -> Option<LeaseRecord> {
        let tenure = self.tenure.as_mut()?;
        tenure.phase = Phase::Released;
        let released = LeaseRecord { token: self.last_token, length_ms: 0 };
        std::mem::take(&mut tenure.has_claimed).then_some(released)
    }

    /// Claims or renews the leadership. `None`: there is nothing to do until this node's role changes.
    pub fn tick(&mut self, now: MonotonicTime, situation: &Situation<'_>) -> Option<Actions> {
        self.held(now);
        let tenure = self.tenure.as_mut().filter(|tenure| tenure.term == situation.term)?;
        let period = match tenure.phase {
            Phase::Released => return None,
            Phase::Waiting => situation.length / RENEWALS,
            Phase::Claimed { record, .. } | Phase::Held { record, .. } => {
                record.length() / RENEWALS
            }
        };
        let mut actions = Actions { ask_voters: now >= tenure.ask_at, ..Actions::default() };
        if actions.ask_voters {
            tenure.ask_at = now.after(period);
        }
        actions.next = tenure.ask_at.since(now);
        let answered = |voter| tenure.answered.get(&voter).copied();
        // The latest time since which a majority of each set has answered.
        let confirmed = majority_time(situation.voters, (self.me, now), answered);
        let end = |length| confirmed.map(|at| at.after(length)).filter(|end| *end > now);
        match (tenure.phase, situation.logged) {
            (Phase::Held { record, until }, _) => {
                let until = end(record.length()).map_or(until, |end| end.max(until));
                tenure.phase = Phase::Held { record, until };
            }
            (Phase::Claimed { record, until }, logged) => {
                if let Some(until) = end(record.length()).filter(|_| logged == Some(record)) {
                    tenure.phase = Phase::Held { record, until };
                } else if logged == Some(record) {
                    // The voters may have become too slow to renew a lease of that length.
                    if situation.length >= record.length() * 2 {
                        tenure.phase = Phase::Waiting;
                    }
                } else if now >= until {
                    tenure.phase = Phase::Waiting;
                }
            }
            (Phase::Waiting, Some(earlier)) => {
                let free_at = tenure.since.after(earlier.wait());
                if now < free_at && !tenure.has_claimed {
                    actions.next = actions.next.min(free_at.since(now));
                } else if end(situation.length).is_some() && self.pauses == 0 {
                    self.last_token = situation.wall_ms.max(earlier.token.max(self.last_token) + 1);
                    let length_ms = situation.length.as_millis() as u64;
                    let record = LeaseRecord { token: self.last_token, length_ms };
                    tenure.phase =
                        Phase::Claimed { record, until: now.after(situation.claim_timeout) };
                    tenure.has_claimed = true;
                    actions.propose = Some(record);
                }
            }
            (Phase::Waiting | Phase::Released, _) => {}
        }
        Some(actions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: Term = 4;
    const EARLIER: LeaseRecord = LeaseRecord { token: 9_000, length_ms: 2_000 };

    fn at(ms: u64) -> MonotonicTime {
        MonotonicTime(ms * 1_000)
    }

    fn tick_among(
        node: &mut Leadership,
        ms: u64,
        logged: LeaseRecord,
        sets: &[&[u64]],
    ) -> Option<LeaseRecord> {
        tick_for(node, (ms, 800), logged, sets)
    }

    fn tick_for(
        node: &mut Leadership,
        (ms, length_ms): (u64, u64),
        logged: LeaseRecord,
        sets: &[&[u64]],
    ) -> Option<LeaseRecord> {
        let voters: Vec<_> =
            sets.iter().map(|set| set.iter().map(|n| NodeId(*n)).collect()).collect();
        let (logged, length) = (Some(logged), Duration::from_millis(length_ms));
        let (voters, claim_timeout) = (&voters, Duration::from_secs(5));
        let situation =
            Situation { term: TERM, logged, voters, length, claim_timeout, wall_ms: 50 };
        node.tick(at(ms), &situation)?.propose
    }

    fn tick(node: &mut Leadership, ms: u64, logged: LeaseRecord) -> Option<LeaseRecord> {
        tick_among(node, ms, logged, &[&[1, 2, 3]])
    }

    /// Voter 1 of three, elected at 0 ms.
    fn elected() -> Leadership {
        let mut node = Leadership::new(NodeId(1));
        node.on_role(at(0), TERM, true);
        node
    }

    /// It holds a lease of 800 ms that counts from 100 ms.
    fn holder() -> (Leadership, LeaseRecord) {
        let mut node = elected();
        node.on_answer(NodeId(2), TERM, at(100), TERM);
        let claim = tick(&mut node, 110, LeaseRecord::default()).unwrap();
        assert_eq!(node.held(at(110)), None, "the claim is not in the log yet");
        tick(&mut node, 120, claim);
        assert_eq!((node.held(at(120)), claim.token), (Some(50), 50));
        (node, claim)
    }

    #[test]
    fn a_successor_waits_for_the_length_in_the_log_and_not_for_its_own() {
        let mut node = elected();
        node.on_answer(NodeId(2), TERM, at(2_000), TERM);
        assert_eq!(tick(&mut node, 2_444, EARLIER), None);
        let claim = LeaseRecord { token: 9_001, length_ms: 800 };
        assert_eq!(tick(&mut node, 2_445, EARLIER), Some(claim));
    }

    #[test]
    fn a_released_lease_is_not_waited_for_and_its_leader_claims_no_more() {
        let (mut old, claim) = holder();
        let released = old.release().unwrap();
        assert_eq!((old.held(at(121)), tick(&mut old, 122, claim)), (None, None));
        let mut next = elected();
        next.on_answer(NodeId(2), TERM, at(0), TERM);
        assert_eq!(tick(&mut next, 1, released).map(|claim| claim.token), Some(51));
    }

    #[test]
    fn a_lease_counts_from_the_sending_and_a_late_answer_does_not_revive_it() {
        let (mut node, claim) = holder();
        node.on_answer(NodeId(3), TERM, at(200), TERM);
        tick(&mut node, 899, claim);
        assert_eq!(node.held(at(999)), Some(claim.token));
        node.on_answer(NodeId(3), TERM, at(990), TERM);
        let next = tick(&mut node, 1_000, claim).unwrap();
        assert_eq!(node.held(at(1_000)), None);
        tick(&mut node, 1_010, next);
        assert_eq!(node.held(at(1_010)), Some(claim.token + 1));
    }

    #[test]
    fn a_leadership_keeps_its_length_and_a_longer_one_needs_a_new_claim() {
        let slow = |node: &mut Leadership, ms, log| tick_for(node, (ms, 5_000), log, &[&[1, 2, 3]]);
        let (mut node, claim) = holder();
        assert_eq!((slow(&mut node, 899, claim), node.held(at(899))), (None, Some(claim.token)));
        assert_eq!(node.held(at(900)), None);
        let longer = slow(&mut node, 901, claim).unwrap();
        assert_eq!((longer.length_ms, node.held(at(901))), (5_000, None));
        slow(&mut node, 2_000, longer);
        assert_eq!(node.held(at(5_099)), Some(longer.token));
    }

    #[test]
    fn a_claim_that_is_too_short_by_the_time_of_its_commit_is_replaced() {
        let slow = |node: &mut Leadership, ms, log| tick_for(node, (ms, 5_000), log, &[&[1, 2, 3]]);
        let mut node = elected();
        node.on_answer(NodeId(2), TERM, at(100), TERM);
        let short = tick(&mut node, 110, LeaseRecord::default()).unwrap();
        node.on_answer(NodeId(2), TERM, at(200), TERM);
        assert_eq!(slow(&mut node, 1_200, short), None);
        assert_eq!(slow(&mut node, 1_201, short).map(|claim| claim.length_ms), Some(5_000));
    }

    #[test]
    fn an_expired_leadership_is_followed_by_one_with_a_greater_token() {
        let (mut node, claim) = holder();
        node.expire();
        assert_eq!(node.held(at(121)), None);
        assert_eq!(tick(&mut node, 122, claim).map(|next| next.token), Some(claim.token + 1));
    }

    #[test]
    fn only_a_leader_that_has_claimed_releases_and_it_does_so_after_an_expiry_too() {
        assert_eq!(elected().release(), None);
        let (mut node, claim) = holder();
        node.expire();
        assert_eq!(node.release(), Some(LeaseRecord { length_ms: 0, ..claim }));
    }

    #[test]
    fn only_answers_of_its_term_and_of_every_set_of_voters_renew() {
        let (mut node, claim) = holder();
        node.on_answer(NodeId(2), TERM, at(500), TERM + 1);
        node.on_answer(NodeId(3), TERM - 1, at(500), TERM - 1);
        tick(&mut node, 600, claim);
        node.on_answer(NodeId(2), TERM, at(700), TERM);
        tick_among(&mut node, 710, claim, &[&[1, 2, 3], &[1, 4, 5]]);
        assert_eq!((node.held(at(899)), node.held(at(900))), (Some(claim.token), None));
    }

    #[test]
    fn a_vote_ends_it_at_once_although_raft_still_shows_the_old_role() {
        let (mut node, claim) = holder();
        node.on_term(TERM + 1);
        node.on_role(at(130), TERM, true);
        node.on_answer(NodeId(2), TERM, at(130), TERM);
        assert_eq!((tick(&mut node, 2_000, claim), node.held(at(140))), (None, None));
        assert_eq!(node.highest_term(), TERM + 1);
    }

    #[test]
    fn during_a_planned_change_nothing_is_held_claimed_or_begun() {
        let (mut node, claim) = holder();
        node.pause();
        assert!(!node.begin_callbacks(at(121), claim.token));
        assert_eq!(tick(&mut node, 122, claim), None);
        node.resume();
        let next = tick(&mut node, 123, claim).unwrap();
        node.pause();
        assert_eq!((tick(&mut node, 124, next), node.held(at(124))), (None, None));
    }

    #[test]
    fn a_lost_claim_is_made_again_with_a_greater_token() {
        let (mut node, none) = (elected(), LeaseRecord::default());
        let alone = |node: &mut Leadership, ms| tick_among(node, ms, none, &[&[1]]);
        let first = alone(&mut node, 0).unwrap();
        assert_eq!((alone(&mut node, 4_999), alone(&mut node, 5_000)), (None, None));
        assert!(alone(&mut node, 5_001).unwrap().token > first.token);
    }
}
