//! Malformed, oversized, idle and slow clients get an error or are disconnected, without affecting
//! other clients.

use std::fs::{self, File, Permissions};
use std::io::{ErrorKind, IoSlice};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use mezzo_agent_launcher::{ClientError, ContainerState, Event, LauncherClient, RefusalCode};
use mezzo_agent_sys::{receive_packet, sealed_memfd, send_packet};
use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{
    AddressFamily, ControlMessage, MsgFlags, SockFlag, SockType, UnixAddr, connect, sendmsg, socket,
};
use nix::unistd::Pid;

use crate::fixture::{Fixture, WAIT_TIMEOUT, descriptors, kilobytes, wait_gone};

/// The protobuf encodings of the requests `List` and `Hello`, which have no arguments.
const LIST: [u8; 2] = [0x1a, 0];
const HELLO: [u8; 2] = [0x42, 0];

/// Limits in kB on the launcher's peak and retained memory.
const MAX_PEAK_KB: u64 = 64 * 1024;
const MAX_RETAINED_KB: u64 = 32 * 1024;

fn raw_connection(path: &Path) -> OwnedFd {
    let flags = SockFlag::SOCK_CLOEXEC;
    let fd = socket(AddressFamily::Unix, SockType::SeqPacket, flags, None).expect("socket");
    connect(fd.as_raw_fd(), &UnixAddr::new(path).expect("address")).expect("connect");
    fd
}

/// Wraps an encoded call in a packet. The leading 0 says that the request is in the packet itself,
/// and `0x08, 7` encodes the sequence number 7.
fn packet(call: &[u8]) -> Vec<u8> {
    [&[0, 0x08, 7], call].concat()
}

/// A message with one field of bytes.
fn field(number: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(number, &payload.to_vec(), &mut out);
    out
}

/// Receives the next packet. Returns `None` if the connection was closed.
fn receive_reply(peer: &OwnedFd) -> Option<Vec<u8>> {
    let mut buffer = vec![0; 64 * 1024];
    match receive_packet(peer.as_fd(), &mut buffer, true) {
        Ok(packet) if packet.length > 0 => Some(buffer[..packet.length].to_vec()),
        Ok(_) => None,
        Err(error) if error.kind() == ErrorKind::ConnectionReset => None,
        Err(error) => panic!("{error}"),
    }
}

/// Sends a call and returns the reply.
fn round_trip(peer: &OwnedFd, call: &[u8]) -> Vec<u8> {
    send_packet(peer.as_fd(), &packet(call), &[], true).expect("sent");
    receive_reply(peer).expect("an answer")
}

fn count_log_lines(fixture: &Fixture, needle: &str) -> usize {
    let log = fs::read_to_string(fixture.path("launcher.log")).expect("log");
    log.lines().filter(|line| line.contains(needle)).count()
}

/// Sets the soft limit of another process' open files.
fn limit_files(pid: i32, files: i32) {
    let mut command = Command::new("prlimit");
    command.arg(format!("--pid={pid}")).arg(format!("--nofile={files}:"));
    assert!(command.status().expect("prlimit runs").success());
}

/// Waits until the process sleeps, which proves that it does not spin.
fn wait_until_idle(pid: i32) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let state = || {
        let stat =
            fs::read_to_string(format!("/proc/{pid}/stat")).expect("the process should exist");
        stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next())
    };

    // Require 20 consecutive samples in the sleeping state, because a busy process can sleep
    // briefly too.
    let mut idle_samples = 0;
    while idle_samples < 20 {
        assert!(Instant::now() < deadline, "process {pid} should become idle");
        idle_samples = if state() == Some('S') { idle_samples + 1 } else { 0 };
        std::thread::yield_now();
    }
}

/// Asserts that the launcher is unharmed: it still answers, container "c" still runs, its open
/// descriptors equal `before`, and its memory use is within the limits.
fn check_unharmed(fixture: &Fixture, launcher: i32, before: &[i32]) {
    assert_eq!(fixture.state("c"), Some(ContainerState::Running));

    let deadline = Instant::now() + WAIT_TIMEOUT;
    while descriptors(launcher) != before {
        let open_descriptors = descriptors(launcher);
        assert!(
            Instant::now() < deadline,
            "descriptors are left: {open_descriptors:?}, before {before:?}"
        );
        std::thread::yield_now();
    }

    let status = PathBuf::from(format!("/proc/{launcher}/status"));
    let resident = kilobytes(&status, "VmRSS");
    let peak = kilobytes(&status, "VmHWM");
    println!("launcher: {resident} kB resident, {peak} kB at most");
    assert!(
        resident <= MAX_RETAINED_KB && peak <= MAX_PEAK_KB,
        "{resident} kB resident, {peak} kB at most"
    );
}

