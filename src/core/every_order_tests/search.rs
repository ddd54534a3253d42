//! Visits reachable states and checks the invariants in each.

use super::model::Model;
use super::{Size, Step};
use hustings_core::ids::{NodeId, TaskId};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use xxhash_rust::xxh3::xxh3_128;

impl Model {
    /// Checks what must hold in every state: without copies, no task runs twice at the same time, and no report is
    /// late.
    pub(super) fn check(&mut self) {
        let mut hosts: BTreeMap<TaskId, NodeId> = BTreeMap::new();
        let mut twice = self.seen.late > 0;
        for node in self.cluster.nodes() {
            for (task, _) in node.attempts() {
                twice |= hosts.insert(task, node.member.id).is_some();
            }
        }
        self.seen.twice |= twice;
        assert!(
            !twice || self.copies > 0 || self.left.requeues < self.size.budget.requeues,
            "a task runs twice, or did: {hosts:?}"
        );
    }

    /// Checks a state in which nothing more must happen: every task has an outcome, and its submitter received it.
    pub(super) fn check_end(&self) {
        let done = self.seen.finished.len() as u128;
        assert_eq!(done, self.size.tasks, "lost: {:?}", self.cluster.state().live());
        if self.size.budget.elections == 0 {
            assert_eq!(self.seen.delivered.len() as u128, self.size.tasks, "nobody was told");
        }
    }

    /// A hash of everything that determines the next steps. `text` is reused, and hashed at once, for speed.
    fn fingerprint(&self, text: &mut String) -> u128 {
        let Model { left, cluster, seen, .. } = self;
        text.clear();
        write!(text, "{left:?}{cluster:?}{seen:?}").expect("a string takes any text");
        xxh3_128(text.as_bytes())
    }
}

/// Statistics of a search.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) states: usize,
    pub(super) steps: usize,
    /// Steps from visited states that were left when the budget ended.
    pub(super) untried: usize,
    /// States in which nothing more must happen.
    pub(super) ends: usize,
    pub(super) depth: usize,
    /// States reached after a committed steal.
    pub(super) stolen: usize,
    /// Most steals on one path.
    pub(super) most_steals: usize,
    /// States reached after a fault during a steal.
    pub(super) disturbed: usize,
    /// States reached after a task was copied, and after one ran twice.
    pub(super) copied: usize,
    pub(super) twice: usize,
    /// States reached after an entry that ended a task and assigned the next, and after a void assignment.
    pub(super) early: usize,
    pub(super) void: usize,
}

impl Found {
    /// True if the search visited every reachable state.
    pub(super) fn is_complete(&self) -> bool {
        self.untried == 0
    }

    fn count(&mut self, model: &Model, depth: usize) {
        self.states += 1;
        self.depth = self.depth.max(depth);
        self.stolen += usize::from(model.steals > 0);
        self.most_steals = self.most_steals.max(model.steals);
        self.disturbed += usize::from(model.disturbed > 0);
        self.copied += usize::from(model.copies > 0);
        self.early += usize::from(model.early > 0);
        self.void += usize::from(model.void > 0);
        self.twice += usize::from(model.seen.twice);
    }
}

/// Visits each reachable state once, up to a budget of states.
///
/// It follows random steps until it meets a known state, and continues at a random step that it has not tried. A
/// depth-first search would spend its whole budget on the last steps of one path, and never try an early fault.
pub(super) struct Search {
    size: Size,
    known: BTreeSet<u128>,
    text: String,
    /// For each visited state: its predecessor and the step from there. `None` for the first state.
    origins: Vec<Option<(usize, Step)>>,
    /// Steps that were not tried: a state, and a position among its possible steps.
    untried: Vec<(usize, usize)>,
    rng: SmallRng,
    /// The steps to the current state.
    path: Vec<Step>,
    found: Found,
    /// True once the search has ended without a failed check.
    has_passed: bool,
}

impl Search {
    pub(super) fn run(size: Size, max_states: usize) -> Found {
        let mut search = Search {
            size,
            known: BTreeSet::new(),
            text: String::new(),
            origins: Vec::new(),
            untried: Vec::new(),
            rng: SmallRng::seed_from_u64(0),
            path: Vec::new(),
            found: Found::default(),
            has_passed: false,
        };
        search.descend(Model::new(size), None);
        while !search.untried.is_empty() && search.found.states < max_states {
            let chosen = search.rng.random_range(0..search.untried.len());
            let (state, position) = search.untried.swap_remove(chosen);
            let mut model = search.replay(state);
            let step = model.steps()[position];
            search.take(&mut model, step);
            search.descend(model, Some((state, step)));
        }
        search.has_passed = true;
        Found { untried: search.untried.len(), ..search.found }
    }

    /// Visits `model` and a random path from it, until a state is known or has no step.
    fn descend(&mut self, mut model: Model, mut origin: Option<(usize, Step)>) {
        while self.known.insert(model.fingerprint(&mut self.text)) {
            let (state, steps) = (self.origins.len(), model.steps());
            self.origins.push(origin);
            self.found.count(&model, self.path.len());
            if !steps.iter().any(|step| step.is_progress()) {
                self.found.ends += 1;
                model.check_end();
            }
            if steps.is_empty() {
                return;
            }
            let chosen = self.rng.random_range(0..steps.len());
            self.untried.extend((0..steps.len()).filter(|at| *at != chosen).map(|at| (state, at)));
            self.take(&mut model, steps[chosen]);
            origin = Some((state, steps[chosen]));
        }
    }

    fn take(&mut self, model: &mut Model, step: Step) {
        self.path.push(step);
        self.found.steps += 1;
        model.take(step);
    }

    /// Builds a visited state again.
    fn replay(&mut self, state: usize) -> Model {
        let origins = std::iter::successors(self.origins[state], |(from, _)| self.origins[*from]);
        self.path = origins.map(|(_, step)| step).collect();
        self.path.reverse();
        let mut model = Model::new(self.size);
        self.path.iter().for_each(|step| model.take(*step));
        model
    }
}

// If a check fails, print the steps that lead to the state.
impl Drop for Search {
    fn drop(&mut self) {
        if !self.has_passed {
            eprintln!("the steps to this state: {:?}", self.path);
        }
    }
}
