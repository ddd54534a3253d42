//! A leader leads only while it can serve: if it is stalled, and a majority without it would not be, it gives way.
//!
//! Small heartbeats on an open connection pass where nothing else does, so two things are watched besides them:
//!
//! - each follower calls its leader once a second as a client must: on a new connection, and with full packets;
//! - the leader compares the ends of the logs that the followers report with its own.
//!
//! A *stall* is a time in which one of these makes no progress. It is counted in checks, so that a pause of the process
//! adds nothing. The leader is *stalled* if too few voters without a stall are left for a quorum. From half of that
//! time on, it asks the voters for *trials*: calls to each other on new connections. Only a majority that passes them
//! replaces the leader, so a fault that all voters have moves nothing.
//!
//! To *give way*, the leader steps down without a handover. Its *penalty* is the time for which it then ranks last.

use super::boundary::ElectionEffect;
use super::{Elector, RaftRole};
use crate::MonotonicTime;
use crate::ids::{LogId, NodeId, Term};
use crate::sorted::set_membership;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Interval of [`Elector::check_stalls`].
pub const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Checks between two tests of a leader that answers, and of one that does not.
const CHECKS_PER_TEST: u32 = 4;
const CHECKS_PER_RETEST: u32 = 2;
/// How long a voter ranks last after it gave way. The time doubles with each repetition, at most [`DOUBLINGS`] times.
const PENALTY: Duration = Duration::from_mins(1);
const DOUBLINGS: u32 = 6;

/// What a stalled leader cannot do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It takes no calls, as behind a firewall or with a wrong MTU.
    Calls,
    /// Its entries do not arrive, as on a link that drops large packets.
    Entries,
}

/// A test of the link to a voter, on a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkTest {
    /// A call and its answer each fill an ordinary packet.
    Call,
    /// They fill a jumbo frame, as entries may.
    LargeCall,
}

/// What a follower tells its leader with each score.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StallReport {
    /// For how long it has failed to call the leader.
    pub calls_fail_for: Duration,
    /// Its disk is writing, which may be why its log does not grow.
    pub is_writing: bool,
    /// The voters that have answered its last small trial, and its last large one.
    pub answer_calls: BTreeSet<NodeId>,
    pub answer_large_calls: BTreeSet<NodeId>,
}

/// The leader's record of one follower.
#[derive(Clone, Debug, Default)]
struct Follower {
    report: StallReport,
    /// The end of its log at the last check, and at its last report.
    checked_log: LogId,
    reported_log: LogId,
    entries_fail_for: Duration,
    /// When it last polled this leader, and for how long it has done so without answering.
    polled: Option<MonotonicTime>,
    only_polls_for: Duration,
}

/// A follower's tests of its leader, and its trials.
#[derive(Clone, Debug, Default)]
struct Tests {
    report: StallReport,
    /// Checks since the last test of the leader, and whether none has succeeded since.
    age: u32,
    is_unanswered: bool,
    are_trials_wanted: bool,
    running_trials: BTreeSet<(NodeId, LinkTest)>,
}

/// The last time that this voter gave way.
#[derive(Clone, Copy, Debug)]
struct Penalty {
    failure: Failure,
    /// Earlier penalties that have doubled this one; at most [`DOUBLINGS`].
    repetitions: u32,
    ends: MonotonicTime,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Stalls {
    /// The term of `followers` and `tests`.
    term: Term,
    followers: BTreeMap<NodeId, Follower>,
    /// The end of the leader's log at the last check.
    checked_log: LogId,
    tests: Tests,
    penalty: Option<Penalty>,
    /// The term in which this voter last gave way, and the time until which it leaves the election to the others.
    gave_way: (Term, MonotonicTime),
}

/// A fault of a link that this voter knows of, for people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkProblem {
    /// The follower hears the leader, but cannot call it. Both know that.
    CallsFail { follower: NodeId, leader: NodeId },
    /// This voter polls this leader, but does not answer it.
    VoterTakesNoCalls(NodeId),
    /// This voter answers this leader's heartbeats, but gets no entries.
    VoterGetsNoEntries(NodeId),
    /// This voter gave way, and ranks last for so much longer.
    GaveWay(Failure, Duration),
}

