//! Command checks: runs a command inside a task's container.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_container::{CheckOutcome, signal_name};
use mezzo_agent_launcher::{CheckReport, LauncherClient};
use mezzo_proto::v1;
use nix::errno::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::enter::{EnterError, EnterRequest};
use super::report_socket::{Permits, ReportSocket};
use super::{Checks, Target, timed_out};

/// Maximum number of packets that are read from a check's socket. `mezzo-check` sends at most two,
/// but a task can replace that program and keep the socket full. The reading would then never yield
/// its thread of the runtime, not even to the check's timeout.
const REPORTS_MAX: usize = 8;

pub(super) async fn run_probe(
    checks: Arc<Checks>,
    target: Target,
    command: v1::CommandInfo,
    timeout: Option<Duration>,
    permits: Permits,
    launcher: impl FnOnce() -> Option<Arc<LauncherClient>> + Send + 'static,
) -> CheckOutcome {
    let spec = EnterRequest { command, session: None };
    let socket = match checks.enter(target, spec, permits, launcher).await {
        Ok(socket) => socket,
        Err(EnterError::Command(reason)) => return CheckOutcome::Failed(reason),
        Err(EnterError::Agent(reason)) => return CheckOutcome::Unavailable(reason),
    };
    // On a timeout the socket is dropped, which kills the command.
    let outcome = match timeout {
        None => wait_for_outcome(socket).await,
        Some(timeout) => match tokio::time::timeout(timeout, wait_for_outcome(socket)).await {
            Ok(outcome) => outcome,
            Err(_) => return timed_out(timeout),
        },
    };
    outcome.unwrap_or_else(|error| CheckOutcome::Unavailable(error.to_string()))
}

/// Waits for the command's result.
async fn wait_for_outcome(socket: ReportSocket) -> io::Result<CheckOutcome> {
    #[expect(deprecated, reason = "the replacement is unsafe; the socket owns its descriptor")]
    let socket = AsyncFd::with_interest(socket, Interest::READABLE)?;

    let mut reports = 0;
    while reports < REPORTS_MAX {
        let mut packet = [0; CheckReport::SIZE];
        let mut ready = socket.readable().await?;
        let received = ready.try_io(|socket| socket.get_ref().receive(&mut packet));
        let length = match received {
            // The readiness was spurious; wait again.
            Err(_) => continue,
            Ok(Err(error)) if error.raw_os_error() == Some(Errno::EINTR as i32) => continue,
            // Treat any other receive error as if the peer had closed the socket.
            Ok(Err(_)) => 0,
            Ok(Ok(length)) => length,
        };
        if length == 0 {
            return Ok(CheckOutcome::Failed(
                "the check command was killed before its exit status was reported".to_owned(),
            ));
        }

        match packet.get(..length).and_then(CheckReport::parse) {
            Some(CheckReport::Started) | None => reports += 1,
            Some(CheckReport::Failed(failure)) => {
                return Ok(CheckOutcome::Failed(failure.to_string()));
            }
            Some(CheckReport::Ended(status)) => return Ok(outcome_from_status(status)),
        }
    }
    Ok(CheckOutcome::Failed(format!("mezzo-check sent {REPORTS_MAX} reports, but no exit status")))
}

fn outcome_from_status(status: i32) -> CheckOutcome {
    match status & 0x7f {
        0 => CheckOutcome::Exited((status >> 8) & 0xff),
        signal => CheckOutcome::Failed(format!(
            "the command was terminated by signal {}",
            signal_name(signal)
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use mezzo_agent_launcher::check_socket;
    use mezzo_agent_sys::send_packet;
    use tokio::sync::Semaphore;

    use super::*;

    /// The attack: a program that replaces `mezzo-check` sends packets faster than the agent reads
    /// them.
    #[tokio::test]
    async fn flood_of_reports_fails_the_probe() {
        let semaphore = Arc::new(Semaphore::new(2));
        let permits = [(); 2].map(|()| Arc::clone(&semaphore).try_acquire_owned().unwrap());
        let (socket, peer) = check_socket().unwrap();
        for _ in 0..=REPORTS_MAX {
            send_packet(peer.as_fd(), b"x", &[], true).unwrap();
        }
        drop(peer);

        let result = wait_for_outcome(ReportSocket::new(socket, permits)).await.unwrap();
        assert!(
            matches!(result, CheckOutcome::Failed(reason) if reason.ends_with("but no exit status"))
        );
    }

    #[test]
    fn maps_wait_status_to_outcome() {
        assert_eq!(outcome_from_status(0), CheckOutcome::Exited(0));
        assert_eq!(outcome_from_status(3 << 8), CheckOutcome::Exited(3));
        assert!(
            matches!(outcome_from_status(9), CheckOutcome::Failed(reason) if reason.ends_with("signal Killed"))
        );
    }
}