fn with_a_container() -> (Fixture, i32, Vec<i32>) {
    let fixture = Fixture::new();
    fixture.shell("c", "sleep 1000").launch();
    fixture.expect_started("c");
    let launcher = fixture.launcher_pid();
    let before = descriptors(launcher);
    (fixture, launcher, before)
}

#[test]
fn malformed_packets_affect_only_their_connection() {
    let (fixture, launcher, before) = with_a_container();
    let null = File::open("/dev/null").expect("/dev/null");

    // A linear congruential generator: the same bytes in every run.
    let mut state = 42_u64;
    let mut byte = || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };

    for _ in 0..200 {
        let peer = raw_connection(&fixture.launcher.socket);
        let length = 1 + usize::from(byte());
        let mut packet: Vec<u8> = (0..length).map(|_| byte()).collect();
        packet[0] = byte() % 3;
        let descriptors = vec![null.as_fd(); usize::from(byte()) % 4];
        send_packet(peer.as_fd(), &packet, &descriptors, true).expect("send");
        // Expect a refusal or a disconnect, but no hang.
        receive_reply(&peer);
    }

    check_unharmed(&fixture, launcher, &before);
    // The log is rate-limited.
    assert!(count_log_lines(&fixture, "closed a connection") < 20);
}

#[test]
fn oversized_or_truncated_packet_closes_connection() {
    let (fixture, launcher, before) = with_a_container();
    let null = File::open("/dev/null").expect("/dev/null");
    let socket = &fixture.launcher.socket;

    let valid_packet = packet(&field(4, &field(1, b"someone")));
    let mut cases: Vec<(&str, Vec<u8>, Vec<OwnedFd>)> = vec![
        ("larger than a packet may be", vec![0; 40_000], vec![]),
        ("much larger", vec![0; 150_000], vec![]),
        ("cut off", valid_packet[..valid_packet.len() - 3].to_vec(), vec![]),
        ("an announced memfd that does not come", vec![1], vec![]),
        ("a memfd and a body", vec![1, 0], vec![sealed_memfd(c"t", b"x").expect("memfd")]),
    ];

    let file = tempfile::tempfile().expect("file");
    file.set_len(100).expect("length");
    let (reader, _writer) = std::io::pipe().expect("pipe");
    let directory = File::open("/proc/self").expect("directory");
    for descriptor in [file.into(), reader.into(), directory.into()] {
        cases.push(("a message in what is no sealed memfd", vec![1], vec![descriptor]));
    }

    let large = sealed_memfd(c"large", &vec![0; 2 << 20]).expect("memfd");
    cases.push(("a message that is too large", vec![1], vec![large]));

    for (description, bytes, files) in cases {
        let peer = raw_connection(socket);
        let files: Vec<_> = files.iter().map(AsFd::as_fd).collect();
        send_packet(peer.as_fd(), &bytes, &files, true).expect("sent");
        assert_eq!(receive_reply(&peer), None, "{description}");
    }

    // Send more descriptors than the launcher accepts in one packet, up to the kernel's limit
    // of 253.
    for count in [33, 60, 253] {
        let peer = raw_connection(socket);
        let numbers = vec![null.as_raw_fd(); count];
        let bytes = packet(&LIST);
        let parts = [IoSlice::new(&bytes)];
        let control = [ControlMessage::ScmRights(&numbers)];
        let flags = MsgFlags::empty();
        sendmsg::<UnixAddr>(peer.as_raw_fd(), &parts, &control, flags, None).expect("sent");
        assert_eq!(receive_reply(&peer), None, "{count} descriptors");
    }

    // A well-formed launch with half a million arguments.
    let launch = [field(1, b"crowd"), [0x1a, 0].repeat(500_000)].concat();
    let message = [vec![0x08, 7], field(14, &launch)].concat();
    for _ in 0..5 {
        let peer = raw_connection(socket);
        let memfd = sealed_memfd(c"crowd", &message).expect("memfd");
        send_packet(peer.as_fd(), &[1], &[memfd.as_fd()], true).expect("sent");
        let reply = receive_reply(&peer).expect("an answer");
        assert!(String::from_utf8_lossy(&reply).contains("the launch request has"));
    }

    // The error message does not quote a huge request in full.
    let peer = raw_connection(socket);
    let reply = round_trip(&peer, &field(4, &field(1, &[b'\n'; 30_000])));
    assert!(reply.len() < 1200, "{} bytes", reply.len());
    assert!(String::from_utf8_lossy(&reply).contains("unknown container"));
    round_trip(&peer, &LIST);

    drop(peer);
    check_unharmed(&fixture, launcher, &before);
}

