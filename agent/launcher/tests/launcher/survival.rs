//! Restarts of the agent and crashes of the launcher.

use std::fs::{self, File};
use std::net::UdpSocket;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mezzo_agent_launcher::{
    ClientError, ContainerState, Event, Launcher, LauncherClient, RefusalCode, SocketLoan,
    SocketStore, SpawnError, read_exit_file,
};
use mezzo_agent_sys::{PidFd, start_time};
use nix::libc::{SIGKILL, SIGTERM};

use crate::fixture::{Fixture, Setup, WAIT_TIMEOUT, next_line, wait_gone};
use crate::upgrade::FrozenCgroup;

#[test]
fn reconnected_agent_sees_missed_changes() {
    let mut fixture = Fixture::new();
    let (live_pid, _) = fixture.shell("live", "sleep 1000").launch();
    let start_ticks = start_time(live_pid).expect("start time");
    fixture.expect_started("live");

    let (quick_pid, mut output) =
        fixture.shell("quick", "echo ready; read line; sleep 1000").launch();
    fixture.expect_started("quick");
    assert_eq!(next_line(&mut output), "ready");

    // One container ends while no agent is connected.
    let pidfd = PidFd::open(quick_pid).expect("pidfd");
    fixture.client = None;
    pidfd.signal(SIGTERM).expect("signal");
    assert!(
        pidfd.wait(Some(WAIT_TIMEOUT)).expect("poll"),
        "the launcher should exit without an agent"
    );

    assert!(!fixture.reconnect(), "the launcher should not be replaced");
    let list = fixture.client().list().expect("list");
    let states: Vec<_> = list.iter().map(|c| (c.id.as_str(), c.pid, c.state)).collect();
    let exited = ContainerState::Exited { status: SIGTERM, recorded: true };
    assert_eq!(states, [("live", live_pid, ContainerState::Running), ("quick", quick_pid, exited)]);
    assert_eq!(list[0].start_time_ticks, start_ticks);

    // After the reconnect, the client receives the launcher's events again.
    fixture.client().signal("live", SIGTERM).expect("signal");
    assert_eq!(fixture.expect_exited("live"), SIGTERM);
}

#[test]
fn next_agent_inherits_sockets_with_their_packets_also_after_an_upgrade() {
    let mut fixture = Fixture::new();
    let socket = UdpSocket::bind("127.0.0.1:0").expect("bind");
    socket.send_to(b"query", socket.local_addr().expect("address")).expect("send");

    let store = SocketStore::default();
    let client = Arc::new(fixture.client.take().expect("client"));
    store.attach(&client).expect("attach");
    for name in ["kept", "removed", "unused"] {
        store.insert(name, socket.as_fd(), socket.as_fd()).expect("insert");
    }
    store.remove("removed");
    client.hello().expect("hello");
    drop((store, client, socket));

    let store = SocketStore::inherit(&fixture.launcher.socket);
    assert!(store.take_inherited("removed").is_none());
    let [udp, tcp] = store.take_inherited("kept").expect("inherited");
    store.insert("kept", udp.as_fd(), tcp.as_fd()).expect("insert");

    fixture.reconnect();
    let client = Arc::new(fixture.client.take().expect("client"));
    let program = File::open(&fixture.launcher.program).expect("open");
    client.upgrade(program.as_fd()).expect("upgrade");
    store.attach(&client).expect("attach");
    store.close_inherited();
    client.hello().expect("hello");
    drop((store, client, udp, tcp));

    let store = SocketStore::inherit(&fixture.launcher.socket);
    assert!(store.take_inherited("unused").is_none());
    let [udp, _] = store.take_inherited("kept").expect("inherited");
    assert_eq!(UdpSocket::from(udp).recv(&mut [0; 8]).expect("receive"), b"query".len());
    fixture.reconnect();
}

#[test]
fn broadcasts_events_but_not_replies() {
    let fixture = Fixture::new();
    let (sender, events) = std::sync::mpsc::channel();
    let on_event = move |event| {
        let _ = sender.send(event);
    };
    let second_client =
        LauncherClient::connect(&fixture.launcher.socket, on_event).expect("connect");
    assert_eq!(second_client.list().expect("list"), []);

    fixture.shell("c", "exit 4").launch();
    fixture.expect_started("c");
    assert_eq!(fixture.expect_exited("c"), 4 << 8);

    let first_event = events.recv_timeout(WAIT_TIMEOUT).expect("event");
    assert!(matches!(first_event, Event::Started { .. }), "{first_event:?}");
    let second_event = events.recv_timeout(WAIT_TIMEOUT).expect("event");
    assert_eq!(
        second_event,
        Event::Exited { container: "c".into(), status: 4 << 8, recorded: true }
    );

    drop(second_client);
    assert_eq!(events.recv_timeout(WAIT_TIMEOUT).expect("event"), Event::Disconnected);
    events.recv_timeout(WAIT_TIMEOUT).expect_err("no event should follow the disconnect");
}

