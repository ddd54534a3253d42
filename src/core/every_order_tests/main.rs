//! Exhaustive tests of a small cluster that steals tasks. They try every order of events: late messages, overtaken
//! calls, broken sessions, dead nodes and new leaders. The nodes are the real engines.
//!
//! ```text
//!   one state ──each step that is possible──▶ states ──those not seen before──▶ ... until nothing is new
//! ```
//!
//! Two states are equal if leader, log, workers and messages are. States cannot be copied, so the search returns to a
//! state by repeating its steps from the start.
//!
//! Every search has a budget of states, and prints what it covered. The searches of CI must be complete within theirs.
//! The ignored ones, which `make suite NAME=exhaustive` runs, may end with their budget.
//!
//! This is a test program of its own because it needs optimisation, and the other tests of the core do not.

#![allow(clippy::expect_used, reason = "a test that cannot go on has failed")]

mod model;
mod search;

use Coverage::{Complete, WithinBudget};
use hustings_core::ids::{FencingToken, NodeId, TaskId};
use hustings_core::testing::Delivery;
use search::{Found, Search};

/// How often each optional event may happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Budget {
    asks: u8,
    /// At least one node stays alive.
    deaths: u8,
    /// Sessions break although both ends live.
    breaks: u8,
    elections: u8,
    /// Time passes in which running tasks should have ended.
    waits: u8,
    requeues: u8,
}

/// The size of the cluster.
#[derive(Clone, Copy, Debug)]
struct Size {
    nodes: u64,
    tasks: u128,
    budget: Budget,
    order: Order,
}

/// Why each task must wait for the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    None,
    Inputs,
    Limit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The next message arrives, or the leader notices that a node is dead.
    Deliver(Delivery),
    /// The oldest entry is committed.
    Commit,
    /// All entries are applied before the leader hears of the first.
    CommitAll,
    Finish(NodeId, TaskId, FencingToken),
    Ask(NodeId),
    /// A node dies. Its messages may still arrive.
    Die(NodeId),
    /// A session breaks and opens again. Messages on the way are lost.
    Break(NodeId),
    /// Some time passes on the leader.
    Wait,
    /// A new leader is elected. Uncommitted proposals and all sessions are lost.
    Elect,
    /// The leader gives up an attempt whose result is on its way.
    Requeue(TaskId, FencingToken),
}

impl Step {
    /// True for events that must happen sooner or later.
    fn is_progress(self) -> bool {
        matches!(self, Step::Deliver(_) | Step::Commit | Step::CommitAll | Step::Finish(..))
    }
}

/// The budget of states of a search, unless the variable `SEARCH_STATES` gives another at compile time.
const MAX_STATES: usize = 100_000;

/// How much of the reachable states a search must visit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    Complete,
    WithinBudget,
}

fn search(size: Size, coverage: Coverage) -> Found {
    let max_states = option_env!("SEARCH_STATES")
        .map_or(MAX_STATES, |count| count.parse().expect("SEARCH_STATES is a whole number"));
    let found = Search::run(size, max_states);
    let extent = if found.is_complete() { "complete" } else { "ended with its budget" };
    eprintln!("{size:?}: {extent}: {found:?}");
    assert!(found.is_complete() || coverage == WithinBudget, "over {max_states} states");
    found
}

fn check(
    coverage: Coverage,
    nodes: u64,
    tasks: u128,
    (asks, deaths, breaks, elections): (u8, u8, u8, u8),
) {
    let budget = Budget { asks, deaths, breaks, elections, waits: 0, requeues: 0 };
    let found = search(Size { nodes, tasks, budget, order: Order::None }, coverage);
    assert_eq!(found.twice, 0);
    assert!(found.stolen > 0 && found.ends > 0, "nobody stole: it proves nothing");
    assert!(deaths + breaks + elections == 0 || found.disturbed > 0, "no steal was disturbed");
}

