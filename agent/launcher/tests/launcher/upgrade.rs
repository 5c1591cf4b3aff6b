//! In-place upgrades and rollbacks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;

use mezzo_agent_launcher::{
    ClientError, ContainerState, Event, Launcher, LauncherClient, RefusalCode, Upgrade,
    UpgradeError, read_exit_file,
};
use mezzo_agent_sys::{PidFd, start_time};
use nix::libc::{ENOEXEC, SIGKILL, SIGTERM};

use crate::fixture::{Fixture, Setup, WAIT_TIMEOUT, children, descriptors, next_line, wait_gone};

/// Creates a modified launcher binary in a subprocess. If this process wrote the file, a concurrent
/// test's fork could inherit the descriptor and make exec fail with ETXTBSY.
fn modified_binary(fixture: &Fixture, name: &str, change: &str) -> PathBuf {
    let path = fixture.path(name);
    let script = format!("cp \"$1\" \"$2\" && {change}");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script, "sh"]).arg(env!("CARGO_BIN_EXE_mezzo-launcher")).arg(&path);
    assert!(shell.env("LC_ALL", "C").status().expect("sh").success());
    path
}

/// Creates a compatible binary with different content.
pub fn compatible_binary(fixture: &Fixture, name: &str) -> PathBuf {
    modified_binary(fixture, name, "printf later >>\"$2\"")
}

/// Creates a launcher binary that reads only state format 2, so it cannot take over from the
/// current launcher.
fn incompatible_binary(fixture: &Fixture) -> PathBuf {
    modified_binary(fixture, "stranger", "sed -i 's/formats 1\\.\\.1/formats 2..2/' \"$2\"")
}

fn launcher(fixture: &Fixture, program: &Path) -> Launcher {
    Launcher { program: program.to_owned(), ..fixture.launcher.clone() }
}

pub fn upgrade(fixture: &Fixture, program: &Path) -> Result<Upgrade, UpgradeError> {
    launcher(fixture, program).upgrade(fixture.client())
}

#[track_caller]
fn expect_running_binary(pid: i32, program: &Path) {
    let image = fs::read(format!("/proc/{pid}/exe")).expect("image");
    assert!(image == fs::read(program).expect("program"), "{program:?} runs as {pid}");
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).expect("name");
    assert_eq!(name, "mezzo-launcher\n");
}

/// A frozen cgroup (v2). A container that joins it hangs in the middle of its launch until the
/// cgroup is thawed.
pub struct FrozenCgroup(pub PathBuf);

impl FrozenCgroup {
    pub fn new(name: &str) -> FrozenCgroup {
        let roots = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].map(Path::new);
        let root = roots.into_iter().find(|root| root.join("cgroup.controllers").exists());
        let name = format!("mezzo-test-{}-{name}", std::process::id());
        let path = root.expect("a v2 hierarchy").join(name);
        fs::create_dir(&path).expect("create a cgroup: root is needed");
        let frozen = FrozenCgroup(path);
        frozen.write_freeze_state("1");
        frozen
    }

    fn write_freeze_state(&self, state: &str) {
        fs::write(self.0.join("cgroup.freeze"), state).expect("freeze");
    }
}

impl Drop for FrozenCgroup {
    fn drop(&mut self) {
        let _ = fs::write(self.0.join("cgroup.kill"), "1");
        for pid in fs::read_to_string(self.0.join("cgroup.procs")).unwrap_or_default().lines() {
            wait_gone(pid.parse().expect("pid"));
        }
        fs::remove_dir(&self.0).expect("remove the cgroup: nothing may be left in it");
    }
}

