//! Child processes for tests.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

/// A child process in its own process group. Dropping it kills the group, so that a failed test
/// leaves no process behind.
pub(crate) struct TestProcess(Child);

impl TestProcess {
    /// Starts `command` with its standard output piped.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let child = command.stdout(Stdio::piped()).process_group(0).spawn();
        Self(child.expect("the process should start"))
    }

    /// Starts a process that does nothing.
    pub(crate) fn sleeping() -> Self {
        Self::spawn(Command::new("sleep").arg("1000"))
    }

    pub(crate) fn pid(&self) -> i32 {
        i32::try_from(self.0.id()).expect("a pid should fit into an i32")
    }

    /// Waits for the first line of the standard output. Later output may be discarded.
    pub(crate) fn first_line(&mut self) -> String {
        let output = self.0.stdout.as_mut().expect("the output should be piped");
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).expect("the output should be readable");
        line
    }

    pub(crate) fn wait(&mut self) -> ExitStatus {
        self.0.wait().expect("the process should be reaped")
    }
}

impl Drop for TestProcess {
    fn drop(&mut self) {
        // Once the process is reaped, its pid may belong to another process.
        if let Ok(None) = self.0.try_wait() {
            let _ = killpg(Pid::from_raw(self.pid()), Signal::SIGKILL);
            let _ = self.0.wait();
        }
    }
}
