//! Exhaustive tests of a small cluster that steals tasks. They try every order of events: late messages, overtaken
//! calls, broken sessions, dead nodes and new leaders. Leader, log and workers are the real ones of the core.
//!
//! ```text
//!   one state ──each step that is possible──▶ states ──those not seen before──▶ ... until nothing is new
//! ```
//!
//! Two states are equal if leader, log, workers and messages are. States cannot be copied, so the search returns to a
//! state by repeating its steps from the start.
mod hands;
mod model;
mod search;

use crate::MonotonicTime;
use crate::config::{Config, Placement};
use crate::ids::{FencingToken, NodeId, SessionId, TaskId, Term};
use crate::messages::{Change, Effect, Event, Finished, NodeStatus};
use crate::scheduler::Scheduler;
use crate::state::ClusterState;
use crate::state::command::{
    AssignCause, Batch, Codec, Command, Function, FunctionSource, Member, Payload, Report, TaskSpec,
};
use crate::worker::Worker;
use bytes::Bytes;
use search::{Found, Search};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::Xxh3;

const SESSION: SessionId = SessionId(1);
const LEADER: NodeId = NodeId(9);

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
}

/// The size of the cluster.
#[derive(Clone, Copy, Debug)]
struct Size {
    nodes: u64,
    tasks: u128,
    budget: Budget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The oldest message to a node arrives.
    Hear(NodeId),
    /// The oldest message from a node arrives.
    Tell(NodeId),
    /// A request for work arrives. It does not use the session's stream, so its order is free.
    Call(NodeId),
    /// The oldest proposal is committed.
    Commit,
    /// All proposals are committed in one entry.
    CommitAll,
    Finish(NodeId, TaskId, FencingToken),
    Ask(NodeId),
    /// A node dies. Its messages may still arrive.
    Die(NodeId),
    /// The leader notices a dead node. Messages that have not arrived are lost.
    Notice(NodeId),
    /// A session breaks and opens again. Messages on the way are lost.
    Break(NodeId),
    /// Some time passes on the leader.
    Wait,
    /// A new leader is elected. Uncommitted proposals and all sessions are lost.
    Elect,
}

impl Step {
    /// True for events that must happen sooner or later.
    fn is_progress(self) -> bool {
        !matches!(self, Step::Ask(_) | Step::Die(_) | Step::Break(_) | Step::Elect | Step::Wait)
    }
}

#[derive(Debug)]
struct Hand {
    worker: Worker,
    alive: bool,
    inbox: VecDeque<Event>,
    outbox: VecDeque<Event>,
    calls: VecDeque<Event>,
    running: BTreeSet<(TaskId, FencingToken)>,
}

/// What happened on the way to a state.
#[derive(Debug, Default)]
struct Seen {
    begun: BTreeSet<(TaskId, FencingToken)>,
    finished: BTreeSet<TaskId>,
    delivered: BTreeMap<TaskId, Arc<Finished>>,
    late: usize,
    twice: bool,
}

struct Model {
    size: Size,
    left: Budget,
    now: MonotonicTime,
    term: Term,
    leader: Scheduler,
    state: ClusterState,
    wishes: VecDeque<Command>,
    hands: BTreeMap<NodeId, Hand>,
    seen: Seen,
    steals: usize,
    copies: usize,
    /// Number of faults (dead nodes, broken sessions, new leaders) that hit a steal in progress.
    disturbed: usize,
}

fn check(nodes: u64, tasks: u128, (asks, deaths, breaks, elections): (u8, u8, u8, u8)) -> Found {
    let budget = Budget { asks, deaths, breaks, elections, waits: 0 };
    let found = Search::run(Size { nodes, tasks, budget });
    eprintln!("{nodes} nodes, {tasks} tasks, {budget:?}: {found:?}");
    assert_eq!(found.twice, 0);
    assert!(found.stolen > 0 && found.ends > 0, "nobody stole: it proves nothing");
    assert!(deaths + breaks + elections == 0 || found.disturbed > 0, "no steal was disturbed");
    found
}

fn check_copies(nodes: u64, tasks: u128, (asks, deaths, breaks, elections): (u8, u8, u8, u8)) {
    let budget = Budget { asks, deaths, breaks, elections, waits: 1 };
    let found = Search::run(Size { nodes, tasks, budget });
    eprintln!("{nodes} nodes, {tasks} tasks, {budget:?}: {found:?}");
    assert!(found.copied > 0 && found.twice > 0, "nothing was copied: it proves nothing");
}

#[test]
fn in_every_order_a_copy_and_its_twin_give_one_outcome() {
    check_copies(2, 1, (1, 0, 0, 0));
    check_copies(2, 2, (1, 0, 0, 0));
    check_copies(2, 1, (0, 1, 0, 0));
    check_copies(2, 1, (0, 0, 1, 0));
    check_copies(2, 1, (0, 0, 0, 1));
}

#[test]
fn in_every_order_two_nodes_steal_without_losing_or_doubling_a_task() {
    check(2, 2, (2, 0, 0, 0));
    check(2, 3, (1, 0, 0, 0));
}

#[test]
fn in_every_order_a_victim_or_a_thief_dies_in_the_middle_of_a_steal() {
    check(2, 2, (1, 1, 0, 0));
}

#[test]
fn in_every_order_a_session_breaks_in_the_middle_of_a_steal() {
    check(2, 2, (1, 0, 1, 0));
}

#[test]
fn in_every_order_the_leader_is_replaced_in_the_middle_of_a_steal() {
    check(2, 2, (1, 0, 0, 1));
}

#[test]
#[ignore = "minutes: `cargo test --release --lib every_order -- --ignored --nocapture`"]
fn in_every_order_three_nodes_and_more_faults_at_once() {
    check(3, 3, (2, 0, 0, 0));
    check(2, 3, (2, 1, 0, 0));
    check(2, 3, (1, 0, 1, 1));
}

#[test]
#[ignore = "longer than half an hour: `cargo test --release --lib every_order -- --ignored --nocapture`"]
fn in_every_order_all_faults_at_once() {
    check(2, 2, (2, 1, 1, 1));
    check(3, 2, (2, 1, 0, 1));
}

#[test]
#[ignore = "minutes: `cargo test --release --lib every_order -- --ignored --nocapture`"]
fn in_every_order_copies_and_more_faults_at_once() {
    check_copies(2, 1, (1, 1, 0, 0));
    check_copies(2, 1, (1, 0, 1, 0));
    check_copies(2, 1, (1, 0, 0, 1));
    check_copies(3, 1, (0, 1, 0, 0));
}