/// With the launcher dead, `mezzo-init` gets SIGPIPE when it reports the command's start on the
/// status pipe. It must not forward that signal to the command.
#[test]
fn command_survives_launcher_crash_before_start_report() {
    let scripts = tempfile::tempdir().expect("directory");
    for (id, argv, status) in [
        ("runs", ["sh", "-c", "sleep 0.1; exit 5"].as_slice(), 5 << 8),
        ("is-missing", &["/no/such/program"], 127 << 8),
    ] {
        let mut fixture = Fixture::dying_at("launcher.launch.booked", scripts.path());

        let (mut reader, writer) = std::io::pipe().expect("pipe");
        match fixture.container(id, argv).try_launch_to(writer.as_fd()) {
            Err(ClientError::Disconnected) => {}
            other => {
                let log = std::fs::read_to_string(fixture.path("launcher.log"));
                panic!("{id}: the launcher should have died: {other:?}; {log:?}");
            }
        }
        drop(writer);

        // Read the output until end of file, which means that the command has ended. `mezzo-init`
        // writes the exit file shortly afterwards, so poll that file.
        std::io::Read::read_to_end(&mut reader, &mut Vec::new()).expect("output");
        let path = Setup::exit_path(&fixture, id);
        let deadline = std::time::Instant::now() + WAIT_TIMEOUT;
        let recorded = loop {
            let recorded = read_exit_file(&File::open(&path).expect("exit file")).expect("reads");
            if recorded.is_some() || std::time::Instant::now() > deadline {
                break recorded;
            }
            std::thread::yield_now();
        };
        assert_eq!(recorded, Some(status), "{id}");

        fixture.client = None;
    }
}

#[test]
fn containers_outlive_a_killed_launcher_and_still_leave_their_status() {
    let mut fixture = Fixture::new();
    let (pid, mut output) =
        fixture.shell("c", "trap 'exit 9' TERM; echo ready; sleep 1000 & wait").launch();
    fixture.expect_started("c");
    assert_eq!(next_line(&mut output), "ready");

    let ticks = start_time(pid).expect("start time");
    let launcher = fixture.launcher_pid();
    PidFd::open(launcher).expect("launcher").signal(SIGKILL).expect("signal");
    assert_eq!(fixture.next_event(), Event::Disconnected);
    match fixture.client().list() {
        Err(ClientError::Disconnected) => {}
        other => panic!("expected a disconnect: {other:?}"),
    }

    wait_gone(launcher);
    let init =
        PidFd::open_started(pid, ticks).expect("open").expect("the container should be running");

    assert!(fixture.reconnect(), "a new launcher is needed");
    assert_ne!(fixture.launcher_pid(), launcher);
    assert_eq!(fixture.client().list().expect("list"), []);
    fixture.shell("new", "exit 0").launch();
    fixture.expect_started("new");
    assert_eq!(fixture.expect_exited("new"), 0);

    init.signal(SIGTERM).expect("signal");
    assert!(init.wait(Some(WAIT_TIMEOUT)).expect("poll"));
    let file = File::open(Setup::exit_path(&fixture, "c")).expect("exit file");
    assert_eq!(read_exit_file(&file).expect("read"), Some(9 << 8));
}

#[test]
fn refuses_invalid_requests_with_message() {
    let fixture = Fixture::new();
    let client = fixture.client();
    fixture.shell("c", "sleep 1000").launch();
    fixture.expect_started("c");

    #[track_caller]
    fn check(result: Result<(), ClientError>, expected: RefusalCode, fragment: &str) {
        match result {
            Err(ClientError::Refused { code, message, .. }) if code == expected => {
                assert!(message.contains(fragment), "{message}");
            }
            other => panic!("should be refused as {expected:?}: {other:?}"),
        }
    }

    check(client.forget("nobody"), RefusalCode::Unknown, "\"nobody\"");
    check(client.signal("nobody", SIGTERM), RefusalCode::Unknown, "\"nobody\"");
    check(client.kill("nobody"), RefusalCode::Unknown, "\"nobody\"");
    check(client.signal("c", 99), RefusalCode::Invalid, "signal 99");
    check(client.forget("c"), RefusalCode::Running, "has not ended");
    check(client.shutdown(), RefusalCode::Running, "1 containers are running");

    let null = File::open("/dev/null").expect("/dev/null");
    let spec = || fixture.container("c", &["true"]).spec;
    let mut files = mezzo_agent_launcher::LaunchFiles {
        directory: null.as_fd(),
        stdio: [null.as_fd(); 3],
        exit_file: null.as_fd(),
        cgroup_procs: Vec::new(),
        late_limit: None,
        pause: None,
        user_namespace: None,
        network_namespace: None,
        pid_namespace: None,
    };
    check(client.launch(spec(), &files).map(drop), RefusalCode::Invalid, "exit status file");

    // With a valid exit status file, the launch fails because its id is in use.
    let exit_file = tempfile::tempfile().expect("file");
    exit_file.set_len(16).expect("length");
    files.exit_file = exit_file.as_fd();
    check(client.launch(spec(), &files).map(drop), RefusalCode::Exists, "\"c\" exists");
}

