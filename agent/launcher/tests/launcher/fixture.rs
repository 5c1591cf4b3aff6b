//! A separate launcher for each test, and a builder for launches.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use mezzo_agent_container::{Namespaces, ProcessSpec};
use mezzo_agent_launcher::{
    ClientError, ContainerState, Event, LaunchFiles, Launcher, LauncherClient, create_exit_file,
};
use mezzo_agent_sys::PidFd;

/// Maximum wait before a test fails. It is long because the machine may be busy.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Fixture {
    pub directory: tempfile::TempDir,
    pub launcher: Launcher,
    pub client: Option<LauncherClient>,
    pub events: Receiver<Event>,
}

impl Fixture {
    pub fn new() -> Fixture {
        Fixture::with_program(PathBuf::from(env!("CARGO_BIN_EXE_mezzo-launcher")), None)
    }

    /// Starts a launcher with the given open file limit.
    pub fn with_open_files(files: u64) -> Fixture {
        let program = PathBuf::from(env!("CARGO_BIN_EXE_mezzo-launcher"));
        Fixture::with_program(program, Some((files, files)))
    }

    /// Starts a launcher that kills itself when it reaches the fault injection point named `point`.
    /// A wrapper script is written to the directory `scripts`.
    pub fn dying_at(point: &str, scripts: &Path) -> Fixture {
        let program = scripts.join("launcher");
        let launcher = env!("CARGO_BIN_EXE_mezzo-launcher");
        let script = format!("#!/bin/sh\nMEZZO_FAULT_POINTS={point}=kill exec {launcher} \"$@\"\n");
        fs::write(&program, script).expect("script");
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(&program, mode).expect("mode");
        Fixture::with_program(program, None)
    }

    fn with_program(program: PathBuf, open_files: Option<(u64, u64)>) -> Fixture {
        assert!(
            nix::unistd::geteuid().is_root(),
            "this test starts containers in namespaces and cgroups: run it as root"
        );

        let directory = tempfile::tempdir().expect("directory");
        let launcher = Launcher {
            program,
            socket: directory.path().join("run/launcher.sock"),
            log: Some(directory.path().join("launcher.log")),
            cgroup_procs: Vec::new(),
            open_files,
        };

        let (client, events, spawned) = connect(&launcher);
        assert!(spawned, "a new launcher should be spawned");
        Fixture { directory, launcher, client: Some(client), events }
    }

    pub fn client(&self) -> &LauncherClient {
        self.client.as_ref().expect("connected")
    }

    /// Reconnects. Returns whether a new launcher had to be started.
    pub fn reconnect(&mut self) -> bool {
        self.client = None;
        let (client, events, spawned) = connect(&self.launcher);
        self.client = Some(client);
        self.events = events;
        spawned
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns the pid of the launcher that wrote the last log line.
    pub fn launcher_pid(&self) -> i32 {
        // Make sure that the log is not empty: the launcher writes its first line before it answers
        // any request.
        self.client().list().expect("list");
        let log = fs::read_to_string(self.path("launcher.log")).expect("log");
        let lines = log.lines().rev();
        let pids = lines.filter_map(|line| line.split_once('[')?.1.split_once(']'));
        pids.map(|(pid, _)| pid.parse().expect("pid")).next().expect("a line of the launcher")
    }

    pub fn container<'a>(&'a self, id: &str, argv: &[&str]) -> Setup<'a> {
        Setup::new(self, id, argv)
    }

    pub fn shell<'a>(&'a self, id: &str, script: &str) -> Setup<'a> {
        self.container(id, &["sh", "-c", script])
    }

    pub fn next_event(&self) -> Event {
        self.events.recv_timeout(WAIT_TIMEOUT).expect("an event in time")
    }

    #[track_caller]
    pub fn expect_started(&self, id: &str) -> i32 {
        match self.next_event() {
            Event::Started { container, pid, start_time_ticks } if container == id => {
                // Compare the reported start time with the actual one, unless the process has
                // already ended.
                let actual = mezzo_agent_sys::start_time(pid).ok();
                assert!(actual.is_none_or(|actual| actual == start_time_ticks), "{actual:?}");
                pid
            }
            other => panic!("container {id} should have started: {other:?}"),
        }
    }

    /// Asserts that the next event is the container's `Exited`, with a status from the exit file.
    /// Returns that raw wait status.
    #[track_caller]
    pub fn expect_exited(&self, id: &str) -> i32 {
        match self.next_event() {
            Event::Exited { container, status, recorded: true } if container == id => status,
            other => panic!("container {id} should have ended by itself: {other:?}"),
        }
    }

    /// Returns a container's state from the launcher's list of containers, or `None` if the
    /// container is not listed.
    pub fn state(&self, id: &str) -> Option<ContainerState> {
        let list = self.client().list().expect("list");
        list.into_iter().find(|c| c.id == id).map(|c| c.state)
    }
}

fn connect(launcher: &Launcher) -> (LauncherClient, Receiver<Event>, bool) {
    let (sender, events) = channel();
    let on_event = move |event| {
        // The send fails if the test has ended and dropped the receiver.
        let _ = sender.send(event);
    };
    let (client, spawned) = launcher.connect_or_spawn(on_event).expect("launcher");
    (client, events, spawned)
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // Clean up even if the test failed, so that no process is left on the machine.
        let Some(client) = &self.client else { return };
        for container in client.list().unwrap_or_default() {
            if !container.state.is_ended() {
                let _ = client.kill(&container.id);
            }
        }

        let deadline = Instant::now() + WAIT_TIMEOUT;
        while client.shutdown().is_err() && Instant::now() < deadline {
            // The launcher refuses to shut down while containers run. Wait for the next event,
            // which may be an exit, before retrying.
            if self.events.recv_timeout(WAIT_TIMEOUT).is_err() {
                break;
            }
        }
    }
}

