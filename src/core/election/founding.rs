//! Decides which founder of a new cluster creates the log and leads first: the one with the best score.
//!
//! ```text
//!   founders call each other and exchange scores ── all there, all measured ──▶ the lowest address writes the list
//!   ──▶ the others read it there ──▶ the first on the list creates the log and campaigns; the next if no log comes
//! ```
//! The first log entry holds the members on the list, whichever founder creates it. So it does no harm if two founders
//! create it, and no vote depends on a score.
//!
//! Founders agree on a list instead of on scores, because scores change while they travel.
//!
//! *Founders* are the voters that a new cluster is configured with. The *list* has them in the order of their scores. A
//! *witness* is a node whose existing log names this founder. A *namesake* is another founder with the same name.

use super::formulas::{Formula, Formulas};
use super::ranking::{RankEntry, Ranking};
use super::score::TieBreak;
use crate::MonotonicTime;
use crate::config::Config;
use crate::election::score_sanitizer::ScoreSanitizer;
use crate::ids::{ClusterId, NodeId};
use crate::state::command::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long complete founders wait for one that has not measured its score yet.
pub(crate) const READING: Duration = Duration::from_millis(500);
/// How long a founder has to send its log to the others before the next on the list creates one too.
const TURN: Duration = Duration::from_secs(2);

/// How long a silent witness keeps founders from founding. It may be restarting.
const WITNESS_PATIENCE: Duration = Duration::from_secs(5);
/// Maximum number of witnesses; more than a group has voters.
const MAX_WITNESSES: usize = 16;

/// The message with which a founder introduces itself to another.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Introduction {
    pub member: Member,
    /// `None` until it has measured itself.
    pub score: Option<f64>,
    pub formula: Formula,
    /// Addresses of the founders in its configuration, sorted; empty if it has none yet.
    pub addresses: Vec<String>,
    pub cluster: Option<ClusterId>,
    /// The founders that it has met, or those of its cluster.
    pub met: BTreeSet<NodeId>,
    /// The founders, best first, once it knows the list.
    pub list: Vec<Member>,
    pub lacks_log: bool,
}

/// The next step of a founder that has called all others.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// Call them again, because a founder or the list is missing.
    CallAgain,
    /// Call them again at this time at the latest, because a founder has not measured itself yet.
    CallAgainBy(MonotonicTime),
    /// The cluster exists without this node as a founder: join it.
    Join,
    /// The list is complete: create the log.
    Begin(Vec<Member>),
    /// This node belongs to a cluster whose log no founder has: found another one under a new id.
    StartOver,
    /// The founder at this address has the same name.
    NameInUse(String),
}

/// What one founder knows of the others.
#[derive(Clone, Debug, Default)]
pub struct Founding {
    addresses: Vec<String>,
    score: Option<f64>,
    met: BTreeMap<String, Met>,
    /// Addresses at which a new process appeared since this founder started its calls.
    replaced: BTreeSet<String>,
    /// The cluster that this founder belonged to when it started its calls. The answers may be older than one that it
    /// has learned since.
    cluster: Option<ClusterId>,
    complete_since: Option<MonotonicTime>,
    list: Vec<Member>,
    /// Addresses of other nodes that have a log which lists this founder. No cluster is founded while they answer.
    witnesses: BTreeSet<String>,
    witnessed: Option<MonotonicTime>,
    /// The address of a founder with this node's name.
    namesake: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
struct Met {
    id: NodeId,
    measured: bool,
    belongs: bool,
}

impl Founding {
    /// Starts to found a cluster of the nodes at `addresses`, which are sorted. `me` is one of them.
    pub fn begin(&mut self, addresses: Vec<String>, me: &Member) {
        self.addresses = addresses;
        self.met.insert(me.address.clone(), Met::known(me.id));
    }

