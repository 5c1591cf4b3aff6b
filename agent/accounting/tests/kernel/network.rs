//! Tests that traffic is counted exactly.

use std::process::{Child, Command, Stdio};

use crate::fixture::{Fixture, Task, eventually, expect_success, python};

pub const DATAGRAMS: u64 = 500;
const PAYLOAD: u64 = 100;
const IPV4_UDP: u64 = 20 + 8;
const IPV6_UDP: u64 = 40 + 8;

/// Sends datagrams to a port of the loopback interface, from a child cgroup two levels deep.
pub fn send(task: &Task, address: &str, port: &str) {
    let program = format!(
        "import socket\n\
         a = ('{address}', {port})\n\
         s = socket.socket(socket.AF_INET6 if ':' in a[0] else socket.AF_INET, socket.SOCK_DGRAM)\n\
         for _ in range({DATAGRAMS}): s.sendto(b'x' * {PAYLOAD}, a)\n"
    );
    let mut command = task.command("inner/innermost", &[python(), "-c", &program]);
    expect_success(command.output().expect("runs"));
}

pub const RECEIVER: &str = "import socket, time\n\
    s = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)\n\
    s.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)\n\
    s.bind(('::', 0))\n\
    print(s.getsockname()[1])\n\
    while True: s.recv(65536)\n";

#[test]
fn datagrams_on_loopback_are_counted_to_the_byte_for_both_sides() {
    let fixture = Fixture::new("loopback");
    let accounting = fixture.open();
    let sender = fixture.unrestricted_task(&accounting, "sender");
    let receiver = fixture.unrestricted_task(&accounting, "receiver");
    let other = fixture.unrestricted_task(&accounting, "other");
    let server = receiver.serve(RECEIVER);
    send(&sender, "127.0.0.1", &server.first_line);
    send(&sender, "::1", &server.first_line);

    let sent = sender.usage(&accounting).counters;
    let received = receiver.usage(&accounting).counters;
    let flow = |bytes, packets| mezzo_agent_accounting::Flow { bytes, packets };
    let ipv4 = flow(DATAGRAMS * (PAYLOAD + IPV4_UDP), DATAGRAMS);
    let ipv6 = flow(DATAGRAMS * (PAYLOAD + IPV6_UDP), DATAGRAMS);
    assert_eq!((sent.ipv4.udp_out, sent.ipv6.udp_out), (ipv4, ipv6));
    assert_eq!((received.ipv4.udp_in, received.ipv6.udp_in), (ipv4, ipv6));
    assert_eq!((sent.ipv4.udp_in, received.ipv4.udp_out), (flow(0, 0), flow(0, 0)));
    assert_eq!(other.usage(&accounting).counters, Default::default());

    let snapshot = accounting.snapshot().expect("reads");
    assert_eq!(snapshot.len(), 3);
    let sender_entry = snapshot.iter().find(|(task, _)| *task == sender.id).expect("the sender");
    assert_eq!(sender_entry.1.ipv4, sent.ipv4);
}

/// A network namespace that an idle process keeps alive.
struct Namespace(Child);

impl Namespace {
    fn new() -> Self {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo made; exec sleep 600"]).stdout(Stdio::piped());
        let mut child = command.spawn().expect("starts");
        let mut output = std::io::BufReader::new(child.stdout.take().expect("a pipe"));
        std::io::BufRead::read_line(&mut output, &mut String::new()).expect("reads");
        Namespace(child)
    }

    fn target(&self) -> String {
        format!("--target={}", self.0.id())
    }

    fn ip(&self, arguments: &str) {
        self.run(["ip"].into_iter().chain(arguments.split(' ')));
    }

