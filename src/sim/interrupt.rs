//! Ends simulations early, from another thread.

use hustings_core::error::{Error, Result};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use tokio::sync::Notify;

/// Clones share it. Until it is set, it has no effect on a run.
#[derive(Clone, Debug, Default)]
pub struct Interrupt(Arc<(AtomicBool, Notify)>);

impl Interrupt {
    pub fn set(&self) {
        self.0.0.store(true, SeqCst);
        self.0.1.notify_waiters();
    }

    /// Returns an error once it is set.
    pub fn check(&self) -> Result<()> {
        match self.0.0.load(SeqCst) {
            true => Err(Error::Stopped { what: "the simulation".into() }),
            false => Ok(()),
        }
    }

    /// Runs `work` to its end, or until this is set.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut set = pin!(self.0.1.notified());
        set.as_mut().enable();
        self.check()?;
        tokio::select! {
            biased;
            () = set => Err(Error::Stopped { what: "the simulation".into() }),
            done = work => done,
        }
    }
}
