//! Tells what the runners of a pool are doing.

use super::Pool;
use super::slot::{Host, Running};
use crate::platform::{lock, process_tree};
use hustings_core::ids::TaskId;
use hustings_core::proto::{InspectResponse, RunnerInfo, RunningAttempt, StackKind};
use hustings_core::task::id_bytes;

/// Attempts that are listed of a shared runner.
const MAX_ATTEMPTS: usize = 10;

impl Pool {
    /// All runners, or that of `task`. Blocks for up to a second.
    pub(crate) fn inspect(&self, task: Option<TaskId>, kind: StackKind) -> InspectResponse {
        let (mut answer, found) = self.list(task);
        if let Some((host, seq)) = found.filter(|_| kind != StackKind::Unspecified) {
            let (threads, is_sample) =
                (self.inner.options.threads.as_ref(), kind == StackKind::Sample);
            answer.stack = match host {
                Host::Process(runner) => runner.stack_socket.ask(seq, is_sample),
                Host::Thread(slot) => {
                    let thread = slot.control().thread;
                    threads.and_then(|all| all.stack(thread, is_sample))
                }
            };
            // The stack may be that of the runner's next task.
            if self.list(task).1.is_none_or(|(_, later)| later != seq) {
                return InspectResponse::default();
            }
        }
        for runner in &mut answer.runners {
            runner.memory_bytes = process_tree::own_memory(runner.pid).unwrap_or(0);
            runner.cpu_ms = process_tree::cpu_ms(runner.pid).unwrap_or(0);
        }
        answer
    }

    /// Also returns the host of `task`, and the number of its run.
    fn list(&self, task: Option<TaskId>) -> (InspectResponse, Option<(Host, u64)>) {
        let (state, now) = (self.inner.lock(), self.inner.clock.now());
        let (mut answer, mut found) = (InspectResponse::default(), None);
        let describe = |Running { job, started, .. }: &Running<'_>| RunningAttempt {
            task_id: id_bytes(job.assignment.spec.id.to_bytes()),
            function_name: job.assignment.spec.function.name.clone(),
            running_ms: now.since(*started).as_millis() as u64,
        };
        for (runner, host, mut running) in state.hosts() {
            let attempt_count = running.len() as u32;
            let process = if let Host::Process(process) = host { Some(process) } else { None };
            if let Some(task) = task {
                running.retain(|it| it.job.assignment.spec.id == task);
                let Some(attempt) = running.first() else { continue };
                let output = attempt.output.map(|own| own.peek());
                answer.output =
                    output.or_else(|| Some(lock(&process?.output).peek())).unwrap_or_default();
                found = Some((host.clone(), attempt.seq));
                // An earlier attempt may still be ending in another runner.
                answer.runners.clear();
            }
            answer.runners.push(RunnerInfo {
                runner,
                pid: process.map_or_else(std::process::id, |it| it.pid),
                is_thread: process.is_none(),
                attempts: running.iter().take(MAX_ATTEMPTS).map(describe).collect(),
                attempt_count,
                ..Default::default()
            });
        }
        if task.is_none() {
            answer.timeline = state.timeline.spans(now);
        }
        (answer, found)
    }
}
