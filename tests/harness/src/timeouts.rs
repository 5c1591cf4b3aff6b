//! Timeouts for tests, and helpers to wait for processes that may hang.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Timeout for a child process, in seconds. It is more than five times what any process in the
/// tests needs.
const PROCESS_TIMEOUT_S: u64 = 300;
/// Timeout for reading the output of a killed process, in seconds. Its children may keep the pipe
/// open.
const OUTPUT_TIMEOUT_S: u64 = 10;

/// Returns a timeout of `seconds`, multiplied by `MEZZO_TEST_TIME_SCALE` on slow machines such as
/// emulators.
///
/// # Panics
/// Panics if the variable is not an integer.
pub fn scaled_timeout(seconds: u64) -> Duration {
    let scale = std::env::var("MEZZO_TEST_TIME_SCALE").ok();
    let scale =
        scale.map_or(1, |scale| scale.parse().expect("MEZZO_TEST_TIME_SCALE should be an integer"));
    Duration::from_secs(seconds) * scale
}

/// Runs [`Command::output`] with empty stdin and a timeout.
///
/// # Errors
/// Fails if the command cannot start, or is killed after five minutes. A timeout error includes the
/// output.
pub fn output(command: &mut Command) -> Result<Output> {
    let spawned =
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let child = spawned.with_context(|| format!("cannot run {command:?}"))?;
    output_of(child).with_context(|| format!("{command:?}"))
}

/// Runs [`Child::wait_with_output`] with a timeout.
///
/// # Errors
/// See [`output`].
pub fn output_of(child: Child) -> Result<Output> {
    let pid = pid(&child)?;
    read_with_timeout(pid, move || child.wait_with_output())
}

/// Runs [`Child::wait`] with a timeout.
///
/// # Errors
/// Kills the process and fails after five minutes.
pub fn end_of(child: &mut Child) -> Result<ExitStatus> {
    let pid = pid(child)?;
    std::thread::scope(|scope| {
        let (sender, receiver) = mpsc::channel();
        scope.spawn(move || sender.send(child.wait()));
        match receiver.recv_timeout(scaled_timeout(PROCESS_TIMEOUT_S)) {
            Ok(status) => Ok(status?),
            Err(_) => {
                kill(pid, Signal::SIGKILL)?;
                bail!(
                    "the process did not exit within {} s and was killed",
                    scaled_timeout(PROCESS_TIMEOUT_S).as_secs()
                )
            }
        }
    })
}

/// Reads a daemon's `ready` line. Returns an empty string if the daemon exits first.
///
/// # Errors
/// Kills the daemon and fails if it prints nothing for five minutes.
pub fn first_line(child: &mut Child) -> Result<String> {
    let stdout = child.stdout.take().context("the daemon's stdout is not piped")?;
    read_with_timeout(pid(child)?, move || {
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line).map(|_| line)
    })
}

fn pid(child: &Child) -> Result<Pid> {
    Ok(Pid::from_raw(i32::try_from(child.id())?))
}

/// Returns the result of `read`, or kills the process `pid` on timeout.
fn read_with_timeout<T: std::fmt::Debug + Send + 'static>(
    pid: Pid,
    read: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = mpsc::channel();
    // The receiver is gone if the wait has timed out.
    std::thread::spawn(move || sender.send(read()).ok());
    if let Ok(result) = receiver.recv_timeout(scaled_timeout(PROCESS_TIMEOUT_S)) {
        return Ok(result?);
    }

    kill(pid, Signal::SIGKILL)?;
    let last_output = receiver.recv_timeout(scaled_timeout(OUTPUT_TIMEOUT_S));
    bail!(
        "the process was killed after {} s; output: {last_output:?}",
        scaled_timeout(PROCESS_TIMEOUT_S).as_secs()
    )
}
