//! Starts a master and an agent as real processes, and cleans up after them.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::directory::Directory;
use crate::leftovers::Leftovers;
use crate::processes::Daemon;
use crate::timeouts::{end_of, first_line, output, scaled_timeout};
use crate::wait::{eventually, retry};

const READ_TIMEOUT_S: u64 = 60;

/// Shell script that bind-mounts `$1` over the kernel's boot id, then executes the remaining
/// arguments.
const OVERRIDE_BOOT_ID: &str =
    r#"mount --bind "$1" /proc/sys/kernel/random/boot_id; shift; exec "$@""#;

/// Options for starting a cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// The agent's `--resources`.
    pub resources: String,
    /// Allows tasks to run as root.
    pub root_submissions: bool,
    /// Additional flags for the master.
    pub master_flags: Vec<String>,
    /// Additional flags for the agent.
    pub agent_flags: Vec<String>,
    /// A file that the agent sees as the kernel's boot id. The agent runs in its own mount
    /// namespace, where this file is mounted over `/proc/sys/kernel/random/boot_id`.
    pub boot_id: Option<PathBuf>,
    /// The umask that both daemons inherit, in octal.
    pub umask: Option<&'static str>,
    /// Environment variables for both daemons.
    pub environment: Vec<(String, String)>,
}

impl Default for Options {
    fn default() -> Self {
        let resources = "cpus:64;mem:65536;disk:65536;ports:[31000-31999]".to_owned();
        Self {
            resources,
            root_submissions: true,
            master_flags: Vec::new(),
            agent_flags: Vec::new(),
            boot_id: None,
            umask: None,
            environment: Vec::new(),
        }
    }
}

/// One master and one agent on loopback, with all their files under one directory. Dropping the
/// cluster kills its processes and removes its files.
pub struct Cluster {
    pub(crate) directory: Directory,
    options: Options,
    pub(crate) leftovers: Leftovers,
    pub(crate) master: Option<Child>,
    pub(crate) agent: Option<Child>,
    address: String,
    agent_address: String,
    program: Option<PathBuf>,
    /// Time from the most recent start of the master, and of the agent, to its `ready` line.
    master_startup_time: Duration,
    agent_startup_time: Duration,
}

impl Cluster {
    /// Starts a cluster and waits until the master is leader and the agent is registered.
    pub fn start(options: Options) -> Result<Self> {
        let mut cluster = Self::prepare(options)?;
        cluster.start_master()?;
        cluster.start_agent()?;
        Ok(cluster)
    }

    /// Creates the cluster's directory without starting any daemon.
    pub fn prepare(options: Options) -> Result<Self> {
        ensure!(
            nix::unistd::geteuid().is_root(),
            "this test isolates tasks with cgroups and namespaces: run it as root"
        );
        let directory = Directory::new("mezzo-e2e-")?;
        let leftovers = Leftovers::of(&directory);
        Ok(Cluster {
            directory,
            options,
            leftovers,
            master: None,
            agent: None,
            address: "127.0.0.1:0".to_owned(),
            agent_address: "127.0.0.1:0".to_owned(),
            program: None,
            master_startup_time: Duration::ZERO,
            agent_startup_time: Duration::ZERO,
        })
    }

    /// Returns the options, which apply the next time that a daemon starts.
    pub fn options(&mut self) -> &mut Options {
        &mut self.options
    }

    /// `host:port` of the master.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// `host:port` of the agent.
    pub fn agent_address(&self) -> &str {
        &self.agent_address
    }

    /// Returns the master's PID.
    pub fn master_pid(&self) -> Option<i32> {
        self.master.as_ref().and_then(|child| i32::try_from(child.id()).ok())
    }

    /// Returns the agent's PID.
    pub fn agent_pid(&self) -> Option<i32> {
        self.agent.as_ref().and_then(|child| i32::try_from(child.id()).ok())
    }

    /// Returns the time from the master's most recent start until it served as leader.
    pub fn master_startup_time(&self) -> Duration {
        self.master_startup_time
    }

    /// Returns the time from the agent's most recent start until it had recovered and served
    /// requests. Registration is not included.
    pub fn agent_startup_time(&self) -> Duration {
        self.agent_startup_time
    }

    /// Name of the agent's root cgroup in every hierarchy.
    pub fn cgroup(&self) -> &str {
        &self.leftovers.cgroup
    }

    /// Returns a directory for the test's own files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The agent's work directory.
    pub fn agent_work_dir(&self) -> PathBuf {
        self.directory.path().join("agent")
    }

