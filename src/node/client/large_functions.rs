//! Uploads functions that are too large for the log to the voters, and keeps them for a second upload.

use super::Client;
use super::blobs::Upload;
use crate::clock::Clock;
use crate::platform::lock;
use hustings_core::MonotonicTime;
use hustings_core::error::Result;
use hustings_core::ids::FunctionHash;
use hustings_core::state::command::FunctionSource;
use hustings_core::values::Lease;
use hustings_core::values::uploads::Purpose;
use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// Functions up to this size in bytes are stored in the log.
pub const INLINE_FUNCTION: usize = 16 << 10;
/// Maximum number of bytes of functions that a client keeps. The least recently used one is dropped first.
const MAX_KEPT: u64 = 512 << 20;

/// The large functions that a client has uploaded, with the time of their last use.
#[derive(Default)]
pub(super) struct LargeFunctions {
    clock: Clock,
    bodies: Mutex<HashMap<FunctionHash, (MonotonicTime, Upload)>>,
    /// False for most clients; then a submit skips the lock.
    any: AtomicBool,
}

impl LargeFunctions {
    fn keep(&self, hash: FunctionHash, upload: Upload) {
        let mut bodies = lock(&self.bodies);
        bodies.insert(hash, (self.clock.now(), upload));
        while bodies.len() > 1
            && bodies.values().map(|(_, body)| body.blob.size).sum::<u64>() > MAX_KEPT
        {
            let oldest = bodies.iter().min_by_key(|(_, (used, _))| *used).map(|(hash, _)| *hash);
            oldest.and_then(|hash| bodies.remove(&hash));
        }
        self.any.store(true, Ordering::Release);
    }

    /// The content of a function, which counts as used now.
    pub(super) fn get(&self, hash: FunctionHash) -> Option<Upload> {
        if !self.any.load(Ordering::Acquire) {
            return None;
        }
        let mut bodies = lock(&self.bodies);
        let (used, upload) = bodies.get_mut(&hash)?;
        *used = self.clock.now();
        Some(upload.clone())
    }
}

impl Client {
    /// Like [`Client::function`], for a pickled callable of any size.
    pub async fn store_function(&self, name: &str, upload: Upload) -> Result<FunctionHash> {
        self.put_blob(&upload, Purpose::Argument, Lease::ONCE).await?;
        let hash = self.function(name, FunctionSource::Stored(upload.blob))?;
        self.shared.large_functions.keep(hash, upload);
        Ok(hash)
    }
}
