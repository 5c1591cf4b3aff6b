//! Finds out whether a machine is running, by asking its kernel for a TCP connection.
//!
//! Silence cannot tell a dead machine from a busy or restarting process. A connect can, because the
//! kernel accepts for a stopped process and refuses for a process that has exited.

use std::io::{self, ErrorKind};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Number of connects in a probe. TCP repeats a lost SYN only after a second, so a single connect
/// would not do.
pub const PROBE_CONNECTS: u32 = 3;
/// Time between two connects, so that one burst of packet loss does not hit them all.
const CONNECT_SPACING: Duration = Duration::from_millis(250);
/// Duration of a probe that gets no answer.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A finished connect of a probe.
#[derive(Debug)]
pub struct ProbeConnect<T> {
    /// The connection or its error. Silence is [`ErrorKind::TimedOut`].
    pub result: io::Result<T>,
    /// Longest delay of the connect's timers. A process that was not running may have missed the
    /// answer.
    pub lateness: Duration,
}

/// Starts a probe, and yields its connects as they end. Dropping the stream cancels the remaining
/// connects.
pub fn probe_connects<T, F: Future<Output = io::Result<T>>>(
    connect: impl Fn() -> F,
) -> FuturesUnordered<impl Future<Output = ProbeConnect<T>>> {
    let start = Instant::now();
    (0..PROBE_CONNECTS)
        .map(|index| attempt(connect(), start + CONNECT_SPACING * index, start + PROBE_TIMEOUT))
        .collect()
}

async fn attempt<T>(
    connect: impl Future<Output = io::Result<T>>,
    start: Instant,
    deadline: Instant,
) -> ProbeConnect<T> {
    sleep_until(start).await;
    let start_delay = start.elapsed();
    let result =
        timeout_at(deadline, connect).await.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
    ProbeConnect { result, lateness: start_delay.max(deadline.elapsed()) }
}
