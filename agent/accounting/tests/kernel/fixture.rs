//! Test fixture: a private cgroup, bpffs and tasks, removed on drop.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use mezzo_agent_accounting::{
    Accounting, Devices, Grant, Object, Options, PortPolicy, PortRule, TaskId, Usage, mount_bpffs,
};
use nix::mount::{MntFlags, umount2};

/// Returns the real Python executable. `python3` on the PATH may be a wrapper that starts extra
/// processes.
pub fn python() -> &'static str {
    static PYTHON: OnceLock<String> = OnceLock::new();
    PYTHON.get_or_init(|| {
        let mut command = Command::new("python3");
        command.args(["-c", "import sys; print(sys.executable)"]);
        expect_success(command.output().expect("python3"))
    })
}

/// Returns the slowdown factor from `MEZZO_TEST_TIME_SCALE`.
pub fn time_scale() -> u32 {
    let scale = std::env::var("MEZZO_TEST_TIME_SCALE").ok();
    scale.map_or(1, |scale| scale.parse().expect("MEZZO_TEST_TIME_SCALE is a number"))
}

/// Returns a timeout that suffices even on a heavily loaded machine.
fn wait_timeout() -> Duration {
    Duration::from_secs(60) * time_scale()
}

pub struct Fixture {
    /// The cgroup that plays the agent's root cgroup in this test. The cgroups of the test's tasks
    /// are its children.
    pub root: PathBuf,
    pub directory: tempfile::TempDir,
}

impl Fixture {
    pub fn new(name: &str) -> Self {
        assert!(
            nix::unistd::geteuid().is_root(),
            "these tests load eBPF programs: run them as root"
        );
        let root = cgroup2_mount().join(format!("mezzo-kernel-{name}-{}", std::process::id()));
        fs::create_dir(&root).expect("a cgroup");
        let directory = tempfile::tempdir().expect("a directory");
        let fixture = Fixture { root, directory };
        mount_bpffs(&fixture.bpffs()).expect("a bpffs");
        fixture
    }

    pub fn bpffs(&self) -> PathBuf {
        self.directory.path().join("bpf")
    }

    /// Returns options with the committed eBPF object, or with the object that
    /// `cargo xtask build-ebpf --check` has just built.
    pub fn options(&self) -> Options {
        let mut options = Options::new(&self.root, self.bpffs().join("mezzo/agent"));
        if let Some(path) = std::env::var_os("MEZZO_EBPF_OBJECT") {
            options.object = Object::new(fs::read(path).expect("the object"));
        }
        options
    }

    pub fn open(&self) -> Accounting {
        let accounting = Accounting::open(&self.options(), &[]).expect("opens");
        assert_eq!(accounting.state().warnings(), Vec::<String>::new());
        accounting
    }

    /// Creates and admits a task whose usage is counted, without port or device restrictions.
    pub fn unrestricted_task(&self, accounting: &Accounting, name: &str) -> Task {
        self.task_with_grant(accounting, name, &Grant::default())
    }

    pub fn task_with_grant(&self, accounting: &Accounting, name: &str, grant: &Grant) -> Task {
        let task = self.task(name);
        accounting.admit(task.id, grant).expect("admits");
        task
    }

    /// Creates a task's cgroup without admitting the task.
    pub fn task(&self, name: &str) -> Task {
        let cgroup = self.root.join(name);
        fs::create_dir(&cgroup).expect("a cgroup");
        let id = TaskId::of(&cgroup).expect("an id");
        Task { cgroup, id }
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = fs::write(self.root.join("cgroup.kill"), "1");
        let begin = Instant::now();
        while remove(&self.root).is_err() && begin.elapsed() < wait_timeout() {
            std::thread::sleep(Duration::from_millis(5));
        }
        let _ = umount2(&self.bpffs(), MntFlags::MNT_DETACH);
    }
}

fn remove(cgroup: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(cgroup)?.flatten() {
        if entry.path().is_dir() {
            remove(&entry.path())?;
        }
    }
    fs::remove_dir(cgroup)
}

/// Returns the mount point of the v2 tree.
fn cgroup2_mount() -> PathBuf {
    let mounts = fs::read_to_string("/proc/self/mountinfo").expect("mounts");
    let mut lines = mounts.lines().filter(|line| line.contains(" - cgroup2 "));
    let path = lines.next().and_then(|line| line.split(' ').nth(4)).expect("a cgroup v2 tree");
    PathBuf::from(path)
}

pub struct Task {
    pub cgroup: PathBuf,
    pub id: TaskId,
}

impl Task {
    /// Builds a command that runs in the task's cgroup, or in a child cgroup such as `a/b`, which
    /// is created if necessary.
    pub fn command(&self, child: &str, command: &[&str]) -> Command {
        let cgroup = self.cgroup.join(child);
        fs::create_dir_all(&cgroup).expect("a child cgroup");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", "echo $$ > \"$0/cgroup.procs\" && exec \"$@\""])
            .arg(cgroup)
            .args(command);
        shell
    }

    /// Runs a command to completion and returns its output.
    pub fn run(&self, command: &[&str]) -> String {
        expect_success(self.command("", command).output().expect("runs"))
    }

    /// Runs a Python program to completion and returns its output.
    pub fn python(&self, program: &str) -> String {
        self.run(&[python(), "-c", program])
    }

    /// Starts a Python program and waits for its first line.
    pub fn serve(&self, program: &str) -> BackgroundProcess {
        let mut child = self
            .command("", &[python(), "-uc", program])
            .stdout(Stdio::piped())
            .spawn()
            .expect("starts");
        let mut output = std::io::BufReader::new(child.stdout.take().expect("a pipe"));
        let mut first_line = String::new();
        std::io::BufRead::read_line(&mut output, &mut first_line).expect("reads");
        assert!(!first_line.is_empty(), "the program exited without printing a line");
        BackgroundProcess { child, first_line: first_line.trim().to_owned(), _output: output }
    }

    pub fn usage(&self, accounting: &Accounting) -> Usage {
        accounting.usage(self.id).expect("reads").expect("a task")
    }
}

/// A program that runs until it is dropped.
pub struct BackgroundProcess {
    pub child: Child,
    pub first_line: String,
    _output: std::io::BufReader<std::process::ChildStdout>,
}

impl Drop for BackgroundProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub fn expect_success(output: Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}: {stderr}", output.status);
    String::from_utf8(output.stdout).expect("text").trim().to_owned()
}

/// Polls `probe` until it returns a value.
pub fn eventually<T>(description: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let begin = Instant::now();
    loop {
        if let Some(found) = probe() {
            return found;
        }
        assert!(begin.elapsed() < wait_timeout(), "timed out waiting for {description}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

pub fn ports(policy: PortPolicy, ephemeral: bool, ranges: &[(u16, u16)]) -> Grant {
    let ports = PortRule { policy, ephemeral, ranges: ranges.to_vec(), own_network: false };
    Grant { ports, devices: Devices::Unguarded, resolver: None }
}
