//! Per-task counters.

/// Traffic in one direction. The byte count includes the IP header, but not the link-layer header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Flow {
    pub bytes: u64,
    /// Packets as the kernel sees them: an offloaded packet counts once, even if it is segmented on
    /// the wire.
    pub packets: u64,
}

/// Traffic of one address family (IPv4 or IPv6), by protocol and direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Flows {
    pub tcp_in: Flow,
    pub tcp_out: Flow,
    pub udp_in: Flow,
    pub udp_out: Flow,
    pub other_in: Flow,
    pub other_out: Flow,
}

/// Monotonic counters of one task on one CPU. The task's total is the sum over all CPUs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Counters {
    pub ipv4: Flows,
    pub ipv6: Flows,
    /// TCP segments that were sent again.
    pub tcp_retransmits: u64,
    /// Sum of the smoothed round-trip times, one sample per received packet of a TCP connection, in
    /// microseconds.
    pub tcp_rtt_sum_us: u64,
    pub tcp_rtt_samples: u64,
    /// CPU time of completed slices in nanoseconds; a cross-check for the cgroup controller's exact
    /// figure.
    pub on_cpu_ns: u64,
    /// Time between being runnable and running, in nanoseconds.
    pub run_delay_ns: u64,
    /// Context switches because the task blocked.
    pub voluntary_switches: u64,
    /// Context switches while the task was still runnable.
    pub involuntary_switches: u64,
    pub read_bytes: u64,
    pub read_operations: u64,
    pub written_bytes: u64,
    pub write_operations: u64,
    /// Number of new processes; threads are not counted.
    pub forks: u64,
    /// Number of `exec` calls.
    pub execs: u64,
    /// Number of processes that exited; threads are not counted.
    pub exits: u64,
    pub oom_kills: u64,
    /// Refused `bind` calls; under `observe`, those that `enforce` would have refused.
    pub port_denials: u64,
    /// Connection attempts that were dropped because the listener's port is not allocated to the
    /// task.
    pub listen_drops: u64,
    /// Datagrams that arrived at ports not allocated to the task, whether they were delivered or
    /// dropped.
    pub udp_unassigned: u64,
    /// Refused `open` and `mknod` calls on devices.
    pub device_denials: u64,
    /// Denials whose events were suppressed by the rate limit.
    pub unreported_denials: u64,
}

/// Number of buckets of [`Delays`].
pub const DELAY_BUCKETS: usize = 24;

/// Histogram of the run-queue delays of one task on one CPU.
///
/// Bucket 0 counts the delays below 1.024 µs. Each further bucket ends at twice the upper bound of
/// the previous bucket. The last bucket has no upper bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
#[cfg_attr(feature = "bytes", derive(zerocopy::FromBytes, zerocopy::IntoBytes))]
#[cfg_attr(feature = "bytes", derive(zerocopy::Immutable, zerocopy::KnownLayout))]
pub struct Delays {
    pub buckets: [u64; DELAY_BUCKETS],
}

/// Returns the bucket of a delay, below [`DELAY_BUCKETS`]. Uses comparisons, as eBPF cannot count
/// leading zeros.
#[inline(always)]
pub fn delay_bucket(delay_ns: u64) -> usize {
    let mut units = delay_ns >> 10;
    if units == 0 {
        return 0;
    }
    if units >> (DELAY_BUCKETS - 2) != 0 {
        return DELAY_BUCKETS - 1;
    }

    // Find the highest set bit by binary search.
    let mut bucket = 1;
    if units >> 16 != 0 {
        units >>= 16;
        bucket += 16;
    }
    if units >> 8 != 0 {
        units >>= 8;
        bucket += 8;
    }
    if units >> 4 != 0 {
        units >>= 4;
        bucket += 4;
    }
    if units >> 2 != 0 {
        units >>= 2;
        bucket += 2;
    }
    if units >> 1 != 0 {
        bucket += 1;
    }
    bucket
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_bucket_bounds_double() {
        assert_eq!(delay_bucket(0), 0);
        assert_eq!(delay_bucket(1023), 0);
        assert_eq!(delay_bucket(1024), 1);
        assert_eq!(delay_bucket(2047), 1);
        assert_eq!(delay_bucket(2048), 2);
        for power in 10..63 {
            let expected = (power - 9).min(DELAY_BUCKETS - 1);
            assert_eq!(delay_bucket(1 << power), expected, "2^{power}");
            assert_eq!(delay_bucket((2 << power) - 1), expected, "below 2^{power} x 2");
        }
        assert_eq!(delay_bucket(u64::MAX), DELAY_BUCKETS - 1);
    }
}