    /// The master's work directory.
    pub fn master_work_dir(&self) -> PathBuf {
        self.directory.masters_disk().join("master")
    }

    /// Sends a GET request to the master or the agent and returns the response body.
    pub fn get(&self, address: &str, path: &str) -> Result<String> {
        http_get(address, path)
    }

    /// Uses `program` for all daemons started from now on, to simulate an upgrade.
    pub fn upgrade_to(&mut self, program: PathBuf) {
        self.program = Some(program);
    }

    /// Starts the master. A restarted master keeps its port.
    pub fn start_master(&mut self) -> Result<()> {
        let (command, log) = self.master_command()?;
        let (child, address, startup_time) = self.until_ready("master", command, log)?;
        self.master = Some(child);
        self.master_startup_time = startup_time;
        self.address = address;
        Ok(())
    }

    /// Returns the `mezzo master` command with its flags, and its open log file.
    pub(crate) fn master_command(&self) -> Result<(Command, File)> {
        let port = port_of(&self.address)?;
        let work_dir = self.master_work_dir().display().to_string();
        let mut flags = vec!["--port", &port, "--work-dir", &work_dir];
        if self.options.root_submissions {
            flags.push("--root-submissions");
        }
        flags.extend(self.options.master_flags.iter().map(String::as_str));
        self.daemon_command("master", &flags)
    }

    /// Points the agent and CLI commands at `masters`. Use this if the cluster's own master is not
    /// started.
    pub fn set_master(&mut self, masters: &str) {
        masters.clone_into(&mut self.address);
    }

    /// Sets the additional flags for the agent's next start.
    pub fn set_agent_flags(&mut self, flags: &[&str]) {
        self.options.agent_flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    }

    /// Sets the port for the next start of the agent.
    pub fn set_agent_port(&mut self, port: u16) {
        self.agent_address = format!("127.0.0.1:{port}");
    }

    /// Starts the agent and waits until it is registered.
    pub fn start_agent(&mut self) -> Result<()> {
        self.start_agent_alone()?;
        self.wait("the agent to register", |cluster| {
            let snapshot = http_get(&cluster.address, "/metrics/snapshot").ok()?;
            snapshot.contains("\"master/slaves_active\":1").then_some(())
        })
    }

    /// Starts the agent without waiting for it to register.
    pub fn start_agent_alone(&mut self) -> Result<()> {
        let (command, log) = self.agent_command()?;
        let (child, address, startup_time) = self.until_ready("agent", command, log)?;
        self.agent = Some(child);
        self.agent_startup_time = startup_time;
        self.agent_address = address;
        Ok(())
    }

    /// Returns the `mezzo agent` command with its flags, and its open log file.
    pub(crate) fn agent_command(&self) -> Result<(Command, File)> {
        let port = port_of(&self.agent_address)?;
        let work_dir = self.path("agent");
        let runtime_dir = self.path("run");
        let address = self.address.clone();
        let cgroup = self.leftovers.cgroup.clone();
        let resources = self.options.resources.clone();

        let mut flags = vec![
            "--master",
            &address,
            "--port",
            &port,
            "--work-dir",
            &work_dir,
            "--runtime-dir",
            &runtime_dir,
            "--cgroups-root",
            &cgroup,
            "--resources",
            &resources,
        ];
        let extra_flags = self.options.agent_flags.clone();
        flags.extend(extra_flags.iter().map(String::as_str));
        self.daemon_command("agent", &flags)
    }

    /// Kills the master with SIGKILL.
    pub fn kill_master(&mut self) -> Result<()> {
        signal_and_wait(&mut self.master, Signal::SIGKILL).context("cannot stop the master")
    }

    /// Kills the agent with SIGKILL. Its tasks keep running.
    pub fn kill_agent(&mut self) -> Result<()> {
        signal_and_wait(&mut self.agent, Signal::SIGKILL).context("cannot stop the agent")
    }

    /// Sends a signal to the agent, such as SIGSTOP.
    pub fn signal_agent(&self, signal: Signal) -> Result<()> {
        let agent = self.agent.as_ref().context("the agent is not running")?;
        Ok(kill(Pid::from_raw(i32::try_from(agent.id())?), signal)?)
    }

    /// Waits for the agent to exit on its own.
    pub fn wait_for_agent_exit(&mut self) -> Result<std::process::ExitStatus> {
        let agent = self.agent.as_mut().context("the agent is not running")?;
        let exit = eventually("the agent to end", || agent.try_wait().transpose());
        let status = exit.map_err(|error| self.with_logs(&error))?;
        self.agent = None;
        status.context("cannot get the agent's exit status")
    }

