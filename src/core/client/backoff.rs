//! Exponential backoff with an upper limit.

use std::time::Duration;

const LEAST: Duration = Duration::from_millis(2);
const MOST: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Backoff {
    last: Duration,
}

impl Backoff {
    pub fn reset(&mut self) {
        self.last = Duration::ZERO;
    }

    /// The next pause.
    pub fn step(&mut self) -> Duration {
        self.last = (self.last * 2).clamp(LEAST, MOST);
        self.last
    }

    /// Between half and all of the next pause, so that many clients do not act at the same time.
    pub fn jittered(&mut self, random: u64) -> Duration {
        self.step().mul_f64(0.5 + 0.5 * random as f64 / u64::MAX as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit() {
        let mut backoff = Backoff::default();
        let waits: Vec<_> = (0..9).map(|_| backoff.step().as_millis()).collect();
        assert_eq!(waits, [2, 4, 8, 16, 32, 64, 128, 200, 200]);
        assert_eq!([0, u64::MAX].map(|random| backoff.jittered(random)), [MOST / 2, MOST]);
    }
}
