//! Generates seeds from the clock, so that every test run simulates new cases. See [`fresh_seeds`].

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Maximum number of seeds that one call of [`fresh_seeds`] yields.
const SEEDS_MAX: u64 = 500;

/// Yields seeds derived from the clock until `time` has passed. Prints the first seed.
pub fn fresh_seeds(time: Duration) -> impl Iterator<Item = u64> {
    let nanos = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
    // Choose a first seed that is short enough to retype. The offset keeps it above the fixed
    // seeds, which tests count up from 0.
    let first = 1_000_000 + (nanos / 1_000_000 % 1_000_000_000) as u64;
    println!("fresh seeds start at {first}");
    let start = Instant::now();
    (first..first + SEEDS_MAX).take_while(move |_| start.elapsed() < time)
}
