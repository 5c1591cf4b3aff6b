//! Tests of port access control.

use mezzo_agent_accounting::{Accounting, Denial, EventKind, PortPolicy, Transport};

use crate::fixture::{Fixture, eventually, ports, python};

/// Prints the result of `bind` for each (family, type, port).
const BIND: &str = "import errno, socket, sys\n\
    def attempt(family, kind, port):\n\
    \x20   s = socket.socket(family, kind)\n\
    \x20   try: s.bind(('', port)); return 'ok'\n\
    \x20   except OSError as e: return errno.errorcode[e.errno]\n\
    4; F = (socket.AF_INET, socket.AF_INET6); K = (socket.SOCK_STREAM, socket.SOCK_DGRAM)\n\
    for port in map(int, sys.argv[1:]): print(*[attempt(f, k, port) for f in F for k in K])\n";

fn bind(task: &crate::fixture::Task, port_numbers: &[&str]) -> Vec<String> {
    let arguments = [&[python(), "-c", BIND], port_numbers].concat();
    let mut command = task.command("deep/deeper", &arguments);
    let stdout = crate::fixture::expect_success(command.output().expect("runs"));
    stdout.lines().map(str::to_owned).collect()
}

const ALL_ALLOWED: &str = "ok ok ok ok";
const ALL_REFUSED: &str = "EPERM EPERM EPERM EPERM";

#[test]
fn only_owner_can_bind_port() {
    let fixture = Fixture::new("owner");
    let accounting = fixture.open();
    let mut events = accounting.events().expect("a stream");
    let first_task = fixture.task_with_grant(
        &accounting,
        "one",
        &ports(PortPolicy::Enforce, false, &[(31800, 31809)]),
    );
    let second_task = fixture.task_with_grant(
        &accounting,
        "two",
        &ports(PortPolicy::Enforce, false, &[(31810, 31819)]),
    );

    // Each port is tried four times: TCP and UDP, over IPv4 and IPv6.
    assert_eq!(
        bind(&first_task, &["31800", "31809", "31810"]),
        [ALL_ALLOWED, ALL_ALLOWED, ALL_REFUSED]
    );
    assert_eq!(
        bind(&second_task, &["31800", "31809", "31810"]),
        [ALL_REFUSED, ALL_REFUSED, ALL_ALLOWED]
    );
    assert_eq!(first_task.usage(&accounting).counters.port_denials, 4);
    assert_eq!(second_task.usage(&accounting).counters.port_denials, 8);

    let denied = std::iter::from_fn(|| events.take())
        .filter(|event| matches!(event.kind, EventKind::PortDenied { .. }));
    let denied = Vec::from_iter(denied);
    assert_eq!(denied.len(), 12);
    assert!(denied.iter().all(|event| event.process != 0 && python().ends_with(&event.command)));

    let first_denial = EventKind::PortDenied {
        denial: Denial::Bind,
        transport: Transport::Tcp,
        ipv6: false,
        port: 31810,
        enforced: true,
    };
    assert_eq!((denied[0].task, denied[0].kind), (first_task.id, first_denial));

    let udp6 = denied.iter().filter(|event| {
        matches!(event.kind, EventKind::PortDenied { transport: Transport::Udp, ipv6: true, .. })
    });
    assert_eq!(udp6.count(), 3);
}

