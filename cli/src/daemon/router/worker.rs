//! The two processes of `--background-drain`.
//!
//! systemd starts the next router only after the main process has exited, and a drain can take
//! minutes. The main process therefore only starts a worker, which serves the clients and can
//! outlive the main process.
//!
//! The worker's stdin is a socket to the main process. The end of that stream asks the worker to
//! drain, so the worker also stops if the main process is killed. The worker sends one byte when it
//! has released its ports and files.

use std::env::{args_os, var_os};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::time::Duration;

use nix::sys::prctl::set_name;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;

use crate::daemon::SUPERVISOR_VARIABLE;
use crate::output::failure::Failure;

/// The variable that marks a worker.
const WORKER_VARIABLE: &str = "MEZZO_ROUTER_WORKER";

/// Time after which a worker that does not release its ports is killed.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// A worker's connection to its main process.
pub(super) struct MainProcess {
    reader: UnixStream,
    writer: StdUnixStream,
}

impl MainProcess {
    /// Returns `None` unless this process is a worker.
    pub(super) fn connect() -> io::Result<Option<Self>> {
        if var_os(WORKER_VARIABLE).is_none() {
            return Ok(None);
        }
        // The kernel has named the process `exe`.
        set_name(c"mezzo")?;
        let writer = StdUnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        Ok(Some(Self { reader: into_async(writer.try_clone()?)?, writer }))
    }

    /// Returns a future that waits for the request to drain, and a function that lets the main
    /// process exit.
    pub(super) fn handover(self) -> (impl Future<Output = ()>, impl FnOnce()) {
        let Self { mut reader, mut writer } = self;
        // An error means that the main process has ended already.
        (async move { drop(reader.read_u8().await) }, move || drop(writer.write_all(&[0])))
    }
}

/// Runs a worker until it drains or fails. Returns the exit code.
pub(super) async fn supervise() -> Result<u8, Failure> {
    let failed =
        |error: io::Error| Failure::from_error("could not run the router's worker process", &error);
    let listen = |number: Signal| signal(SignalKind::from_raw(number as i32)).map_err(failed);
    let mut terminate = listen(Signal::SIGTERM)?;
    let mut interrupt = listen(Signal::SIGINT)?;
    let mut hangup = listen(Signal::SIGHUP)?;
    let mut watchdog = listen(Signal::SIGABRT)?;

    let (mut worker, mut socket) = spawn().map_err(failed)?;
    let is_draining = loop {
        // All arms are cancel-safe.
        tokio::select! {
            byte = socket.read_u8() => break byte.is_ok(),
            _ = terminate.recv() => break request_drain(&mut socket).await,
            _ = interrupt.recv() => break request_drain(&mut socket).await,
            _ = watchdog.recv() => break false,
            _ = hangup.recv() => send(&worker, Signal::SIGHUP),
        }
    };
    if is_draining {
        return Ok(0);
    }

    // A worker that has closed the socket is exiting, and keeps its own status.
    send(&worker, Signal::SIGKILL);
    let status = worker.wait().await.map_err(failed)?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.ok_or_else(|| Failure::new(format!("the router's worker process ended with {status}")))
}

fn spawn() -> io::Result<(Child, UnixStream)> {
    let (own_end, workers_end) = StdUnixStream::pair()?;
    let mut arguments = args_os();
    // This path works even while an upgrade replaces the program.
    let mut command = Command::new("/proc/self/exe");
    command.arg0(arguments.next().unwrap_or_default()).args(arguments);
    command.env(WORKER_VARIABLE, "1").stdin(OwnedFd::from(workers_end));
    // These variables refer to the main process and to its parent.
    for variable in ["LISTEN_PID", "WATCHDOG_PID", SUPERVISOR_VARIABLE] {
        command.env_remove(variable);
    }

    let worker = command.spawn()?;
    // A copy in this process would keep the port of a removed TCP route open.
    drop(super::inherited_sockets());
    Ok((worker, into_async(own_end)?))
}

/// Returns whether the worker has released its ports.
async fn request_drain(socket: &mut UnixStream) -> bool {
    let handover = async {
        socket.shutdown().await?;
        socket.read_u8().await
    };
    matches!(timeout(HANDOVER_TIMEOUT, handover).await, Ok(Ok(_)))
}

fn send(worker: &Child, signal: Signal) {
    if let Some(pid) = worker.id() {
        // The worker may have exited.
        let _ = kill(Pid::from_raw(pid.cast_signed()), signal);
    }
}

fn into_async(socket: StdUnixStream) -> io::Result<UnixStream> {
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}
