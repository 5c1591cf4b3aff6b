//! [`Exec`]: an interactive command in a running container.
//!
//! The command starts like the command of a check. One socket to its supervisor carries the input,
//! the output and the exit status. Output is read only on demand, so a slow client stalls the
//! command instead of filling the agent's memory. A command in a container of its own sends only
//! its output in this way, through an [`OutputStream`].

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mezzo_agent_launcher::{CheckReport, Failure, OutputPacket, Step, check_socket};
use mezzo_permits::NestedPermit;
use mezzo_proto::v1;
use mezzo_types::ContainerId;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::timeout;

use crate::Input;
use crate::checks::{EnterError, EnterRequest, ReportSocket, Session, Target};
use crate::sandbox::SandboxId;
use crate::shared::Shared;

/// Maximum number of commands in the containers of one top-level role of a framework. Each command
/// takes a socket and its buffers. The commands of `mezzo exec`, `debug`, `cp` and `port-forward`
/// count. The framework's principal may have twice as many, and a further command gets 503.
pub(crate) const EXECS_PER_ROLE: usize = 512;
/// Time that a command waits for a place among those commands.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(1);

/// A command to run in a container.
#[derive(Clone, Debug, Default)]
pub struct ExecSpec {
    /// The program, its arguments and additional variables. The user and the URIs are ignored.
    pub command: v1::CommandInfo,
    pub terminal: Option<v1::TtyInfo>,
    /// A static program to execute instead of the file that `command` names.
    pub executable: Option<Arc<OwnedFd>>,
}

/// Failure to start an [`Exec`].
#[derive(Debug, thiserror::Error)]
pub enum ExecError {
    #[error("the container is not running")]
    NotRunning,
    #[error(
        "too many commands run in containers of this framework and role; the limit is {EXECS_PER_ROLE}"
    )]
    TooMany,
    #[error(transparent)]
    Enter(#[from] EnterError),
    #[error("could not execute '{program}' in the container")]
    Program {
        program: String,
        #[source]
        source: io::Error,
    },
    #[error("{0}")]
    Setup(Failure),
    #[error(
        "the command was killed while it started; the container has ended, or is out of memory"
    )]
    Killed,
}

/// A part of a command's output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Stdout(Bytes),
    Stderr(Bytes),
}

impl Output {
    fn parse(packet: &[u8]) -> Option<Output> {
        Some(match OutputPacket::parse(packet)? {
            OutputPacket::Stdout(bytes) => Output::Stdout(Bytes::copy_from_slice(bytes)),
            OutputPacket::Stderr(bytes) => Output::Stderr(Bytes::copy_from_slice(bytes)),
        })
    }
}

/// Output of an [`Exec`], or its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecEvent {
    Output(Output),
    /// The command ended with this status of wait(2).
    Exited(i32),
    /// The command's supervisor was killed, for example because the container ended.
    Killed,
}

/// A running command. Dropping it kills the command and its descendants.
#[derive(Debug)]
pub struct Exec {
    stream: OutputStream,
    is_terminal: bool,
}

impl Exec {
    pub(crate) async fn start(
        shared: &Arc<Shared>,
        id: &ContainerId,
        spec: ExecSpec,
    ) -> Result<Exec, ExecError> {
        let (target, permits) = admit(shared, id).await?;
        // The kernel kills a command that is frozen for long while it starts.
        shared.pauses.gate.wait_until_thawed(id).await;

        let ExecSpec { command, terminal, executable } = spec;
        let program = if command.shell() { "/bin/sh" } else { command.value() }.to_owned();
        let request = EnterRequest { command, session: Some(Session { terminal, executable }) };
        let launcher = {
            let shared = Arc::clone(shared);
            move || shared.link.client().ok()
        };
        let socket = shared.checks.enter(target, request, permits, launcher).await?;

        let stream = OutputStream::new(socket).map_err(EnterError::from)?;
        let mut exec = Exec { stream, is_terminal: terminal.is_some() };
        match CheckReport::parse(exec.stream.receive().await.unwrap_or_default()) {
            Some(CheckReport::Started) => Ok(exec),
            Some(CheckReport::Failed(Failure { step: Step::Exec, errno, .. })) => {
                Err(ExecError::Program { program, source: io::Error::from_raw_os_error(errno) })
            }
            Some(CheckReport::Failed(failure)) => Err(ExecError::Setup(failure)),
            Some(CheckReport::Ended(_)) | None => Err(ExecError::Killed),
        }
    }