    /// The cluster exists already. `voters` are its members with their addresses.
    pub fn resume(
        &mut self,
        addresses: Vec<String>,
        voters: impl Iterator<Item = (NodeId, String)>,
    ) {
        self.addresses = addresses;
        self.met = voters.map(|(id, address)| (address, Met::known(id))).collect();
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// The node at `address` has a log which lists this node.
    pub fn add_witness(&mut self, address: String) {
        if self.witnesses.len() < MAX_WITNESSES {
            self.witnesses.insert(address);
        }
    }

    pub fn witnesses(&self) -> &BTreeSet<String> {
        &self.witnesses
    }

    /// Sets this node's score. Returns true the first time, because other founders may wait for it.
    pub fn on_score(&mut self, score: f64) -> bool {
        self.score.replace(score).is_none()
    }

    /// This node's introduction. `cluster` is its cluster, unless that follows from the list.
    pub fn introduce(&self, member: Member, cluster: Option<ClusterId>) -> Introduction {
        let listed = (!self.list.is_empty()).then(|| cluster_of(self.list.iter().map(|m| m.id)));
        Introduction {
            member,
            score: self.score,
            addresses: self.addresses.clone(),
            cluster: cluster.or(listed),
            met: self.met.values().map(|met| met.id).collect(),
            list: self.list.clone(),
            ..Introduction::default()
        }
    }

    /// Another founder called. Returns true if this node should call all founders now.
    pub fn on_called(&mut self, me: &Member, them: &Introduction) -> bool {
        let address = &them.member.address;
        let is_founder = self.addresses.contains(address) && *address != me.address;
        if !is_founder || !self.list.is_empty() {
            return false;
        }
        if is_namesake(me, them) {
            return self.namesake.replace(address.clone()).is_none();
        }
        let known = Met::of(them);
        let before = self.met.insert(address.clone(), known.clone());
        if before.as_ref().is_none_or(|before| before.id != known.id) {
            self.replaced.insert(address.clone());
        }
        // Only the writer of the list needs to act; the others wait for its list.
        let concerned =
            self.writes(me) || (known.belongs && self.addresses.first() == Some(address));
        concerned && before != Some(known)
    }

    /// Starts a round of calls. `cluster` is the one that this node belongs to. Returns the addresses to call.
    pub fn call(&mut self, me: &Member, cluster: Option<ClusterId>) -> Vec<String> {
        self.cluster = cluster;
        self.replaced.clear();
        let witnesses = self.witnesses.iter().filter(|address| !self.addresses.contains(address));
        let all = self.addresses.iter().chain(witnesses);
        all.filter(|address| **address != me.address).cloned().collect()
    }

    /// All calls of the round have ended. `answers` has at most one answer from each address.
    pub fn on_answers(
        &mut self,
        now: MonotonicTime,
        me: &Member,
        mut answers: Vec<Introduction>,
        config: &Config,
    ) -> Next {
        let is_founder = |them: &Introduction| {
            them.addresses == self.addresses && self.addresses.contains(&them.member.address)
        };
        answers.retain(|them| self.addresses.contains(&them.member.address) || !them.lacks_log);
        let founders = || answers.iter().filter(|them| is_founder(them));
        let is_abandoned = self.cluster.is_some()
            && founders().count() + 1 == self.addresses.len()
            && founders().any(|them| them.cluster != self.cluster)
            && answers.iter().all(|them| them.lacks_log && them.list.is_empty());
        if is_abandoned {
            return Next::StartOver;
        }
        let is_strange = |them: &Introduction| them.cluster.is_some() && !them.met.contains(&me.id);
        if answers.iter().any(is_strange) {
            self.witnessed = Some(now);
            return Next::Join;
        }
        let has_witness = self.witnesses.iter().any(|address| !self.addresses.contains(address));
        if has_witness && now < self.witnessed.get_or_insert(now).after(WITNESS_PATIENCE) {
            return Next::CallAgain;
        }
        // A node that does not know the same founders yet only listens.
        answers.retain(is_founder);
        let namesake = answers.iter().find(|them| is_namesake(me, them));
        if let Some(address) = namesake.map(|them| &them.member.address).or(self.namesake.as_ref())
        {
            return Next::NameInUse(address.clone());
        }
        for them in &answers {
            let (id, address) = (them.member.id, &them.member.address);
            let is_another = self.met.get(address).is_some_and(|met| met.id != id);
            if is_another && self.replaced.contains(address) {
                // A new process has called from this address in the meantime and may write another list. A list in this
                // older answer is void.
                return Next::CallAgain;
            }
            self.met.insert(address.clone(), Met::of(them));
        }
        if !self.writes(me) {
            let writer =
                answers.into_iter().find(|a| self.addresses.first() == Some(&a.member.address));
            let list = writer.map(|writer| writer.list).unwrap_or_default();
            return if self.fits(&list, me) { self.take(list) } else { Next::CallAgain };
        }
        self.write(now, me, &answers, config)
    }

    /// True if this founder writes the list: it has the lowest address.
    fn writes(&self, me: &Member) -> bool {
        self.addresses.first() == Some(&me.address)
    }

    fn write(
        &mut self,
        now: MonotonicTime,
        me: &Member,
        answers: &[Introduction],
        config: &Config,
    ) -> Next {
        let (member, score, formula) = (me.clone(), self.score, Formula::of(&config.score));
        let own = Introduction { member, score, formula, ..Introduction::default() };
        let founders: BTreeMap<NodeId, &Introduction> =
            answers.iter().chain([&own]).map(|them| (them.member.id, them)).collect();
        let cluster = cluster_of(founders.keys().copied());
        let elsewhere = answers.iter().any(|them| them.cluster.is_some_and(|c| c != cluster));
        if founders.len() < self.addresses.len() || elsewhere {
            self.complete_since = None;
            return Next::CallAgain;
        }
        let due = self.complete_since.get_or_insert(now).after(READING);
        let measured = founders.len() == 1 || founders.values().all(|them| them.score.is_some());
        if !measured && now < due {
            return Next::CallAgainBy(due);
        }
        let (mut sanitizer, mut formulas) =
            (ScoreSanitizer::new(&config.score), Formulas::default());
        founders.iter().for_each(|(node, them)| formulas.set(*node, them.formula.clone()));
        let row = |(node, them): (&NodeId, &&Introduction)| RankEntry {
            node: *node,
            score: them
                .score
                .filter(|_| !config.election.plain && !formulas.is_outvoted(*node))
                .map_or(0.0, |told| sanitizer.take(*node, told).0),
            // A founder without a score ranks last.
            caught_up: them.score.is_some(),
        };
        let rows = founders.iter().map(row).collect();
        let ranking = Ranking::order(0, rows, TieBreak::of(&config.score));
        let member = |row: &RankEntry| Some(founders.get(&row.node)?.member.clone());
        let list = ranking.rows().iter().filter_map(member).collect();
        self.take(list)
    }

    /// True if `list` has this founder and exactly one node at each address.
    fn fits(&self, list: &[Member], me: &Member) -> bool {
        let addresses: BTreeSet<&String> = list.iter().map(|member| &member.address).collect();
        let mine = |member: &Member| member.id == me.id && member.address == me.address;
        list.len() == self.addresses.len()
            && addresses.into_iter().eq(&self.addresses)
            && list.iter().any(mine)
    }

    fn take(&mut self, list: Vec<Member>) -> Next {
        self.met =
            list.iter().map(|member| (member.address.clone(), Met::known(member.id))).collect();
        self.list = list.clone();
        Next::Begin(list)
    }
}

fn is_namesake(me: &Member, them: &Introduction) -> bool {
    them.member.name == me.name && them.member.id != me.id
}

impl Met {
    fn of(them: &Introduction) -> Self {
        let (measured, belongs) = (them.score.is_some(), them.cluster.is_some());
        Met { id: them.member.id, measured, belongs }
    }