#[test]
fn upgrade_preserves_state() {
    let frozen = FrozenCgroup::new("upgrade");
    let fixture = Fixture::new();
    let original = fixture.launcher.program.clone();
    let next = compatible_binary(&fixture, "next");
    let pid = fixture.launcher_pid();
    let ticks = start_time(pid).expect("start time");

    let (live_pid, mut output) = fixture
        .shell("live", "trap 'exit 9' TERM; echo ready; while :; do sleep 0.01; done")
        .launch();
    fixture.expect_started("live");
    assert_eq!(next_line(&mut output), "ready");

    fixture.shell("ended", "exit 3").launch();
    fixture.expect_started("ended");
    assert_eq!(fixture.expect_exited("ended"), 3 << 8);
    fixture.container("failed", &["/no/such/program"]).launch();
    assert!(matches!(fixture.next_event(), Event::LaunchFailed { .. }));

    // The frozen cgroup keeps this launch pending throughout the upgrades.
    let mut launching = fixture.shell("launching", "exit 5");
    let procs = File::options().write(true).open(frozen.0.join("cgroup.procs")).expect("procs");
    launching.cgroup_procs = vec![procs.into()];
    launching.launch();

    let list = fixture.client().list().expect("list");
    assert_eq!(fixture.state("launching"), Some(ContainerState::Launching));
    let open_count = descriptors(pid).len();
    let limits = fs::read_to_string(format!("/proc/{pid}/limits")).expect("limits");

    assert_eq!(upgrade(&fixture, &original).expect("the upgrade should succeed"), Upgrade::Current);
    expect_running_binary(pid, &original);

    for program in [&next, &original, &next] {
        assert_eq!(upgrade(&fixture, program).expect("upgrade"), Upgrade::Done);
        expect_running_binary(pid, program);
        assert_eq!(fixture.client().list().expect("list"), list);
        assert_eq!(descriptors(pid).len(), open_count, "no descriptor is left");
        assert_eq!(children(pid).len(), 2);
    }
    assert_eq!(start_time(pid).expect("start time"), ticks, "the upgrade should keep the process");
    assert_eq!(fs::read_to_string(format!("/proc/{pid}/limits")).expect("limits"), limits);

    // The pending launch completes and is reported on the original connection.
    frozen.write_freeze_state("0");
    fixture.expect_started("launching");
    assert_eq!(fixture.expect_exited("launching"), 5 << 8);

    fixture.client().signal("live", SIGTERM).expect("signal");
    assert_eq!(fixture.expect_exited("live"), 9 << 8);
    assert_eq!(children(pid), [0; 0], "no zombie is left, and {live_pid} is gone");
    for id in ["live", "ended", "failed", "launching"] {
        fixture.client().forget(id).expect("forget");
    }

    let (_, mut output) = fixture.shell("new", "ulimit -Sn; ls /proc/self/fd | wc -l").launch();
    let (_, hard) =
        nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).expect("limit");
    assert_eq!(
        next_line(&mut output),
        hard.min(65_536).to_string(),
        "containers should keep the default limits"
    );
    assert_eq!(next_line(&mut output), "4", "three streams and the directory");
    fixture.expect_started("new");
    assert_eq!(fixture.expect_exited("new"), 0);
}

#[test]
fn events_during_upgrades_are_delivered_once() {
    const ROUNDS: usize = 20;
    const PER_ROUND: usize = 10;

    let fixture = Fixture::new();
    let programs = [compatible_binary(&fixture, "next"), fixture.launcher.program.clone()];
    let pid = fixture.launcher_pid();
    let null = File::options().write(true).open("/dev/null").expect("/dev/null");

    for round in 0..ROUNDS {
        for number in 0..PER_ROUND {
            let code = (round * PER_ROUND + number) % 100;
            let id = format!("c{}", round * PER_ROUND + number);
            fixture.shell(&id, &format!("exit {code}")).launch_to(null.as_fd());
        }

        // The containers just launched are now at any stage between the fork and their exit.
        let upgraded = upgrade(&fixture, &programs[round % 2]).expect("upgrade");
        assert_eq!(upgraded, Upgrade::Done);
    }

    // The status -1 stands for a `Started` event.
    let mut statuses_by_container: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    while statuses_by_container.values().flatten().filter(|status| **status >= 0).count()
        < ROUNDS * PER_ROUND
    {
        match fixture.next_event() {
            Event::Started { container, .. } => {
                statuses_by_container.entry(container).or_default().push(-1);
            }
            Event::Exited { container, status, recorded: true } => {
                statuses_by_container.entry(container).or_default().push(status);
            }
            other => panic!("unexpected: {other:?}"),
        }
    }

    for (id, statuses) in statuses_by_container {
        let number: i32 = id[1..].parse().expect("number");
        assert_eq!(statuses, [-1, (number % 100) << 8], "{id}");
    }
    assert_eq!(fixture.launcher_pid(), pid);
    assert_eq!(children(pid), [0; 0], "no zombie is left");
}