    pub fn input(&self) -> Input {
        Input::of_exec(Arc::clone(&self.stream.socket), self.is_terminal)
    }

    /// Waits for output or for the end of the command. Cancel-safe.
    pub async fn next(&mut self) -> ExecEvent {
        let packet = self.stream.receive().await.unwrap_or_default();
        match (Output::parse(packet), CheckReport::parse(packet)) {
            (Some(output), _) => ExecEvent::Output(output),
            (None, Some(CheckReport::Ended(status))) => ExecEvent::Exited(status),
            (None, _) => ExecEvent::Killed,
        }
    }
}

/// The output of a command, straight from its supervisor. The command waits while the stream is not
/// read.
#[derive(Debug)]
pub struct OutputStream {
    socket: Arc<AsyncFd<ReportSocket>>,
    buffer: Box<[u8]>,
}

impl OutputStream {
    fn new(socket: ReportSocket) -> io::Result<Self> {
        #[expect(deprecated, reason = "the replacement is unsafe; the socket owns its descriptor")]
        let socket = AsyncFd::with_interest(socket, Interest::READABLE | Interest::WRITABLE)?;
        Ok(OutputStream {
            socket: Arc::new(socket),
            buffer: vec![0; OutputPacket::SIZE_MAX].into(),
        })
    }

    pub(crate) async fn pair(
        shared: &Shared,
        parent: &ContainerId,
    ) -> Result<(Self, OwnedFd), ExecError> {
        let (_, permits) = admit(shared, parent).await?;
        let (own, peer) = check_socket().map_err(EnterError::from)?;
        Ok((Self::new(ReportSocket::new(own, permits)).map_err(EnterError::from)?, peer))
    }

    /// Waits for output. Returns `None` once the supervisor has exited and all output is read.
    /// Cancel-safe.
    pub async fn next(&mut self) -> io::Result<Option<Output>> {
        match self.receive().await? {
            [] => Ok(None),
            packet => Ok(Some(Output::parse(packet).ok_or(io::ErrorKind::InvalidData)?)),
        }
    }

    /// Returns the next packet, which is empty if the socket has closed.
    async fn receive(&mut self) -> io::Result<&[u8]> {
        // A command that never pauses its output must not monopolize a thread of the runtime.
        tokio::task::consume_budget().await;
        let receive = |socket: &ReportSocket| match socket.receive(&mut self.buffer) {
            // The supervisor has exited with unread input. The kernel reports that once, before the
            // queued packets.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                socket.receive(&mut self.buffer)
            }
            received => received,
        };
        let length = self.socket.async_io(Interest::READABLE, receive).await?;
        Ok(&self.buffer[..length])
    }
}

impl Drop for OutputStream {
    fn drop(&mut self) {
        // An `Input` may keep the socket open. Shutting down a connected socket cannot fail.
        let _ = self.socket.get_ref().hang_up();
    }
}

/// Waits for a place for one more command in the container `id`.
async fn admit(shared: &Shared, id: &ContainerId) -> Result<(Target, NestedPermit), ExecError> {
    let target = target(shared, id).ok_or(ExecError::NotRunning)?;
    let permits = shared.exec_permits.acquire(&target.framework, &target.tenant);
    let permits = timeout(PERMIT_TIMEOUT, permits).await.map_err(|_| ExecError::TooMany)?;
    Ok((target, permits))
}

fn target(shared: &Shared, id: &ContainerId) -> Option<Target> {
    let container = shared.containers.get(id)?;
    let sandbox = container.sandbox.clone()?;
    let framework = SandboxId::from_path(&shared.config.work_dir, &sandbox)?.framework;
    Some(Target::new(shared, id, framework, container.process?, sandbox))
}
