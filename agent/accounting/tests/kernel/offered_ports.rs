//! Tests that only the task that holds an offered port receives traffic at that port.

use std::io::{BufRead, BufReader, Read, Write};
use std::ops::RangeInclusive;
use std::process::Stdio;

use mezzo_agent_accounting::{Accounting, Admission, Grant, PortPolicy, clear_offered_ports};

use crate::fixture::{Fixture, Task, ports, python};

/// Python helpers. `fate(s)` waits for a packet. It returns 'received' once `s` (or `ready`, if
/// given) is readable, and 'dropped' once `SO_MEMINFO` (55) shows a drop on `s`. `reach(s)` sends a
/// connection request or a datagram to `s`, and returns `fate(s)`.
const HELPERS: &str = "import select, socket, struct, sys\n\
    TCP, UDP, HOST = socket.SOCK_STREAM, socket.SOCK_DGRAM, '127.0.0.1'\n\
    def bound(kind, port):\n\
    \x20   s = socket.socket(type=kind); s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)\n\
    \x20   s.bind((HOST, port)); return s\n\
    def listener(port): s = bound(TCP, port); s.listen(); return s\n\
    def fate(s, ready=None):\n\
    \x20   while not select.select([ready or s], [], [], 0.005)[0]:\n\
    \x20       if struct.unpack('9I', s.getsockopt(socket.SOL_SOCKET, 55, 36))[8]: return 'dropped'\n\
    \x20   return 'received'\n\
    def reach(s):\n\
    \x20   c = socket.socket(type=s.type); c.setblocking(False); c.connect_ex((HOST, s.getsockname()[1]))\n\
    \x20   if s.type == UDP: c.send(b'x')\n\
    \x20   return fate(s)\n";

fn open(fixture: &Fixture, offered: RangeInclusive<u16>) -> Accounting {
    open_with_policy(fixture, offered, PortPolicy::Enforce, &[])
}

fn open_with_policy(
    fixture: &Fixture,
    offered: RangeInclusive<u16>,
    policy: PortPolicy,
    running: &[Admission],
) -> Accounting {
    let mut options = fixture.options();
    options.port_policy = policy;
    options.offered_ports = offered.collect();
    let accounting = Accounting::open(&options, running).expect("opens");
    assert_eq!(accounting.state().warnings(), Vec::<String>::new());
    accounting
}

fn port_grant(ranges: &[(u16, u16)]) -> Grant {
    ports(PortPolicy::Enforce, true, ranges)
}

fn default_grant(ranges: &[(u16, u16)]) -> Grant {
    ports(PortPolicy::Protect, false, ranges)
}

/// Runs the Python code `before` in the task `creator`, then moves the process to the task
/// `holder`. The move simulates passing the process's sockets to `holder`. Then calls `change`,
/// runs the code `after`, and returns its output.
fn run_and_hand_over(
    creator: &Task,
    before: &str,
    holder: &Task,
    change: impl FnOnce(),
    after: &str,
) -> String {
    let program = format!(
        "{HELPERS}{before}\n\
         with open(sys.argv[1] + '/cgroup.procs', 'w') as procs: procs.write('0')\n\
         print('ready'); input()\n{after}\n"
    );
    let mut command = creator.command("", &[python(), "-uc", &program]);
    command.arg(&holder.cgroup).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("starts");

    let mut output = BufReader::new(child.stdout.take().expect("a pipe"));
    let mut stdout = String::new();
    output.read_line(&mut stdout).expect("reads");
    assert_eq!(stdout, "ready\n");

    change();
    child.stdin.take().expect("a pipe").write_all(b"\n").expect("writes");

    stdout.clear();
    output.read_to_string(&mut stdout).expect("reads");
    assert!(child.wait().expect("waits").success());
    stdout.trim().to_owned()
}

fn end_task(accounting: &Accounting, task: &Task) {
    std::fs::remove_dir(&task.cgroup).expect("an empty cgroup");
    accounting.remove(task.id).expect("removes");
}