    fn known(id: NodeId) -> Self {
        Met { id, measured: true, belongs: true }
    }
}

/// The id of the cluster with these founders. Each founder computes the same.
pub fn cluster_of(founders: impl IntoIterator<Item = NodeId>) -> ClusterId {
    let sorted: BTreeSet<NodeId> = founders.into_iter().collect();
    let mut hasher = xxhash_rust::xxh3::Xxh3::new();
    for id in sorted {
        hasher.update(&id.to_bytes());
    }
    ClusterId(hasher.digest128())
}

/// How long `me` waits for a log from the founders before it on `list`, until it creates the log itself.
pub fn patience(list: &[Member], me: NodeId) -> Duration {
    TURN * list.iter().take_while(|member| member.id != me).count() as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::SeededRng;

    /// A process at a founder's address. It calls the others one by one, and a new process may replace it at any time.
    struct Process {
        me: Member,
        founding: Founding,
        /// The addresses that it still has to call in this round, and the answers so far.
        calls: Option<(Vec<String>, Vec<Introduction>)>,
        done: bool,
    }

    struct World {
        processes: BTreeMap<String, Process>,
        chance: SeededRng,
        started: u64,
        now: MonotonicTime,
    }

    impl World {
        fn new(scores: &[f64], seed: u64) -> Self {
            let (processes, chance) = (BTreeMap::new(), SeededRng::seeded(seed));
            let mut world = World { processes, chance, started: 0, now: MonotonicTime(1_000_000) };
            let addresses: Vec<String> = (0..scores.len()).map(|n| format!("h:{n}")).collect();
            for (address, score) in addresses.iter().zip(scores) {
                world.start(address, &addresses, Some(*score));
            }
            world
        }

        fn start(&mut self, address: &str, addresses: &[String], score: Option<f64>) {
            self.started += 1;
            let me = Member {
                id: NodeId(self.started),
                name: address.to_owned(),
                address: address.to_owned(),
                ..Member::default()
            };
            let mut founding = Founding::default();
            founding.begin(addresses.to_vec(), &me);
            score.map(|score| founding.on_score(score));
            let process = Process { me, founding, calls: None, done: false };
            self.processes.insert(address.to_owned(), process);
        }

        fn restart(&mut self, address: &str) {
            let addresses: Vec<String> = self.processes.keys().cloned().collect();
            self.start(address, &addresses, Some(0.5));
        }

        fn draw(&mut self) -> String {
            let count = self.processes.len();
            self.processes.keys().nth(self.chance.below(count)).unwrap().clone()
        }

        /// The process at `address` takes its next step.
        fn step(&mut self, address: &str) {
            self.now = self.now.after(Duration::from_millis(1));
            let process = self.processes.get_mut(address).unwrap();
            let me = process.me.clone();
            if process.done {
                return;
            }
            let mut round = process.calls.take();
            let (open, answers) =
                round.get_or_insert_with(|| (process.founding.call(&me, None), vec![]));
            if let Some(other) = open.pop() {
                let words = process.founding.introduce(me, None);
                let them = self.processes.get_mut(&other).unwrap();
                them.founding.on_called(&them.me, &words);
                answers.push(them.founding.introduce(them.me.clone(), None));
                self.processes.get_mut(address).unwrap().calls = round;
                return;
            }
            let answers = std::mem::take(answers);
            let next = process.founding.on_answers(self.now, &me, answers, &Config::default());
            process.done = matches!(next, Next::Begin(_) | Next::Join);
        }

        fn lists(&self) -> Vec<Vec<u64>> {
            let ids = |p: &Process| p.founding.list.iter().map(|member| member.id.0).collect();
            self.processes.values().map(ids).filter(|list: &Vec<u64>| !list.is_empty()).collect()
        }
    }

    #[test]
    fn all_founders_hold_one_list_with_the_best_first_in_whatever_order_they_call() {
        for seed in 0..200 {
            let mut world = World::new(&[0.2, 0.9, 0.4, 0.7, 0.6], seed);
            while !world.processes.values().all(|process| process.done) {
                let address = world.draw();
                world.step(&address);
            }
            assert_eq!(world.lists(), vec![vec![2, 4, 5, 3, 1]; 5], "seed {seed}");
        }
    }

    #[test]
    fn two_lists_are_never_held_at_once_however_founders_are_replaced() {
        let mut with_list = 0;
        for seed in 0..3_000 {
            let mut world = World::new(&[0.2, 0.9, 0.4], seed);
            for _ in 0..120 {
                let address = world.draw();
                match world.chance.below(25) {
                    0 => world.restart(&address),
                    _ => world.step(&address),
                }
                let sets = world.lists().into_iter().map(BTreeSet::from_iter);
                let sets: BTreeSet<BTreeSet<u64>> = sets.collect();
                assert!(sets.len() <= 1, "seed {seed}: {sets:?}");
                with_list += sets.len();
            }
        }
        assert!(with_list > 1_000, "hardly anybody founded: {with_list}");
    }

    #[test]
    fn one_that_has_no_score_is_waited_for_half_a_second_and_then_comes_last() {
        for measured_after in [Some(200), None] {
            let mut world = World::new(&[0.2, 0.1], 1);
            let addresses = ["h:0".to_owned(), "h:1".to_owned()];
            world.start(&addresses[1], &addresses, None);
            let begun = world.now;
            while !world.processes.values().all(|process| process.done) {
                let passed = world.now.since(begun);
                if measured_after.is_some_and(|ms| passed >= Duration::from_millis(ms)) {
                    world.processes.get_mut(&addresses[1]).unwrap().founding.on_score(0.9);
                }
                addresses.iter().for_each(|address| world.step(address));
                assert!(passed < READING * 2);
            }
            let first = if measured_after.is_some() { 3 } else { 1 };
            assert_eq!(world.lists()[0][0], first);
            let waited = world.now.since(begun);
            assert_eq!(waited >= READING, measured_after.is_none(), "{waited:?}");
        }
    }

    #[test]
    fn a_founder_starts_over_only_if_its_cluster_is_older_than_the_empty_answers() {
        let mut world = World::new(&[0.5, 0.6, 0.7], 1);
        let Process { me, mut founding, .. } = world.processes.remove("h:1").unwrap();
        let empty = |them: &Process| Introduction {
            lacks_log: true,
            ..them.founding.introduce(them.me.clone(), None)
        };
        for (cluster, next) in [(None, Next::CallAgain), (Some(ClusterId(7)), Next::StartOver)] {
            founding.call(&me, cluster);
            let answers = world.processes.values().map(empty).collect();
            assert_eq!(founding.on_answers(world.now, &me, answers, &Config::default()), next);
        }
    }

    #[test]
    fn a_founder_that_comes_when_the_others_have_begun_joins() {
        let mut world = World::new(&[0.5, 0.6, 0.7], 1);
        while !world.processes.values().all(|process| process.done) {
            let address = world.draw();
            world.step(&address);
        }
        world.restart("h:0");
        while !world.processes["h:0"].done {
            world.step("h:0");
        }
        assert_eq!(world.lists(), vec![vec![3, 2, 1]; 2], "the late one has none");
    }

    #[test]
    fn a_founder_waits_for_the_log_of_those_before_it() {
        let member = |id| Member { id: NodeId(id), ..Member::default() };
        let list = [member(7), member(3), member(5)];
        let waits = [7, 3, 5].map(|id| patience(&list, NodeId(id)));
        assert_eq!(waits, [Duration::ZERO, TURN, TURN * 2]);
    }
}
