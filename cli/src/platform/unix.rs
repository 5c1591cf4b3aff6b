//! Linux and macOS.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::time::Duration;

use tokio::fs::File;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::output::failure::Failure;

/// Time to wait for the runtime's threads before exiting.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::ZERO;

/// Standard output or standard error.
pub(crate) type Output = File;

/// Runs the program.
pub(crate) fn start(program: fn() -> ExitCode) -> ExitCode {
    program()
}

/// Returns the default user of tasks, which is the user who runs this program.
pub(crate) fn default_user() -> Result<String, Failure> {
    let uid = nix::unistd::geteuid();
    match nix::unistd::User::from_uid(uid) {
        Ok(Some(user)) => Ok(user.name),
        Ok(None) | Err(_) => {
            Err(Failure::new(format!("uid {uid} has no user name on this machine"))
                .hint("choose a user with --user NAME"))
        }
    }
}

pub(crate) fn hostname() -> Option<String> {
    nix::unistd::gethostname().ok()?.into_string().ok()
}

/// Returns this process's stdout as an async file, so that writes do not block a runtime thread.
pub(crate) fn stdout() -> io::Result<Output> {
    Ok(File::from_std(io::stdout().as_fd().try_clone_to_owned()?.into()))
}

/// Like [`stdout`], for stderr.
pub(crate) fn stderr() -> io::Result<Output> {
    Ok(File::from_std(io::stderr().as_fd().try_clone_to_owned()?.into()))
}

/// Like [`stdout`], for stdin.
pub(crate) fn stdin() -> io::Result<File> {
    Ok(File::from_std(io::stdin().as_fd().try_clone_to_owned()?.into()))
}

/// Writes a line of a task's output, which need not be UTF-8.
pub(crate) fn write_line(mut stream: impl Write, line: &[u8]) -> io::Result<()> {
    stream.write_all(line)
}

/// Listens for changes of the terminal's size.
pub(crate) fn window_changes() -> io::Result<Signal> {
    signal(SignalKind::window_change())
}

/// Makes the terminal pass on every key unchanged, including Ctrl-C, until the value is dropped.
pub(crate) struct RawMode;

impl RawMode {
    pub(crate) fn enter() -> io::Result<RawMode> {
        crossterm::terminal::enable_raw_mode().map(|()| RawMode)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        // This fails only if the terminal is gone.
        let _ = crossterm::terminal::disable_raw_mode();
    }
}
