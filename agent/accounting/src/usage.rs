//! The eBPF counters of a task.
//!
//! # Accuracy
//! - Traffic is counted at the socket, and belongs to the task that created the socket. TCP resets
//!   and the last ACKs of closed connections are not counted.
//! - CPU time is approximate, and less exact on a busy virtual machine. Use the cgroup's figure for
//!   billing.
//! - If the kernel moves a waiting thread to another CPU, the wait before the move is not counted.
//! - Buffered writes count only if the task flushes them itself. Stacked block devices, such as LVM
//!   and dm-crypt, count once for each layer.
//! - Forks, execs and exits do not include threads.
//!
//! The map entries of a task take about 9 KiB of kernel memory, mostly for ports, and 0.5 KiB for
//! each CPU.

use std::ops::AddAssign;

use mezzo_agent_ebpf_common::{Counters, DELAY_BUCKETS, Delays};
use zerocopy::{FromBytes, Immutable, IntoBytes, Unalign};

/// All counters of one task, summed over all CPUs. Counting starts when the task is added to the
/// eBPF maps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub counters: Counters,
    /// Histogram of run-queue delays; all zero unless the histograms are enabled.
    pub delays: Delays,
}

impl Usage {
    /// Returns a quantile (such as `0.99`) of the run-queue delay in nanoseconds, rounded up to its
    /// bucket's bound. `None` if there are no samples.
    pub fn delay_quantile_ns(&self, quantile: f64) -> Option<u64> {
        let total: u64 = self.delays.buckets.iter().sum();
        if total == 0 {
            return None;
        }

        let rank = (total as f64 * quantile).ceil().max(1.0) as u64;
        let mut seen = 0;
        let reached = |count: &u64| {
            seen += count;
            seen >= rank
        };
        let bucket = self.delays.buckets.iter().position(reached).unwrap_or(DELAY_BUCKETS - 1);
        Some(delay_bound_ns(bucket))
    }

    /// Returns the mean smoothed round-trip time of the task's TCP connections in microseconds,
    /// weighted by received packets. Returns `None` if no round-trip time has been measured yet.
    pub fn tcp_rtt_us(&self) -> Option<u64> {
        self.counters.tcp_rtt_sum_us.checked_div(self.counters.tcp_rtt_samples)
    }

    /// Returns a `Usage` in which each counter is the larger of its values in `self` and `other`.
    #[must_use]
    pub fn max(&self, other: &Usage) -> Usage {
        let mut larger = *self;
        merge(&mut larger.counters, &other.counters, u64::max);
        merge(&mut larger.delays, &other.delays, u64::max);
        larger
    }
}

impl AddAssign<&Usage> for Usage {
    fn add_assign(&mut self, other: &Usage) {
        merge(&mut self.counters, &other.counters, u64::wrapping_add);
        merge(&mut self.delays, &other.delays, u64::wrapping_add);
    }
}

/// Combines two records of 64-bit counters, field by field.
fn merge<T: FromBytes + IntoBytes + Immutable>(
    target: &mut T,
    other: &T,
    combine: fn(u64, u64) -> u64,
) {
    let words = <[u64]>::mut_from_bytes(target.as_mut_bytes());
    if let (Ok(words), Ok(other)) = (words, <[u64]>::ref_from_bytes(other.as_bytes())) {
        for (word, other) in words.iter_mut().zip(other) {
            *word = combine(*word, *other);
        }
    }
}

/// Returns the exclusive upper bound of a bucket of the [`Delays`] histogram: 1024 × 2^`bucket`
/// nanoseconds. The last bucket is an exception: it also counts all delays above the returned
/// value.
pub fn delay_bound_ns(bucket: usize) -> u64 {
    1024 << bucket.min(DELAY_BUCKETS - 1)
}

/// Sums the per-CPU copies of a record of 64-bit counters. Returns `None` unless `values` holds
/// exactly `copies` records.
pub(crate) fn sum<T: FromBytes + IntoBytes + Default>(values: &[u8], copies: usize) -> Option<T> {
    let mut total = T::default();
    let words = <[u64]>::mut_from_bytes(total.as_mut_bytes()).ok()?;
    if values.len() != size_of_val(words) * copies {
        return None;
    }

    for copy in values.chunks_exact(size_of_val(words)) {
        let copy = <[Unalign<u64>]>::ref_from_bytes(copy).ok()?;
        for (total, word) in words.iter_mut().zip(copy) {
            *total = total.wrapping_add(word.get());
        }
    }
    Some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_per_cpu_copies() {
        let one = Counters { oom_kills: 1, read_bytes: 10, ..Counters::default() };
        let two = Counters { oom_kills: 2, forks: 5, ..Counters::default() };
        let both = [one, two];
        let total: Counters = sum(both.as_bytes(), 2).expect("a record");
        let expected = Counters { oom_kills: 3, read_bytes: 10, forks: 5, ..Counters::default() };
        assert_eq!(total, expected);
        assert_eq!(sum::<Counters>(&both.as_bytes()[..8], 1), None);
    }

    #[test]
    fn usages_are_added_up() {
        let one = Counters { oom_kills: 1, read_bytes: 10, ..Counters::default() };
        let mut total = Usage { counters: one, ..Usage::default() };
        total.delays.buckets[3] = 2;
        total += &total.clone();
        assert_eq!((total.counters.oom_kills, total.counters.read_bytes), (2, 20));
        assert_eq!(total.delays.buckets[3], 4);
        let other = Counters { oom_kills: 1, forks: 7, ..Counters::default() };
        let larger = total.max(&Usage { counters: other, ..Usage::default() }).counters;
        assert_eq!((larger.oom_kills, larger.read_bytes, larger.forks), (2, 20, 7));
    }

    #[test]
    fn quantiles_are_bounds_of_buckets() {
        let mut usage = Usage::default();
        assert_eq!(usage.delay_quantile_ns(0.99), None);
        usage.delays.buckets[0] = 99;
        usage.delays.buckets[10] = 1;
        assert_eq!(usage.delay_quantile_ns(0.5), Some(1024));
        assert_eq!(usage.delay_quantile_ns(0.99), Some(1024));
        assert_eq!(usage.delay_quantile_ns(1.0), Some(1 << 20));
        assert_eq!(usage.tcp_rtt_us(), None);
    }
}
