//! Finds the functions of attempts, and passes the attempts of one step to the executor together.

use crate::registry::OwnFunctions;
use crate::runner::executor::TaskExecutor;
use hustings_core::MonotonicTime;
use hustings_core::ids::FunctionHash;
use hustings_core::messages::{Assignment, Ended};
use hustings_core::state::command::{Codec, Failure, Function, Report};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Shortest time between two log messages about the same function that cannot be loaded, and the maximum number of such
/// messages to remember.
const LOADING_LOGGED: Duration = Duration::from_mins(1);
const MAX_LOGGED: usize = 64;

pub(super) struct Attempts {
    /// The name of this node.
    node: String,
    own: Arc<OwnFunctions>,
    /// Functions that clients sent, for tasks assigned here.
    received: BTreeMap<FunctionHash, Arc<Function>>,
    executor: Arc<dyn TaskExecutor>,
    /// Attempts that the executor does not have yet.
    collected: Vec<(Assignment, Arc<Function>)>,
    /// Functions that could not be loaded here, and when that was logged.
    not_loaded: BTreeMap<String, MonotonicTime>,
}

impl Attempts {
    pub(super) fn new(node: &str, own: Arc<OwnFunctions>, executor: Arc<dyn TaskExecutor>) -> Self {
        let (received, collected, not_loaded) = Default::default();
        Attempts { node: node.to_owned(), own, received, executor, collected, not_loaded }
    }

    pub(super) fn add_functions(&mut self, functions: Vec<Arc<Function>>) {
        self.received.extend(functions.into_iter().map(|function| (function.hash, function)));
    }

    /// Forgets the received functions, except those that are `needed`.
    pub(super) fn forget_functions(&mut self, needed: &BTreeSet<FunctionHash>) {
        self.received.retain(|hash, _| needed.contains(hash));
    }

    /// Adds an attempt to those of this step. Returns its end if this node lacks its function.
    pub(super) fn add(&mut self, assignment: Assignment) -> Result<(), Box<Ended>> {
        let spec = &assignment.spec;
        let (name, node) = (&spec.function.name, &self.node);
        let trusting = self.own.allows_pickle();
        let sent = || self.received.get(&spec.function.hash).filter(|_| trusting).cloned();
        let function = self.own.find(&spec.function).or_else(sent);
        let (type_name, message) = match function {
            Some(function) if trusting || spec.codec != Codec::Pickle => {
                self.collected.push((assignment, function));
                return Ok(());
            }
            _ if !trusting && (spec.codec == Codec::Pickle || spec.function.hash.0 != 0) => {
                let remedy = "start it with allow_pickle=True (--allow-pickle)";
                let text = format!("node {node} runs only functions it registered; {remedy}");
                ("CodecRefusedError", text)
            }
            _ => ("TaskNotRegisteredError", format!("node {node} has no function {name:?}")),
        };
        let report = Report::NotLoaded(Failure {
            type_name: format!("hustings.errors.{type_name}"),
            message,
            ..Failure::default()
        });
        Err(Box::new(Ended::without_start(spec.id, assignment.token, report)))
    }

    /// Passes the collected attempts to the executor.
    pub(super) fn start(&mut self) {
        if !self.collected.is_empty() {
            self.executor.run(std::mem::take(&mut self.collected));
        }
    }

    /// The executor, after it has received the collected attempts.
    pub(super) fn executor(&mut self) -> &dyn TaskExecutor {
        self.start();
        &*self.executor
    }

    /// Logs that a function cannot be loaded on this node, but not for every task.
    pub(super) fn log_not_loaded(&mut self, now: MonotonicTime, failure: &Failure) {
        self.not_loaded.retain(|_, said| now.since(*said) < LOADING_LOGGED);
        let text = failure.with_place();
        if self.not_loaded.len() < MAX_LOGGED && !self.not_loaded.contains_key(&text) {
            let node = &self.node;
            tracing::warn!(
                %node,
                "a function could not be loaded here; its task goes elsewhere: {text}"
            );
            self.not_loaded.insert(text, now);
        }
    }
}
