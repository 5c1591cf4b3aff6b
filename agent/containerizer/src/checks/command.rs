//! Command checks: runs a command inside a task's container.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_container::{CheckOutcome, SANDBOX_IN_IMAGE, signal_name};
use mezzo_agent_launcher::{
    CheckReport, ClientError, EnterSpec, LauncherClient, RefusalCode, RunAs, check_socket,
};
use mezzo_proto::v1;
use nix::errno::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task;

use super::report_socket::{Permits, ReportSocket};
use super::{Checks, Target, context, process, timed_out};
use crate::{CommandLine, chain, plain_value};

/// Maximum number of packets that are read from a check's socket. `mezzo-check` sends at most two, but a task can
/// replace that program and keep the socket full. The reading would then never yield its thread of the runtime, not
/// even to the check's timeout.
const REPORTS_MAX: usize = 8;

/// Failure to start the check's command.
enum StartError {
    /// The check's definition is invalid, so the check fails.
    Check(String),
    /// A temporary problem of the agent, which says nothing about the health of the task.
    Agent(String),
}

impl From<io::Error> for StartError {
    fn from(error: io::Error) -> Self {
        StartError::Agent(error.to_string())
    }
}

pub(super) async fn run_probe(
    checks: Arc<Checks>,
    target: Target,
    command: v1::CommandInfo,
    timeout: Option<Duration>,
    permits: Permits,
    launcher: impl FnOnce() -> Option<Arc<LauncherClient>> + Send + 'static,
) -> CheckOutcome {
    let start_result = {
        let shared = Arc::clone(&checks);
        let _framework_permits =
            shared.framework_starts.acquire(&target.framework, &target.principal).await;
        let Ok(_start_permit) = shared.starts.acquire().await else {
            return CheckOutcome::Unavailable("the agent is shutting down".to_owned());
        };
        task::spawn_blocking(move || enter(&checks, &target, &command, permits, launcher)).await
    };
    let socket = match start_result {
        Ok(Ok(socket)) => socket,
        Ok(Err(StartError::Check(reason))) => return CheckOutcome::Failed(reason),
        Ok(Err(StartError::Agent(reason))) => return CheckOutcome::Unavailable(reason),
        Err(error) => return CheckOutcome::Unavailable(error.to_string()),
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

/// Starts the command through the launcher. Returns the socket that reports the command's exit; closing it kills the
/// command and its descendants. Blocks briefly.
fn enter(
    checks: &Checks,
    target: &Target,
    command: &v1::CommandInfo,
    permits: Permits,
    launcher: impl FnOnce() -> Option<Arc<LauncherClient>>,
) -> Result<ReportSocket, StartError> {
    let agent_error = |error: &dyn std::error::Error| StartError::Agent(chain(error));
    let command_line = CommandLine::from_command_info(Some(command))
        .map_err(|error| StartError::Check(chain(&error)))?;
    let pidfd = process::open(target.process)?;
    let check_variables = variables(command)?;
    let procs = match &target.cgroup {
        Some(cgroup) => cgroup.procs_files().map_err(|error| agent_error(&error))?,
        None => {
            return Err(StartError::Agent(
                "could not run the check in the task's cgroups: the agent did not find them"
                    .to_owned(),
            ));
        }
    };
    let client = launcher()
        .ok_or_else(|| StartError::Agent("could not start or reach mezzo-launcher".to_owned()))?;
    let (socket, report) = check_socket()?;
    let socket = ReportSocket::new(socket, permits);
    let mut enter_spec = EnterSpec {
        program: command_line.program,
        arguments: command_line.arguments,
        environment: check_variables.clone(),
        run_as: RunAs::Container(target.container.to_string()),
        directory: if target.has_image { SANDBOX_IN_IMAGE.into() } else { target.sandbox.clone() },
        output: Some("stderr".into()),
        pidfd: pidfd.as_fd(),
        stdin: checks.null.as_fd(),
        report: report.as_fd(),
        cgroup_procs: procs.iter().map(AsFd::as_fd).collect(),
    };
    let result = match client.enter(&enter_spec) {
        Err(ClientError::Refused { code: RefusalCode::Unknown, .. }) => {
            enter_spec.run_as = context::run_as(target)?;
            enter_spec.environment =
                [context::environment(target, &pidfd)?, check_variables].concat();
            client.enter(&enter_spec)
        }
        result => result,
    };
    result.map_err(|error| agent_error(&error))?;
    Ok(socket)
}

/// Returns the environment variables that the check's definition sets, as `NAME=value`.
fn variables(command: &v1::CommandInfo) -> Result<Vec<OsString>, StartError> {
    let variables = command.environment.iter().flat_map(|own| &own.variables);
    variables
        .map(|variable| {
            let value = plain_value(variable).map_err(|error| StartError::Check(chain(&error)))?;
            Ok(OsString::from(format!("{}={value}", variable.name)))
        })
        .collect()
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
    use mezzo_agent_sys::send_packet;
    use tokio::sync::Semaphore;

    use super::*;

    /// The attack: a program that replaces `mezzo-check` sends packets faster than the agent reads them.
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
