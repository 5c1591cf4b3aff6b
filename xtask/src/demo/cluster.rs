//! Starts the demo's master and agent processes, and cleans up after them.

use std::fs::{File, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tempfile::TempDir;

use super::mode::{Mode, ROOTLESS_DATA};
use super::processes;

/// Interval between checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time limit for a condition, such as a daemon being ready or a cgroup being empty.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Number of log lines to print after a failure.
const LOG_LINES: usize = 30;

/// The demo's master and agent, with their files and cgroups.
pub struct Cluster {
    directory: TempDir,
    mezzo: PathBuf,
    mode: Mode,
    master_port: u16,
    agent_port: u16,
    router_port: u16,
    cgroup: String,
    timeout: Duration,
    /// The directory from which agents take Buildah.
    build_packages: Option<PathBuf>,
    daemons: Vec<(&'static str, Child)>,
    interrupted: Arc<AtomicBool>,
}

impl Cluster {
    /// Prepares a cluster of the programs in the directory `binaries`, without starting a daemon.
    pub fn new(binaries: &Path, mode: Mode) -> Result<Self> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            signal_hook::flag::register(signal, Arc::clone(&interrupted))
                .context("cannot watch for signals")?;
        }

        let directory = create_directory().context("cannot create a temporary directory")?;
        let mezzo = mode.provide_programs(binaries, directory.path())?;
        Ok(Cluster {
            directory,
            mezzo,
            mode,
            master_port: free_port()?,
            agent_port: free_port()?,
            router_port: free_port()?,
            cgroup: format!("mezzo-demo-{}", std::process::id()),
            timeout: TIMEOUT * time_scale()?,
            build_packages: None,
            daemons: Vec::new(),
            interrupted,
        })
    }

    /// Lets the agents that start from now on take Buildah from `directory`.
    pub fn set_build_packages(&mut self, directory: PathBuf) {
        self.build_packages = Some(directory);
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the time limit for one step of a scenario.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// # Errors
    /// After SIGINT, SIGTERM or SIGHUP.
    pub fn check_interrupted(&self) -> Result<()> {
        if self.interrupted.load(Ordering::Relaxed) {
            bail!("interrupted");
        }
        Ok(())
    }

    /// Starts a master, an agent and the app scheduler, and waits until they answer.
    pub fn start_all(&mut self) -> Result<()> {
        if self.mode == Mode::Isolated {
            self.start_master(&[])?;
            self.start_agent()?;
            self.wait_for_agents(1)?;
            self.start_app_scheduler()
        } else {
            self.start_dev()?;
            self.wait_for_agents(1)?;
            self.wait_for_app_scheduler()
        }
    }

    /// Starts `mezzo dev`, which is the only way to run an agent without root. It contains the
    /// other daemons too.
    fn start_dev(&mut self) -> Result<()> {
        let mut command =
            self.mezzo(["dev", "--app-port=0", "--data-dir", &self.path(ROOTLESS_DATA)]);
        command.arg(format!("--port={}", self.master_port));
        command.arg(format!("--agent-port={}", self.agent_port));
        command.arg(format!("--router-port={}", self.router_port));
        self.spawn("agent", command)
    }

    pub fn start_master(&mut self, flags: &[&str]) -> Result<()> {
        let port = self.master_port.to_string();
        let work_dir = self.path("master");
        let arguments = [
            "master",
            "--ip",
            "127.0.0.1",
            "--port",
            &port,
            "--work-dir",
            &work_dir,
            "--root-submissions",
        ];
        self.start("master", &[&arguments, flags].concat())
    }

    pub fn start_agent(&mut self) -> Result<()> {
        if self.mode != Mode::Isolated {
            return self.start_dev();
        }

        let master = self.address();
        let port = self.agent_port.to_string();
        let work_dir = self.path("agent");
        let runtime_dir = self.path("run");
        let cgroup = self.cgroup.clone();
        let arguments = [
            "agent",
            "--master",
            &master,
            "--ip",
            "127.0.0.1",
            "--port",
            &port,
            "--work-dir",
            &work_dir,
            "--runtime-dir",
            &runtime_dir,
            "--cgroups-root",
            &cgroup,
        ];
        self.start("agent", &arguments)
    }

    /// Starts one of several agents, with its own directories and cgroup.
    pub fn start_named_agent(&mut self, hostname: &str, flags: &[String]) -> Result<()> {
        let mut command = self.mezzo(["agent", "--port", "0", "--no-dns", "--hostname", hostname]);
        command.args(["--work-dir", &self.path(hostname), "--bpffs", &self.path("bpf")]);
        command.args(["--runtime-dir", &self.path(&format!("{hostname}-run"))]);
        command.args(["--cgroups-root", &format!("{}/{hostname}", self.cgroup)]).args(flags);
        self.spawn("agent", command)
    }

    /// Starts `mezzo app-scheduler`, and waits until it answers.
    pub fn start_app_scheduler(&mut self) -> Result<()> {
        let router_port = self.router_port.to_string();
        self.start("scheduler", &["app-scheduler", "--port", "0", "--router-port", &router_port])?;
        self.wait_for_app_scheduler()
    }

    fn wait_for_app_scheduler(&mut self) -> Result<()> {
        self.wait("the app scheduler", |cluster| {
            Ok(cluster.mezzo(["app", "ls"]).output()?.status.success().then_some(()))
        })
    }

    pub fn router_port(&self) -> u16 {
        self.router_port
    }

    /// Waits until the master has exactly `count` active agents.
    pub fn wait_for_agents(&mut self, count: usize) -> Result<()> {
        self.wait("the agents to be registered", |cluster| {
            let agents = cluster.list("agents");
            let active = agents.iter().filter(|agent| agent["state"] == "active");
            Ok((active.count() == count).then_some(()))
        })
    }

    /// Kills the agent with SIGKILL.
    pub fn kill_agent(&mut self) -> Result<()> {
        let index = self.daemons.iter().position(|(name, _)| *name == "agent");
        let (_, mut agent) = self.daemons.remove(index.context("the agent is not running")?);
        agent.kill().context("cannot kill the agent")?;
        agent.wait().context("cannot get the agent's exit status")?;
        Ok(())
    }

    /// Builds a `mezzo` command for this cluster.
    pub fn mezzo<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Command {
        use std::os::unix::process::CommandExt;
        let mut command = self.mode.command(&self.mezzo);
        // Use a separate process group, so that Ctrl-C does not reach the child. The demo stops its
        // children itself.
        command.args(arguments).env("MEZZO_MASTER", self.address()).process_group(0);
        if let Some(directory) = &self.build_packages {
            command.env("MEZZO_BUILD_PACKAGES", directory);
        }
        command.stdin(Stdio::null());
        command
    }

    /// Runs a `mezzo` command and returns its output. Fails on Ctrl-C, or if the command takes
    /// longer than `limit`.
    pub fn output(&mut self, mut command: Command, limit: Duration) -> Result<Output> {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().context("cannot start mezzo")?;
        let wait_result = self.wait_child(&mut child, limit);
        if wait_result.is_err() {
            // Kill the child first. Otherwise reading its output could block forever.
            let _ = child.kill();
        }
        let output = child.wait_with_output().context("cannot read the output of mezzo")?;
        wait_result.map(|_| output)
    }

    pub fn wait_child(&mut self, child: &mut Child, limit: Duration) -> Result<ExitStatus> {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            if let Some(status) =
                child.try_wait().context("cannot check whether mezzo has exited")?
            {
                return Ok(status);
            }
            self.check_alive()?;
            std::thread::sleep(POLL_INTERVAL);
        }
        bail!("mezzo did not end within {} s", limit.as_secs())
    }

    /// Calls `poll` until it returns a value.
    pub fn wait<T>(
        &mut self,
        description: &str,
        mut poll: impl FnMut(&mut Cluster) -> Result<Option<T>>,
    ) -> Result<T> {
        let deadline = Instant::now() + self.timeout;
        while Instant::now() < deadline {
            if let Some(value) = poll(self)? {
                return Ok(value);
            }
            self.check_alive()?;
            std::thread::sleep(POLL_INTERVAL);
        }
        bail!("waited {} s for {description}", self.timeout.as_secs())
    }

    /// Sleeps for `time`, but fails early if a daemon exits or the demo is interrupted.
    pub fn sleep(&mut self, time: Duration) -> Result<()> {
        let deadline = Instant::now() + time;
        while Instant::now() < deadline {
            self.check_alive()?;
            std::thread::sleep(
                POLL_INTERVAL.min(deadline.saturating_duration_since(Instant::now())),
            );
        }
        Ok(())
    }

    /// Returns the JSON rows of `mezzo ps`, `agents` or `frameworks`. The list is empty if the
    /// command fails.
    pub fn list(&mut self, subcommand: &str) -> Vec<Value> {
        let mut command = self.mezzo([subcommand, "--output", "json"]);
        let Ok(output) = command.stderr(Stdio::null()).output() else { return Vec::new() };
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    pub fn print_logs(&self) {
        for name in ["master", "agent", "scheduler"] {
            let Ok(log) = std::fs::read_to_string(self.log_path(name)) else { continue };
            let lines = Vec::from_iter(log.lines());
            eprintln!("-- the end of the {name}'s log:");
            for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
                eprintln!("   {line}");
            }
        }
    }

    /// Stops all processes of the cluster, and removes its mounts, cgroups and files.
    ///
    /// # Errors
    /// When a process, mount, cgroup or file cannot be removed.
    pub fn clean_up(mut self) -> Result<()> {
        let stop_result = self.stop_all();
        let directory = self.directory.path().display().to_string();
        // Remove the directory explicitly, because `Drop` would ignore errors.
        let empty = TempDir::new().context("cannot create a temporary directory")?;
        let temp_dir = std::mem::replace(&mut self.directory, empty);
        temp_dir.close().with_context(|| format!("cannot remove {directory}"))?;
        stop_result
    }

    fn stop_all(&mut self) -> Result<()> {
        let daemons = std::mem::take(&mut self.daemons);
        for (_, daemon) in &daemons {
            // The process may have exited already.
            let _ = kill(pid(daemon), Signal::SIGTERM);
        }

        let deadline = Instant::now() + Duration::from_secs(5);
        for (_, mut daemon) in daemons {
            while Instant::now() < deadline && matches!(daemon.try_wait(), Ok(None)) {
                std::thread::sleep(POLL_INTERVAL);
            }
            let _ = daemon.kill();
            let _ = daemon.wait();
        }

        // Tasks and their launcher outlive the agent by design, so the demo must kill them itself.
        let deadline = Instant::now() + self.timeout;
        loop {
            let mut remaining = processes::in_cgroup(&self.cgroup);
            remaining.extend(processes::with_path_below(self.directory.path()));
            if remaining.is_empty() {
                break;
            }
            if Instant::now() > deadline {
                bail!("these processes did not exit in time: {remaining:?}");
            }
            for pid in remaining {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
            std::thread::sleep(POLL_INTERVAL);
        }

        self.unmount()?;
        for group in self.cgroups() {
            remove_cgroup(&group)?;
        }
        Ok(())
    }

    fn unmount(&self) -> Result<()> {
        let mounts =
            std::fs::read_to_string("/proc/self/mountinfo").context("cannot list mounts")?;
        let points = mounts.lines().filter_map(|line| line.split(' ').nth(4));
        let mut cluster_mounts =
            Vec::from_iter(points.filter(|point| self.contains_path(Path::new(point))));
        cluster_mounts.reverse();
        for point in cluster_mounts {
            let flags = nix::mount::MntFlags::MNT_DETACH;
            nix::mount::umount2(point, flags).with_context(|| format!("cannot unmount {point}"))?;
        }
        Ok(())
    }

    fn contains_path(&self, path: &Path) -> bool {
        path.starts_with(self.directory.path())
    }

    /// Returns the demo's cgroup in every v1 and v2 hierarchy.
    fn cgroups(&self) -> Vec<PathBuf> {
        let base = Path::new("/sys/fs/cgroup");
        let entries = std::fs::read_dir(base).into_iter().flatten().flatten();
        let hierarchies = entries.map(|entry| entry.path()).chain([base.to_owned()]);
        let groups = hierarchies.map(|hierarchy| hierarchy.join(&self.cgroup));
        // `cpu` is often a symlink to `cpu,cpuacct`, so resolve the paths to remove each cgroup
        // only once.
        let mut groups = Vec::from_iter(groups.filter_map(|group| group.canonicalize().ok()));
        groups.sort();
        groups.dedup();
        groups
    }

    fn start(&mut self, name: &'static str, arguments: &[&str]) -> Result<()> {
        self.spawn(name, self.mezzo(arguments.iter().copied()))
    }

    /// Starts a daemon and sends its output to a log file. Cleaning up the cluster stops the
    /// daemon.
    pub fn spawn(&mut self, name: &'static str, mut command: Command) -> Result<()> {
        let log = self.log_path(name);
        let log = File::options()
            .create(true)
            .append(true)
            .open(log)
            .context("cannot open the log file")?;
        let stderr_log = log.try_clone().context("cannot open the log file")?;
        command.stdout(log).stderr(stderr_log);
        let child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        self.daemons.push((name, child));
        Ok(())
    }

    /// # Errors
    /// When a daemon has exited, or the demo was interrupted.
    fn check_alive(&mut self) -> Result<()> {
        self.check_interrupted()?;
        for (name, daemon) in &mut self.daemons {
            if let Some(status) = daemon.try_wait().context("cannot wait for a daemon")? {
                bail!("the {name} ended with {status}");
            }
        }
        Ok(())
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.directory.path().join(format!("{name}.log"))
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.master_port)
    }
}