    /// Kills everything that a reboot would end: the agent, its tasks and its launcher.
    pub fn kill_host(&mut self) -> Result<()> {
        self.kill_agent()?;

        let master = self.master.as_ref().and_then(|child| i32::try_from(child.id()).ok());
        retry("the agent's processes to end", || {
            let mut remaining = self.leftovers.processes();
            remaining.retain(|pid| Some(*pid) != master);
            for pid in &remaining {
                // Ignore errors: killing an earlier process in the list may have ended this process
                // too.
                let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
            }
            ensure!(remaining.is_empty(), "these processes remain: {remaining:?}");
            Ok(())
        })
    }

    /// Returns the value of the master's metric `name`.
    pub fn master_metric(&self, name: &str) -> Result<f64> {
        let snapshot = http_get(&self.address, "/metrics/snapshot")?;
        let key = format!("\"{name}\":");
        let (_, rest) = snapshot
            .split_once(&key)
            .with_context(|| format!("the master has no metric {name}"))?;
        let number = rest.split([',', '}']).next().unwrap_or_default();
        number.trim().parse().with_context(|| format!("{name} is {number}"))
    }

    /// Sends a signal to the master and waits for it to exit.
    pub fn end_master(&mut self, signal: Signal) -> Result<()> {
        signal_and_wait(&mut self.master, signal).context("cannot stop the master")
    }

    /// Sends a signal to the agent and waits for it to exit.
    pub fn end_agent(&mut self, signal: Signal) -> Result<()> {
        signal_and_wait(&mut self.agent, signal).context("cannot stop the agent")
    }

    /// Runs `mezzo` with these arguments against this cluster and waits for it to exit.
    pub fn mezzo(&self, arguments: &[&str]) -> Result<Output> {
        let mut command = Command::new(binary("mezzo")?);
        command.env("MEZZO_MASTER", &self.address).args(arguments);
        output(&mut command)
    }

    /// Starts `mezzo` with these arguments against this cluster; its output is piped.
    pub fn mezzo_in_background(&self, arguments: &[&str]) -> Result<Child> {
        let mut command = Command::new(binary("mezzo")?);
        command.env("MEZZO_MASTER", &self.address).args(arguments).stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().context("cannot run mezzo")
    }

    /// Calls `poll` until it returns a value. Fails on timeout or if a daemon exits.
    pub fn wait<T>(
        &mut self,
        description: &str,
        poll: impl Fn(&Cluster) -> Option<T>,
    ) -> Result<T> {
        let outcome = eventually(description, || match poll(self) {
            Some(value) => Some(Ok(value)),
            None => self.check_daemons().err().map(Err),
        });
        outcome.and_then(|outcome| outcome).map_err(|error| self.with_logs(&error))
    }

    /// Fails if the master or the agent has exited.
    fn check_daemons(&mut self) -> Result<()> {
        for daemon in [&mut self.master, &mut self.agent].into_iter().flatten() {
            if let Some(status) = daemon.try_wait().context("cannot wait for a daemon")? {
                bail!("a daemon ended with {status}");
            }
        }
        Ok(())
    }

    fn with_logs(&self, error: &anyhow::Error) -> anyhow::Error {
        anyhow!("{error:#}: {}", self.logs())
    }

