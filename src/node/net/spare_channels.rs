//! Keeps the connections of ended blob transfers open for a moment, since a task with large data makes several. Two
//! transfers never share a connection at the same time.

use super::blob_connection::BlobConnection;
use crate::platform::lock;
use crate::platform::spawn;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of idle connections.
const MAX_IDLE: usize = 32;
/// An idle connection is closed after this time. It may be broken without a sign, so it must not be much longer.
const IDLE: Duration = Duration::from_secs(2);

/// Idle connections, the last used one at the end.
/// Each value changes in one step, so it is valid even after a panic.
#[derive(Debug, Default)]
pub(crate) struct SpareChannels(Mutex<Spares>);

#[derive(Debug, Default)]
struct Spares {
    idle: Vec<Spare>,
    /// True while a task closes connections that are idle for too long.
    is_swept: bool,
}

#[derive(Debug)]
struct Spare {
    address: String,
    connection: BlobConnection,
    since: Instant,
}

impl SpareChannels {
    /// Takes an idle connection to `address`.
    pub(crate) fn take(&self, address: &str) -> Option<BlobConnection> {
        let idle = &mut lock(&self.0).idle;
        let at = idle.iter().rposition(|spare| spare.address == address)?;
        let spare = idle.remove(at);
        (spare.since.elapsed() < IDLE).then_some(spare.connection)
    }

    /// Keeps a connection that is not used any more.
    pub(crate) fn keep(self: &Arc<Self>, address: &str, connection: BlobConnection) {
        let mut spares = lock(&self.0);
        if spares.idle.len() >= MAX_IDLE {
            spares.idle.remove(0);
        }
        spares.idle.push(Spare { address: address.to_owned(), connection, since: Instant::now() });
        if !std::mem::replace(&mut spares.is_swept, true) {
            spawn(sweep(Arc::downgrade(self)));
        }
    }
}

/// Closes connections that are idle for too long, until none is left.
async fn sweep(channels: Weak<SpareChannels>) {
    loop {
        tokio::time::sleep(IDLE).await;
        let Some(channels) = channels.upgrade() else { return };
        let mut spares = lock(&channels.0);
        spares.idle.retain(|spare| spare.since.elapsed() < IDLE);
        if spares.idle.is_empty() {
            spares.is_swept = false;
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::transport::Endpoint;

    fn channel() -> BlobConnection {
        BlobConnection::new(Endpoint::from_static("http://there:1").connect_lazy())
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_taken_once_by_its_address_and_closed_after_a_while() {
        let spare = Arc::new(SpareChannels::default());
        spare.keep("there:1", channel());
        assert!(spare.take("there:2").is_none());
        assert!(spare.take("there:1").is_some());
        assert!(spare.take("there:1").is_none(), "another transfer has it");
        spare.keep("there:1", channel());
        tokio::time::sleep(2 * IDLE).await;
        assert!(lock(&spare.0).idle.is_empty());
        spare.keep("there:1", channel());
        tokio::time::sleep(2 * IDLE).await;
        assert!(lock(&spare.0).idle.is_empty(), "swept again");
    }

    #[tokio::test(start_paused = true)]
    async fn only_so_many_are_kept() {
        let spare = Arc::new(SpareChannels::default());
        spare.keep("first:1", channel());
        (0..MAX_IDLE).for_each(|_| spare.keep("there:1", channel()));
        assert_eq!(lock(&spare.0).idle.len(), MAX_IDLE);
        assert!(spare.take("first:1").is_none());
    }
}
