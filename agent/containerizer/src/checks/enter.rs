//! Starts a further command in a running container, for a check or for [`Exec`](crate::Exec).

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use mezzo_agent_container::SANDBOX_IN_IMAGE;
use mezzo_agent_launcher::{
    CHECK_OUTPUT, ClientError, EnterSpec, LauncherClient, RefusalCode, RunAs, SessionOptions,
    check_socket,
};
use mezzo_proto::v1;
use mezzo_telemetry::chain;

use super::report_socket::{Permits, ReportSocket};
use super::{Checks, Target, context, process};
use crate::input::resize_packet;
use crate::{CommandLine, blocking, plain_value};

pub(crate) struct EnterRequest {
    pub(crate) command: v1::CommandInfo,
    /// `None` for a check, which has no input and writes to [`CHECK_OUTPUT`].
    pub(crate) session: Option<Session>,
}

/// See the same fields of [`ExecSpec`](crate::ExecSpec).
pub(crate) struct Session {
    pub(crate) terminal: Option<v1::TtyInfo>,
    pub(crate) executable: Option<Arc<OwnedFd>>,
}

/// Failure to start a command in a container.
#[derive(Debug, thiserror::Error)]
pub enum EnterError {
    /// The command's definition is invalid.
    #[error("{0}")]
    Command(String),
    /// A temporary problem of the agent, which says nothing about the health of the task.
    #[error("{0}")]
    Agent(String),
}

impl From<io::Error> for EnterError {
    fn from(error: io::Error) -> Self {
        EnterError::Agent(error.to_string())
    }
}

impl Checks {
    /// Runs [`enter`] on a blocking thread, with limited concurrency.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        target: Target,
        request: EnterRequest,
        permits: Permits,
        launcher: impl FnOnce() -> Option<Arc<LauncherClient>> + Send + 'static,
    ) -> Result<ReportSocket, EnterError> {
        let _framework_permits =
            self.framework_starts.acquire(&target.framework, &target.tenant).await;
        let _start_permit = self.starts.acquire().await;
        let checks = Arc::clone(self);
        blocking::spawn(move || enter(&checks, &target, &request, permits, launcher))
            .await
            .map_err(io::Error::from)?
    }
}

/// Starts the command through the launcher. Returns the socket that reports the command's exit;
/// closing it kills the command and its descendants. Blocks briefly.
fn enter(
    checks: &Checks,
    target: &Target,
    EnterRequest { command, session }: &EnterRequest,
    permits: Permits,
    launcher: impl FnOnce() -> Option<Arc<LauncherClient>>,
) -> Result<ReportSocket, EnterError> {
    let agent_error = |error: &dyn std::error::Error| EnterError::Agent(chain(error).to_string());
    let command_line = CommandLine::from_command_info(Some(command))
        .map_err(|error| EnterError::Command(chain(&error).to_string()))?;
    let pidfd = process::open(target.process)?;
    let own_variables = variables(command)?;
    let procs = match &target.cgroup {
        Some(cgroup) => cgroup.procs_files().map_err(|error| agent_error(&error))?,
        None => {
            return Err(EnterError::Agent(
                "could not run the command in the task's cgroups: the agent did not find them"
                    .to_owned(),
            ));
        }
    };

    let client = launcher()
        .ok_or_else(|| EnterError::Agent("could not start or reach mezzo-launcher".to_owned()))?;
    let (socket, report) = check_socket()?;
    let socket = ReportSocket::new(socket, permits);

    let mut enter_spec = EnterSpec {
        program: command_line.program,
        arguments: command_line.arguments,
        environment: own_variables.clone(),
        run_as: RunAs::Container(target.container.to_string()),
        directory: if target.has_image { SANDBOX_IN_IMAGE.into() } else { target.sandbox.clone() },
        output: Some(CHECK_OUTPUT.into()),
        pidfd: pidfd.as_fd(),
        stdin: checks.null.as_fd(),
        report: report.as_fd(),
        cgroup_procs: procs.iter().map(AsFd::as_fd).collect(),
        session: None,
    };
    if let Some(Session { terminal, executable }) = session {
        socket.send(&resize_packet(terminal.and_then(|terminal| terminal.window_size)).encode())?;
        let executable = executable.as_ref().map(AsFd::as_fd);
        enter_spec.session = Some(SessionOptions { terminal: terminal.is_some(), executable });
        enter_spec.stdin = report.as_fd();
        enter_spec.output = None;
    }

    let result = match client.enter(&enter_spec) {
        Err(ClientError::Refused { code: RefusalCode::Unknown, .. }) => {
            // The launcher lacks the container's user and environment, for example after a restart.
            enter_spec.run_as = context::run_as(target)?;
            enter_spec.environment =
                [context::environment(target, &pidfd)?, own_variables].concat();
            client.enter(&enter_spec)
        }
        result => result,
    };
    result.map_err(|error| agent_error(&error))?;
    Ok(socket)
}

/// Returns the environment variables that the command sets, as `NAME=value`.
fn variables(command: &v1::CommandInfo) -> Result<Vec<OsString>, EnterError> {
    let variables = command.environment.iter().flat_map(|own| &own.variables);
    variables
        .map(|variable| {
            let value = plain_value(variable)
                .map_err(|error| EnterError::Command(chain(&error).to_string()))?;
            Ok(OsString::from(format!("{}={value}", variable.name)))
        })
        .collect()
}
