//! The only source of random numbers. A simulation seeds it for its thread.

use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng, TryRng};
use std::cell::RefCell;
use std::convert::Infallible;
use std::marker::PhantomData;
use std::ops::RangeInclusive;

thread_local! {
    static SEEDED: RefCell<Option<SmallRng>> = const { RefCell::new(None) };
}

/// While this guard exists, all random numbers of its thread are repeatable. Simulations create it first.
#[derive(Debug)]
pub struct Seeded {
    before: Option<SmallRng>,
    // Not `Send`: the old random source must be restored on the same thread.
    _this_thread: PhantomData<*const ()>,
}

/// Seeds the random numbers of this thread until the guard is dropped.
#[must_use]
pub fn seed(seed: u64) -> Seeded {
    let fresh = SmallRng::seed_from_u64(seed);
    let before = SEEDED.replace(Some(fresh));
    Seeded { before, _this_thread: PhantomData }
}

impl Drop for Seeded {
    fn drop(&mut self) {
        SEEDED.set(self.before.take());
    }
}

/// 64 random bits: from this thread's seed if there is one, otherwise from the operating system.
pub fn random_u64() -> u64 {
    SEEDED.with_borrow_mut(|seeded| seeded.as_mut().map_or_else(unseeded, SmallRng::next_u64))
}

pub fn random_range(range: RangeInclusive<u64>) -> u64 {
    Randomness.random_range(range)
}

/// A random number in [-1, 1] with a resolution of 0.001.
pub fn random_jitter() -> f64 {
    random_range(0..=2_000) as f64 / 1_000.0 - 1.0
}

#[allow(clippy::disallowed_methods, reason = "the one home of randomness")]
fn unseeded() -> u64 {
    rand::rng().next_u64()
}

/// [`random_u64`] as a `rand` generator.
#[derive(Clone, Copy, Debug)]
pub struct Randomness;

impl TryRng for Randomness {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok((random_u64() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(random_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for chunk in bytes.chunks_mut(8) {
            let random = random_u64().to_le_bytes();
            chunk.copy_from_slice(&random[..chunk.len()]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_repeats_everything() {
        let draw = |n| {
            let _seeded = seed(n);
            let mut bytes = [0; 13];
            Randomness.fill_bytes(&mut bytes);
            (random_u64(), random_range(0..=9), bytes)
        };
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }
}
