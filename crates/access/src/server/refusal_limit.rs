//! Limits the log lines about refused requests. Otherwise a caller could cheaply fill the log's
//! disk, which often holds the store too.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const WINDOW: Duration = Duration::from_secs(60);
/// Maximum bytes of log text per principal and minute, without spans: about a thousand ordinary
/// lines. Further lines are suppressed, and the first refusal after that minute logs their number.
const BYTES_MAX: usize = 256 << 10;
/// Approximate size of the fixed parts of a log line: its timestamp, module name and field names.
const LINE_BYTES: usize = 128;
/// Maximum number of principals that get their own log rate limit. The number is capped because,
/// without authentication, a caller can claim any number of principals. All further principals of
/// that minute share one limit.
const PRINCIPALS_MAX: usize = 32;
/// A placeholder principal for callers without a log rate limit of their own: anonymous callers,
/// and all principals after the first [`PRINCIPALS_MAX`]. These callers share one limit.
const SHARED: &str = "-";

static LIMIT: Mutex<RefusalLimit> = Mutex::new(RefusalLimit::new());

/// Returns whether a refused request with `bytes` of text may be logged.
///
/// Logs a warning when a principal reaches its limit. The first refusal in a later time window also
/// logs how many lines were suppressed.
pub fn may_log_refusal(principal: Option<&str>, bytes: usize) -> bool {
    let mut limit = LIMIT.lock();
    let previous_usage = limit.advance(Instant::now());
    let suppressed = limit.charge(principal.unwrap_or(SHARED), bytes);
    drop(limit);

    for (principal, Usage { suppressed, .. }) in previous_usage {
        if suppressed > 0 {
            tracing::warn!(
                target: "mezzo::audit", principal, suppressed,
                "some refused requests of this principal were not logged, because of the log's \
                 rate limit"
            );
        }
    }
    if suppressed == 1 {
        let principal = principal.unwrap_or(SHARED);
        tracing::warn!(
            target: "mezzo::audit", principal,
            "too many requests of this principal were refused; further refusals are not logged \
             for up to a minute"
        );
    }
    suppressed == 0
}

#[derive(Debug, Default)]
struct Usage {
    bytes: usize,
    suppressed: u64,
}

#[derive(Debug)]
struct RefusalLimit {
    window_start: Option<Instant>,
    by_principal: BTreeMap<String, Usage>,
}

impl RefusalLimit {
    const fn new() -> Self {
        RefusalLimit { window_start: None, by_principal: BTreeMap::new() }
    }

    /// Starts a new time window of the log rate limit if the current window has ended. Returns each
    /// principal's log usage in the ended window, or an empty map if the window continues.
    fn advance(&mut self, now: Instant) -> BTreeMap<String, Usage> {
        if self.window_start.is_some_and(|start| now.saturating_duration_since(start) < WINDOW) {
            return BTreeMap::new();
        }
        self.window_start = Some(now);
        std::mem::take(&mut self.by_principal)
    }

    /// Counts a log line of `bytes` bytes against the principal's limit. Returns 0 if the line may
    /// be logged. Otherwise returns the number of the principal's lines that were suppressed in
    /// this time window, including this line.
    fn charge(&mut self, principal: &str, bytes: usize) -> u64 {
        let has_own_limit =
            self.by_principal.len() < PRINCIPALS_MAX || self.by_principal.contains_key(principal);
        let name = if has_own_limit { principal } else { SHARED };
        let usage = self.by_principal.entry(name.to_owned()).or_default();
        usage.bytes = usage.bytes.saturating_add(LINE_BYTES + bytes);
        usage.suppressed += u64::from(usage.bytes > BYTES_MAX);
        usage.suppressed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates a framework that floods the log with ACCEPT calls of ten thousand invalid tasks
    /// each.
    #[test]
    fn limits_refusals_per_principal_and_window() {
        let mut limit = RefusalLimit::new();
        let start = Instant::now();
        limit.advance(start);

        let mut logged = 0;
        for _ in 0..10_000 {
            if limit.charge("greedy", 128) == 0 {
                logged += 1;
            }
        }
        assert_eq!(logged, 1024);
        assert_eq!(limit.charge("other", 128), 0);

        assert!(limit.advance(start + WINDOW / 2).is_empty());
        assert_eq!(limit.advance(start + WINDOW)["greedy"].suppressed, 10_000 - 1024);
        assert_eq!(limit.charge("greedy", 128), 0);
    }

    /// The attack: an unauthenticated framework claims a new principal for each request.
    #[test]
    fn further_principals_share_one_limit() {
        let mut limit = RefusalLimit::new();
        let logged = (0..10_000).filter(|id| limit.charge(&id.to_string(), 128) == 0).count();
        assert_eq!(logged, PRINCIPALS_MAX + 1024);
    }
}