#[test]
fn a_client_that_reads_nothing_is_dropped() {
    let (fixture, launcher, before) = with_a_container();
    let peer = raw_connection(&fixture.launcher.socket);
    let request = packet(&field(4, &field(1, &[b'x'; 900])));

    let send_error =
        (0..100_000).find_map(|_| send_packet(peer.as_fd(), &request, &[], true).err());
    let error_kind = send_error.expect("the peer should be disconnected").kind();
    assert!(
        matches!(error_kind, ErrorKind::BrokenPipe | ErrorKind::ConnectionReset),
        "{error_kind}"
    );
    assert_eq!(count_log_lines(&fixture, "reads too slowly"), 1);

    check_unharmed(&fixture, launcher, &before);
}

#[test]
fn evicts_connections_without_requests() {
    let (fixture, launcher, before) = with_a_container();
    let socket = &fixture.launcher.socket;

    let idle_peers: Vec<OwnedFd> = (0..100).map(|_| raw_connection(socket)).collect();
    let other = LauncherClient::connect(socket, |_| {}).expect("connect");
    assert_eq!(other.list().expect("the new client should be served").len(), 1);
    assert_eq!(receive_reply(&idle_peers[0]), None, "the oldest connection should be closed");
    assert_eq!(
        fixture.state("c"),
        Some(ContainerState::Running),
        "the agent should stay connected"
    );
    assert!(descriptors(launcher).len() <= before.len() + 16);
    drop((idle_peers, other));

    // These 15 connections and the agent's reach the limit of 16. All have sent a request, so the
    // launcher evicts none of them and refuses further connections.
    let busy: Vec<OwnedFd> = (0..15).map(|_| raw_connection(socket)).collect();
    for peer in &busy {
        round_trip(peer, &HELLO);
    }
    let excess_peers: Vec<OwnedFd> = (0..100).map(|_| raw_connection(socket)).collect();
    assert!(excess_peers.iter().all(|peer| receive_reply(peer).is_none()));
    for peer in &busy {
        round_trip(peer, &LIST);
    }

    drop(busy);
    check_unharmed(&fixture, launcher, &before);
    assert!(count_log_lines(&fixture, "a connection") < 20);
}

#[test]
fn rejects_other_users() {
    let (fixture, launcher, before) = with_a_container();
    let socket = &fixture.launcher.socket;
    let set_mode = |path: &Path, mode| {
        fs::set_permissions(path, Permissions::from_mode(mode)).expect("mode");
    };

    let try_connect = || {
        let script = "import socket, sys
for _ in range(300):
    s = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    try:
        s.connect(sys.argv[1]); s.send(bytes([0, 8, 7, 0x42, 0])); result = s.recv(100)
    except PermissionError:
        sys.exit('kept out')
    except (BrokenPipeError, ConnectionResetError):
        result = b''
    if result: sys.exit('served')";
        let mut command = Command::new("python3");
        command.args(["-c", script]).arg(socket).current_dir("/");
        std::os::unix::process::CommandExt::uid(&mut command, 65_534);
        let output = command.output().expect("python3 runs");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).trim().to_owned())
    };

    set_mode(fixture.directory.path(), 0o755);
    assert_eq!(
        try_connect(),
        (false, "kept out".to_owned()),
        "the directory's mode should deny access"
    );

    set_mode(socket.parent().expect("directory"), 0o755);
    assert_eq!(
        try_connect(),
        (false, "kept out".to_owned()),
        "the socket's mode should deny access"
    );

    // With all modes open, the launcher itself refuses the user, and logs that only once.
    set_mode(socket, 0o666);
    assert_eq!(try_connect(), (true, String::new()), "another user should not be served");
    assert_eq!(count_log_lines(&fixture, "refused a connection of user Ok(65534)"), 1);

    check_unharmed(&fixture, launcher, &before);
}