impl Elector {
    /// Call this every [`CHECK_EVERY`]. `is_writing`: this node's disk is busy. `receiving`: the voters to which bytes
    /// of entries or of a snapshot have moved since the last check. Returns the tests to start.
    pub fn check_stalls(
        &mut self,
        now: MonotonicTime,
        is_writing: bool,
        receiving: &BTreeSet<NodeId>,
    ) -> Vec<(NodeId, LinkTest)> {
        self.follow_term();
        self.stalls.tests.report.is_writing = is_writing;
        self.stalls.penalty.take_if(|it| now >= it.ends.after(PENALTY * (1 << DOUBLINGS)));
        if self.plain || !self.is_voter() {
            return Vec::new();
        }
        if self.view.role == RaftRole::Leader {
            self.check_followers(now, is_writing, receiving);
            self.give_way_if_stalled(now);
            return Vec::new();
        }
        match self.view.leader.filter(|_| !self.suspects(now)) {
            Some(leader) => self.test_leader(leader).into_iter().chain(self.trials()).collect(),
            None => {
                self.stalls.tests.report.calls_fail_for = Duration::ZERO;
                Vec::new()
            }
        }
    }

    /// How long a test may take.
    pub fn test_ttl(&self, node: NodeId) -> Duration {
        self.limit(self.stall, node)
    }

    /// A test of [`Elector::check_stalls`] has ended.
    pub fn on_tested(&mut self, node: NodeId, test: LinkTest, is_answered: bool) {
        let tests = &mut self.stalls.tests;
        if is_answered && self.view.leader == Some(node) {
            (tests.is_unanswered, tests.report.calls_fail_for) = (false, Duration::ZERO);
        }
        if tests.running_trials.remove(&(node, test)) {
            let answering = match test {
                LinkTest::Call => &mut tests.report.answer_calls,
                LinkTest::LargeCall => &mut tests.report.answer_large_calls,
            };
            set_membership(answering, node, is_answered);
        }
    }

    /// The leader's table has come. Returns what this follower tells it.
    pub fn report_stalls(&mut self, are_trials_wanted: bool) -> StallReport {
        self.follow_term();
        let tests = &mut self.stalls.tests;
        tests.are_trials_wanted = are_trials_wanted;
        if !are_trials_wanted {
            tests.running_trials.clear();
            tests.report.answer_calls.clear();
            tests.report.answer_large_calls.clear();
        }
        tests.report.clone()
    }

    /// `node` answered this leader's table.
    pub fn on_stall_report(&mut self, node: NodeId, report: StallReport, log: LogId) {
        self.follow_term();
        if self.view.voters.contains(&node) {
            let follower = self.stalls.followers.entry(node).or_default();
            (follower.report, follower.reported_log) = (report, log);
        }
    }

    /// True if this leader asks its followers for trials.
    pub fn wants_trials(&self, now: MonotonicTime) -> bool {
        self.failure(now, 0.5).is_some()
    }

    pub fn link_problems(&self, now: MonotonicTime) -> Vec<LinkProblem> {
        let lasts = |time: Duration, node: NodeId| time >= self.limit(self.stall, node);
        let calls_fail = |leader: &NodeId| lasts(self.stalls.tests.report.calls_fail_for, *leader);
        let of_leader = self.view.leader.filter(calls_fail);
        let of_leader =
            of_leader.map(|leader| LinkProblem::CallsFail { follower: self.me, leader });
        let answering = self.answering(now);
        let of_followers = self.followers().filter_map(|(node, follower)| {
            if lasts(follower.only_polls_for, node) {
                return Some(LinkProblem::VoterTakesNoCalls(node));
            }
            if lasts(follower.entries_fail_for, node) {
                return Some(LinkProblem::VoterGetsNoEntries(node));
            }
            let cannot_call =
                answering.contains(&node) && lasts(follower.report.calls_fail_for, node);
            cannot_call.then_some(LinkProblem::CallsFail { follower: node, leader: self.me })
        });
        let penalty = self.stalls.penalty.filter(|it| now < it.ends);
        let own = penalty.map(|it| LinkProblem::GaveWay(it.failure, it.ends.since(now)));
        of_leader.into_iter().chain(of_followers).chain(own).collect()
    }