#[test]
fn upgrade_preserves_connections_and_queued_packets() {
    const LISTS: usize = 400;
    let fixture = Fixture::new();
    let second_client = LauncherClient::connect(&fixture.launcher.socket, |_| {}).expect("connect");

    let null = File::options().write(true).open("/dev/null").expect("/dev/null");
    for number in 0..40 {
        let id = format!("{number:02}-{}", "x".repeat(200));
        fixture.shell(&id, "exit 0").launch_to(null.as_fd());
        fixture.expect_started(&id);
        fixture.expect_exited(&id);
    }
    let list = fixture.client().list().expect("list");
    assert_eq!(list.len(), 40);

    // Send so many concurrent `List` requests that the replies do not fit into the socket's buffer.
    // The replies that the launcher has queued must survive the upgrade.
    let succeeded = std::thread::scope(|scope| {
        let request_list = || assert_eq!(second_client.list().expect("list"), list);
        let threads: Vec<_> = (0..LISTS).map(|_| scope.spawn(request_list)).collect();
        assert_eq!(
            upgrade(&fixture, &compatible_binary(&fixture, "next")).expect("upgrade"),
            Upgrade::Done
        );
        threads.into_iter().map(|handle| handle.join()).filter(Result::is_ok).count()
    });
    assert_eq!(succeeded, LISTS);
    assert_eq!(second_client.hello().expect("hello"), fixture.client().hello().expect("hello"));
}

#[test]
fn incompatible_binary_rolls_back() {
    let fixture = Fixture::new();
    let incompatible = incompatible_binary(&fixture);
    let pid = fixture.launcher_pid();
    fixture.shell("live", "sleep 1000").launch();
    fixture.expect_started("live");
    let open_descriptors = descriptors(pid);

    match upgrade(&fixture, &incompatible) {
        Err(UpgradeError::Format { format: 1, .. }) => {}
        other => panic!("expected a format error: {other:?}"),
    }

    // Send the upgrade request directly, without the agent's format check. The new binary must roll
    // back to the old binary.
    for _ in 0..3 {
        let program = File::open(&incompatible).expect("open");
        match fixture.client().upgrade(program.as_fd()) {
            Err(ClientError::Refused { code: RefusalCode::Failed, message, .. }) => {
                assert!(
                    message.contains("format 1, but this binary supports only formats 2 to 2"),
                    "{message}"
                );
            }
            other => panic!("the upgrade should fail: {other:?}"),
        }
        expect_running_binary(pid, &fixture.launcher.program);
        assert_eq!(descriptors(pid).len(), open_descriptors.len(), "no descriptor is left");
    }

    assert_eq!(fixture.state("live"), Some(ContainerState::Running));
    fixture.client().signal("live", SIGTERM).expect("signal");
    assert_eq!(fixture.expect_exited("live"), SIGTERM);
}