    /// Returns the agent's root cgroup in each hierarchy.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        self.leftovers.roots()
    }

    /// Returns the cgroups of the current containers.
    pub fn container_cgroups(&self) -> Vec<PathBuf> {
        self.leftovers.containers()
    }

    /// Returns the number of containers that have usage counters in the agent's eBPF map.
    pub fn ebpf_container_count(&self) -> usize {
        self.leftovers.ebpf_container_count()
    }

    /// Returns the PIDs of this cluster's tasks and launcher, without master and agent.
    pub fn other_processes(&self) -> Vec<i32> {
        let daemons = [&self.master, &self.agent];
        let daemons: Vec<i32> = daemons
            .into_iter()
            .flatten()
            .filter_map(|child| i32::try_from(child.id()).ok())
            .collect();
        self.leftovers.processes().into_iter().filter(|pid| !daemons.contains(pid)).collect()
    }

    /// Returns the last lines of both daemons' logs.
    pub fn logs(&self) -> String {
        let mut text = String::new();
        for daemon in ["master", "agent"] {
            let log = std::fs::read_to_string(self.log_path(daemon)).unwrap_or_default();
            let lines = Vec::from_iter(log.lines());
            for line in &lines[lines.len().saturating_sub(30)..] {
                text.push_str(&format!("\n  {daemon}: {line}"));
            }
        }
        text
    }

    /// Counts the lines of a daemon's log that contain `text`.
    pub fn count_log_lines(&self, daemon: Daemon, text: &str) -> usize {
        let daemon = match daemon {
            Daemon::Master => "master",
            Daemon::Agent => "agent",
        };
        let log = std::fs::read_to_string(self.log_path(daemon)).unwrap_or_default();
        log.lines().filter(|line| line.contains(text)).count()
    }

    fn log_path(&self, daemon: &str) -> PathBuf {
        self.directory.path().join(daemon).with_extension("log")
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Starts a daemon and waits for its `ready` line. Returns the process, its address and its
    /// startup time.
    fn until_ready(
        &self,
        daemon: &str,
        mut command: Command,
        log: File,
    ) -> Result<(Child, String, Duration)> {
        let start = Instant::now();
        let spawned = command.stderr(log).spawn();
        let mut child = spawned.with_context(|| format!("cannot start the {daemon}"))?;

        let line = first_line(&mut child).with_context(|| self.logs())?;
        match line.trim().strip_prefix("ready ") {
            Some(address) => Ok((child, address.to_owned(), start.elapsed())),
            None => {
                let _ = child.kill();
                let _ = child.wait();
                bail!("the {daemon} did not start: {}", self.logs())
            }
        }
    }

    /// Returns the command that starts a daemon, and its open log file.
    fn daemon_command(&self, daemon: &str, flags: &[&str]) -> Result<(Command, File)> {
        let log = File::options().create(true).append(true).open(self.log_path(daemon));
        let log = log.context("cannot open the log file")?;

        let program = match &self.program {
            Some(program) => program.clone(),
            None => binary("mezzo")?,
        };
        let mut command = if daemon == "agent"
            && let Some(boot_id) = &self.options.boot_id
        {
            let mut command = Command::new("unshare");
            command.args(["--mount", "--propagation", "private", "sh", "-euc", OVERRIDE_BOOT_ID]);
            command.arg("sh").arg(boot_id).arg(&program);
            command
        } else {
            Command::new(&program)
        };

        if let Some(umask) = self.options.umask {
            let inner = std::mem::replace(&mut command, Command::new("sh"));
            command.args(["-c", r#"umask "$0" && exec "$@""#, umask]);
            command.arg(inner.get_program()).args(inner.get_args());
        }

        command.arg(daemon).args(flags).stdin(Stdio::null()).stdout(Stdio::piped());
        // Require no free disk space. Otherwise the agent would remove a test's images when the
        // disk is nearly full.
        command.env("MEZZO_IMAGE_DISK_HEADROOM", "0");
        command.envs(self.options.environment.iter().cloned());
        Ok((command, log))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for daemon in [&mut self.agent, &mut self.master].into_iter().flatten() {
            // The daemon may have exited already.
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
        // Tasks and their launcher outlive the agent by design.
        self.leftovers.remove();
        if std::thread::panicking() {
            eprintln!("logs:{}", self.logs());
        }
    }
}

fn signal_and_wait(child: &mut Option<Child>, signal: Signal) -> Result<()> {
    let Some(mut child) = child.take() else { return Ok(()) };
    kill(Pid::from_raw(i32::try_from(child.id())?), signal)?;
    end_of(&mut child)?;
    Ok(())
}

fn port_of(address: &str) -> Result<String> {
    let (_, port) = address.rsplit_once(':').context("the address has no port")?;
    Ok(port.to_owned())
}

/// Returns whether `MEZZO_TEST_RELEASE` selects the programs in `target/release` instead of the
/// programs of this build.
pub fn tests_release() -> bool {
    std::env::var_os("MEZZO_TEST_RELEASE").is_some()
}

/// Finds a binary of this build, or of the [release](tests_release), in the directories above the
/// test executable.
pub fn binary(name: &str) -> Result<PathBuf> {
    let (file, build_command) = if tests_release() {
        (Path::new("release").join(name), "cargo xtask dist deb")
    } else {
        (PathBuf::from(name), "cargo build")
    };

    let executable = std::env::current_exe().context("cannot find the path of this executable")?;
    let found =
        executable.ancestors().skip(1).map(|dir| dir.join(&file)).find(|path| path.is_file());
    found.with_context(|| format!("{} is not built: run `{build_command}` first", file.display()))
}

/// Sends a GET request and returns the response body.
pub fn http_get(address: &str, path: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(scaled_timeout(READ_TIMEOUT_S)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (_, body) = response.split_once("\r\n\r\n").context("the HTTP response has no body")?;
    Ok(body.to_owned())
}