    pub(super) fn on_polled_as_leader(&mut self, now: MonotonicTime, node: NodeId) {
        self.follow_term();
        if self.view.voters.contains(&node) {
            self.stalls.followers.entry(node).or_default().polled = Some(now);
        }
    }

    pub(super) fn has_penalty(&self) -> bool {
        self.stalls.penalty.is_some_and(|it| self.observed < it.ends)
    }

    /// Why this voter gave way in `term`, if it did.
    pub(super) fn gave_way_in(&self, term: Term) -> Option<Failure> {
        self.stalls.penalty.filter(|_| self.stalls.gave_way.0 == term).map(|it| it.failure)
    }

    /// True from giving way until this voter hears its successor. With the longest log, it would win again.
    pub(super) fn abstains(&self, now: MonotonicTime) -> bool {
        now < self.stalls.gave_way.1 && self.detector.leader().is_none()
    }

    /// What was seen of one leader says nothing about the next.
    fn follow_term(&mut self) {
        let stalls = &mut self.stalls;
        if std::mem::replace(&mut stalls.term, self.view.term) != self.view.term {
            (stalls.followers, stalls.tests) = Default::default();
        }
    }

    /// The other voters, while this one leads.
    fn followers(&self) -> impl Iterator<Item = (NodeId, &Follower)> {
        let leads = self.view.role == RaftRole::Leader && self.stalls.term == self.view.term;
        let all = self.stalls.followers.iter().map(|(node, follower)| (*node, follower));
        all.filter(move |(node, _)| leads && self.view.voters.contains(node))
    }

    fn test_leader(&mut self, leader: NodeId) -> Option<(NodeId, LinkTest)> {
        let tests = &mut self.stalls.tests;
        tests.age += 1;
        if tests.is_unanswered {
            tests.report.calls_fail_for += CHECK_EVERY;
        }
        if tests.age < if tests.is_unanswered { CHECKS_PER_RETEST } else { CHECKS_PER_TEST } {
            return None;
        }
        (tests.age, tests.is_unanswered) = (0, true);
        Some((leader, LinkTest::Call))
    }

    fn trials(&mut self) -> Vec<(NodeId, LinkTest)> {
        let tests = &mut self.stalls.tests;
        let is_tried = |node: &&NodeId| {
            tests.are_trials_wanted && **node != self.me && Some(**node) != self.view.leader
        };
        let others = self.view.voters.iter().filter(is_tried);
        let all = others.flat_map(|node| [(*node, LinkTest::Call), (*node, LinkTest::LargeCall)]);
        let new = Vec::from_iter(all.filter(|trial| !tests.running_trials.contains(trial)));
        tests.running_trials.extend(&new);
        new
    }

    fn check_followers(
        &mut self,
        now: MonotonicTime,
        is_writing: bool,
        receiving: &BTreeSet<NodeId>,
    ) {
        let (answering, pause) = (self.answering(now), self.campaign.longest_pause() + CHECK_EVERY);
        let sent_log = std::mem::replace(&mut self.stalls.checked_log, self.view.last_log);
        self.stalls.followers.retain(|node, _| self.view.voters.contains(node));
        for (node, follower) in &mut self.stalls.followers {
            let answers = answering.contains(node);
            let polls = follower.polled.is_some_and(|at| now.since(at) <= pause);
            let longer = follower.only_polls_for + CHECK_EVERY;
            follower.only_polls_for = if polls && !answers { longer } else { Duration::ZERO };
            let log = follower.reported_log;
            let has_grown = std::mem::replace(&mut follower.checked_log, log) != log;
            if !answers || has_grown || log >= sent_log || receiving.contains(node) {
                follower.entries_fail_for = Duration::ZERO;
            } else if !is_writing && !follower.report.is_writing {
                follower.entries_fail_for += CHECK_EVERY;
            }
        }
    }

