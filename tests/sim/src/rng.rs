//! The only source of randomness in a simulation run: independent random number generators, all
//! derived from one seed.

use mezzo_types::IdSource;

/// A seeded random number generator. Generators are independent: drawing from one generator does
/// not change the sequence of another.
#[derive(Clone, Debug)]
pub struct Rng(IdSource);

impl Rng {
    /// Creates a generator from `seed`. Each value of `branch` gives an independent sequence.
    pub fn new(seed: u64, branch: u64) -> Self {
        Rng(IdSource::new([seed, branch]))
    }

    pub fn fork(&mut self, branch: u64) -> Self {
        Rng::new(self.draw(), branch)
    }

    pub fn draw(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub fn uuid(&mut self) -> [u8; 16] {
        *self.0.next_uuid().as_bytes()
    }

    /// Returns a uniform number in `0..bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.draw() % bound.max(1)
    }

    /// Returns a uniform number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    /// Returns a random number in `low..=high` from a roughly log-uniform distribution. Most values
    /// are small and a few are large, like disk and network latencies. Both bounds must be
    /// positive.
    pub fn skewed(&mut self, low: u64, high: u64) -> u64 {
        let doublings = u64::from(64 - (high / low.max(1)).leading_zeros());
        let top = low.max(1) << self.below(doublings.max(1)).min(40);
        self.between(low, top.min(high))
    }

    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns a random element, unless the slice is empty.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.below(items.len() as u64) as usize)
    }

    /// Returns a random element of a slice that is not empty.
    pub fn choose<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }

    /// Returns an index with a probability proportional to its weight, or `None` if all weights are
    /// zero.
    pub fn weighted(&mut self, weights: &[u64]) -> Option<usize> {
        let sum = weights.iter().sum::<u64>();
        if sum == 0 {
            return None;
        }

        let mut remaining = self.below(sum);
        for (index, &weight) in weights.iter().enumerate() {
            if remaining < weight {
                return Some(index);
            }
            remaining -= weight;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::Rng;

    #[test]
    fn draws_keep_within_their_bounds() {
        let mut rng = Rng::new(1, 2);
        for _ in 0..10_000 {
            assert!(rng.below(7) < 7);
            assert!((3..=5).contains(&rng.between(3, 5)));
            assert!((10..=100_000).contains(&rng.skewed(10, 100_000)));
            assert_eq!(rng.weighted(&[0, 3, 0]), Some(1));
        }
        assert_eq!(rng.weighted(&[0, 0]), None);
        assert_eq!(rng.pick::<u8>(&[]), None);
        assert_eq!(Rng::new(9, 9).draw(), Rng::new(9, 9).draw());
    }
}
