//! Seeded random numbers.

use mezzo_types::IdSource;

/// A random number generator. The same seed gives the same sequence on every machine.
#[derive(Debug, Clone)]
pub struct Random(IdSource);

impl Random {
    pub fn new(seed: u64, stream: u64) -> Self {
        Random(IdSource::new([seed, stream]))
    }

    /// Returns a number in `from..to`, which must not be empty. The modulo bias is negligible here.
    pub fn between(&mut self, from: u64, to: u64) -> u64 {
        from + self.0.next_u64() % (to - from)
    }

    /// Returns true with a probability of `chance` percent.
    pub fn percent(&mut self, chance: u64) -> bool {
        self.between(0, 100) < chance
    }

    /// Returns a random element, unless the slice is empty.
    pub fn choose<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        let count = u64::try_from(items.len()).ok().filter(|count| *count > 0)?;
        items.get(usize::try_from(self.between(0, count)).ok()?)
    }

    /// Shuffles the slice (Fisher-Yates).
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let other = self.between(0, last as u64 + 1) as usize;
            items.swap(last, other);
        }
    }
}

/// Returns a new seed for this run. It has only 32 bits, so that it is easy to retype.
pub fn fresh_seed() -> u64 {
    let now =
        std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let mut source = IdSource::new([now.as_nanos() as u64, u64::from(std::process::id())]);
    source.next_u64() >> 32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shuffle_is_a_deterministic_permutation() {
        let shuffled = |seed| {
            let mut numbers: Vec<u32> = (0..20).collect();
            Random::new(seed, 0).shuffle(&mut numbers);
            numbers
        };
        assert_eq!(shuffled(1), shuffled(1));
        assert_ne!(shuffled(1), shuffled(2));

        let mut sorted = shuffled(1);
        sorted.sort_unstable();
        assert_eq!(sorted, (0..20).collect::<Vec<_>>());

        let mut random = Random::new(3, 4);
        assert!((0..100).all(|_| (5..8).contains(&random.between(5, 8))));
        assert_eq!(random.choose::<u32>(&[]), None);
    }
}