    /// What fails, if this leader has no quorum without the voters that are stalled for this `share` of their limit.
    fn failure(&self, now: MonotonicTime, share: f64) -> Option<Failure> {
        let answering = self.answering(now);
        let failures = self.followers().filter(|(node, _)| answering.contains(node));
        let failures = Vec::from_iter(failures.filter_map(|(node, follower)| {
            let most = self.limit(self.stall, node).mul_f64(share);
            let calls = (follower.report.calls_fail_for >= most).then_some(Failure::Calls);
            calls.or((follower.entries_fail_for >= most).then_some(Failure::Entries))
        }));
        failures.first().copied().filter(|_| answering.len() - failures.len() < self.quorum())
    }

    /// True if some follower can send entries to a quorum without this leader, and takes the calls of that quorum.
    fn others_could_serve(&self, now: MonotonicTime) -> bool {
        let answering = self.answering(now);
        let others = || self.followers().filter(|(node, _)| answering.contains(node));
        others().any(|(successor, its)| {
            let served = others().filter(|(node, other)| {
                its.report.answer_large_calls.contains(node)
                    && other.report.answer_calls.contains(&successor)
            });
            served.count() + 1 >= self.quorum()
        })
    }

    /// A handover would wait for entries that do not arrive. So the leader falls silent, and the others elect.
    fn give_way_if_stalled(&mut self, now: MonotonicTime) {
        let Some(failure) = self.failure(now, 1.0) else { return };
        let term = self.view.term;
        if !self.others_could_serve(now) || self.gave_way_in(term).is_some() {
            return;
        }
        let repetitions = self.stalls.penalty.map_or(0, |it| (it.repetitions + 1).min(DOUBLINGS));
        let ends = now.after(PENALTY * (1 << repetitions));
        self.stalls.penalty = Some(Penalty { failure, repetitions, ends });
        self.stalls.gave_way = (term, now.after(self.quorum_limit(self.stall) * 2));
        self.push(ElectionEffect::AdoptTerm(term + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::election::RaftView;

    const LOG: LogId = (9, 5);
    const BEHIND: LogId = (9, 4);

    /// Voter 1 of `count`, which leads.
    struct Leader {
        elector: Elector,
        now: MonotonicTime,
        count: u64,
        term: Term,
    }

    impl Leader {
        fn new(count: u64, config: &Config) -> Self {
            let elector = Elector::new(NodeId(1), config, 1);
            let mut leader = Leader { elector, now: MonotonicTime(1_000_000), count, term: 7 };
            leader.elector.set_score(0.9);
            leader.lead_again();
            leader
        }

        fn lead_again(&mut self) {
            self.term += 2;
            let (role, leader) = (RaftRole::Leader, Some(NodeId(1)));
            let voters = (1..=self.count).map(NodeId).collect();
            let view = RaftView { term: self.term, role, leader, voters, last_log: LOG };
            self.elector.on_raft_changed(self.now, view);
        }

        /// The time until it gives way, within a minute. `answer` is that of a voter, or `None` if it is silent.
        fn gives_way(
            &mut self,
            receiving: &[u64],
            answer: impl Fn(u64) -> Option<(StallReport, LogId)>,
        ) -> Option<Duration> {
            let (began, receiving) = (self.now, receiving.iter().copied().map(NodeId).collect());
            for _ in 0..240 {
                self.now = self.now.after(CHECK_EVERY);
                for voter in 2..=self.count {
                    let Some((report, log)) = answer(voter) else { continue };
                    self.elector.on_peer_score(self.now, NodeId(voter), 0.5, log);
                    self.elector.on_stall_report(NodeId(voter), report, log);
                }
                self.elector.check_stalls(self.now, false, &receiving);
                if self.elector.tick(self.now).contains(&ElectionEffect::AdoptTerm(self.term + 1)) {
                    return Some(self.now.since(began));
                }
            }
            None
        }
    }

    /// The report of a voter whose trials all succeed.
    fn connected(voter: u64) -> StallReport {
        let others = BTreeSet::from_iter((2..=5).filter(|it| *it != voter).map(NodeId));
        let answer_calls = others.clone();
        StallReport { answer_calls, answer_large_calls: others, ..StallReport::default() }
    }

    fn gives_way(count: u64, answer: impl Fn(u64) -> Option<(StallReport, LogId)>) -> bool {
        Leader::new(count, &Config::default()).gives_way(&[], answer).is_some()
    }

    #[test]
    fn a_leader_gives_way_only_if_it_has_no_quorum_and_the_others_have_one() {
        let behind = |lagging: &'static [u64], silent: &'static [u64]| {
            move |voter| {
                let log = if lagging.contains(&voter) { BEHIND } else { LOG };
                (!silent.contains(&voter)).then(|| (connected(voter), log))
            }
        };
        assert!(gives_way(3, behind(&[2, 3], &[])));
        assert!(!gives_way(3, behind(&[2], &[])));
        assert!(!gives_way(3, behind(&[2], &[3])));
        assert!(!gives_way(5, behind(&[2, 3], &[])));
        assert!(gives_way(5, behind(&[2, 3], &[4])));
        assert!(!gives_way(5, behind(&[2, 3], &[4, 5])));
    }

    #[test]
    fn a_fault_that_the_others_have_too_moves_nothing() {
        let calls_fail_for = Duration::from_mins(1);
        let cannot_call = |voter| StallReport { calls_fail_for, ..connected(voter) };
        assert!(gives_way(3, |voter| Some((cannot_call(voter), LOG))));
        let no_calls = |voter| StallReport { answer_calls: BTreeSet::new(), ..cannot_call(voter) };
        assert!(!gives_way(3, |voter| Some((no_calls(voter), LOG))));
        let small = |voter| StallReport { answer_large_calls: BTreeSet::new(), ..connected(voter) };
        assert!(!gives_way(3, |voter| Some((small(voter), BEHIND))));
    }

    #[test]
    fn slow_disks_slow_links_and_plain_raft_keep_their_leader() {
        let writing = |voter| StallReport { is_writing: true, ..connected(voter) };
        assert!(!gives_way(3, |voter| Some((writing(voter), BEHIND))));
        let behind = |voter| Some((connected(voter), BEHIND));
        assert_eq!(Leader::new(3, &Config::default()).gives_way(&[2], behind), None);
        assert_eq!(Leader::new(3, &Config::profile("raft").unwrap()).gives_way(&[], behind), None);
    }

    #[test]
    fn a_voter_that_gave_way_ranks_last_for_a_growing_time() {
        let mut leader = Leader::new(3, &Config::default());
        for minutes in [1, 2, 4] {
            let took = leader.gives_way(&[], |voter| Some((connected(voter), BEHIND)));
            assert_eq!(took, Some(Duration::from_millis(2_250)));
            let left = Duration::from_mins(minutes);
            let problems = leader.elector.link_problems(leader.now);
            assert_eq!(problems.last(), Some(&LinkProblem::GaveWay(Failure::Entries, left)));
            assert_eq!(leader.elector.tell_score(), 0.0);
            leader.now = leader.now.after(left);
            leader.lead_again();
            assert_eq!(leader.elector.tell_score(), 0.9);
        }
    }
}
