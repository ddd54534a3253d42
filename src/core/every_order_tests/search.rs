//! Visits every reachable state once and checks the invariants in it.

use super::model::Model;
use super::{Size, Step};
use hustings_core::ids::{NodeId, TaskId};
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

/// Visits every reachable state once.
pub(super) struct Search {
    size: Size,
    known: BTreeSet<u128>,
    text: String,
    way: Vec<Step>,
    found: Found,
    /// True if no check has failed.
    whole: bool,
}

impl Search {
    pub(super) fn run(size: Size) -> Found {
        let mut search = Search {
            size,
            known: BTreeSet::new(),
            text: String::new(),
            way: Vec::new(),
            found: Found::default(),
            whole: false,
        };
        let start = Box::new(Model::new(size));
        search.known.insert(start.fingerprint(&mut search.text));
        search.visit(start);
        search.whole = true;
        std::mem::take(&mut search.found)
    }

    fn visit(&mut self, model: Box<Model>) {
        let steps = model.steps();
        let found = &mut self.found;
        found.states += 1;
        found.depth = found.depth.max(self.way.len());
        found.stolen += usize::from(model.steals > 0);
        found.most_steals = found.most_steals.max(model.steals);
        found.disturbed += usize::from(model.disturbed > 0);
        found.copied += usize::from(model.copies > 0);
        found.early += usize::from(model.early > 0);
        found.void += usize::from(model.void > 0);
        found.twice += usize::from(model.seen.twice);
        if !steps.iter().any(|step| step.is_progress()) {
            found.ends += 1;
            model.check_end();
        }
        let mut here = Some(model);
        for step in steps {
            let mut next = here.take().unwrap_or_else(|| self.again());
            self.way.push(step);
            self.found.steps += 1;
            next.take(step);
            if self.known.insert(next.fingerprint(&mut self.text)) {
                self.visit(next);
            }
            self.way.pop();
        }
    }

    fn again(&self) -> Box<Model> {
        let mut model = Box::new(Model::new(self.size));
        self.way.iter().for_each(|step| model.take(*step));
        model
    }
}

// If a check fails, print the steps that lead to the state.
impl Drop for Search {
    fn drop(&mut self) {
        if !self.whole {
            eprintln!("the way there: {:?}", self.way);
        }
    }
}
