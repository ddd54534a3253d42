//! A value that is set once, and that async tasks can wait for.

use std::pin::pin;
use std::sync::OnceLock;
use tokio::sync::Notify;

#[derive(Debug)]
pub(crate) struct Latch<T> {
    value: OnceLock<T>,
    set: Notify,
}

impl<T> Default for Latch<T> {
    fn default() -> Self {
        Latch { value: OnceLock::new(), set: Notify::new() }
    }
}

impl<T: Clone> Latch<T> {
    /// Sets the value; a second one is ignored.
    pub(crate) fn set(&self, value: T) {
        if self.value.set(value).is_ok() {
            self.set.notify_waiters();
        }
    }

    pub(crate) fn get(&self) -> Option<&T> {
        self.value.get()
    }

    /// Waits for the value.
    pub(crate) async fn wait(&self) -> T {
        loop {
            let mut set = pin!(self.set.notified());
            set.as_mut().enable();
            if let Some(value) = self.value.get() {
                return value.clone();
            }
            set.await;
        }
    }
}