#[test]
fn ports_that_the_kernel_chooses_are_guarded_unless_granted() {
    let fixture = Fixture::new("ephemeral");
    let accounting = fixture.open();
    let mut events = accounting.events().expect("a stream");
    let strict = fixture.task_with_grant(
        &accounting,
        "strict",
        &ports(PortPolicy::Enforce, false, &[(31820, 31829)]),
    );
    let lenient = fixture.task_with_grant(
        &accounting,
        "lenient",
        &ports(PortPolicy::Enforce, true, &[(31820, 31829)]),
    );
    let observed =
        fixture.task_with_grant(&accounting, "seen", &ports(PortPolicy::Observe, false, &[]));
    let off = fixture.task_with_grant(&accounting, "off", &ports(PortPolicy::Off, false, &[]));

    assert_eq!(bind(&strict, &["0", "31820"]), [ALL_REFUSED, ALL_ALLOWED]);
    assert_eq!(bind(&lenient, &["0", "31830"]), [ALL_ALLOWED, ALL_REFUSED]);
    assert_eq!(bind(&observed, &["0", "31831"]), [ALL_ALLOWED, ALL_ALLOWED]);
    assert_eq!(bind(&off, &["0", "31832"]), [ALL_ALLOWED, ALL_ALLOWED]);
    let denials = |task: &crate::fixture::Task| task.usage(&accounting).counters.port_denials;
    assert_eq!([&strict, &lenient, &observed, &off].map(denials), [4, 4, 8, 0]);

    let reported = std::iter::from_fn(|| events.take())
        .filter(|event| matches!(event.kind, EventKind::PortDenied { .. }));
    let reported = Vec::from_iter(reported);
    let count_denials = |denial, task| {
        let has_denial = |event: &&mezzo_agent_accounting::Event| {
            matches!(
                event.kind,
                EventKind::PortDenied { denial: found, .. } if found == denial
            )
        };
        reported.iter().filter(|event| event.task == task).filter(has_denial).count()
    };
    assert_eq!(count_denials(Denial::BindEphemeral, strict.id), 4);
    assert_eq!(count_denials(Denial::Bind, lenient.id), 4);
    assert!(
        reported
            .iter()
            .filter(|event| event.task == observed.id)
            .all(|event| { matches!(event.kind, EventKind::PortDenied { enforced: false, .. }) })
    );
}

#[test]
fn daemon_ports_are_refused_under_every_policy() {
    let fixture = Fixture::new("daemons");
    let accounting = fixture.open();
    accounting.reserve_daemon_ports(&[31890]).expect("refuses");
    accounting.reserve_daemon_ports(&[31891]).expect("refuses");

    let grants = [
        ("unlisted", mezzo_agent_accounting::Grant::default()),
        ("off", ports(PortPolicy::Off, false, &[])),
        ("observe", ports(PortPolicy::Observe, true, &[])),
        // A daemon's port is denied even if it is among the task's resources.
        ("enforce", ports(PortPolicy::Enforce, true, &[(31890, 31892)])),
    ];
    for (name, grant) in &grants {
        let task = fixture.task_with_grant(&accounting, name, grant);
        let results = bind(&task, &["31890", "31891", "31892"]);
        assert_eq!(results, [ALL_REFUSED, ALL_REFUSED, ALL_ALLOWED], "{name}");
    }

    // The daemon ports stay denied across an agent restart if a task is running. The restarted
    // agent can add more ports.
    let running = fixture.task("running");
    let mut options = fixture.options();
    options.daemon_ports = vec![31892];
    drop(accounting);
    let observed = ports(PortPolicy::Observe, false, &[]);
    let accounting = Accounting::open(&options, &[(running.id, observed.clone())])
        .expect("accounting should reopen");
    assert_eq!(bind(&running, &["31890", "31892"]), [ALL_REFUSED, ALL_REFUSED]);

    // If the agent restarts while no task runs, the set of denied daemon ports is reset. Tasks may
    // then bind the ports that daemons no longer use.
    drop(accounting);
    options.daemon_ports = vec![31891];
    let accounting = Accounting::open(&options, &[]).expect("accounting should reopen");
    let later = fixture.task_with_grant(&accounting, "later", &observed);
    assert_eq!(bind(&later, &["31890", "31891", "31892"]), [ALL_ALLOWED, ALL_REFUSED, ALL_ALLOWED]);
}

