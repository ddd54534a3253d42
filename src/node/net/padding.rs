//! Makes messages fill a packet. Small ones pass a link with a wrong MTU, and so prove nothing about it.

use bytes::Bytes;
use std::time::Duration;
use tokio::time::Instant;

/// More than a jumbo frame.
pub(super) static JUMBO: &[u8] = &[0; 16 << 10];
/// More than an ordinary packet.
pub(super) static ORDINARY: &[u8] = &[0; 2 << 10];
/// Least time between two padded messages of a stream.
const PAD_EVERY: Duration = Duration::from_secs(3);

/// Pads the first message of a stream, and then one now and then.
#[derive(Default)]
pub(crate) struct Padding {
    last: Option<Instant>,
}

impl Padding {
    pub(crate) fn of_next_message(&mut self) -> Bytes {
        let now = Instant::now();
        let padding = match self.last {
            None => JUMBO,
            Some(last) if now - last >= PAD_EVERY => ORDINARY,
            Some(_) => return Bytes::new(),
        };
        self.last = Some(now);
        Bytes::from_static(padding)
    }
}
