//! Finds out whether a machine is running, by asking its kernel for a TCP connection.
//!
//! Silence cannot tell a dead machine from a busy or restarting daemon. A connect can, because the kernel accepts for a
//! stopped process and refuses for a process that has exited.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use mezzo_master_detector::LATENESS_MAX;
pub(crate) use mezzo_master_detector::Verdict;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Number of connects in a probe. TCP repeats a lost SYN only after a second, so a single connect would not do.
const CONNECTS: u32 = 3;
/// Time between two connects, so that one burst of packet loss does not hit them all.
const CONNECT_SPACING: Duration = Duration::from_millis(250);
/// Duration of a probe that gets no answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Probes the machine at `address`. Sends no data.
pub(crate) async fn probe(address: SocketAddr) -> Verdict {
    if address.ip().to_canonical().is_loopback() {
        return Verdict::Alive;
    }
    probe_with(|| async move { TcpStream::connect(address).await.map(drop) }).await
}

async fn probe_with<F: Future<Output = io::Result<()>>>(connect: impl Fn() -> F) -> Verdict {
    let start = Instant::now();
    let deadline = start + TIMEOUT;
    let mut attempts = FuturesUnordered::new();
    for index in 0..CONNECTS {
        attempts.push(attempt(connect(), start + CONNECT_SPACING * index, deadline));
    }
    let mut verdict = Verdict::Dead;
    while let Some(outcome) = attempts.next().await {
        match outcome {
            Verdict::Alive => return Verdict::Alive,
            Verdict::Unknown => verdict = Verdict::Unknown,
            Verdict::Dead => {}
        }
    }
    verdict
}

async fn attempt(
    connect: impl Future<Output = io::Result<()>>,
    start: Instant,
    deadline: Instant,
) -> Verdict {
    sleep_until(start).await;
    let started_late = start.elapsed() >= LATENESS_MAX;
    let verdict = timeout_at(deadline, connect).await.map_or(Verdict::Dead, interpret);
    // A process that was not running may have missed the answer.
    let was_stalled = started_late || deadline.elapsed() >= LATENESS_MAX;
    if verdict == Verdict::Dead && was_stalled { Verdict::Unknown } else { verdict }
}

fn interpret(connected: io::Result<()>) -> Verdict {
    match connected.map_err(|error| error.kind()) {
        Ok(()) | Err(ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset) => Verdict::Alive,
        Err(
            ErrorKind::HostUnreachable
            | ErrorKind::NetworkUnreachable
            | ErrorKind::PermissionDenied
            | ErrorKind::TimedOut,
        ) => Verdict::Dead,
        // Other errors, such as a lack of file descriptors or ports, say nothing about the other machine.
        Err(_) => Verdict::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};
    use std::pin::pin;

    use super::*;

    const EMFILE: i32 = 24;

    #[tokio::test(start_paused = true)]
    async fn silence_and_missing_route_mean_dead() {
        assert_eq!(probe_with(pending).await, Verdict::Dead);
        let no_route = || ready(Err(ErrorKind::HostUnreachable.into()));
        assert_eq!(probe_with(no_route).await, Verdict::Dead);
    }

    #[tokio::test(start_paused = true)]
    async fn refusal_of_last_connect_means_alive() {
        let connects = Cell::new(0);
        let connect = || async {
            connects.set(connects.get() + 1);
            if connects.get() < CONNECTS {
                pending::<()>().await;
            }
            Err(ErrorKind::ConnectionRefused.into())
        };
        assert_eq!(probe_with(connect).await, Verdict::Alive);
    }

    #[tokio::test(start_paused = true)]
    async fn lack_of_file_descriptors_gives_no_verdict() {
        let connect = || ready(Err(io::Error::from_raw_os_error(EMFILE)));
        assert_eq!(probe_with(connect).await, Verdict::Unknown);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_observer_gives_no_verdict() {
        let mut probe = pin!(probe_with(pending));
        assert!(futures::poll!(&mut probe).is_pending());
        tokio::time::advance(TIMEOUT * 10).await;
        assert_eq!(probe.await, Verdict::Unknown);
    }
}
