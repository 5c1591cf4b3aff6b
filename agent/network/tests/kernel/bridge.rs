//! Traffic on the bridge network, and requests that it refuses.

use std::io::ErrorKind;
use std::net::TcpListener;

use mezzo_agent_network::Protocol::{Tcp, Udp};
use mezzo_agent_network::{Config, Request};

use crate::fixture::{LIMITS, Machine, bridge, dual_stack, network};
use crate::node::{ip, receive};

#[test]
fn namespace_without_network_leaves_host_unchanged() {
    let machine = Machine::new();
    let agent = machine.agent(Config::default());
    let container = agent.attach("a", Request { api_port: Some(5051), ..Request::default() });
    assert!(container.links().is_empty() && machine.host.links().is_empty());
    assert_eq!(machine.host.sh("nft list ruleset; cat /proc/sys/net/ipv4/ip_forward"), "0");
    assert_eq!(container.fetch(container.attachment.api.unwrap()), "api of a");
    agent.detach("a");
    assert!(agent.is_empty());
}

#[test]
fn unprivileged_user_binds_low_ports_and_pings() {
    let machine = Machine::new();
    let container = machine.agent(Config::default()).attach("a", bridge(&[]));
    container.sh(&format!(
        "python3 -c \"import os; from socket import *; os.setgid(100000); os.setuid(100000); socket().bind(('', 80)); \
         s = socket(AF_INET, SOCK_DGRAM, IPPROTO_ICMP); s.settimeout(30); \
         s.sendto(bytes([8] + 7 * [0]), (b'{}', 0)); s.recv(8)\"",
        container.gateway()
    ));
}