#[test]
fn unexecutable_binary_changes_nothing() {
    let fixture = Fixture::new();
    let pid = fixture.launcher_pid();
    fixture.shell("live", "sleep 1000").launch();
    fixture.expect_started("live");
    let open_descriptors = descriptors(pid);

    let text_file = modified_binary(&fixture, "text", "echo nonsense >\"$2\"");
    assert!(matches!(upgrade(&fixture, &text_file), Err(UpgradeError::Run { .. })));
    let missing = Path::new("/no/such/launcher");
    assert!(matches!(upgrade(&fixture, missing), Err(UpgradeError::Compare { .. })));

    for program in ["/bin/true", "/bin/false"] {
        match upgrade(&fixture, Path::new(program)) {
            Err(UpgradeError::NoFormats { .. }) => {}
            outcome => panic!("{program} should be refused as unfit: {outcome:?}"),
        }
    }

    let program = File::open(&text_file).expect("open");
    match fixture.client().upgrade(program.as_fd()) {
        Err(ClientError::Refused { code: RefusalCode::Failed, errno: ENOEXEC, message }) => {
            assert!(message.contains("execute the new launcher"), "{message}");
        }
        other => panic!("a text file should be refused: {other:?}"),
    }

    expect_running_binary(pid, &fixture.launcher.program);
    assert_eq!(descriptors(pid), open_descriptors);

    let (_, mut output) = fixture.shell("after", "ls /proc/self/fd | wc -l").launch();
    assert_eq!(next_line(&mut output), "4", "descriptors kept for the upgrade should not leak");
    fixture.expect_started("after");
    assert_eq!(fixture.expect_exited("after"), 0);
    assert_eq!(fixture.state("live"), Some(ContainerState::Running));
}

#[test]
fn kill_during_upgrade_acts_like_a_crash() {
    let mut fixture = Fixture::new();
    let next = compatible_binary(&fixture, "next");

    for round in 0..10 {
        let id = format!("c{round}");
        let (pid, mut output) = fixture
            .shell(&id, "trap 'exit 9' TERM; echo ready; while :; do sleep 0.01; done")
            .launch();
        fixture.expect_started(&id);
        assert_eq!(next_line(&mut output), "ready");

        let process = PidFd::open(pid).expect("the container");
        let launcher_pid = fixture.client().hello().expect("hello").pid;
        let launcher_process = PidFd::open(launcher_pid).expect("the launcher");
        let next = launcher(&fixture, &next);
        let client = fixture.client();

        let outcome = std::thread::scope(|scope| {
            let upgrading = scope.spawn(|| next.upgrade(client));
            launcher_process.signal(SIGKILL).expect("kill");
            upgrading.join().expect("no panic")
        });
        // The launcher may have been killed before, during or after the upgrade.
        match outcome {
            Ok(_) => {}
            Err(UpgradeError::Compare { .. }) => {}
            Err(error) => assert!(error.is_disconnected(), "{error:?}"),
        }

        wait_gone(launcher_pid);
        assert!(fixture.reconnect(), "a new launcher is needed");
        assert_eq!(fixture.client().list().expect("list"), []);

        process.signal(SIGTERM).expect("signal");
        assert!(process.wait(Some(WAIT_TIMEOUT)).expect("poll"));
        let file = File::open(Setup::exit_path(&fixture, &id)).expect("exit file");
        assert_eq!(read_exit_file(&file).expect("read"), Some(9 << 8));
    }
}

#[test]
fn holds_the_port_of_the_agent_across_an_upgrade() {
    let mut fixture = Fixture::new();
    let hold = |fixture: &Fixture| {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        fixture.client().hold_port(socket.as_fd()).expect("held");
        socket.local_addr().expect("an address")
    };
    let address = hold(&fixture);
    fixture.reconnect();
    upgrade(&fixture, &compatible_binary(&fixture, "later")).expect("upgraded");
    std::net::TcpListener::bind(address).expect_err("the launcher holds the port");

    let open_files = || crate::fixture::descriptors(fixture.launcher_pid()).len();
    let before = open_files();
    hold(&fixture);
    assert_eq!(open_files(), before, "the new socket replaces the old socket");
}