fn check_copies(
    coverage: Coverage,
    nodes: u64,
    tasks: u128,
    (asks, deaths, breaks, elections): (u8, u8, u8, u8),
) {
    let budget = Budget { asks, deaths, breaks, elections, waits: 1, requeues: 0 };
    let found = search(Size { nodes, tasks, budget, order: Order::None }, coverage);
    assert!(found.copied > 0 && found.twice > 0, "nothing was copied: it proves nothing");
}

fn check_successors(
    nodes: u64,
    tasks: u128,
    (deaths, breaks, elections, requeues): (u8, u8, u8, u8),
) {
    let budget = Budget { asks: 0, deaths, breaks, elections, waits: 0, requeues };
    for order in [Order::Inputs, Order::Limit] {
        let found = search(Size { nodes, tasks, budget, order }, Complete);
        assert!(found.early > 0 && found.ends > 0, "no entry had both: it proves nothing");
        assert!(requeues == 0 || found.void > 0, "the log refused no successor");
    }
}

#[test]
fn in_every_order_a_successor_starts_only_after_its_predecessor() {
    check_successors(2, 3, (0, 0, 0, 0));
    check_successors(2, 2, (1, 0, 0, 0));
    check_successors(1, 3, (0, 1, 0, 0));
    check_successors(1, 3, (0, 0, 1, 0));
    check_successors(1, 3, (0, 0, 0, 1));
}

#[test]
fn in_every_order_no_attempt_begins_twice_after_a_late_report() {
    check_successors(1, 2, (0, 1, 1, 1));
}

#[test]
fn in_every_order_a_copy_and_its_twin_give_one_outcome() {
    check_copies(Complete, 2, 1, (1, 0, 0, 0));
    check_copies(Complete, 2, 2, (1, 0, 0, 0));
}

#[test]
fn in_every_order_a_copy_and_its_twin_give_one_outcome_after_a_fault() {
    check_copies(Complete, 2, 1, (0, 1, 0, 0));
    check_copies(Complete, 2, 1, (0, 0, 1, 0));
    check_copies(Complete, 2, 1, (0, 0, 0, 1));
}

#[test]
fn in_every_order_two_nodes_steal_without_losing_or_doubling_a_task() {
    check(Complete, 2, 2, (2, 0, 0, 0));
    check(Complete, 2, 3, (1, 0, 0, 0));
}

#[test]
fn in_every_order_a_victim_or_a_thief_dies_in_the_middle_of_a_steal() {
    check(Complete, 2, 2, (1, 1, 0, 0));
}

#[test]
fn in_every_order_a_session_breaks_in_the_middle_of_a_steal() {
    check(Complete, 2, 2, (1, 0, 1, 0));
}

#[test]
fn in_every_order_the_leader_is_replaced_in_the_middle_of_a_steal() {
    check(Complete, 2, 2, (1, 0, 0, 1));
}

#[test]
#[ignore = "minutes: `make suite NAME=exhaustive`"]
fn in_every_order_three_nodes_and_more_faults_at_once() {
    check(WithinBudget, 3, 3, (2, 0, 0, 0));
    check(WithinBudget, 2, 3, (2, 1, 0, 0));
    check(WithinBudget, 2, 3, (1, 0, 1, 1));
}

#[test]
#[ignore = "minutes: `make suite NAME=exhaustive`"]
fn in_every_order_all_faults_at_once() {
    check(WithinBudget, 2, 2, (2, 1, 1, 1));
}

#[test]
#[ignore = "minutes: `make suite NAME=exhaustive`"]
fn in_every_order_a_death_and_an_election_among_three_nodes() {
    check(WithinBudget, 3, 2, (2, 1, 0, 1));
}

#[test]
#[ignore = "minutes: `make suite NAME=exhaustive`"]
fn in_every_order_copies_and_more_faults_at_once() {
    check_copies(WithinBudget, 2, 1, (1, 1, 0, 0));
    check_copies(WithinBudget, 2, 1, (1, 0, 1, 0));
    check_copies(WithinBudget, 2, 1, (1, 0, 0, 1));
    check_copies(WithinBudget, 3, 1, (0, 1, 0, 0));
}
