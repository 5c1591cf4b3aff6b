//! Frameworks in other languages: Mesos' Java drivers on `sdk/jni`, Spark, and the samples in
//! `sdk/samples`.

mod jni;
mod samples;
mod spark;

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Cluster, Masters, Options, end_of, scaled_timeout};
use nix::sys::signal::Signal;

/// A framework's process, and an iterator over the lines that it prints. The process is killed on
/// drop.
struct Program {
    child: Child,
    lines: Receiver<String>,
}

impl Program {
    fn start(command: &mut Command) -> Result<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let stdout = BufReader::new(child.stdout.take().expect("the output should be piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Ok(Self { child, lines })
    }

    fn expect_success(mut self) -> Result<()> {
        let status = end_of(&mut self.child)?;
        ensure!(status.success(), "the framework ended with {status}");
        Ok(())
    }
}

impl Iterator for Program {
    type Item = String;

    fn next(&mut self) -> Option<String> {
        let line = self.lines.recv_timeout(scaled_timeout(300));
        assert_ne!(line, Err(RecvTimeoutError::Timeout), "the framework should make progress");

        let line = line.ok()?;
        println!("{line}");
        Some(line)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("languages").join(name)
}

fn start_masters() -> Result<Masters> {
    let mut masters = Masters::prepare(3)?;
    masters.set_flags(&["--root-submissions"]);
    masters.start_founders()?;
    Ok(masters)
}

fn start_agent(masters: &Masters, resources: &str) -> Result<Cluster> {
    let mut agent =
        Cluster::prepare(Options { resources: resources.into(), ..Options::default() })?;
    agent.set_master(&masters.addresses());
    agent.start_agent_alone()?;
    Ok(agent)
}

fn kill_leader(masters: &mut Masters) -> Result<()> {
    let leader = masters.leader()?;
    masters.signal_and_wait(leader, Signal::SIGKILL)
}