#[test]
fn sigterm_stops_only_launcher_without_containers() {
    let fixture = Fixture::new();
    fixture.shell("c", "sleep 1000").launch();
    fixture.expect_started("c");

    let launcher = PidFd::open(fixture.launcher_pid()).expect("launcher");
    launcher.signal(SIGTERM).expect("signal");
    assert_eq!(
        fixture.state("c"),
        Some(ContainerState::Running),
        "the launcher should keep running"
    );

    fixture.client().kill("c").expect("kill");
    fixture.next_event();
    launcher.signal(SIGTERM).expect("signal");
    assert!(launcher.wait(Some(WAIT_TIMEOUT)).expect("poll"));
    assert_eq!(fixture.next_event(), Event::Disconnected);
    assert!(!fixture.launcher.socket.exists(), "the socket should be removed on exit");
}

#[test]
fn one_socket_has_one_launcher_in_a_session_of_its_own() {
    let fixture = Fixture::new();
    let pid = nix::unistd::Pid::from_raw(fixture.launcher_pid());
    assert_eq!(nix::unistd::getsid(Some(pid)).expect("session"), pid);
    assert_ne!(nix::unistd::getpgid(Some(pid)).expect("group"), nix::unistd::getpgrp());

    // Move the socket away, so that the running launcher is unreachable but still holds its lock.
    // Starting a second launcher must then fail with a clear message.
    fs::rename(&fixture.launcher.socket, fixture.path("moved.sock")).expect("rename");
    match fixture.launcher.connect_or_spawn(|_| {}) {
        Err(SpawnError::Start { message, .. }) => {
            assert!(message.contains("another launcher is running"), "{message}");
        }
        other => panic!("the lock is held: {other:?}"),
    }

    let missing = Launcher { program: "/no/such/launcher".into(), ..fixture.launcher.clone() };
    match missing.connect_or_spawn(|_| {}) {
        Err(SpawnError::Run { .. }) => {}
        other => panic!("there is no such program: {other:?}"),
    }
}

#[test]
fn loan_of_sockets_ends_with_the_next_agent_or_the_last_container() {
    let fixture = Fixture::new();
    let path = &fixture.launcher.socket;
    fixture.shell("live", "sleep 1000").launch();
    fixture.expect_started("live");

    let socket = UdpSocket::bind("127.0.0.1:0").expect("bind");
    let store = SocketStore::default();
    store.insert("dns", socket.as_fd(), socket.as_fd()).expect("insert");
    store.attach(&Arc::new(LauncherClient::connect(path, drop).expect("connect"))).expect("attach");

    let (loan, sockets) = SocketLoan::begin(path).expect("loan");
    assert_eq!(sockets.len(), 1);
    assert!(SocketStore::inherit(path).take_inherited("dns").is_some());
    loan.wait_for_end();

    let (loan, _) = SocketLoan::begin(path).expect("loan");
    fixture.client().kill("live").expect("kill");
    loan.wait_for_end();
}

#[test]
fn frozen_launch_does_not_block_the_next_launcher() {
    let frozen = FrozenCgroup::new("crash");
    let procs = frozen.0.join("cgroup.procs");
    let mut fixture = Fixture::new();
    let mut setup = fixture.shell("frozen", "true");
    setup.cgroup_procs.push(File::options().write(true).open(&procs).expect("open").into());
    setup.launch();

    let deadline = Instant::now() + WAIT_TIMEOUT;
    while fs::read(&procs).expect("read").is_empty() {
        assert!(Instant::now() < deadline, "the container should join its cgroup");
        std::thread::sleep(Duration::from_millis(1));
    }

    let launcher = fixture.launcher_pid();
    PidFd::open(launcher).expect("pidfd").signal(SIGKILL).expect("kill");
    wait_gone(launcher);
    assert!(fixture.reconnect(), "a new launcher should start");
}
