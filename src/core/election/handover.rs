//! When a leader hands over, and to whom: only if its score is bad and another voter is much better for some time. Also
//! detects a failed handover: nobody took over within the time of an election.
//!
//! A score is bad below the *floor*. The other voter must be better by the *margin*, for the *dwell* time. The
//! *cool-down* is the least time from an election to a handover; each recent handover doubles it. An *early* handover
//! ignores floor and cool-down. A voter that has failed to take over is *muted*: it is not asked again for a while.

use super::ranking::Ranking;
use crate::MonotonicTime;
use crate::config::ElectionConfig;
use crate::ids::{NodeId, Term};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Older handovers no longer lengthen the cool-down.
const MEMORY: Duration = Duration::from_mins(10);

/// How long after its election a leader may hand over early, unless it replaced a lost leader.
const EARLY: Duration = Duration::from_secs(30);

/// How long a voter that did not take over is not asked again.
const MUTED_FOR: Duration = Duration::from_mins(1);
/// Failed voters that are remembered. A Raft group has fewer.
const MAX_MUTED: usize = 64;

/// What a voter tells each leader of its own handovers, so that rules hold for the cluster and not for one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PastHandovers {
    /// Handovers for the score that still lengthen the cool-down.
    pub recent: u32,
    /// The last term in which its script resigned; 0: none.
    pub resigned_in: Term,
}

/// Why a leader hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverReason {
    /// An operator asked for it.
    Requested,
    /// The leader's script asked for it.
    Resigned,
    /// The leader drains or stops.
    Drain,
    /// The leader is being removed.
    Removal,
    /// Another voter has been much better for long enough.
    BetterVoter,
    /// The voter that was chosen before did not take over.
    NoTakeover,
    /// The leader's disk hangs or is full.
    SickDisk,
    /// The leader's task loop does not answer.
    StuckLoop,
}

/// The best other voter that is caught up and `live`.
pub fn plan_handover(table: &Ranking, me: NodeId, live: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    table.rows().iter().find(|r| r.node != me && r.caught_up && live(r.node)).map(|r| r.node)
}

/// Prevents a handover after every short peak of load.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stabiliser {
    config: ElectionConfig,
    led_since: Option<MonotonicTime>,
    worse_since: Option<MonotonicTime>,
    /// An early handover may go to any voter except these; `None`: no early handover.
    early_except: Option<BTreeSet<NodeId>>,
    yielded: VecDeque<MonotonicTime>,
    /// Recent handovers of the other voters.
    pub(super) others_yielded: usize,
}

impl Stabiliser {
    pub(crate) fn new(config: &ElectionConfig) -> Self {
        Stabiliser { config: config.clone(), ..Stabiliser::default() }
    }

    pub(crate) fn on_leading(&mut self, now: MonotonicTime) {
        (self.led_since, self.worse_since, self.early_except) = (Some(now), None, None);
    }

    /// Allows one early handover within [`EARLY`], to any voter except `these`. It needs a better voter for the usual
    /// time, but neither a bad score of this leader nor a cool-down.
    pub(crate) fn allow_early_except(&mut self, these: BTreeSet<NodeId>) {
        // Without a floor a leader hands over soon anyway, because such a configuration has a short cool-down.
        self.early_except = self.config.handover_floor.is_finite().then_some(these);
    }

    pub(crate) fn on_following(&mut self) {
        (self.led_since, self.worse_since) = (None, None);
    }

