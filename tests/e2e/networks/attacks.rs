//! Attacks by a task that has full control of its own network namespace.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::Result;
use mezzo_tests_harness::{http_get, scaled_timeout};

use super::{Fixture, GATEWAY, SUBNET, wait};

const CAPABILITIES: &str = "--bounding-capabilities=NET_ADMIN,NET_RAW";

#[test]
fn task_cannot_spoof_sniff_or_take_an_address() -> Result<()> {
    let fixture = Fixture::start(&[SUBNET, CAPABILITIES]);
    let victim = fixture.serve("victim", &["-p", "31080:80"]);
    let socket = UdpSocket::bind("0.0.0.0:9000")?;
    socket.set_read_timeout(Some(scaled_timeout(60)))?;
    let run = ["run", "-d", "--name=attacker", "--network=bridge", "--"];
    fixture
        .mezzo(&[run, ["python3", "-c", include_str!("attacker.py"), GATEWAY, &victim]].concat());
    let errors = || fixture.mezzo(&["logs", "--stderr", "attacker"]);

    let mut buffer = [0; 64];
    let (length, attacker) =
        socket.recv_from(&mut buffer).unwrap_or_else(|_| panic!("{}", errors()));
    assert_eq!(str::from_utf8(&buffer[..length])?, "honest");

    for address in [&format!("{victim}:80"), "127.0.0.1:31080"] {
        assert_eq!(http_get(address, "/?secret")?, "victim");
    }
    assert_eq!(
        fixture.shell(&["--network=bridge"], &format!("curl -sS {victim}/?secret")),
        "victim"
    );

    socket.send_to(b"end", attacker)?;
    let exit_code = wait("the attacker to end", || fixture.row("attacker")["exit_code"].as_u64());
    assert_eq!(exit_code, 0, "{}", errors());
    Ok(())
}

#[test]
fn task_cannot_reach_services_on_the_loopback_of_the_host() -> Result<()> {
    let fixture = Fixture::start(&[SUBNET]);
    let _public = TcpListener::bind("0.0.0.0:9000")?;
    let master = fixture.cluster.address();
    let agent = fixture.cluster.agent_address();
    let script = format!(
        "for host in 127.0.0.1 127.0.0.11 {GATEWAY}; do for address in {master} {agent} :9000; do
            if bash -c \": </dev/tcp/$host/${{address#*:}}\"; then echo $host$address; fi
        done; done"
    );
    assert_eq!(fixture.shell(&["--network=bridge"], &script), format!("{GATEWAY}:9000"));
    Ok(())
}

#[test]
fn task_cannot_exceed_its_bandwidth() -> Result<()> {
    let fixture = Fixture::start(&[CAPABILITIES]);
    // The task removes the queues that it can see. Then it receives 2 MB, and sends 1 MB.
    let script = "tc qdisc del dev eth0 root || tc qdisc del dev eth0 ingress || true
        busybox nc -ll -p 80 -e sh -c 'head -c2000000 >/dev/null; head -c1000001 /dev/zero'";
    let flags =
        ["-d", "--name=a", "-p", "31080:80", "--ingress-limit=8Mbit", "--egress-limit=4Mbit"];
    fixture.shell(&flags, script);
    let mut stream = wait("the server", || TcpStream::connect("127.0.0.1:31080").ok());
    stream.set_read_timeout(Some(scaled_timeout(60)))?;

    let start = Instant::now();
    stream.write_all(&vec![0; 2_000_000])?;
    stream.read_exact(&mut [0])?;
    let inbound = start.elapsed();
    stream.read_exact(&mut vec![0; 1_000_000])?;
    let outbound = start.elapsed() - inbound;
    // Each direction takes two seconds, less the initial burst.
    assert!(inbound.min(outbound) > Duration::from_millis(1400), "{inbound:?} {outbound:?}");

    let table = fixture.mezzo(&["stats", "a", "--interval=10ms"]);
    for (name, rate) in [("ingress limit", "8 Mbit/s"), ("egress limit", "4 Mbit/s")] {
        assert!(
            table.lines().any(|line| line.starts_with(name) && line.ends_with(rate)),
            "{table}"
        );
    }
    Ok(())
}
