//! Runs several master processes on loopback: [`Masters`].

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, Result, anyhow, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::net::TcpSocket;

use crate::cluster::{binary, http_get};
use crate::directory::Directory;
use crate::timeouts::{end_of, first_line, output};
use crate::wait::eventually;

/// Masters by index, each with a fixed address and directory. On drop, they are killed and their
/// files removed.
pub struct Masters {
    directory: Directory,
    addresses: Vec<String>,
    _reserved_ports: Vec<TcpSocket>,
    running: Vec<Option<Child>>,
    environment: Vec<(String, String)>,
    flags: Vec<String>,
    program: PathBuf,
}

/// Reserves a free port for a server by binding a socket to the port without listening. The kernel
/// then gives the port to no other test, even while the server is down. The server can still bind
/// the port, because its socket and the returned socket both have `SO_REUSEADDR`.
pub fn reserve_port() -> std::io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    Ok(socket)
}

impl Masters {
    /// Chooses addresses and directories for `count` masters without starting them.
    pub fn prepare(count: usize) -> Result<Self> {
        let directory = Directory::new("mezzo-masters-")?;
        let reserved_ports =
            (0..count).map(|_| reserve_port()).collect::<std::io::Result<Vec<_>>>()?;
        let addresses = reserved_ports
            .iter()
            .map(|socket| Ok(socket.local_addr()?.to_string()))
            .collect::<std::io::Result<_>>()?;

        let running = (0..count).map(|_| None).collect();
        Ok(Self {
            directory,
            addresses,
            _reserved_ports: reserved_ports,
            running,
            environment: Vec::new(),
            flags: Vec::new(),
            program: binary("mezzo")?,
        })
    }

    /// Bootstraps a cluster of `count` masters and waits for a leader.
    pub fn bootstrap(count: usize) -> Result<Self> {
        let mut masters = Self::prepare(count)?;
        masters.start_founders()?;
        Ok(masters)
    }

    /// Starts all masters as the initial cluster and waits for a leader.
    pub fn start_founders(&mut self) -> Result<()> {
        for index in 0..self.addresses.len() {
            self.start_founder(index)?;
        }
        self.leader().map(drop)
    }

    /// Sets an environment variable for all masters, from their next start.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Sets additional flags for all masters, from their next start.
    pub fn set_flags(&mut self, flags: &[&str]) {
        self.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    }

    /// Selects the build of `mezzo` for all masters, from their next start.
    pub fn set_program(&mut self, program: PathBuf) {
        self.program = program;
    }

    pub fn address(&self, index: usize) -> &str {
        &self.addresses[index]
    }

    /// Returns all addresses in the format of `--master` and `--initial-cluster`.
    pub fn addresses(&self) -> String {
        self.addresses.join(",")
    }

    pub fn work_dir(&self, index: usize) -> PathBuf {
        self.directory.masters_disk().join(format!("master-{index}"))
    }

    pub fn pid(&self, index: usize) -> Option<i32> {
        self.running[index].as_ref().and_then(|child| i32::try_from(child.id()).ok())
    }

    /// Starts or restarts a member of the initial cluster.
    pub fn start_founder(&mut self, index: usize) -> Result<()> {
        let cluster = self.addresses();
        self.start(index, &["--initial-cluster", &cluster])
    }

    /// Starts a master that joins or rejoins the cluster at the given addresses.
    pub fn start_joiner(&mut self, index: usize, others: &str) -> Result<()> {
        let command = self.command(index, &["join", others], &[])?;
        self.until_ready(index, command)
    }

    /// Starts a master with these flags and waits until it is ready.
    pub fn start(&mut self, index: usize, flags: &[&str]) -> Result<()> {
        let command = self.command(index, &[], flags)?;
        self.until_ready(index, command)
    }

    /// Runs a master that is expected to fail at startup, and returns its stderr.
    pub fn startup_error(
        &mut self,
        index: usize,
        subcommand: &[&str],
        flags: &[&str],
    ) -> Result<String> {
        let mut command = self.command(index, subcommand, flags)?;
        let Output { status, stderr, .. } = output(&mut command)?;
        let stderr = String::from_utf8_lossy(&stderr).into_owned();
        if status.success() {
            bail!("the master was expected to fail, but exited successfully: {stderr}")
        } else {
            Ok(stderr)
        }
    }

