//! Remembers the first storage error. It is final: after a failed sync the disk's content is unknown, so nothing is
//! tried again.

use hustings_core::error::Error;
use std::io;
use std::sync::OnceLock;
use tokio::sync::Notify;

/// Shared by all writers to one data directory.
#[derive(Debug, Default)]
pub struct Health {
    failure: OnceLock<Error>,
    failed: Notify,
}

impl Health {
    /// Stores an error; only the first one is kept.
    pub fn fail(&self, error: Error) {
        if self.failure.set(error).is_ok() {
            self.failed.notify_waiters();
        }
    }

    pub fn failure(&self) -> Option<&Error> {
        self.failure.get()
    }

    /// Returns an error if there was a failure.
    pub fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |error| Err(io::Error::other(error.clone())))
    }

    pub async fn wait(&self) -> Error {
        loop {
            let failed = self.failed.notified();
            if let Some(error) = self.failure.get() {
                return error.clone();
            }
            failed.await;
        }
    }
}
