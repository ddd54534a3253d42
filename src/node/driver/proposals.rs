//! Collects commands into log entries and proposes them; several entries may be in flight. There is no timer.

use crate::driver::Input;
use futures::future::BoxFuture;
use hustings_core::batching::is_enough;
use hustings_core::ids::Term;
use hustings_core::messages::Event;
use hustings_core::state::command::{Batch, Command};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// Maximum number of commands in one entry.
pub const PER_ENTRY: usize = 256;
/// Maximum number of bytes in one entry.
const ENTRY_BYTES: usize = 1 << 20;
/// Maximum number of entries in flight. At the limit, the queue grows and the next entry is larger.
pub const ENTRIES_IN_FLIGHT: usize = 8;
/// So many acknowledgements wait for the next entry instead of causing one. They only say which outcomes to drop first,
/// and only an entry drops any.
const WAITING_ACKNOWLEDGEMENTS: usize = 16;

// Maximum number of attempts to confirm leadership with a quorum, and the pause between them.
const CONFIRMATIONS: u32 = 20;
const CONFIRM_AGAIN: Duration = Duration::from_millis(50);

/// Proposes batches to Raft if this node still leads `term`. Calls made in order enter the log in order.
pub trait Commit: Send + Sync {
    /// Resolves to true once the batch is committed and applied here, to false if that is not known.
    fn commit(&self, term: Term, batch: Batch) -> BoxFuture<'static, bool>;

    /// Resolves to true once a quorum has confirmed after this call that this node leads, and everything committed
    /// until then is applied here. Resolves to false if there is no quorum in time.
    fn confirm(&self) -> BoxFuture<'static, bool>;

    /// True if this node has its quorum's lease right now. Only asked while it leads.
    fn may_dispatch(&self) -> bool {
        true
    }
}

/// Commands that wait for a log entry.
pub struct Proposals {
    commit: Option<Arc<dyn Commit>>,
    inputs: mpsc::UnboundedSender<Input>,
    queue: VecDeque<Command>,
    in_flight: Arc<AtomicUsize>,
    /// Number of commands in the entries in flight.
    outstanding: Arc<AtomicUsize>,
}

impl Proposals {
    /// A queue. On nodes without a log (`None`), every proposal fails.
    pub fn new(commit: Option<Arc<dyn Commit>>, inputs: mpsc::UnboundedSender<Input>) -> Self {
        Proposals {
            commit,
            inputs,
            queue: VecDeque::new(),
            in_flight: Arc::default(),
            outstanding: Arc::default(),
        }
    }

    /// True if this node may act as the leader right now. Only asked while it leads.
    pub fn may_dispatch(&self) -> bool {
        self.commit.as_ref().is_none_or(|commit| commit.may_dispatch())
    }

    /// Sends `then` to the task loop once a quorum has confirmed that this node leads. Without a quorum nothing is
    /// sent: the caller is disconnected when this leadership ends and asks the next leader.
    pub fn confirm(&self, then: Event) {
        let Some(commit) = self.commit.clone() else { return };
        let inputs = self.inputs.clone();
        tokio::spawn(async move {
            for _ in 0..CONFIRMATIONS {
                if commit.confirm().await {
                    let _ = inputs.send(Input::Core(then));
                    return;
                }
                tokio::time::sleep(CONFIRM_AGAIN).await;
            }
        });
    }

    pub fn push(&mut self, commands: Vec<Command>) {
        self.queue.extend(commands);
    }

    /// Drops the commands that were not proposed, because this node is no longer the leader. Clients and nodes ask the
    /// next leader.
    pub fn clear(&mut self) {
        self.queue.clear();
    }

    /// Proposes as many entries as allowed now, with the time `at_ms` of the log's clock.
    pub fn flush(&mut self, term: Term, at_ms: u64) {
        while self.may_leave() {
            let commands = self.next_entry();
            let Some(commit) = &self.commit else {
                let _ = self.inputs.send(Input::Core(Event::ProposalFailed { commands }));
                continue;
            };
            let batch = Batch { at_ms, commands };
            let kept = batch.commands.clone();
            let count = kept.len();
            self.outstanding.fetch_add(count, Ordering::AcqRel);
            let outstanding = self.outstanding.clone();
            let outcome = commit.commit(term, batch);
            self.in_flight.fetch_add(1, Ordering::AcqRel);
            let (in_flight, inputs) = (self.in_flight.clone(), self.inputs.clone());
            tokio::spawn(async move {
                let committed = outcome.await;
                in_flight.fetch_sub(1, Ordering::AcqRel);
                outstanding.fetch_sub(count, Ordering::AcqRel);
                // Sent also after a success, with no commands: it wakes the loop, which may then propose the next
                // entry.
                let commands = if committed { Vec::new() } else { kept };
                let _ = inputs.send(Input::Core(Event::ProposalFailed { commands }));
            });
        }
    }

    fn may_leave(&self) -> bool {
        let can_wait = |command: &Command| matches!(command, Command::Acknowledge { .. });
        (self.queue.len() > WAITING_ACKNOWLEDGEMENTS || !self.queue.iter().all(can_wait))
            && self.in_flight.load(Ordering::Acquire) < ENTRIES_IN_FLIGHT
            && is_enough(self.queue.len(), self.outstanding.load(Ordering::Acquire))
    }

    fn next_entry(&mut self) -> Vec<Command> {
        let mut commands = Vec::with_capacity(self.queue.len().min(PER_ENTRY));
        let mut bytes = 0;
        while let Some(command) = self.queue.front() {
            bytes += command.size();
            if commands.len() == PER_ENTRY || (bytes > ENTRY_BYTES && !commands.is_empty()) {
                break;
            }
            commands.extend(self.queue.pop_front());
        }
        commands
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hustings_core::ids::{SessionId, TaskId};

    #[test]
    fn a_few_acknowledgements_wait_for_the_next_entry() {
        // Without a log, each entry comes back as failed.
        let (inputs, mut entries) = mpsc::unbounded_channel();
        let mut proposals = Proposals::new(None, inputs);
        let mut propose = |commands| {
            proposals.push(commands);
            proposals.flush(1, 0);
            match entries.try_recv() {
                Ok(Input::Core(Event::ProposalFailed { commands })) => commands,
                _ => Vec::new(),
            }
        };
        let read = Command::Acknowledge { session: SessionId(1), tasks: vec![TaskId(1)] };
        let other = Command::Cancel { task: TaskId(2) };
        assert_eq!(propose(vec![read.clone()]), []);
        assert_eq!(propose(vec![other.clone()]), [read.clone(), other]);
        let many = vec![read; WAITING_ACKNOWLEDGEMENTS + 1];
        assert_eq!(propose(many.clone()), many);
    }
}
