//! Decides from a TCP probe whether a machine is running.
//!
//! A running kernel accepts or refuses the connection, even if the agent is busy or stopped. An
//! agent behind a blocked port can therefore become suspect only by its silence, and `mezzo status`
//! warns of that. The same holds, without a warning, behind a NAT gateway that refuses connections,
//! and for an agent that reaches the leader through loopback.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use futures::StreamExt;
use mezzo_master_detector::LATENESS_MAX;
pub(crate) use mezzo_master_detector::Verdict;
use mezzo_net::probe_connects;
use tokio::net::TcpStream;

/// Probes the machine at `address`. Sends no data.
pub(crate) async fn probe(address: SocketAddr) -> Verdict {
    if address.ip().to_canonical().is_loopback() {
        return Verdict::Alive;
    }
    probe_with(|| async move { TcpStream::connect(address).await.map(drop) }).await
}

async fn probe_with<F: Future<Output = io::Result<()>>>(connect: impl Fn() -> F) -> Verdict {
    let mut connects = probe_connects(connect);
    let mut verdict = Verdict::Dead;
    while let Some(connect) = connects.next().await {
        match interpret(connect.result) {
            Verdict::Alive => return Verdict::Alive,
            Verdict::Dead if connect.lateness < LATENESS_MAX => {}
            Verdict::Dead | Verdict::Unknown => verdict = Verdict::Unknown,
        }
    }
    verdict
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
        // Other errors, such as a lack of file descriptors or ports, say nothing about the other
        // machine.
        Err(_) => Verdict::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};
    use std::pin::pin;

    use mezzo_net::{PROBE_CONNECTS, PROBE_TIMEOUT};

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
            if connects.get() < PROBE_CONNECTS {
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
        tokio::time::advance(PROBE_TIMEOUT * 10).await;
        assert_eq!(probe.await, Verdict::Unknown);
    }
}