#[test]
fn sockets_of_an_ended_task_receive_nothing_new() {
    let fixture = Fixture::new("ended");
    let accounting = open(&fixture, 31900..=31901);
    let creator = fixture.task_with_grant(&accounting, "maker", &port_grant(&[(31900, 31901)]));
    let holder = fixture.task_with_grant(&accounting, "holder", &port_grant(&[]));

    let before = "tcp, udp, idle = listener(31900), bound(UDP, 31900), bound(TCP, 31901)";
    // The task `holder` also tries to open a connection from port 31901, which belonged to the
    // ended task.
    let after = "print(reach(tcp), reach(udp))\n\
        peer = listener(0); idle.setblocking(False); idle.connect_ex(peer.getsockname())\n\
        print(fate(idle, ready=peer))";
    let stdout =
        run_and_hand_over(&creator, before, &holder, || end_task(&accounting, &creator), after);
    assert_eq!(stdout, "dropped dropped\ndropped");
}

#[test]
fn connection_of_an_ended_task_delivers_its_data_and_closes() {
    let fixture = Fixture::new("flush");
    let accounting = open(&fixture, 31910..=31910);
    let server = fixture.task_with_grant(&accounting, "server", &port_grant(&[(31910, 31910)]));
    let client = fixture.task_with_grant(&accounting, "client", &port_grant(&[]));

    // The server fills its send buffer, which then drains only if the client's acknowledgements
    // arrive.
    let before = "l = listener(31910); c = socket.create_connection((HOST, 31910), 60)\n\
        s = l.accept()[0]; s.setblocking(False); left = s.send(bytes(64 << 20)); s.close()";
    let after = "while data := c.recv(1 << 20): left -= len(data)\nprint(left)";
    assert_eq!(
        run_and_hand_over(&server, before, &client, || end_task(&accounting, &server), after),
        "0"
    );
}

#[test]
fn executor_receives_nothing_at_ports_that_it_lost() {
    let fixture = Fixture::new("lost");
    let accounting = open(&fixture, 31920..=31922);
    let executor = fixture.task_with_grant(&accounting, "executor", &port_grant(&[(31920, 31922)]));

    let before = "lost = listener(31920), bound(UDP, 31920)\n\
        kept = listener(31922), bound(UDP, 31922)\n\
        peer, connected = bound(UDP, 0), bound(UDP, 31921); connected.connect(peer.getsockname())";
    let shrink = || accounting.admit(executor.id, &port_grant(&[(31922, 31922)])).expect("changes");
    let after = "peer.sendto(b'x', (HOST, 31921))\n\
        print(*map(reach, lost), fate(connected))\n\
        client = socket.socket(type=UDP); client.sendto(b'x', peer.getsockname())\n\
        print(*map(reach, kept), reach(client))";

    let stdout = run_and_hand_over(&executor, before, &executor, shrink, after);
    assert_eq!(stdout, "dropped dropped dropped\nreceived received received");
    let counters = executor.usage(&accounting).counters;
    assert!(counters.listen_drops > 0 && counters.udp_unassigned == 2, "{counters:?}");
}

#[test]
fn nothing_arrives_at_an_offered_port_that_the_kernel_chose() {
    let fixture = Fixture::new("offered");
    let accounting = open(&fixture, 1..=u16::MAX);
    let task = fixture.task_with_grant(&accounting, "task", &port_grant(&[]));
    let program = format!(
        "{HELPERS}udp = socket.socket(type=UDP); udp.sendto(b'x', (HOST, 9))\n\
         print(reach(listener(0)), reach(udp))"
    );
    assert_eq!(task.python(&program), "dropped dropped");
}

#[test]
fn unregistered_cgroup_receives_at_ports_that_are_not_offered() {
    let fixture = Fixture::new("unregistered");
    let _accounting = open(&fixture, 31930..=31930);
    let task = fixture.task("launcher");
    let reach = |port: u16| {
        task.python(&format!("{HELPERS}print(reach(listener({port})), reach(bound(UDP, {port})))"))
    };
    assert_eq!([reach(31930), reach(31931)], ["dropped dropped", "received received"]);

    // Simulate three restarts of the agent: with `--ebpf=off`, with `--ports-policy=enforce`, and
    // with `--ports-policy=observe`.
    clear_offered_ports(&fixture.options().pins).expect("clears");
    assert_eq!(reach(31930), "received received");
    drop(open(&fixture, 31930..=31930));
    assert_eq!(reach(31930), "dropped dropped");
    drop(fixture.open());
    assert_eq!(reach(31930), "received received");
}

