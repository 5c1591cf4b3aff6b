//! A container that boots systemd as PID 1. See `machine.sh`.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, Result, bail, ensure};
use mezzo_tests_harness::{Host, eventually};
use tempfile::TempDir;

/// A container that runs systemd. Dropping it stops the container.
pub struct Machine {
    /// The host PID of the machine's init.
    init: i32,
    unshare: Child,
    stderr_file: File,
    cgroup: String,
    _directory: TempDir,
}

impl Machine {
    /// Starts the machine and waits until systemd has finished booting.
    pub fn boot() -> Result<Self> {
        ensure!(
            nix::unistd::geteuid().is_root(),
            "this test creates namespaces and mounts: run it as root"
        );

        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let stderr_file = tempfile::tempfile().context("cannot create a temporary file")?;
        let name = directory.path().file_name().context("the directory has no name")?;
        let cgroup = format!("mezzo-package{}", name.display());

        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("package/machine.sh");
        let mut command = Command::new("sh");
        command.arg(script).arg(&cgroup).arg(directory.path());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(stderr_file.try_clone()?);
        let unshare = command.spawn().context("cannot run machine.sh")?;

        let mut machine = Self { init: 0, unshare, stderr_file, cgroup, _directory: directory };
        machine.wait_for_boot()?;
        Ok(machine)
    }

    /// Reboots the machine as an operator would, and waits until its enabled units have started.
    pub fn reboot(&mut self) -> Result<()> {
        // The shutdown may kill this command, so its exit status means nothing.
        self.run(&["systemctl", "reboot"])?;
        self.wait_for_boot()
    }

    fn wait_for_boot(&mut self) -> Result<()> {
        self.init = self.wait("systemd to start", |machine| {
            machine.find_init().filter(|init| *init != machine.init)
        })?;
        self.wait("systemd to have booted", |machine| {
            let output = machine.run(&["systemctl", "is-system-running"]).ok()?;
            matches!(text(&output.stdout).as_str(), "running" | "degraded").then_some(())
        })
    }

    /// Returns the PID of the first descendant of `unshare` that has executed systemd.
    fn find_init(&self) -> Option<i32> {
        let mut pid = self.unshare.id().to_string();
        while std::fs::read_to_string(format!("/proc/{pid}/comm")).ok()? != "systemd\n" {
            let child = Command::new("pgrep").args(["--oldest", "--parent", &pid]).output().ok()?;
            pid = text(&child.stdout);
        }
        pid.parse().ok()
    }

    /// Runs a command in the machine and waits for it to exit.
    pub fn run(&self, command: &[&str]) -> Result<Output> {
        let mut nsenter = Command::new("nsenter");
        nsenter.arg(format!("--target={}", self.init));
        nsenter.args(["--mount", "--pid", "--cgroup", "--ipc", "--uts", "--net", "--root", "--wd"]);
        nsenter.args(command).stdin(Stdio::null());
        nsenter.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("LC_ALL", "C.UTF-8");
        nsenter.env("DEBIAN_FRONTEND", "noninteractive");
        nsenter.output().with_context(|| format!("cannot run {command:?} in the machine"))
    }

    /// Runs a command that must succeed, and returns its stdout.
    #[track_caller]
    pub fn run_ok(&self, command: &[&str]) -> String {
        let output = self.run(command).expect("nsenter should run");
        let stdout = text(&output.stdout);
        let stderr = text(&output.stderr);
        if !output.status.success() {
            let journal =
                self.run(&["journalctl", "--no-pager", "--lines=60"]).expect("nsenter should run");
            panic!("{command:?}: {}\n{stdout}\n{stderr}\n{}", output.status, text(&journal.stdout));
        }
        stdout
    }

