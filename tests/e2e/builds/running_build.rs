//! A build that never ends by itself: [`RunningBuild`].

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Child;
use std::sync::mpsc::{self, Receiver};
use std::thread;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Machine, end_of, scaled_timeout};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::fixture::{Fixture, name_of, write_context};

/// The builder also prints the instruction, which therefore must not contain [`PROGRESS`].
const DOCKERFILE: &str = "FROM busybox
RUN --mount=type=secret,id=token,env=TOKEN echo reached $((6 * 7)) && sleep 1000; true
";
const PROGRESS: &str = "reached 42";
const SECRET: &str = "correct-horse-battery";

const LINE_TIMEOUT_S: u64 = 120;

/// The developer's command. Dropping it kills the process.
pub(super) struct RunningBuild {
    client: Child,
    stderr: Receiver<String>,
}

impl RunningBuild {
    /// Starts a build on an agent, and returns when the client shows the output of its `RUN`.
    pub(super) fn start(fixture: &Fixture, agent: usize) -> Result<Self> {
        write_context(&fixture.laptop, "endless", DOCKERFILE)?;
        let context = fixture.laptop.directory().join("endless").display().to_string();
        let host = name_of(agent);
        let arguments = ["images", "build", &context, "--name", "endless", "--agent", &host];
        let token = fixture.laptop.directory().join("token");
        std::fs::write(&token, SECRET)?;
        let secret = format!("--secret=id=token,src={}", token.display());
        let mut client = fixture.laptop.spawn(&[&arguments[..], &[&secret]].concat())?;

        let pipe = BufReader::new(client.stderr.take().context("stderr is not piped")?);
        let (sender, stderr) = mpsc::channel();
        thread::spawn(move || {
            for line in pipe.lines().map_while(Result::ok) {
                // The test may have dropped the build.
                let _ = sender.send(line);
            }
        });
        let build = Self { client, stderr };
        build.wait_for(PROGRESS)?;

        // Any fault would leave such a file behind.
        let search = format!("grep -rls --devices=skip {SECRET} . || :");
        let files = fixture.agents[agent].script(&search)?;
        ensure!(files.is_empty(), "these files have the secret: {files}");
        Ok(build)
    }

    /// Reads the client's stderr up to the next line with `text`.
    pub(super) fn wait_for(&self, text: &str) -> Result<()> {
        let mut output = String::new();
        while !output.contains(text) {
            let line = self.stderr.recv_timeout(scaled_timeout(LINE_TIMEOUT_S));
            output += &line.with_context(|| format!("expected {text:?}, found: {output}"))?;
            output.push('\n');
        }
        Ok(())
    }

    /// Ends the `sleep` on the build's agent, after which the build succeeds.
    pub(super) fn release(&self, agent: &Machine) -> Result<()> {
        let is_sleep = |pid: &i32| {
            fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.starts_with(b"sleep\0"))
        };
        let pid = agent.processes().into_iter().find(is_sleep).context("the build does not run")?;
        Ok(kill(Pid::from_raw(pid), Signal::SIGKILL)?)
    }

    /// Sends a signal to the client.
    pub(super) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(self.client.id().cast_signed()), signal)?)
    }

    /// Waits for the client, which must exit with `code` and print `expected`.
    pub(super) fn check_end(mut self, code: i32, expected: &str) -> Result<()> {
        let status = end_of(&mut self.client)?;
        let output = Vec::from_iter(self.stderr.iter()).join("\n");
        let is_expected = status.code() == Some(code) && output.contains(expected);
        ensure!(is_expected, "expected the code {code} and {expected:?}, found {status}: {output}");
        Ok(())
    }
}

impl Drop for RunningBuild {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.client.kill().and_then(|()| self.client.wait());
    }
}