#[test]
fn default_policy_refuses_only_offered_ports_that_the_task_does_not_hold() {
    // Tries TCP, UDP and, if it is enabled, MPTCP (262), each over IPv4 and IPv6.
    const BIND: &str = "import errno, os\n\
        SWITCH = '/proc/sys/net/mptcp/enabled'\n\
        has_mptcp = os.path.exists(SWITCH) and open(SWITCH).read().strip() == '1'\n\
        KINDS = [(TCP, 0), (UDP, 0)] + [(TCP, 262)] * has_mptcp\n\
        def bind(family, kind, port):\n\
        \x20   s = socket.socket(family, *kind); s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)\n\
        \x20   try: s.bind(('', port)); return 'ok'\n\
        \x20   except OSError as e: return errno.errorcode[e.errno]\n\
        for port in 31940, 31941, 31942, 31943, 0:\n\
        \x20   print(*{bind(f, k, port) for f in (socket.AF_INET, socket.AF_INET6) for k in KINDS}, end=' ')";
    let fixture = Fixture::new("protect");
    let accounting = open_with_policy(&fixture, 31940..=31942, PortPolicy::Protect, &[]);
    let on_host = fixture.task_with_grant(&accounting, "host", &default_grant(&[(31940, 31940)]));
    let mut grant = default_grant(&[(31941, 31941)]);
    grant.ports.own_network = true;
    let bridged = fixture.task_with_grant(&accounting, "bridged", &grant);

    let program = format!("{HELPERS}{BIND}");
    assert_eq!(on_host.python(&program), "ok EPERM EPERM ok ok");
    assert_eq!(bridged.python(&program), "ok ok ok ok ok");
}

#[test]
fn socket_from_before_the_protection_receives_unless_another_task_holds_its_port() {
    let fixture = Fixture::new("older");
    let squatter = fixture.task_with_grant(&fixture.open(), "squatter", &default_grant(&[]));
    let [recovered, new, ended] = ["recovered", "new", "ended"].map(|name| fixture.task(name));

    let before = "sockets = [s for p in range(31950, 31954) for s in (listener(p), bound(UDP, p))]";
    let protect = || {
        let running =
            [(squatter.id, default_grant(&[])), (recovered.id, default_grant(&[(31950, 31950)]))];
        let accounting = open_with_policy(&fixture, 31950..=31953, PortPolicy::Protect, &running);
        accounting.admit(new.id, &default_grant(&[(31951, 31951)])).expect("admits");
        accounting.admit(ended.id, &default_grant(&[(31952, 31952)])).expect("admits");
        end_task(&accounting, &ended);
    };

    let stdout =
        run_and_hand_over(&squatter, before, &squatter, protect, "print(*map(reach, sockets))");
    assert_eq!(stdout, "dropped dropped dropped dropped received received received received");
}

/// The ephemeral ports can grow into the offered ports while the agent runs.
#[test]
fn default_policy_drops_traffic_if_the_kernel_chose_the_port_of_another_task() {
    let fixture = Fixture::new("steered");
    let accounting = open_with_policy(&fixture, 1..=u16::MAX, PortPolicy::Protect, &[]);
    let _owner = fixture.task_with_grant(&accounting, "owner", &default_grant(&[(1, u16::MAX)]));
    let thief = fixture.task_with_grant(&accounting, "thief", &default_grant(&[]));

    let program = format!(
        "{HELPERS}unbound = socket.socket(); unbound.listen()\n\
         print(reach(unbound), reach(listener(0)), reach(bound(UDP, 0)))"
    );
    assert_eq!(thief.python(&program), "dropped dropped dropped");
}
