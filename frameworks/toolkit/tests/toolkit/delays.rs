//! Backoff and repeated requests.

use std::time::Duration;

use mezzo_toolkit::{Backoff, BackoffPolicy, Retries};
use mezzo_types::Now;

const POLICY: BackoffPolicy =
    BackoffPolicy { initial: Duration::from_secs(1), factor: 2.0, max: Duration::from_secs(5) };

fn at(seconds: u64) -> Now {
    Now::default().advanced(Duration::from_secs(seconds))
}

#[test]
fn backoff_grows_to_maximum_and_starts_over_after_quiet_period() {
    let mut backoff = Backoff::default();
    let delays = [0, 1, 3, 7, 13, 24].map(|time| {
        backoff.fail(at(time), &POLICY);
        backoff.remaining(at(time)).as_secs()
    });
    assert_eq!(delays, [1, 2, 4, 5, 5, 1]);
    backoff.fail(at(25), &BackoffPolicy { factor: f64::MAX, ..POLICY });
    assert_eq!(backoff.deadline(), Some(at(30).mono_ns));
}

#[test]
fn repeats_requests_until_answered() {
    let mut retries = Retries::new(POLICY);
    retries.insert(at(0), 'a');
    retries.insert(at(0), 'b');
    assert_eq!(retries.take_due(at(0), 1), ['a']);
    retries.insert(at(0), 'a');
    assert_eq!(retries.take_due(at(0), 9), ['b']);
    assert!(retries.remove(&'a'));
    assert_eq!(retries.take_due(at(1), 9), ['b']);
    assert_eq!(retries.poll_timeout(), Some(at(3).mono_ns));
    retries.restart(at(2));
    assert_eq!(retries.take_due(at(2), 9), ['b']);
}
