//! A small seeded random generator, so that random decisions can be repeated (SplitMix64, Steele et al., OOPSLA 2014).

#[derive(Clone, Debug, Default)]
pub struct SeededRng(u64);

impl SeededRng {
    pub fn seeded(seed: u64) -> Self {
        SeededRng(seed)
    }

    /// Returns 64 random bits.
    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.draw()) * bound as u128) >> 64) as usize
    }
}