#[test]
fn task_with_own_network_may_bind_every_port() {
    let fixture = Fixture::new("own");
    let accounting = fixture.open();
    accounting.reserve_daemon_ports(&[31895]).expect("refuses");
    let mut grant = ports(PortPolicy::Enforce, false, &[]);
    grant.ports.own_network = true;
    let task = fixture.task_with_grant(&accounting, "task", &grant);
    assert_eq!(bind(&task, &["31895", "31896", "0"]), [ALL_ALLOWED; 3]);
    assert_eq!(task.usage(&accounting).counters.port_denials, 0);
}

/// When a socket listens without `bind`, the kernel chooses its port, and a task can narrow that
/// choice to a daemon's port with `IP_LOCAL_PORT_RANGE`. No eBPF hook can refuse the `listen`, so
/// incoming connections must be dropped.
#[test]
fn drops_connections_to_a_daemon_port_that_the_kernel_chose() {
    const LISTEN: &str = "import socket, struct\n\
        s = socket.socket(); s.setsockopt(socket.IPPROTO_IP, 51, struct.pack('I', 45678 << 16 | 45678))\n\
        s.listen(); print(s.getsockname()[1])\nwhile True: s.accept()\n";
    let fixture = Fixture::new("chosen");
    let accounting = fixture.open();
    accounting.reserve_daemon_ports(&[45678]).expect("refuses");
    let task = fixture.task_with_grant(&accounting, "task", &ports(PortPolicy::Off, true, &[]));
    let client = fixture.unrestricted_task(&accounting, "client");

    let server = task.serve(LISTEN);
    assert_eq!(server.first_line, "45678", "this test needs Linux 6.3 and the port to be free");

    let connect =
        "import socket\nsocket.create_connection(('127.0.0.1', 45678)); print('connected')\n";
    let mut connector = client.command("", &[python(), "-c", connect]).spawn().expect("starts");
    eventually("a dropped packet", || {
        (task.usage(&accounting).counters.listen_drops > 1).then_some(())
    });
    assert!(
        connector.try_wait().expect("the process status should be readable").is_none(),
        "the client must not have connected"
    );

    connector.kill().expect("kills");
    connector.wait().expect("waits");
}

#[test]
fn nothing_arrives_at_a_listener_that_never_called_bind() {
    let fixture = Fixture::new("listen");
    let accounting = fixture.open();
    let mut events = accounting.events().expect("a stream");
    let strict = fixture.task_with_grant(
        &accounting,
        "strict",
        &ports(PortPolicy::Enforce, false, &[(31840, 31840)]),
    );
    let lenient =
        fixture.task_with_grant(&accounting, "lenient", &ports(PortPolicy::Enforce, true, &[]));
    let client = fixture.unrestricted_task(&accounting, "client");

    const LISTEN: &str = "import socket\ns = socket.socket(); s.listen(); print(s.getsockname()[1])\n\
        while True: s.accept()\n";
    let guarded = strict.serve(LISTEN);
    let open = lenient.serve(LISTEN);
    let connect = |port: &str| {
        format!(
            "import socket\ns = socket.socket(); s.settimeout(60)\n\
             s.connect(('127.0.0.1', {port})); print('connected')\n"
        )
    };
    assert_eq!(client.python(&connect(&open.first_line)), "connected");

    let mut connector = client
        .command("", &[python(), "-c", &connect(&guarded.first_line)])
        .spawn()
        .expect("starts");
    eventually("a dropped packet", || {
        (strict.usage(&accounting).counters.listen_drops > 1).then_some(())
    });
    assert!(
        connector.try_wait().expect("the process status should be readable").is_none(),
        "the client must not have connected"
    );
    connector.kill().expect("kills");
    connector.wait().expect("waits");
    assert_eq!(lenient.usage(&accounting).counters.listen_drops, 0);

    let event = eventually("an event", || {
        events.take().filter(|event| matches!(event.kind, EventKind::PortDenied { .. }))
    });
    let EventKind::PortDenied { denial, port, .. } = event.kind else { panic!("{event:?}") };
    assert_eq!((event.task, denial, port), (strict.id, Denial::Listen, 0));

    // The socket option `IP_BIND_ADDRESS_NO_PORT` (24) delays the choice of a port until `listen`.
    // That port must be counted as denied too.
    let late_bind_script = "import socket\ns = socket.socket()\n\
        s.setsockopt(socket.IPPROTO_IP, 24, 1); s.bind(('127.0.0.1', 0)); s.listen(); print('listens')\n";
    assert_eq!(strict.python(late_bind_script), "listens");
    assert_eq!(strict.usage(&accounting).counters.port_denials, 2);
}

