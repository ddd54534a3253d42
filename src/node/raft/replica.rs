//! This node's copy of the replicated state. Long work on it does not block other async tasks.

use super::state_machine::State;
use crate::platform::background::aside;
use crate::platform::lock;
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};
use std::time::Duration;

/// Time between looks at the state by those who wait for a change.
const ROUND: Duration = Duration::from_millis(2);

/// The replicated state; clones share it.
#[derive(Clone, Debug, Default)]
pub struct Replica(Arc<Mutex<State>>);

impl Replica {
    /// Locks the state for reading; only the state machine writes to it. While the state is cloned for a snapshot, this
    /// may wait some milliseconds. The thread then passes its queued async tasks to other threads, since heartbeats may
    /// be among them.
    pub fn lock(&self) -> MutexGuard<'_, State> {
        match self.0.try_lock() {
            Ok(state) => state,
            // A panic inside `apply` stops Raft on this node, but readers may still use the state.
            Err(TryLockError::Poisoned(left)) => left.into_inner(),
            Err(TryLockError::WouldBlock) => aside(|| lock(&self.0)),
        }
    }

    /// True if [`Replica::lock`] would wait now.
    pub(crate) fn is_busy(&self) -> bool {
        matches!(self.0.try_lock(), Err(TryLockError::WouldBlock))
    }

    /// Waits until `is_so` holds for the state; false if it does not within `patience`.
    pub async fn wait(&self, patience: Duration, is_so: impl Fn(&State) -> bool) -> bool {
        let changed = async {
            while !is_so(&self.lock()) {
                tokio::time::sleep(ROUND).await;
            }
        };
        tokio::time::timeout(patience, changed).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::spawn;
    use std::sync::mpsc;

    /// Generous timeout; only a defect reaches it.
    const PATIENCE: Duration = Duration::from_secs(20);

    #[test]
    fn whoever_waits_for_it_keeps_no_task_waiting_that_it_woke_itself() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let replica = Replica::default();
        let held = replica.lock();
        let (told, hears) = mpsc::channel();
        let waits = replica.clone();
        runtime.spawn(async move {
            // The new task is next in this thread's own slot, from which no other thread can take it.
            spawn(async move { told.send(()).unwrap() });
            drop(waits.lock());
        });
        let heard = hears.recv_timeout(PATIENCE);
        drop(held);
        heard.expect("the task stands behind the one that waits");
    }

    #[test]
    fn a_thread_outside_of_any_runtime_waits_as_for_any_lock() {
        let replica = Replica::default();
        let held = replica.lock();
        let waits = replica.clone();
        let other = std::thread::spawn(move || waits.lock().applied());
        drop(held);
        assert_eq!(other.join().unwrap(), 0);
    }
}