/// Cleans up the cluster even if the demo panics.
impl Drop for Cluster {
    fn drop(&mut self) {
        if let Err(error) = self.stop_all() {
            eprintln!("error: {error:#}");
        }
    }
}

/// Creates a directory that all users can read and only its owner can ever write, regardless of the
/// umask.
fn create_directory() -> std::io::Result<TempDir> {
    let private = Permissions::from_mode(0o700);
    let directory =
        tempfile::Builder::new().prefix("mezzo-demo-").permissions(private).tempdir()?;
    std::fs::set_permissions(directory.path(), Permissions::from_mode(0o755))?;
    Ok(directory)
}

/// Returns the factor for time limits on slow machines, such as emulators.
fn time_scale() -> Result<u32> {
    let Ok(scale) = std::env::var("MEZZO_TEST_TIME_SCALE") else { return Ok(1) };
    scale.parse().ok().filter(|scale| *scale > 0).with_context(|| {
        format!("invalid MEZZO_TEST_TIME_SCALE {scale:?}: must be a positive integer")
    })
}

/// Removes a cgroup tree, children first. Retries because a cgroup stays busy briefly after its
/// last process is killed.
fn remove_cgroup(group: &Path) -> Result<()> {
    let entries = std::fs::read_dir(group).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        remove_cgroup(&entry.path())?;
    }

    let deadline = Instant::now() + Duration::from_secs(5);
    loop {
        match std::fs::remove_dir(group) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            Err(error) if Instant::now() > deadline => {
                return Err(error).with_context(|| format!("cannot remove {}", group.display()));
            }
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

pub fn free_port() -> Result<u16> {
    let listener = TcpListener::bind(("127.0.0.1", 0)).context("cannot find a free port")?;
    Ok(listener.local_addr().context("cannot find a free port")?.port())
}

fn pid(child: &Child) -> Pid {
    // The cast is safe: the kernel's largest pid is 2^22.
    Pid::from_raw(child.id() as i32)
}