/// Builder for a launch. By default the container has all namespaces and runs as root.
pub struct Setup<'a> {
    fixture: &'a Fixture,
    pub spec: ProcessSpec,
    pub cgroup_procs: Vec<OwnedFd>,
    pub late_limit: Option<OwnedFd>,
    pub directory: PathBuf,
}

impl<'a> Setup<'a> {
    fn new(fixture: &'a Fixture, id: &str, argv: &[&str]) -> Setup<'a> {
        let mut spec = ProcessSpec {
            container: id.to_owned(),
            program: argv[0].into(),
            arguments: argv.iter().map(|&argument| argument.into()).collect(),
            environment: vec!["PATH=/usr/sbin:/usr/bin:/sbin:/bin".into()],
            ..ProcessSpec::default()
        };
        spec.set_namespaces(Namespaces::ALL);
        let directory = fixture.directory.path().to_owned();
        Setup { fixture, spec, cgroup_procs: Vec::new(), late_limit: None, directory }
    }

    pub fn run_as(&mut self, uid: u32, gid: u32, groups: Vec<u32>) {
        self.spec.uid = uid;
        self.spec.gid = gid;
        self.spec.groups = groups;
    }

    pub fn exit_path(fixture: &Fixture, id: &str) -> PathBuf {
        fixture.path(&format!("exit-{id}"))
    }

    /// Launches and returns the pid and the read end of the command's output.
    pub fn launch(self) -> (i32, BufReader<File>) {
        let (reader, writer) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC).expect("pipe");
        let pid = self.launch_to(writer.as_fd());
        (pid, BufReader::new(File::from(reader)))
    }

    pub fn launch_to(self, output: BorrowedFd<'_>) -> i32 {
        self.try_launch_to(output).expect("launch")
    }

    pub fn try_launch_to(self, output: BorrowedFd<'_>) -> Result<i32, ClientError> {
        let exit_file =
            create_exit_file(&Setup::exit_path(self.fixture, &self.spec.container)).expect("file");
        let null = File::open("/dev/null").expect("/dev/null");
        let directory = File::open(&self.directory).expect("directory");
        let files = LaunchFiles {
            directory: directory.as_fd(),
            stdio: [null.as_fd(), output, output],
            exit_file: exit_file.as_fd(),
            cgroup_procs: self.cgroup_procs.iter().map(AsFd::as_fd).collect(),
            late_limit: self.late_limit.as_ref().map(AsFd::as_fd),
            pause: None,
            user_namespace: None,
            network_namespace: None,
            pid_namespace: None,
        };
        self.fixture.client().launch(self.spec, &files)
    }
}

/// Returns a seccomp filter that makes one system call fail with EPERM. The arguments are the
/// call's numbers on each architecture.
pub fn filter_denying(x86_64: u32, aarch64: u32) -> Vec<u8> {
    // Classic BPF: load the system call number, return EPERM if it matches, otherwise allow.
    let instruction = |code: u16, jt: u8, jf: u8, k: u32| {
        [&code.to_ne_bytes()[..], &[jt, jf], &k.to_ne_bytes()].concat()
    };
    let denied_syscall = if cfg!(target_arch = "x86_64") { x86_64 } else { aarch64 };
    let filter = [
        instruction(0x20, 0, 0, 0),
        instruction(0x15, 0, 1, denied_syscall),
        instruction(0x06, 0, 0, 0x0005_0000 | 1),
        instruction(0x06, 0, 0, 0x7fff_0000),
    ];
    filter.concat()
}

pub fn next_line(output: &mut BufReader<File>) -> String {
    let mut line = String::new();
    output.read_line(&mut line).expect("output");
    line.trim_end().to_owned()
}

/// Waits until a process that is not a child of the test is gone.
pub fn wait_gone(pid: i32) {
    match PidFd::open(pid) {
        Ok(pidfd) => {
            assert!(pidfd.wait(Some(WAIT_TIMEOUT)).expect("poll"), "process {pid} should exit");
        }
        Err(error) => assert_eq!(error.raw_os_error(), Some(nix::libc::ESRCH), "{error}"),
    }
}

/// Numbers of the descriptors that a process has open.
pub fn descriptors(pid: i32) -> Vec<i32> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).expect("process");
    let names = entries.map(|entry| entry.expect("entry").file_name());
    let mut numbers: Vec<i32> =
        names.map(|name| name.to_string_lossy().parse().expect("number")).collect();
    numbers.sort_unstable();
    numbers
}

/// Returns the pids of the children of `parent`, including zombies.
pub fn children(parent: i32) -> Vec<i32> {
    let child_pid = |entry: fs::DirEntry| {
        let pid: i32 = entry.file_name().to_str()?.parse().ok()?;
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        let ppid: i32 = stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()?;
        (ppid == parent).then_some(pid)
    };
    fs::read_dir("/proc").expect("/proc").filter_map(|e| child_pid(e.expect("entry"))).collect()
}

/// A number of kilobytes from a file of `Name: n kB` lines.
pub fn kilobytes(path: &Path, name: &str) -> u64 {
    let text = fs::read_to_string(path).expect("process");
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let number = line.and_then(|rest| rest.split_whitespace().next()).expect("a field");
    number.parse().expect("a number")
}
