//! The promises of the cluster, one file for each. Every promise checks every fact at once.
//!
//! The facts are observed from outside the nodes: in the links, logs and clients of the simulated world.

mod g01_election_safety;
mod g02_score_is_advice;
mod g03_lease;
mod g04_log_safety;
mod g05_accepted_tasks;
mod g05_acknowledged;
mod g06_idempotent;
mod g07_one_outcome;
mod g08_fencing;
mod g09_starts;
mod g10_bounds;
mod g14_reads;
mod g15_membership;
mod g16_calm;
pub(crate) mod g17_schedules;
pub(crate) mod g18_inputs;
mod g19_values;
pub(crate) mod g20_journals;
mod g21_paper;
mod g22_leadership;
mod replay;
mod task_facts;

pub(crate) use g19_values::ValueFact;
pub(crate) use g21_paper::PaperFact;
pub(crate) use task_facts::TaskFact;

use crate::Spec;
use crate::recovery::Cut;
use hustings_core::config::Config;
use hustings_core::ids::{LogIndex, NodeId, TaskId, Term};
use hustings_core::messages::Change;
use hustings_core::state::command::Batch;
use replay::{Past, Replay};
use std::collections::BTreeSet;
use std::time::Duration;

/// Violations that one run records. A single one is enough to fail it.
const MAX_VIOLATIONS: usize = 100;

/// Something that happened, as observed from outside the nodes.
#[derive(Clone, Debug)]
pub enum Fact {
    /// `node` became leader of `term`.
    Led { node: NodeId, term: Term },
    /// `voter` voted for `candidate` in `term`. A candidate votes for itself.
    Voted {
        voter: NodeId,
        term: Term,
        candidate: NodeId,
        /// Last log entries of candidate and voter, if the vote was an answer to a request.
        logs: Option<((Term, LogIndex), (Term, LogIndex))>,
    },
    /// The answer of `voter` to an append reached `leader`.
    Answered { leader: NodeId, voter: NodeId },
    /// `peer` answered a probe or a vote request of `node`. The time includes its disk. If both are the same node, it
    /// is that of its own disk.
    Exchanged { node: NodeId, peer: NodeId, is_vote: bool, took: Duration },
    /// `node` applied the entry at `index`.
    Applied {
        node: NodeId,
        /// Counts the starts of the node, from 0.
        instance: u64,
        index: LogIndex,
        /// The term of the entry and a hash of its content.
        entry: (Term, u64),
    },
    /// `node` applied an entry that changes the voters.
    Grouped {
        node: NodeId,
        /// The index of that entry.
        index: LogIndex,
        /// One set, or two during a joint change.
        voters: Vec<BTreeSet<NodeId>>,
    },
    /// The log of a leader has these voters, which may not be committed yet.
    Appended(Vec<BTreeSet<NodeId>>),
    /// A client was told that its write is committed.
    Acknowledged {
        /// Index of the entry.
        index: LogIndex,
        /// Hash of the content.
        content: u64,
    },
    /// `node` dispatched tasks as leader.
    Dispatched { node: NodeId, term: Term },
    /// A client made a linearizable read.
    Read {
        node: NodeId,
        /// The last index that was acknowledged before the read started.
        known: LogIndex,
        /// The last index that the read includes.
        seen: LogIndex,
    },
    /// An observation of an election in plain Raft.
    Paper(PaperFact),
    /// The nodes that hold a leadership at this moment, with their tokens.
    Held(Vec<(NodeId, u64)>),
    /// An event of a task.
    Task(TaskFact),
    /// An observation of large values.
    Value(ValueFact),
    /// A fault began or ended, or a voter started. Elections are excused until the cluster has settled.
    Disturbed,
    /// One leader has been there for a while, so nothing should be overdue. Both clocks are in milliseconds since 1970.
    Steady { log_ms: u64, wall_ms: u64 },
}

/// A committed entry about tasks. Each entry is read once, in the order of the log, from the first node that applies
/// it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogEntry<'a> {
    /// If numbers are missing, they came in a snapshot.
    pub index: LogIndex,
    /// The wall clock, in milliseconds since 1970.
    pub wall_ms: u64,
    pub batch: &'a Batch,
    pub changes: &'a [Change],
}

/// What was broken.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantArray,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Broken {
    /// A run was created that was not due, or no longer; or an id could run again.
    CreatedTwice,
    /// A due run was not created.
    Forgotten,
    /// A run that `catch_up` or `overlap` forbids, a retry on the node that has just failed it, a refusal that
    /// counts although other code is left, or a wrong depth.
    AgainstRule,
    /// A task started before its inputs had succeeded, or ended otherwise than they did.
    BeforeInputs,
    /// An accepted task has no outcome.
    Lost,
    /// Two nodes have different states after the same entry.
    Differing,
    /// More attempts of a key were live, or started within a second, than its limit allows; or a task was assigned
    /// while its function was paused, or to a node with too little time left.
    OverLimit,
    /// Something that a journal had recorded was done again, or a sleep ended early.
    AgainstJournal,
    /// A cached call was computed twice, got the result of another one, or was held although it was needed.
    AgainstCache,
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq)]
pub struct Violation {
    /// `G1`, `G2` and so on.
    pub promise: &'static str,
    /// Virtual time.
    pub at: Duration,
    /// What was observed.
    pub problem: String,
}

/// One promise.
trait Promise: Send {
    /// Checks a fact. Returns a description if it breaks the promise.
    fn look(&mut self, at: Duration, fact: &Fact) -> Option<String>;
    /// Checks an entry of the log.
    fn read(&mut self, _entry: &LogEntry<'_>) -> Option<String> {
        None
    }
}

