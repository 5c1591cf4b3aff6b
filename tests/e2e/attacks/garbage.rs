//! Peers that send garbage, too much, too little or nothing. They must get an error without
//! affecting other clients.

mod descriptors;
mod grpc;
mod idle_connections;
mod local;
mod noise;
mod slow;
mod vanished;

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use mezzo_sdk::Task;
use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Daemon, eventually, retry};

use crate::framework::Probe;

/// How long a test waits for a daemon to close a connection. Must exceed the daemon's timeouts that
/// these tests trigger.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The resource usage of a daemon.
#[derive(Debug, Clone, Copy)]
struct Usage {
    /// Resident memory, in bytes.
    memory: u64,
    files: usize,
}

fn usage(pid: i32) -> Usage {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))
        .expect("the process should be running");
    let line = status
        .lines()
        .find(|line| line.starts_with("VmRSS:"))
        .expect("the process status should have VmRSS");
    let kilobytes: u64 = line
        .split_whitespace()
        .nth(1)
        .expect("VmRSS should have a value")
        .parse()
        .expect("the text should be a number");
    Usage { memory: kilobytes * 1024, files: open_files(pid).len() }
}

/// Returns the target of each descriptor of a process.
fn open_files(pid: i32) -> Vec<PathBuf> {
    let descriptors =
        std::fs::read_dir(format!("/proc/{pid}/fd")).expect("the process should be running");
    descriptors.flatten().filter_map(|entry| std::fs::read_link(entry.path()).ok()).collect()
}

/// The resource usage of both daemons when idle.
struct Baseline {
    daemons: Vec<(&'static str, i32, Usage)>,
}

impl Baseline {
    fn of(cluster: &Cluster) -> Baseline {
        // The agent sets up eBPF accounting in the background, so wait for that.
        eventually("eBPF accounting", || {
            (cluster.count_log_lines(Daemon::Agent, "eBPF accounting is ready") > 0).then_some(())
        })
        .unwrap_or_else(|error| panic!("{error}: {}", cluster.logs()));

        let daemons = [("master", cluster.master_pid()), ("agent", cluster.agent_pid())];
        let running = daemons.into_iter().filter_map(|(name, pid)| Some((name, pid?)));
        Baseline { daemons: running.map(|(name, pid)| (name, pid, usage(pid))).collect() }
    }

    /// Checks that each daemon's memory has grown by at most `allowed` bytes.
    fn check_memory(&self, allowed: u64) {
        for (name, pid, before) in &self.daemons {
            let grown = usage(*pid).memory.saturating_sub(before.memory);
            println!(
                "{name}: memory was {} KiB and grew by {} KiB",
                before.memory / 1024,
                grown / 1024
            );
            assert!(grown <= allowed, "the {name} grew by {grown} bytes, {allowed} are allowed");
        }
    }

    /// Waits until each daemon has at most `spare` more open files than at the baseline.
    fn await_files(&self, spare: usize) {
        for (name, pid, before) in &self.daemons {
            await_files_at_most(name, *pid, before.files + spare);
        }
    }
}

fn await_files_at_most(name: &str, pid: i32, limit: usize) {
    retry(&format!("the {name} to have at most {limit} open files"), || {
        let files = open_files(pid);
        ensure!(files.len() <= limit, "the {name} has {} open files: {files:#?}", files.len());
        Ok(())
    })
    .expect("the files should be closed");
}

/// Checks that the cluster still runs tasks.
async fn check_service(probe: &mut Probe, round: &str, tasks: usize) {
    let ids: Vec<String> = (0..tasks).map(|number| format!("{round}-{number}")).collect();
    for id in &ids {
        probe.launch(Task::command(id.as_str(), "true").shell("true").cpus(0.1).mem(32.0));
    }
    for id in &ids {
        assert_eq!(probe.until_ended(id).await.state(), TaskState::TaskFinished, "{id}");
    }
}

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("connect should succeed");
    stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout should be set");
    stream.set_write_timeout(Some(TIMEOUT)).expect("the timeout should be set");
    stream
}

/// Sends `bytes`, shuts down the write side if `shutdown_write` is set, and reads until the
/// connection closes.
fn exchange(address: &str, bytes: &[u8], shutdown_write: bool) -> Vec<u8> {
    let mut stream = connect(address);
    // The daemon may close the connection before all bytes are sent.
    let _ = stream.write_all(bytes);
    if shutdown_write {
        let _ = stream.shutdown(std::net::Shutdown::Write);
    }
    read_to_end(&mut stream)
}

/// Reads until the daemon closes or resets the connection.
fn read_to_end(stream: &mut TcpStream) -> Vec<u8> {
    let mut response = Vec::new();
    let mut buffer = [0; 16 * 1024];
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return response,
            Ok(length) => response.extend_from_slice(&buffer[..length]),
            Err(error) if error.kind() == ErrorKind::ConnectionReset => return response,
            Err(error) => {
                panic!(
                    "the daemon did not close the connection ({error}) after {} bytes",
                    response.len()
                )
            }
        }
    }
}

fn random_bytes(rng: &mut fastrand::Rng, length: usize) -> Vec<u8> {
    (0..length).map(|_| rng.u8(..)).collect()
}
