//! Returns the indices of handles in the order in which they settle.

use super::handle::Handle;
use crate::platform::lock;
use hustings_core::error::Result;
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::time::Duration;

#[derive(Default)]
struct Ready {
    indices: VecDeque<usize>,
    threads: u32,
}

#[derive(Default)]
struct Inner {
    ready: Mutex<Ready>,
    filled: Condvar,
}

/// The entry of one handle in a queue. It does not keep the queue alive.
pub(super) struct Slot {
    queue: Weak<Inner>,
    index: usize,
}

impl Slot {
    pub(super) fn fill(self) {
        let Some(queue) = self.queue.upgrade() else { return };
        let mut ready = lock(&queue.ready);
        ready.indices.push_back(self.index);
        if ready.threads > 0 {
            queue.filled.notify_one();
        }
    }

    pub(super) fn is_dead(&self) -> bool {
        self.queue.strong_count() == 0
    }
}

/// Returns the indices of its handles as they settle. Each index is returned once.
#[derive(Default)]
pub struct CompletionQueue {
    inner: Arc<Inner>,
}

impl CompletionQueue {
    /// Adds a handle, whose index the caller chooses.
    pub fn add(&self, handle: &Handle, index: usize) -> Result<()> {
        handle.enqueue_on_settled(Slot { queue: Arc::downgrade(&self.inner), index })
    }

    /// The next settled index; `None` if no handle settles within `at_most`.
    pub fn next(&self, at_most: Duration) -> Option<usize> {
        let mut ready = lock(&self.inner.ready);
        if ready.indices.is_empty() && !at_most.is_zero() {
            ready.threads += 1;
            let (woken, _) = self
                .inner
                .filled
                .wait_timeout_while(ready, at_most, |ready| ready.indices.is_empty())
                .unwrap_or_else(PoisonError::into_inner);
            ready = woken;
            ready.threads -= 1;
        }
        ready.indices.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hustings_core::client::{Future, Settled};
    use hustings_core::error::Error;
    use hustings_core::ids::TaskId;

    #[test]
    fn indices_come_in_the_order_of_settling() {
        let handles: Vec<_> = (0..3).map(|i| Handle::new(TaskId(i), true)).collect();
        let stopped = || Settled::Failed(Error::Stopped { what: "client".into() });
        handles[2].settle(stopped());
        let queue = CompletionQueue::default();
        for (index, handle) in handles.iter().enumerate() {
            queue.add(handle, index).unwrap();
        }
        handles[0].settle(stopped());
        assert_eq!(queue.next(Duration::ZERO), Some(2));
        assert_eq!(queue.next(Duration::ZERO), Some(0));
        assert_eq!(queue.next(Duration::ZERO), None);
        drop(queue);
        handles[1].settle(stopped());
    }

    #[test]
    fn dropped_queues_leave_nothing_behind() {
        let handle = Handle::new(TaskId(1), true);
        for _ in 0..crate::client::handle::MAX_WATCHERS * 2 {
            CompletionQueue::default().add(&handle, 0).unwrap();
        }
    }
}