    fn run<'a>(&self, command_line: impl IntoIterator<Item = &'a str>) {
        let mut command = Command::new("nsenter");
        command.arg(self.target()).arg("--net").args(command_line);
        expect_success(command.output().expect("runs"));
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn a_stream_over_a_veth_pair_is_counted_to_the_byte() {
    const BYTES: u64 = 4 << 20;
    let fixture = Fixture::new("veth");
    let accounting = fixture.open();
    let client = fixture.unrestricted_task(&accounting, "client");
    let server = fixture.unrestricted_task(&accounting, "server");

    let client_netns = Namespace::new();
    let server_netns = Namespace::new();
    client_netns.ip(&format!("link add v0 type veth peer name v1 netns {}", server_netns.0.id()));
    client_netns.ip("addr add 10.99.0.1/24 dev v0");
    client_netns.ip("link set v0 up");
    server_netns.ip("addr add 10.99.0.2/24 dev v1");
    server_netns.ip("link set v1 up");
    // Disable SACK, whose options would make the header size vary.
    for side in [&client_netns, &server_netns] {
        side.run(["sh", "-c", "echo 0 > /proc/sys/net/ipv4/tcp_sack"]);
    }

    let serve = "import socket\n\
        s = socket.socket(); s.bind(('10.99.0.2', 7000)); s.listen()\n\
        print('listening', flush=True)\n\
        c, _ = s.accept(); n = 0\n\
        while d := c.recv(1 << 20): n += len(d)\n\
        print(n)\n";
    let target = server_netns.target();
    let mut server_process = server
        .command("", &["nsenter", &target, "--net", python(), "-c", serve])
        .stdout(Stdio::piped())
        .spawn()
        .expect("starts");
    let mut output = std::io::BufReader::new(server_process.stdout.take().expect("a pipe"));
    let mut line = String::new();
    std::io::BufRead::read_line(&mut output, &mut line).expect("reads");

    let connect = format!(
        "import socket\ns = socket.create_connection(('10.99.0.2', 7000))\n\
         s.sendall(b'x' * {BYTES}); s.shutdown(1); s.recv(1)\n"
    );
    client.run(&["nsenter", &client_netns.target(), "--net", python(), "-c", &connect]);
    assert!(server_process.wait().expect("waits").success());
    line.clear();
    std::io::BufRead::read_line(&mut output, &mut line).expect("reads");
    assert_eq!(line.trim(), BYTES.to_string());

    // Each packet has a 20-byte IP header and a 32-byte TCP header with timestamps. Each side's SYN
    // has 8 more bytes.
    let sent = client.usage(&accounting);
    let received = server.usage(&accounting);
    let outbound = sent.counters.ipv4.tcp_out;
    let inbound = received.counters.ipv4.tcp_in;
    let payload = |flow: mezzo_agent_accounting::Flow| flow.bytes - 52 * flow.packets - 8;
    if sent.counters.tcp_retransmits == 0 {
        assert_eq!((payload(outbound), payload(inbound)), (BYTES, BYTES));
    } else {
        assert!(payload(outbound) > BYTES, "{sent:?}");
    }

    let replies = received.counters.ipv4.tcp_out;
    assert_eq!(payload(replies), 0, "the server sends no payload");
    assert!(sent.tcp_rtt_us().is_some(), "{sent:?}");
    assert_eq!(sent.counters.ipv4.udp_out.packets + sent.counters.ipv6.tcp_out.packets, 0);
}

#[test]
fn a_lossy_link_shows_in_retransmits() {
    let fixture = Fixture::new("lossy");
    let accounting = fixture.open();
    let client = fixture.unrestricted_task(&accounting, "client");
    let netns = Namespace::new();
    // No host has the destination address, so packets are retransmitted.
    netns.ip("link add v0 type veth peer name v1");
    netns.ip("addr add 10.98.0.1/24 dev v0");
    netns.ip("link set v1 up");
    netns.ip("link set v0 arp off up");

    let connect = "import socket\ns = socket.socket(); s.setblocking(False)\n\
        s.connect_ex(('10.98.0.2', 7000)); print('trying', flush=True)\nimport time; time.sleep(600)\n";
    let mut connector = client
        .command("", &["nsenter", &netns.target(), "--net", python(), "-c", connect])
        .stdout(Stdio::null())
        .spawn()
        .expect("starts");
    eventually("a retransmit", || {
        (client.usage(&accounting).counters.tcp_retransmits > 0).then_some(())
    });

    connector.kill().expect("kills");
    connector.wait().expect("waits");
}