    /// Calls `poll` until it returns a value. Fails on timeout or if the machine exits.
    pub fn wait<T>(&mut self, description: &str, poll: impl Fn(&Self) -> Option<T>) -> Result<T> {
        let outcome = eventually(description, || match poll(self) {
            Some(value) => Some(Ok(value)),
            None => self.check_running().err().map(Err),
        });
        let timeout = match outcome {
            Ok(outcome) => return outcome,
            Err(timeout) => timeout,
        };

        let journal = match self.init {
            0 => String::new(),
            _ => text(&self.run(&["journalctl", "--no-pager", "--lines=60"])?.stdout),
        };
        bail!("{timeout}: {journal}")
    }

    fn check_running(&mut self) -> Result<()> {
        let Some(status) = self.unshare.try_wait().context("cannot wait for the machine")? else {
            return Ok(());
        };

        let mut stderr = String::new();
        self.stderr_file
            .rewind()
            .context("cannot rewind the file with the test machine's stderr")?;
        self.stderr_file
            .read_to_string(&mut stderr)
            .context("cannot read the test machine's stderr")?;
        bail!("the test machine exited with {status}: {stderr}")
    }

    /// Connects two machines with a cable. This machine gets the address 10.79.0.1, and `other`
    /// gets 10.79.0.2.
    pub fn connect(&self, other: &Machine) -> Result<()> {
        let near = self.init;
        let far = other.init;
        let link = format!("link add wire netns {near} type veth peer name wire netns {far}");
        ensure!(Command::new("ip").args(link.split(' ')).status()?.success(), "ip {link} failed");
        for (machine, address) in [(self, "10.79.0.1/24"), (other, "10.79.0.2/24")] {
            machine.run_ok(&["ip", "address", "add", address, "dev", "wire"]);
            machine.run_ok(&["ip", "link", "set", "wire", "up"]);
            machine.run_ok(&["ip", "route", "add", "default", "dev", "wire"]);
        }
        Ok(())
    }

    /// Returns the machine's network namespace.
    pub fn host(&self) -> Result<Host> {
        Host::of_process(self.init)
    }

    /// Copies a file from the host into the machine.
    pub fn put(&self, source: &Path, path: &str) -> Result<()> {
        let target = PathBuf::from(format!("/proc/{}/root{path}", self.init));
        std::fs::copy(source, &target).with_context(|| format!("cannot copy {source:?}"))?;
        Ok(())
    }

    /// Writes a file in the machine.
    pub fn write(&self, path: &str, content: &str) -> Result<()> {
        let target = PathBuf::from(format!("/proc/{}/root{path}", self.init));
        if let Some(parent) = target.parent() {
            std::fs::create_dir_all(parent).with_context(|| format!("cannot create {parent:?}"))?;
        }
        std::fs::write(&target, content).with_context(|| format!("cannot write {path}"))
    }

    /// Reads a file in the machine.
    pub fn read(&self, machine_path: &str) -> Result<Vec<u8>> {
        let path = format!("/proc/{}/root{machine_path}", self.init);
        std::fs::read(path).with_context(|| format!("cannot read {machine_path}"))
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Killing `unshare` kills the machine's init, and so all its processes.
        let _ = self.unshare.kill();
        let _ = self.unshare.wait();

        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let groups = mounts.lines().filter_map(|line| {
            let mut fields = line.split(' ').skip(1);
            let mountpoint = fields.next()?;
            let kind = fields.next()?;
            kind.starts_with("cgroup").then(|| Path::new(mountpoint).join(&self.cgroup))
        });
        for group in groups {
            // A cgroup is busy until its last process has exited.
            let _ = eventually("the removal of a cgroup", || {
                (!group.is_dir() || remove_cgroup(&group)).then_some(())
            });
        }
    }
}

/// Removes a cgroup tree, children first. Returns true on success.
fn remove_cgroup(group: &Path) -> bool {
    let entries = std::fs::read_dir(group).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        remove_cgroup(&entry.path());
    }
    std::fs::remove_dir(group).is_ok()
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_owned()
}
