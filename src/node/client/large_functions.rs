//! Uploads functions that are too large for the log to the voters. They are uploaded again if they were unused for a
//! while, since the cluster may have dropped them.

use super::blobs::Upload;
use super::{Client, lock};
use crate::core::Moment;
use crate::core::ids::FunctionHash;
use crate::core::tasks::command::FunctionSource;
use crate::error::Result;
use crate::node::clock::Clock;
use bytes::Bytes;
use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Functions up to this size in bytes are stored in the log.
pub const INLINE_FUNCTION: usize = 16 << 10;
/// How long an unused function is assumed to be stored in the cluster: half of the time that the cluster keeps it.
const FRESH: Duration = Duration::from_secs(300);
/// Maximum number of bytes of functions that a client keeps. The least recently used one is dropped first.
const MAX_KEPT: usize = 512 << 20;

struct Body {
    content: Bytes,
    used: Moment,
}

/// The large functions that a client has uploaded.
pub(super) struct LargeFunctions {
    clock: Clock,
    bodies: Mutex<HashMap<FunctionHash, Body>>,
    /// False for most clients; then a submit skips the lock.
    any: AtomicBool,
}

impl Default for LargeFunctions {
    fn default() -> Self {
        LargeFunctions { clock: Clock::start(), bodies: Mutex::default(), any: false.into() }
    }
}

impl LargeFunctions {
    fn keep(&self, hash: FunctionHash, content: Bytes) {
        let mut bodies = lock(&self.bodies);
        bodies.insert(hash, Body { content, used: self.clock.now() });
        while bodies.len() > 1 && bodies.values().map(|b| b.content.len()).sum::<usize>() > MAX_KEPT
        {
            let oldest = bodies.iter().min_by_key(|(_, body)| body.used).map(|(hash, _)| *hash);
            oldest.and_then(|hash| bodies.remove(&hash));
        }
        self.any.store(true, Ordering::Release);
    }

    /// The content of the function, if it was unused for so long that the cluster may have dropped it.
    fn stale(&self, hash: FunctionHash) -> Option<Bytes> {
        if !self.any.load(Ordering::Acquire) {
            return None;
        }
        let (mut bodies, now) = (lock(&self.bodies), self.clock.now());
        let body = bodies.get_mut(&hash)?;
        if now.since(body.used) > FRESH {
            return Some(body.content.clone());
        }
        body.used = now;
        None
    }
}

impl Client {
    /// Like [`Client::function`], for a pickled callable of any size.
    pub async fn store_function(&self, name: &str, upload: Upload) -> Result<FunctionHash> {
        let blob = self.put_blob(&upload).await?;
        let hash = self.function(name, FunctionSource::Stored(blob))?;
        self.shared.large_functions.keep(hash, upload.content);
        Ok(hash)
    }

    /// The content of a function that must be uploaded again before a task can use it.
    pub fn stale_function(&self, hash: FunctionHash) -> Option<Bytes> {
        self.shared.large_functions.stale(hash)
    }

    /// Uploads a function again.
    pub async fn store_again(&self, hash: FunctionHash, upload: Upload) -> Result<()> {
        self.put_blob(&upload).await?;
        lock(&self.shared.table).send_again(hash);
        self.shared.large_functions.keep(hash, upload.content);
        Ok(())
    }
}
