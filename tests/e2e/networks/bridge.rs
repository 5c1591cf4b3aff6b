//! The built-in bridge as a task and its clients see it.

use std::net::{TcpListener, UdpSocket};

use mezzo_tests_harness::{FAR, NEAR, Wire, scaled_timeout};

use super::{Fixture, GATEWAY, SUBNET, on_host, page, wait};

#[test]
fn task_has_its_own_name_and_can_ping() {
    let fixture = Fixture::start(&[SUBNET]);
    let script = format!(
        r#"
        test $(hostname) = $(echo $MESOS_CONTAINER_ID | cut -c-12)
        test $(hostname) = $(cat /etc/hostname)
        test $(hostname -i) = $MESOS_CONTAINER_IP
        ping -c1 {GATEWAY} >/dev/null
        echo $MESOS_CONTAINER_IP"#
    );
    let address = fixture.shell(&["--network=bridge", "--user=nobody", "--name=a"], &script);
    assert_eq!(fixture.row("a")["addresses"][0]["ip_address"], address);
    assert_eq!(fixture.shell(&["--network=none"], "ip -o link show up | cut -d: -f2"), " lo");
}

#[test]
fn checks_and_accounting_work_while_host_ports_are_enforced() -> anyhow::Result<()> {
    let fixture = Fixture::start(&["--ports-policy=enforce"]);
    fixture.serve(
        "web",
        &["-p", "80", "--health-http=/", "--health-delay=0", "--health-interval=100ms"],
    );
    wait("a successful check", || (fixture.row("web")["healthy"] == true).then_some(()));

    let json = fixture.mezzo(&["stats", "web", "--interval=10ms", "--output=json"]);
    let statistics: serde_json::Value = serde_json::from_str(&json)?;
    assert!(statistics[0]["net_in_bytes"].as_u64() > Some(0), "{json}");
    assert_eq!(statistics[0]["denials"], 0);

    // Inside its namespace, a task may use the number of another task's host port.
    fixture.shell(&["--network=bridge"], "busybox httpd -p 31000; curl -s 127.0.0.1:31000");
    Ok(())
}

#[test]
fn other_machines_and_tasks_reach_published_ports() -> anyhow::Result<()> {
    let wire = Wire::new()?;
    let client = wire.far.run(|| UdpSocket::bind((FAR, 9000)))?;
    client.set_read_timeout(Some(scaled_timeout(60)))?;

    wire.near.run(|| {
        on_host(&format!("ip route add default via {FAR}"));
        let fixture = Fixture::start(&["--ip=0.0.0.0", "--insecure"]);
        fixture.serve("web", &["-p", "31080:80"]);
        assert_eq!(wire.far.run(|| page(&format!("{NEAR}:31080"))), "web");
        let hairpin =
            format!("printf me >index.html; busybox httpd; curl -sS {NEAR}:31080 {NEAR}:$PORT0");
        assert_eq!(fixture.shell(&["-p", "80"], &hairpin), "webme");

        let echo = format!(
            "from socket import *
server = socket(type=SOCK_DGRAM)
server.bind(('', 7))
socket(type=SOCK_DGRAM).sendto(b'ready', ('{FAR}', 9000))
while True: server.sendto(*server.recvfrom(9))"
        );
        fixture.mezzo(&["run", "-d", "-p", "31007:7/udp", "--", "python3", "-c", &echo]);
        assert_eq!(client.recv_from(&mut [0; 9])?.1.ip().to_string(), NEAR, "masquerading");
        client.connect((NEAR, 31007))?;
        client.send(b"echo")?;
        assert_eq!(client.recv(&mut [0; 9])?, 4);

        // An agent that listens on all addresses reports an address that other machines can reach.
        fixture.shell(&["-d", "--name=plain"], "sleep 1000");
        assert_eq!(fixture.row("plain")["agent"], NEAR);
        let tasks = fixture.cluster.get(fixture.cluster.address(), "/tasks")?;
        assert!(tasks.contains(&format!(r#""ip_address":"{NEAR}""#)), "{tasks}");
        Ok(())
    })
}

#[test]
fn task_gets_an_ipv6_address_from_the_prefix() {
    let fixture = Fixture::start(&["--bridge-subnet-v6=fd00:88::/64"]);
    fixture.serve("web", &["-p", "31080:80"]);
    let address = super::text(&fixture.row("web")["addresses"][1]["ip_address"]);
    assert_eq!([page(&format!("[{address}]:80")), page("[fd00:88::1]:31080")], ["web"; 2]);
}

#[test]
fn impossible_request_fails_only_its_own_task() -> anyhow::Result<()> {
    let fixture = Fixture::start(&["--bridge-subnet=10.88.0.0/30"]);
    let _listener = TcpListener::bind("0.0.0.0:31001")?;
    fixture.assert_refused(&["-p", "31001:80"], "31001");
    fixture.serve("web", &["-p", "31080:80"]);
    fixture.assert_refused(&["--network=bridge"], "10.88.0.0/30");
    fixture.assert_refused(&["--network=nowhere"], "nowhere");
    fixture.assert_refused(&["--egress-limit=1Mbit"], "no interface of its own to limit");
    assert_eq!(page("127.0.0.1:31080"), "web");

    // The only address and the port are free as soon as a task has ended.
    fixture.mezzo(&["kill", "web"]);
    fixture.shell(&["-p", "31080:80", "--instances=5"], "true");
    Ok(())
}

#[test]
fn bridged_task_reaches_tasks_by_name_although_the_agent_is_on_loopback() {
    let fixture = Fixture::start(&[]);
    fixture.serve("web", &["-p", "80"]);
    let server = "printf host >index.html; exec busybox httpd -f -p $PORT0";
    fixture.shell(&["-d", "--name=host", "--ports=1"], server);
    let client = "curl -sS web.run.mesos
        set -- $(dig +short SRV _web._tcp.run.mesos); curl -sS $4:$3
        set -- $(dig +short SRV _host._tcp.run.mesos)
        curl -sS --retry 5 --retry-connrefused host.run.mesos:$3";
    assert_eq!(fixture.shell(&["--network=bridge"], client), "webwebhost");
}

#[test]
fn server_on_loopback_is_healthy_only_if_its_port_is_not_published() {
    let fixture = Fixture::start(&[]);
    let check = "-d --health-tcp=80 --health-delay=0 --health-interval=100ms \
                 --health-start-period=0 --health-retries=10000";
    for flags in ["--name=private -p81", "--name=published -p80"] {
        let flags = Vec::from_iter(flags.split(' ').chain(check.split(' ')));
        fixture.shell(&flags, "exec busybox httpd -f -p 127.0.0.1:80");
    }
    wait("a successful check", || (fixture.row("private")["healthy"] == true).then_some(()));
    wait("the reason", || fixture.row("published").to_string().find("listen on 0.0.0.0"));
    assert_eq!(fixture.row("published")["healthy"], false);
}
