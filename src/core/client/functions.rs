//! The functions that a client keeps in order to send them on each connection.

use super::checks::{MAX_BODY, check_name};
use crate::error::{Error, Result};
use crate::ids::FunctionHash;
use crate::proto::TaskSpec;
use crate::state::command::{Function, FunctionSource};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Beyond this many functions, the oldest ones that no unaccepted task needs are dropped.
const MAX_FUNCTIONS: usize = 200_000;

/// A function, and the number of unaccepted tasks that need it.
struct Sendable {
    function: Arc<Function>,
    tasks: u64,
}

#[derive(Default)]
pub struct Functions {
    known: BTreeMap<FunctionHash, Sendable>,
    /// The keys of `known`, oldest first.
    by_age: VecDeque<FunctionHash>,
}

impl Functions {
    /// Registers a function and returns the hash that tasks refer to.
    pub fn register(&mut self, name: &str, source: FunctionSource) -> Result<FunctionHash> {
        check_name(name)?;
        if source.size() > MAX_BODY {
            return Err(Error::PayloadTooLarge {
                what: format!("function {name:?}"),
                size: source.size(),
                limit: MAX_BODY,
                setting: "limits.function_bytes",
            });
        }
        let function = Function::new(name.into(), source);
        let hash = function.hash;
        if !self.known.contains_key(&hash) {
            self.forget_oldest();
            self.known.insert(hash, Sendable { function: Arc::new(function), tasks: 0 });
            self.by_age.push_back(hash);
        }
        Ok(hash)
    }

    fn forget_oldest(&mut self) {
        if self.known.len() < MAX_FUNCTIONS {
            return;
        }
        let Some(oldest) = self.by_age.pop_front() else { return };
        if self.known.get(&oldest).is_some_and(|known| known.tasks > 0) {
            return self.by_age.push_back(oldest);
        }
        self.known.remove(&oldest);
    }

    pub fn get(&self, hash: FunctionHash) -> Option<&Arc<Function>> {
        self.known.get(&hash).map(|known| &known.function)
    }

    /// Changes the number of unaccepted tasks that need the task's function.
    pub(super) fn count_use(&mut self, task: &TaskSpec, by: i64) {
        if let Some(known) = hash_of(task).and_then(|hash| self.known.get_mut(&hash)) {
            known.tasks = known.tasks.saturating_add_signed(by);
        }
    }
}

/// The hash of the task's function, if it has one.
pub fn hash_of(task: &TaskSpec) -> Option<FunctionHash> {
    FunctionHash::from_bytes(&task.function_hash)
}
