//! Relays the output of a step's command.

use std::io::{self, PipeReader, Read, Write};
use std::process::{Child, ExitStatus};
use std::{fs, thread};

use nix::sys::prctl::set_child_subreaper;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::waitpid;
use nix::unistd::Pid;

/// Enough for the last lines of a command that has failed.
const TAIL_BYTES: usize = 8 << 10;

/// Starts a command that writes to the pipe of `reader`, and copies its output to `destination`.
/// Returns the end of that output. Afterwards, this process has no children.
pub fn relay(
    start: impl FnOnce() -> io::Result<Child>,
    reader: PipeReader,
    destination: impl Write + Send,
) -> io::Result<(ExitStatus, String)> {
    set_child_subreaper(true)?;
    let mut child = start()?;

    thread::scope(|scope| {
        let copier = scope.spawn(|| copy(reader, destination));
        let status = child.wait()?;
        kill_orphans()?;
        Ok((status, copier.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?))
    })
}

fn copy(mut source: impl Read, mut destination: impl Write) -> io::Result<String> {
    let mut buffer = [0; TAIL_BYTES];
    let mut tail = Vec::new();

    while let length @ 1.. = source.read(&mut buffer)? {
        destination.write_all(&buffer[..length])?;
        destination.flush()?;

        tail.extend_from_slice(&buffer[..length]);
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
    }
    Ok(String::from_utf8_lossy(&tail).into_owned())
}

/// Kills the processes that a command has left behind. Each killed process hands on its children.
fn kill_orphans() -> io::Result<()> {
    let own_pid = Pid::this();
    loop {
        let children = fs::read_to_string(format!("/proc/{own_pid}/task/{own_pid}/children"))?;
        let Some(child) = children.split(' ').find_map(|pid| pid.parse().ok()) else {
            return Ok(());
        };
        kill(Pid::from_raw(child), Signal::SIGKILL)?;
        waitpid(Pid::from_raw(child), None)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relays_all_output_and_keeps_only_its_end() {
        let (reader, writer) = io::pipe().unwrap();
        let mut command = std::process::Command::new("sh");
        command.args(["-c", "seq 10000; echo failed; exit 3"]).stdout(writer);
        let mut output = Vec::new();

        let (status, tail) = relay(move || command.spawn(), reader, &mut output).unwrap();

        assert_eq!(status.code(), Some(3));
        assert!(output.starts_with(b"1\n2\n") && output.ends_with(tail.as_bytes()));
        assert!(tail.len() == TAIL_BYTES && tail.ends_with("10000\nfailed\n"));
    }
}
