//! Relays the output of a program, and keeps its end.

use std::io::{self, Read, Write};
use std::process::{Command, ExitStatus, Stdio};

/// Enough for Buildah's error, and the last lines of the command that has caused it.
const TAIL_BYTES: usize = 8 << 10;

/// Runs `command`, and copies both of its streams to `destination` in their order. Returns the end
/// of that output.
pub fn relay(
    mut command: Command,
    mut destination: impl Write,
) -> io::Result<(ExitStatus, String)> {
    let (mut reader, writer) = io::pipe()?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let mut child = command.spawn()?;
    // The command would keep the pipe open.
    drop(command);

    let mut buffer = [0; TAIL_BYTES];
    let mut tail = Vec::new();
    while let length @ 1.. = reader.read(&mut buffer)? {
        destination.write_all(&buffer[..length])?;
        destination.flush()?;

        tail.extend_from_slice(&buffer[..length]);
        tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
    }

    Ok((child.wait()?, String::from_utf8_lossy(&tail).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relays_all_output_and_keeps_only_its_end() {
        let mut command = Command::new("sh");
        command.args(["-c", "seq 10000; echo failed >&2; exit 3"]);
        let mut output = Vec::new();

        let (status, tail) = relay(command, &mut output).unwrap();

        assert_eq!(status.code(), Some(3));
        assert!(output.starts_with(b"1\n2\n") && output.ends_with(tail.as_bytes()));
        assert!(tail.len() == TAIL_BYTES && tail.ends_with("10000\nfailed\n"));
    }
}
