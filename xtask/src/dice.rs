//! Random numbers that a seed gives again.

/// A splitmix generator, so that neighbouring seeds have nothing in common.
pub struct Dice(pub u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// One of these or a number between them.
    pub fn count(&mut self, least: usize, most: usize) -> usize {
        least + (self.next() % (most - least + 1) as u64) as usize
    }

    pub fn seconds(&mut self, least: f64, most: f64) -> f64 {
        least + (most - least) * self.count(0, 1000) as f64 / 1000.0
    }

    pub fn chance(&mut self, percent: usize) -> bool {
        self.count(1, 100) <= percent
    }

    pub fn pick<T: Clone>(&mut self, from: &[T]) -> T {
        from[self.count(0, from.len() - 1)].clone()
    }

    /// Each choice comes with its weight.
    pub fn weighted<T: Clone>(&mut self, from: &[(usize, T)]) -> T {
        let all: Vec<_> = from.iter().flat_map(|(weight, choice)| vec![choice; *weight]).collect();
        self.pick(&all).clone()
    }
}
