//! Random values of a client: its session id, the ids of its tasks (UUIDv7), and the jitter of its backoff.

use crate::clock::Clock;
use hustings_core::client::Backoff;
use hustings_core::error::{Error, Result};
use hustings_core::ids::{SessionId, TaskId};
use rand::rngs::{StdRng, SysRng};
use rand::{RngExt, SeedableRng};
use std::time::Duration;

/// Seeded by the operating system.
pub(super) struct Identity {
    random: StdRng,
}

impl Identity {
    pub(crate) fn new() -> Result<Self> {
        let random = StdRng::try_from_rng(&mut SysRng).map_err(|error| {
            Error::config("session", format!("the operating system has no random bytes: {error}"))
        })?;
        Ok(Identity { random })
    }

    /// A session id, never 0.
    pub(crate) fn session_id(&mut self) -> SessionId {
        SessionId(self.random.random::<u128>() | 1)
    }

    /// A UUIDv7 whose 12 sub-millisecond bits keep the ids of one client in order (RFC 9562, section 6.2, method 3).
    pub(crate) fn task_id(&mut self) -> TaskId {
        let now = Clock::wall_us();
        let millis = u128::from(now / 1_000) & 0xffff_ffff_ffff;
        let fraction = u128::from((now % 1_000) * 4_096 / 1_000);
        let random = self.random.random::<u128>() & ((1 << 62) - 1);
        TaskId(millis << 80 | 0x7 << 76 | fraction << 64 | 0b10 << 62 | random)
    }

    /// The next pause of `backoff`, with jitter.
    pub(crate) fn pause(&mut self, backoff: &mut Backoff) -> Duration {
        backoff.jittered(self.random.random())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_ids_are_uuids_of_version_7_with_their_time() {
        let mut identity = Identity::new().unwrap();
        let before = Clock::wall_us() / 1_000;
        let text = identity.task_id().to_string();
        let id = uuid::Uuid::parse_str(&text).unwrap();
        assert_eq!(id.get_version_num(), 7, "{text}");
        assert_eq!(id.get_variant(), uuid::Variant::RFC4122);
        let millis = (id.as_u128() >> 80) as u64;
        assert!((before..=Clock::wall_us() / 1_000).contains(&millis));
        assert_ne!(identity.session_id(), identity.session_id());
    }
}