#[test]
fn without_descriptors_connections_wait_and_are_served_later() {
    let (fixture, launcher, before) = with_a_container();
    let socket = &fixture.launcher.socket;

    // Lower the launcher's open file limit so that it can open exactly three more descriptors.
    let last_allowed_fd =
        (0..).filter(|number| !before.contains(number)).nth(2).expect("a free descriptor number");
    limit_files(launcher, last_allowed_fd + 1);
    let mut busy: Vec<OwnedFd> = (0..3).map(|_| raw_connection(socket)).collect();
    for peer in &busy {
        round_trip(peer, &HELLO);
    }

    let waiting = raw_connection(socket);
    send_packet(waiting.as_fd(), &packet(&HELLO), &[], true).expect("sent");
    for _ in 0..20 {
        assert_eq!(fixture.state("c"), Some(ContainerState::Running));
    }
    wait_until_idle(launcher);
    assert_eq!(count_log_lines(&fixture, "cannot accept a connection, will retry"), 1);

    // Send a request with a descriptor, which the launcher cannot receive at its open file limit.
    // The launcher closes that connection, and can then accept the waiting connection.
    let closed_peer = busy.pop().expect("a connection");
    send_packet(closed_peer.as_fd(), &packet(&LIST), &[null_file().as_fd()], true).expect("sent");
    assert_eq!(receive_reply(&closed_peer), None);
    receive_reply(&waiting).expect("the waiting client should be served");

    limit_files(launcher, last_allowed_fd + 20);
    drop((busy, waiting));
    fixture.shell("d", "exit 3").launch();
    fixture.expect_started("d");
    assert_eq!(fixture.expect_exited("d"), 3 << 8);

    check_unharmed(&fixture, launcher, &before);
}

fn null_file() -> File {
    File::open("/dev/null").expect("/dev/null")
}

#[test]
fn refuses_launch_beyond_open_file_limit() {
    let fixture = Fixture::with_open_files(100);

    let mut number = 0;
    let error = loop {
        let (_reader, writer) = std::io::pipe().expect("pipe");
        let id = format!("c{number}");
        match fixture.shell(&id, "sleep 1000").try_launch_to(writer.as_fd()) {
            Ok(_) => fixture.expect_started(&id),
            Err(error) => break error,
        };
        number += 1;
        assert!(number < 100, "the launcher should run out of descriptors");
    };

    assert!(number >= 4, "{number}");
    match error {
        ClientError::Refused { code: RefusalCode::Full, message, .. } => {
            assert!(message.contains("limit of 100 open files"), "{message}");
        }
        other => panic!("should be refused as full: {other:?}"),
    }

    fixture.client().kill("c0").expect("kill");
    fixture.next_event();
    fixture.shell("next", "exit 0").launch();
    fixture.expect_started("next");
    assert_eq!(fixture.expect_exited("next"), 0);
}

#[test]
fn refuses_launch_with_unknown_feature() {
    let (fixture, launcher, before) = with_a_container();
    let peer = raw_connection(&fixture.launcher.socket);
    // Field 17 (`features`) of this launch requires feature 63, which no launcher supports.
    let mut features = Vec::new();
    prost::encoding::uint64::encode(17, &(1 << 63), &mut features);
    let reply = round_trip(&peer, &field(14, &[field(1, b"new"), features].concat()));
    let reply = String::from_utf8_lossy(&reply).into_owned();
    assert!(reply.contains("this launcher does not support feature 63"), "{reply}");
    drop(peer);
    check_unharmed(&fixture, launcher, &before);
}

/// The attack: a program that replaces `mezzo-check` keeps creating children of the launcher that
/// exit at once. Killed containers stand in for these children.
#[test]
fn request_is_answered_while_exited_children_wait() {
    let fixture = Fixture::new();
    let start = |number: u32| {
        let id = format!("c{number}");
        fixture.shell(&id, "exec sleep 1000").launch();
        fixture.expect_started(&id)
    };
    let children = Vec::from_iter((0..40).map(start));
    let launcher = fixture.launcher_pid();
    let peer = raw_connection(&fixture.launcher.socket);
    let hello = round_trip(&peer, &HELLO);
    wait_until_idle(launcher);

    kill(Pid::from_raw(launcher), Signal::SIGSTOP).expect("stop");
    for &child in &children {
        kill(Pid::from_raw(child), Signal::SIGKILL).expect("kill");
        wait_gone(child);
    }
    send_packet(peer.as_fd(), &packet(&HELLO), &[], true).expect("sent");
    kill(Pid::from_raw(launcher), Signal::SIGCONT).expect("continue");

    // The launcher sends each connection one event per exited child. It must answer the request
    // before it has sent all of these events, so the reply must be among the first `children.len()`
    // messages.
    assert!(children.iter().any(|_| receive_reply(&peer).as_ref() == Some(&hello)));
    for _ in &children {
        let event = fixture.next_event();
        assert!(matches!(event, Event::Exited { .. }), "{event:?}");
    }
}