/// Passes each fact to all promises, and collects the violations.
#[derive(Default)]
pub(crate) struct Observer {
    /// Each with its name: `G1`, `G2` and so on.
    promises: Vec<(&'static str, Box<dyn Promise>)>,
    violations: Vec<Violation>,
    facts: u64,
    config: Config,
    /// `None` if the cluster is never recovered.
    replay: Option<Replay>,
    /// Only with true clocks do tokens grow across a recovery.
    has_true_clocks: bool,
}

impl Observer {
    /// Keeps what [`Observer::rewind`] needs if the cluster may be recovered.
    pub(crate) fn new(spec: &Spec) -> Self {
        let mut observer = Observer {
            config: spec.config.clone(),
            replay: spec.is_in_memory().then(Replay::default),
            has_true_clocks: spec.has_true_clocks(),
            ..Observer::default()
        };
        observer.begin((1..=spec.nodes as u64).map(NodeId).collect(), false);
        observer
    }

    /// Starts all promises anew.
    fn begin(&mut self, voters: BTreeSet<NodeId>, is_recovered: bool) {
        let (config, lease) = (&self.config, self.config.election.dispatch_lease());
        let limit = config.limits.blobs_bytes;
        self.promises = vec![
            ("G1", Box::<g01_election_safety::ElectionSafety>::default()),
            ("G2", Box::new(g02_score_is_advice::ScoreIsAdvice::new(voters.clone()))),
            ("G3", Box::new(g03_lease::Lease::new(lease, voters.clone()))),
            ("G4", Box::<g04_log_safety::LogSafety>::default()),
            ("G5", Box::<g05_acknowledged::Acknowledged>::default()),
            ("G5", Box::<g05_accepted_tasks::AcceptedTasks>::default()),
            ("G6", Box::<g06_idempotent::Idempotent>::default()),
            ("G7", Box::<g07_one_outcome::OneOutcome>::default()),
            ("G8", Box::<g08_fencing::Fencing>::default()),
            ("G9", Box::<g09_starts::Starts>::default()),
            ("G10", Box::new(g10_bounds::Bounds(config.limits.clone()))),
            ("G14", Box::<g14_reads::Reads>::default()),
            ("G15", Box::new(g15_membership::Membership::new(voters))),
            ("G16", Box::<g16_calm::Calm>::default()),
            ("G17", Box::<g17_schedules::Schedules>::default()),
            ("G18", Box::<g18_inputs::Inputs>::default()),
            ("G19", Box::new(g19_values::Values { limit, may_lack: is_recovered })),
            ("G22", Box::<g22_leadership::OneLeadership>::default()),
        ];
        if config.election.plain {
            self.promises.push(("G21", Box::new(g21_paper::Paper::new(&config.election))));
        }
    }

    /// A recovery has cut the history off. From here on, the promises hold for what the continued log has. Returns the
    /// tasks of which it lacks something.
    pub(crate) fn rewind(&mut self, now: Duration, cut: &Cut) -> BTreeSet<TaskId> {
        self.begin(cut.voters.clone(), true);
        let Some(replay) = &mut self.replay else { return BTreeSet::new() };
        let touched = replay.cut(cut);
        for (_, promise) in &mut self.promises {
            // Whatever is wrong with these facts was reported when they were new.
            for (at, past) in &replay.past {
                match past {
                    Past::Fact(fact) => promise.look(*at, fact),
                    Past::Entry { index, wall_ms, batch, changes } => {
                        promise.read(&LogEntry { index: *index, wall_ms: *wall_ms, batch, changes })
                    }
                };
            }
        }
        self.note(now, &Fact::Disturbed);
        self.note(now, &Fact::Task(TaskFact::Faulted));
        touched
    }

    /// Checks a fact against all promises.
    pub(crate) fn note(&mut self, at: Duration, fact: &Fact) {
        if let Some(replay) = &mut self.replay {
            if !replay.note(at, fact) {
                return;
            }
            if let Some(problem) = replay.check_token(fact).filter(|_| self.has_true_clocks) {
                self.broken("G8", at, problem);
            }
        }
        self.check(at, |promise| promise.look(at, fact));
    }

    /// Checks an entry of the log against all promises.
    pub(crate) fn read(&mut self, at: Duration, entry: &LogEntry<'_>) {
        self.replay.iter_mut().for_each(|replay| replay.read(at, entry));
        self.check(at, |promise| promise.read(entry));
    }

    fn check(&mut self, at: Duration, mut ask: impl FnMut(&mut dyn Promise) -> Option<String>) {
        self.facts += 1;
        for (promise, checker) in &mut self.promises {
            if let Some(problem) = ask(checker.as_mut())
                && self.violations.len() < MAX_VIOLATIONS
            {
                self.violations.push(Violation { promise, at, problem });
            }
        }
    }

    /// Adds a violation that was found at the end of the run.
    pub(crate) fn broken(&mut self, promise: &'static str, at: Duration, problem: String) {
        if self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(Violation { promise, at, problem });
        }
    }

    /// Number of checked facts.
    pub(crate) fn facts(&self) -> u64 {
        self.facts
    }

    pub(crate) fn is_broken(&self) -> bool {
        !self.violations.is_empty()
    }

    pub(super) fn take_violations(&mut self) -> Vec<Violation> {
        std::mem::take(&mut self.violations)
    }
}