    /// The voter that should take over now, if any.
    pub(crate) fn consider(
        &mut self,
        now: MonotonicTime,
        table: &Ranking,
        me: NodeId,
        live: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let led_since = self.led_since?;
        let mine = table.row(me)?.score;
        let best = plan_handover(table, me, live)?;
        let theirs = table.row(best)?.score;
        let better = theirs > mine && theirs - mine >= self.config.handover_margin;
        let may = self.early_except.as_ref().is_some_and(|these| !these.contains(&best));
        let early = may && now.since(led_since) < EARLY;
        if !better || (mine >= self.config.handover_floor && !early) {
            self.worse_since = None;
            return None;
        }
        let worse_since = *self.worse_since.get_or_insert(now);
        let long_enough = now.since(worse_since) >= self.config.handover_dwell;
        if !long_enough || (!early && now.since(led_since) < self.rest(now)) {
            return None;
        }
        (self.worse_since, self.early_except) = (None, None);
        // Restarts this leader's time, so that a failed transfer is not repeated in every round.
        self.led_since = Some(now);
        self.note_yielded(now);
        Some(best)
    }

    /// A failed handover counts twice, so the next one waits longer.
    pub(crate) fn on_failed(&mut self, now: MonotonicTime) {
        self.led_since = self.led_since.and(Some(now));
        self.note_yielded(now);
    }

    fn note_yielded(&mut self, now: MonotonicTime) {
        if self.yielded.len() > self.config.handover_doublings as usize {
            self.yielded.pop_front();
        }
        self.yielded.push_back(now);
        debug_assert!(self.yielded.len() <= self.config.handover_doublings as usize + 1);
    }

    /// This node's handovers that still lengthen the cool-down.
    pub(super) fn recent(&self, now: MonotonicTime) -> usize {
        self.yielded.iter().filter(|at| now.since(**at) < MEMORY).count()
    }

    fn rest(&self, now: MonotonicTime) -> Duration {
        let doublings =
            (self.recent(now) + self.others_yielded).min(self.config.handover_doublings as usize);
        self.config.handover_cooldown * (1 << doublings)
    }
}

/// The current handover, and the voters that recently failed to take over.
#[derive(Clone, Debug, Default)]
pub struct Transfer {
    pending: Option<Pending>,
    failures: u32,
    muted: BTreeMap<NodeId, MonotonicTime>,
}

#[derive(Clone, Copy, Debug)]
struct Pending {
    to: NodeId,
    due: MonotonicTime,
}

/// A handover that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failed {
    /// The voter that did not take over.
    pub to: NodeId,
    /// True for the first failure in this term: the leader may ask another voter.
    pub first: bool,
}

impl Transfer {
    /// `to` was asked to take over, and must do so within `patience`.
    pub(crate) fn on_started(&mut self, now: MonotonicTime, to: NodeId, patience: Duration) {
        self.pending = Some(Pending { to, due: now.after(patience) });
    }

    /// This node no longer leads, or leads in a newer term.
    pub fn on_ended(&mut self) {
        (self.pending, self.failures) = (None, 0);
    }

    /// The current handover does not count as failed before `until`.
    pub(crate) fn extend(&mut self, until: MonotonicTime) {
        self.pending.iter_mut().for_each(|pending| pending.due = pending.due.max(until));
    }

    /// When the current handover counts as failed.
    pub fn due(&self) -> Option<MonotonicTime> {
        self.pending.map(|pending| pending.due)
    }

    /// Returns a handover that has failed by now, once. Its target is not asked again for a while.
    pub(crate) fn take_overdue(&mut self, now: MonotonicTime) -> Option<Failed> {
        let Pending { to, .. } = self.pending.take_if(|pending| now >= pending.due)?;
        self.muted.retain(|_, until| now < *until);
        if self.muted.len() < MAX_MUTED {
            self.muted.insert(to, now.after(MUTED_FOR));
        }
        self.failures += 1;
        Some(Failed { to, first: self.failures == 1 })
    }

    /// True if this leader tried to hand over and nobody took over.
    pub(crate) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    pub(crate) fn unmute_all(&mut self) {
        self.muted.clear();
    }