    pub fn signal(&self, index: usize, signal: Signal) -> Result<()> {
        let pid = self.pid(index).with_context(|| format!("master {index} is not running"))?;
        Ok(kill(Pid::from_raw(pid), signal)?)
    }

    /// Sends a signal to a master and waits for it to exit.
    pub fn signal_and_wait(&mut self, index: usize, signal: Signal) -> Result<()> {
        self.signal(index, signal)?;
        if let Some(mut child) = self.running[index].take() {
            end_of(&mut child).with_context(|| self.logs())?;
        }
        Ok(())
    }

    /// Deletes a master's work directory to simulate a lost disk.
    pub fn lose_disk(&mut self, index: usize) -> Result<()> {
        Ok(std::fs::remove_dir_all(self.work_dir(index))?)
    }

    /// Waits until exactly one master reports that it is leader, and returns its index.
    pub fn leader(&mut self) -> Result<usize> {
        self.wait("exactly one master to be leader", |masters| {
            let is_leader = |index: &usize| masters.metric(*index, "master/elected") == Some(1.0);
            let leaders = Vec::from_iter((0..masters.addresses.len()).filter(is_leader));
            match leaders.as_slice() {
                [leader] => Some(*leader),
                _ => None,
            }
        })
    }

    /// Returns a metric of one master, if that master responds.
    pub fn metric(&self, index: usize, name: &str) -> Option<f64> {
        self.running[index].as_ref()?;
        let snapshot = http_get(self.address(index), "/metrics/snapshot").ok()?;
        let (_, rest) = snapshot.split_once(&format!("\"{name}\":"))?;
        rest.split([',', '}']).next()?.trim().parse().ok()
    }

    /// Runs `mezzo` with these arguments against all masters and waits for it to exit.
    pub fn mezzo(&self, arguments: &[&str]) -> Result<Output> {
        let mut command = Command::new(binary("mezzo")?);
        command.env("MEZZO_MASTER", self.addresses()).args(arguments);
        output(&mut command)
    }

    /// Calls `poll` until it returns a value or the timeout expires.
    pub fn wait<T>(
        &mut self,
        description: &str,
        poll: impl Fn(&Masters) -> Option<T>,
    ) -> Result<T> {
        eventually(description, || poll(self))
            .map_err(|error| anyhow!("{error:#}: {}", self.logs()))
    }

    /// Returns the last lines of each master's log.
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for index in 0..self.addresses.len() {
            let log = std::fs::read_to_string(self.log_path(index)).unwrap_or_default();
            let lines = Vec::from_iter(log.lines());
            for line in &lines[lines.len().saturating_sub(30)..] {
                text.push_str(&format!("\n  master {index}: {line}"));
            }
        }
        text
    }

    fn log_path(&self, index: usize) -> PathBuf {
        self.directory.path().join(format!("master-{index}.log"))
    }

    fn command(&self, index: usize, subcommand: &[&str], flags: &[&str]) -> Result<Command> {
        let (_, port) =
            self.addresses[index].rsplit_once(':').context("the address has no port")?;
        let mut command = Command::new(&self.program);
        command.arg("master").args(subcommand).args(["--port", port, "--work-dir"]);
        command.arg(self.work_dir(index)).args(flags).args(&self.flags);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        Ok(command)
    }

    fn until_ready(&mut self, index: usize, mut command: Command) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.log_path(index))?;
        let mut child = command.stderr(log).spawn().context("cannot start a master")?;
        let line = first_line(&mut child);
        self.running[index] = Some(child);
        if line.with_context(|| self.logs())?.starts_with("ready ") {
            return Ok(());
        }
        bail!("master {index} did not start: {}", self.logs())
    }
}

impl Drop for Masters {
    fn drop(&mut self) {
        for child in self.running.iter_mut().flatten() {
            // The master may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("logs:{}", self.logs());
        }
    }
}