#[test]
fn mapped_port_is_reachable_from_everywhere() {
    let machine = Machine::new();
    let host = &machine.host;
    let remote = machine.remote();
    let agent = machine.agent(dual_stack());
    let server = agent.attach("a", bridge(&[8000]));
    let neighbour = agent.attach("b", bridge(&[]));
    assert_eq!(server.addresses(), [ip("10.208.0.2"), ip("fd00:1::2")]);

    for (client, target, source) in [
        (&remote, "192.0.2.1", "192.0.2.2"),
        (host, "192.0.2.1", "192.0.2.1"),
        (host, "127.0.0.1", "10.208.0.1"),
        (host, "127.0.1.1", "10.208.0.1"),
        (&neighbour, "192.0.2.1", "10.208.0.1"),
        (&server, "192.0.2.1", "10.208.0.1"),
        (&remote, "2001:db8::1", "2001:db8::2"),
        (host, "2001:db8::1", "2001:db8::1"),
        (&server, "2001:db8::1", "fd00:1::1"),
    ] {
        for protocol in [Tcp, Udp] {
            eprintln!("{protocol} to {target}");
            assert_eq!(client.reach(protocol, (ip(target), 8000), &server), ip(source));
        }
    }

    // A client of `localhost` must fall back to 127.0.0.1 without a delay.
    assert_eq!(host.connect((ip("::1"), 8000)).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    assert!(!host.sh("cat /proc/sys/net/ipv4/conf/*/route_localnet").contains('1'));
    assert!(!machine.read("log").contains("WARN"));
}

#[test]
fn fragmented_datagrams_pass_loopback_mapping() {
    let machine = Machine::new();
    let container = machine.agent(Config::default()).attach("a", bridge(&[8000]));
    let client = machine.host.udp(ip("127.0.0.1"), 0);
    let server = container.udp(container.ip(), 80);
    let mut datagram = [7; 5000];
    client.send_to(&datagram, "127.0.0.1:8000").unwrap();
    let (length, peer) = server.recv_from(&mut datagram).unwrap();
    server.send_to(&datagram[..length], peer).unwrap();
    assert_eq!(client.recv(&mut datagram).unwrap(), 5000);
}

#[test]
fn masquerades_only_traffic_that_leaves_the_machine() {
    let machine = Machine::new();
    let remote = machine.remote();
    let agent = machine.agent(dual_stack());
    machine.host.sh("ip link set wire mtu 1400; ip route add default via 192.0.2.2");

    let client = agent.attach("a", bridge(&[]));
    let neighbour = agent.attach("b", bridge(&[]));
    assert!(client.sh("ip link show eth0").contains("mtu 1400"));

    for (target, server, source) in [
        ("192.0.2.2", &remote, "192.0.2.1"),
        ("192.0.2.1", &machine.host, "10.208.0.2"),
        ("10.208.0.3", &neighbour, "10.208.0.2"),
        ("2001:db8::2", &remote, "2001:db8::1"),
        ("fd00:1::3", &neighbour, "fd00:1::2"),
    ] {
        assert_eq!(client.reach(Tcp, (ip(target), 80), server), ip(source));
    }
}

#[test]
fn dns_works_while_host_and_container_use_port_53() {
    let machine = Machine::new();
    let agent = machine.agent(Config::default());
    let _host_resolver = machine.host.udp(ip("::"), 53);
    let container = agent.attach("a", bridge(&[]));
    let server = (container.attachment.dns.nameservers[0], 53);
    let socket = container.udp(ip("::"), 53);
    socket.send_to(b"?", server).unwrap();
    assert_eq!([receive(&socket), container.fetch(server)], ["dns", "dns"]);
}

#[test]
fn udp_client_follows_reused_host_port() {
    let machine = Machine::new();
    let remote = machine.remote();
    let agent = machine.agent(dual_stack());

    let client = remote.udp(ip("::"), 0);
    let assert_arrives_at = |server| {
        for target in ["192.0.2.1", "2001:db8::1"] {
            client.send_to(target.as_bytes(), (ip(target), 8000)).unwrap();
            assert_eq!(receive(&server), target);
        }
    };

    for id in ["a", "b"] {
        assert_arrives_at(agent.attach(id, bridge(&[8000])).udp(ip("::"), 80));
        agent.detach(id);
        assert_arrives_at(machine.host.udp(ip("::"), 8000));
    }
}

#[test]
fn host_port_has_one_owner() {
    let machine = Machine::new();
    let agent = machine.agent(Config::default());
    let service = TcpListener::bind("127.0.0.1:8000").unwrap();
    agent.assert_fails("a", bridge(&[7000, 8000]), "host port 8000/tcp is already in use");
    drop(service);
    let _container = agent.attach("b", bridge(&[7000, 8000]));
    agent.assert_fails("c", bridge(&[8000]), "host port 8000/tcp is already in use");
    assert_eq!(TcpListener::bind("127.0.0.1:8000").unwrap_err().kind(), ErrorKind::AddrInUse);
}

#[test]
fn exhausted_pool_recovers_when_container_ends() {
    let machine = Machine::new();
    let agent =
        machine.agent(Config { bridge_subnet: "10.9.0.0/30".parse().ok(), ..Config::default() });
    let first = agent.attach("a", Request { bandwidth: LIMITS, ..bridge(&[]) });
    agent.assert_fails("b", bridge(&[8000]), "10.9.0.0/30 is exhausted");
    agent.detach("a");
    let second = agent.attach("c", Request { bandwidth: LIMITS, ..bridge(&[8000]) });
    assert_eq!(second.ip(), first.ip());
    machine.host.reach(Tcp, (ip("127.0.0.1"), 8000), &second);
}

#[test]
fn rejects_invalid_requests_without_changing_the_host() {
    let machine = Machine::new();
    let _remote = machine.remote();
    let agent =
        machine.agent(Config { bridge_subnet: "192.0.0.0/16".parse().ok(), ..Config::default() });

    let mut combined = bridge(&[]);
    let mut fixed = bridge(&[]);
    combined.networks.extend(network("blue", &[]).networks);
    fixed.networks[0].addresses.push(ip("10.0.0.5"));

    agent.assert_fails("../a", bridge(&[]), "invalid container id");
    agent.assert_fails("a", bridge(&[0]), "invalid port 0");
    agent.assert_fails("b", bridge(&[80; 200]), "400 port mappings, but the limit is 256");
    agent.assert_fails("c", combined, "cannot be combined");
    agent.assert_fails("d", fixed, "fixed addresses");
    agent.assert_fails("e", bridge(&[]), "overlaps the host's route to 192.0.2.0/24");

    assert_eq!(machine.host.links(), ["wire"]);
    assert!(agent.is_empty());
}
