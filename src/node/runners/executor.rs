//! Lets the task loop use the pool of runners.

use super::Pool;
use crate::core::boundary::{Assignment, Progress};
use crate::core::ids::{TaskId, Token};
use crate::core::tasks::command::Function;
use crate::node::task_loop::TaskExecutor;
use std::sync::Arc;

/// How many attempts may wait in the pool, so that a runner with short tasks need not wait for the task loop.
const STAGE: usize = 192;

impl TaskExecutor for Pool {
    fn run(&self, attempts: Vec<(Assignment, Arc<Function>)>) {
        Pool::run(self, attempts);
    }

    fn kill(&self, task: TaskId, token: Token) {
        Pool::kill(self, task, token);
    }

    fn take_back(&self, task: TaskId, token: Token) -> bool {
        Pool::take_back(self, task, token)
    }

    fn begun(&self) -> Vec<(TaskId, Token)> {
        Pool::begun(self)
    }

    fn hand_back(&self) {
        Pool::hand_back(self);
    }

    fn runners(&self) -> usize {
        self.started()
    }

    fn stage(&self) -> usize {
        STAGE
    }

    fn take_progress(&self) -> Vec<(TaskId, Token, Progress)> {
        Pool::take_progress(self)
    }
}
