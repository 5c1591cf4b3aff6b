//! Conversions between the time formats of messages, records and timers.

use std::time::Duration;

use mezzo_proto::v1;
use mezzo_types::Now;

/// Converts a duration message; a negative duration becomes zero.
pub(crate) fn duration(message: &v1::DurationInfo) -> Duration {
    Duration::from_nanos(u64::try_from(message.nanoseconds).unwrap_or(0))
}

pub(crate) fn grace_period(policy: Option<v1::KillPolicy>) -> Option<Duration> {
    policy?.grace_period.as_ref().map(duration)
}

pub(crate) fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Returns the wall-clock time since `unix_ns`, or zero if the clock was set back beyond it.
pub(crate) fn elapsed_since(now: Now, unix_ns: i64) -> Duration {
    Duration::from_nanos(u64::try_from(now.unix_ns.saturating_sub(unix_ns)).unwrap_or(0))
}