    /// True if `node` recently failed to take over.
    pub(crate) fn is_muted(&self, now: MonotonicTime, node: NodeId) -> bool {
        self.muted.get(&node).is_some_and(|until| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::election::ranking::RankEntry;
    use crate::election::score::TieBreak;

    const ME: NodeId = NodeId(1);

    fn table(rows: &[(u64, f64, bool)]) -> Ranking {
        let rows = rows.iter().map(|&(n, score, caught_up)| RankEntry {
            node: NodeId(n),
            score,
            caught_up,
        });
        Ranking::order(1, rows.collect(), TieBreak::DEFAULT)
    }

    fn check(rows: &[(u64, f64, bool)], dead: &[u64], expected: Option<u64>) {
        let got = plan_handover(&table(rows), ME, |n| !dead.contains(&n.0));
        assert_eq!(got.map(|n| n.0), expected);
    }

    #[test]
    fn drain_hands_over_to_the_best_live_caught_up_other() {
        let rows = [(1, 0.9, true), (2, 0.8, false), (3, 0.7, true), (4, 0.6, true)];
        check(&rows, &[], Some(3));
        check(&rows, &[3], Some(4));
        check(&rows, &[3, 4], None);
        check(&[(1, 0.9, true)], &[], None);
    }

    /// Seconds until a leader with score `mine` hands over to a voter with score `theirs`.
    fn yields_after(stabiliser: &mut Stabiliser, mine: f64, theirs: f64) -> Option<u64> {
        stabiliser.on_leading(MonotonicTime(0));
        let rows = table(&[(1, mine, true), (2, theirs, true)]);
        (0..7_200).find(|s| {
            stabiliser.consider(MonotonicTime(s * 1_000_000), &rows, ME, |_| true)
                == Some(NodeId(2))
        })
    }

    #[test]
    fn a_leader_yields_only_if_it_is_bad_and_another_much_better() {
        let new = || Stabiliser::new(&Config::default().election);
        assert_eq!(yields_after(&mut new(), 0.66, 1.0), None, "above the floor");
        assert_eq!(yields_after(&mut new(), 0.6, 0.84), None, "within the margin");
        assert_eq!(yields_after(&mut new(), 0.47, 0.9), Some(60), "busy CPU, free memory, long up");
    }

    /// Seconds until a new leader hands over early to voter 2 with score `theirs`. `these` are excluded.
    fn yields_early(mine: f64, theirs: f64, these: &[u64], profile: &str) -> Option<u64> {
        let mut stabiliser = Stabiliser::new(&Config::profile(profile).unwrap().election);
        stabiliser.on_leading(MonotonicTime(0));
        stabiliser.allow_early_except(these.iter().copied().map(NodeId).collect());
        let rows = table(&[(1, mine, true), (2, theirs, true)]);
        let moves: Vec<u64> = (0..55)
            .filter(|s| {
                stabiliser.consider(MonotonicTime(s * 1_000_000), &rows, ME, |_| true).is_some()
            })
            .collect();
        assert!(moves.len() <= 1, "it flaps: {moves:?}");
        moves.first().copied()
    }

    #[test]
    fn a_new_leader_yields_once_to_a_much_better_voter_that_could_not_lead_before() {
        assert_eq!(yields_early(0.7, 0.96, &[], "lan"), Some(5), "above the floor, without a rest");
        assert_eq!(yields_early(0.7, 0.9, &[], "lan"), None, "within the margin");
        assert_eq!(yields_early(0.2, 0.9, &[1, 2], "lan"), None, "it was elected beside this one");
        assert_eq!(yields_early(0.2, 0.9, &[1, 3], "lan"), Some(5), "this one has come since");
    }

    #[test]
    fn a_leader_yields_early_in_its_first_half_minute_alone() {
        let mut s = Stabiliser::new(&Config::default().election);
        s.on_leading(MonotonicTime(0));
        s.allow_early_except(BTreeSet::new());
        let rows = table(&[(1, 0.7, true), (2, 0.96, true)]);
        let late = 27..7_200;
        let mut moves = late
            .filter(|t| s.consider(MonotonicTime(t * 1_000_000), &rows, ME, |_| true).is_some());
        assert_eq!(moves.next(), None, "2 has been better for three seconds when the time is over");
    }

    #[test]
    fn a_classic_leader_yields_to_whoever_scores_higher_every_three_seconds() {
        let mut s = Stabiliser::new(&Config::profile("classic").unwrap().election);
        assert_eq!(yields_after(&mut s.clone(), 44.0, 44.5), Some(3));
        assert_eq!(yields_after(&mut s.clone(), 44.0, 44.0), None, "an equal is not better");
        s.on_leading(MonotonicTime(0));
        let rows = table(&[(1, 44.0, true), (2, 44.5, true)]);
        let moves: Vec<u64> = (0..20)
            .filter(|t| s.consider(MonotonicTime(t * 1_000_000), &rows, ME, |_| true).is_some())
            .collect();
        assert_eq!(moves, [3, 6, 9, 12, 15, 18]);
    }

    #[test]
    fn the_cool_down_doubles() {
        let mut s = Stabiliser::new(&Config::default().election);
        s.on_leading(MonotonicTime(0));
        let rows = table(&[(1, 0.1, true), (2, 0.9, true)]);
        let moves: Vec<u64> = (0..2_000)
            .filter(|s_| s.consider(MonotonicTime(s_ * 1_000_000), &rows, ME, |_| true).is_some())
            .collect();
        assert_eq!(&moves[..3], &[60, 180, 420]);
    }

    #[test]
    fn a_failed_handover_doubles_the_cool_down_once_more() {
        let mut s = Stabiliser::new(&Config::default().election);
        s.on_leading(MonotonicTime(0));
        let rows = table(&[(1, 0.1, true), (2, 0.9, true)]);
        let mut moves = Vec::new();
        // The rest is doubled until the old handovers are forgotten.
        for second in 0..MEMORY.as_secs() {
            let now = MonotonicTime(second * 1_000_000);
            if s.consider(now, &rows, ME, |_| true).is_some() {
                moves.push(second);
                s.on_failed(now);
            }
        }
        assert_eq!(moves, [60, 300], "two doublings after each");
    }

    #[test]
    fn a_handover_fails_once_its_time_is_over_and_who_failed_is_muted() {
        let (ms, two) = (Duration::from_millis, NodeId(2));
        let (start, mut t) = (MonotonicTime(1_000_000), Transfer::default());
        t.on_started(start, two, ms(60));
        assert_eq!(t.take_overdue(start.after(ms(59))), None);
        assert!(!t.has_failed() && t.due() == Some(start.after(ms(60))));
        let failed = start.after(ms(60));
        assert_eq!(t.take_overdue(failed), Some(Failed { to: two, first: true }));
        assert_eq!((t.take_overdue(failed), t.due()), (None, None), "told once");
        assert!(t.has_failed() && t.is_muted(failed, two) && !t.is_muted(failed, NodeId(3)));
        t.on_started(failed, NodeId(3), ms(60));
        let again = failed.after(ms(60));
        assert_eq!(t.take_overdue(again), Some(Failed { to: NodeId(3), first: false }));
        t.on_ended();
        assert!(!t.has_failed() && t.is_muted(again, two), "muted beyond the reign");
        assert!(!t.is_muted(failed.after(MUTED_FOR), two));
    }

    #[test]
    fn a_gust_shorter_than_the_dwell_moves_nobody() {
        let mut s = Stabiliser::new(&Config::default().election);
        s.on_leading(MonotonicTime(0));
        let (bad, good) =
            (table(&[(1, 0.1, true), (2, 0.9, true)]), table(&[(1, 0.8, true), (2, 0.9, true)]));
        for second in 0..1_000 {
            let rows = if second % 5 == 4 { &good } else { &bad };
            assert_eq!(s.consider(MonotonicTime(second * 1_000_000), rows, ME, |_| true), None);
        }
    }
}