#[test]
fn datagrams_to_sockets_that_the_kernel_bound_are_counted() {
    let fixture = Fixture::new("autobind");
    let accounting = fixture.open();
    let client =
        fixture.task_with_grant(&accounting, "client", &ports(PortPolicy::Enforce, false, &[]));
    let server = fixture.task_with_grant(
        &accounting,
        "server",
        &ports(PortPolicy::Enforce, false, &[(31850, 31850)]),
    );

    let echo = "import socket\ns = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)\n\
        s.bind(('127.0.0.1', 31850)); print('up')\n\
        while True: d, a = s.recvfrom(100); s.sendto(d, a)\n";
    let _server = server.serve(echo);

    let client_script = "import socket\ns = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)\n\
        s.settimeout(60)\nfor _ in range(5): s.sendto(b'x', ('127.0.0.1', 31850)); s.recv(10)\n";
    client.python(client_script);
    assert_eq!(client.usage(&accounting).counters.udp_unassigned, 5);
    assert_eq!(server.usage(&accounting).counters.udp_unassigned, 0);
}

#[test]
fn passed_listener_stays_attributed_to_its_creator() {
    let fixture = Fixture::new("handed");
    let accounting = fixture.open();
    let creator = fixture.task_with_grant(
        &accounting,
        "maker",
        &ports(PortPolicy::Enforce, false, &[(31860, 31860)]),
    );
    let receiver =
        fixture.task_with_grant(&accounting, "taker", &ports(PortPolicy::Enforce, false, &[]));

    let path = fixture.directory.path().join("socket");
    let sender_script = format!(
        "import socket\nl = socket.socket(); l.bind(('127.0.0.1', 31860)); l.listen()\n\
         u = socket.socket(socket.AF_UNIX); u.bind('{path}'); u.listen(); print('up')\n\
         c, _ = u.accept(); socket.send_fds(c, [b'x'], [l.fileno()]); c.recv(1)\n",
        path = path.display()
    );
    let receiver_script = format!(
        "import socket\nu = socket.socket(socket.AF_UNIX); u.connect('{path}')\n\
         _, fds, _, _ = socket.recv_fds(u, 1, 1)\n\
         l = socket.socket(fileno=fds[0]); print('up')\n\
         c, _ = l.accept(); c.sendall(b'y' * 1000); c.recv(1)\n",
        path = path.display()
    );
    let _sender_process = creator.serve(&sender_script);
    let _receiver_process = receiver.serve(&receiver_script);

    let client = fixture.unrestricted_task(&accounting, "client");
    let client_script = "import socket\ns = socket.create_connection(('127.0.0.1', 31860)); s.settimeout(60)\n\
        n = 0\nwhile n < 1000: n += len(s.recv(4096))\nprint(n)\n";
    assert_eq!(client.python(client_script), "1000");

    // Port and traffic belong to the task that created the socket.
    assert!(creator.usage(&accounting).counters.ipv4.tcp_out.bytes > 1000);
    assert_eq!(receiver.usage(&accounting).counters.ipv4.tcp_out.bytes, 0);
    assert_eq!(receiver.usage(&accounting).counters.port_denials, 0);
}
