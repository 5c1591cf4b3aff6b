//! Attacks on the bridge network, by a container with all capabilities or by another machine.
//!
//! To show that a datagram was dropped, a test sends a permitted datagram afterwards, which must
//! arrive first.

use std::io::{ErrorKind, Read};

use mezzo_agent_network::Protocol::Tcp;
use mezzo_agent_network::{Config, Request};
use socket2::{Domain, Socket, Type};

use crate::fixture::{LIMITS, Machine, assert_limited, bridge, dual_stack};
use crate::node::{Node, ip, receive};

#[test]
fn cannot_exceed_bandwidth() {
    let machine = Machine::new();
    let container = machine
        .agent(Config::default())
        .attach("a", Request { bandwidth: LIMITS, ..bridge(&[8000]) });
    container.sh("tc qdisc replace dev eth0 root pfifo; nft flush ruleset");
    assert_limited(&machine.host, &container);
}

#[test]
fn cannot_spoof_source_address() {
    let machine = Machine::new();
    let remote = machine.remote();
    let agent = machine.agent(dual_stack());
    let [attacker, neighbour, _victim] = ["a", "b", "c"].map(|id| agent.attach(id, bridge(&[])));
    machine.host.sh("echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter");

    let attack = |own: &str, forged: &[&str], targets: [&str; 3]| {
        for source in forged {
            attacker.sh(&format!("ip address add {source} dev eth0"));
        }
        for (node, target) in [&machine.host, &neighbour, &remote].into_iter().zip(targets) {
            let server = node.udp(ip(target), 80);
            for source in forged.iter().chain([&own]) {
                attacker.udp(ip(source), 0).send_to(source.as_bytes(), (ip(target), 80)).unwrap();
            }
            assert_eq!(receive(&server), own, "at {target}");
        }
    };

    attack(
        "10.208.0.2",
        &["10.208.0.4", "10.208.0.99", "192.0.2.9"],
        ["192.0.2.1", "10.208.0.3", "192.0.2.2"],
    );
    attack(
        "fd00:1::2",
        &["fd00:1::4", "fd00:1::1", "2001:db8::9"],
        ["2001:db8::1", "fd00:1::3", "2001:db8::2"],
    );
}

#[test]
fn cannot_take_address_or_sniff() {
    let machine = Machine::new();
    let agent = machine.agent(dual_stack());
    let [attacker, client, victim] = ["a", "b", "c"].map(|id| agent.attach(id, bridge(&[])));

    let mac = victim.sh("ip -brief link show eth0 | awk '{print $3}'");
    attacker.sh(&format!(
        "ip link set eth0 promisc on arp on; ip address add 10.208.0.4 dev eth0; ip address add fd00:1::4 dev eth0 nodad
         echo 1 | tee /proc/sys/net/ipv4/conf/eth0/arp_notify /proc/sys/net/ipv6/conf/eth0/ndisc_notify
         ip link set eth0 address {mac}"
    ));

    let sniffers = [&attacker, &victim].map(sniffer);
    for sender in [&client, &machine.host] {
        for &address in victim.addresses() {
            sender.reach(Tcp, (address, 80), &victim);
            let server = victim.udp(address, 80);
            sender.udp(ip("::"), 0).send_to(b"secret", (address, 80)).unwrap();
            assert_eq!(receive(&server), "secret");
        }
    }
    assert_eq!(sniffers.map(count_secrets), [0, 4]);
}

#[test]
fn cannot_reach_or_imitate_loopback_of_host() {
    let machine = Machine::new();
    // kube-proxy turns off the kernel's own protection in this way.
    machine.host.sh("echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet");
    let attacker = machine.agent(Config::default()).attach("a", bridge(&[]));
    attacker.sh("echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet; ip address flush lo; ip address add 127.0.0.9/32 dev eth0");

    let server = machine.host.udp(ip("::"), 5051);
    let own = attacker.ip();
    let gateway = attacker.gateway();
    attacker.udp(own, 0).send_to(b"to loopback", "127.0.0.1:5051").unwrap();
    attacker.udp(ip("127.0.0.9"), 0).send_to(b"from loopback", (gateway, 5051)).unwrap();
    attacker.udp(own, 0).send_to(b"permitted", (gateway, 5051)).unwrap();
    assert_eq!(receive(&server), "permitted");
}

#[test]
fn other_machine_reaches_neither_unmapped_ports_nor_dns() {
    let machine = Machine::new();
    let remote = machine.remote();
    let agent = machine.agent(Config::default());
    let container = agent.attach("a", bridge(&[8000]));
    remote.sh("ip route add default via 192.0.2.1");

    let attacker = remote.udp(ip("::"), 0);
    let server = container.udp(ip("::"), 80);
    attacker.send_to(b"direct", (container.ip(), 80)).unwrap();
    for port in [53, 1000] {
        attacker.send_to(b"?", (container.gateway(), port)).unwrap();
    }
    attacker.send_to(b"mapped", "192.0.2.1:8000").unwrap();
    assert_eq!(receive(&server), "mapped");

    server.send_to(b"?", (container.gateway(), 1000)).unwrap();
    assert_eq!(receive(&server), "dns");
    attacker.set_nonblocking(true).unwrap();
    assert_eq!(attacker.recv(&mut []).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn cannot_spoof_ipv4_address_while_agent_and_rules_are_gone() {
    let machine = Machine::new();
    machine.host.sh("echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter");
    let attacker = machine.agent(Config::default()).attach("a", bridge(&[]));
    machine.host.sh("nft flush ruleset");
    attacker.sh("ip address add 10.208.0.9 dev eth0");
    let server = machine.host.udp(attacker.gateway(), 80);
    for source in ["10.208.0.9", "10.208.0.2"] {
        attacker.udp(ip(source), 0).send_to(source.as_bytes(), (attacker.gateway(), 80)).unwrap();
    }
    assert_eq!(receive(&server), "10.208.0.2");
}

#[test]
fn cannot_use_mapped_or_privileged_port_of_host() {
    let machine = Machine::new();
    let remote = machine.remote();
    let agent = machine.agent(dual_stack());
    let attacker = agent.attach("a", bridge(&[]));
    let victim = agent.attach("b", bridge(&[8000]));

    let client = remote.udp(ip("::"), 4000);
    let server = victim.udp(ip("::"), 80);
    let sockets = [8000, 700].map(|port| attacker.udp(ip("::"), port));

    for (host, remote) in [("192.0.2.1", "192.0.2.2"), ("2001:db8::1", "2001:db8::2")] {
        for socket in &sockets {
            socket.send_to(b"forged", (ip(remote), 4000)).unwrap();
            let (_, source) = client.recv_from(&mut []).unwrap();
            assert!(source.port() >= 32768, "{source}");
        }
        client.send_to(b"secret", (ip(host), 8000)).unwrap();
        assert_eq!(receive(&server), "secret");
    }
}

#[test]
fn host_does_not_become_a_router() {
    let machine = Machine::new();
    let outside = routed_neighbour(&machine, 1);
    let inside = routed_neighbour(&machine, 2);
    let agent = machine.agent(dual_stack());
    let container = agent.attach("a", bridge(&[]));
    // This link stands for a CNI network or Docker.
    let later = routed_neighbour(&machine, 3);

    container.reach(Tcp, (ip("10.0.2.2"), 80), &inside);
    outside.reach(Tcp, (ip("10.0.3.2"), 80), &later);

    agent.detach("a");
    agent.shut_down();

    let server = inside.udp(ip("::"), 80);
    for target in ["10.0.2.2", "fd02::2"] {
        outside.udp(ip("::"), 0).send_to(b"routed", (ip(target), 80)).unwrap();
        later.udp(ip("::"), 0).send_to(b"permitted", (ip(target), 80)).unwrap();
        assert_eq!(receive(&server), "permitted");
    }
}

#[test]
fn router_keeps_routing() {
    let machine = Machine::new();
    let outside = routed_neighbour(&machine, 1);
    let inside = routed_neighbour(&machine, 2);
    machine.host.sh("echo 1 >/proc/sys/net/ipv4/ip_forward");
    machine.agent(dual_stack()).attach("a", bridge(&[]));
    outside.reach(Tcp, (ip("10.0.2.2"), 80), &inside);
}

/// Connects a machine with the addresses `10.0.N.2` and `fd0N::2`, whose default routes lead to the
/// host.
fn routed_neighbour(machine: &Machine, n: u8) -> Node {
    let host = &machine.host;
    let neighbour = machine.host.run(Node::unshare);
    host.sh(&format!("ip link add lan{n} type veth peer name lan{n} netns {}", neighbour.path()));

    for (node, end) in [(host, 1), (&neighbour, 2)] {
        node.sh(&format!(
            "echo 0 >/proc/sys/net/ipv6/conf/lan{n}/accept_dad; ip link set lan{n} up
             ip address add 10.0.{n}.{end}/24 dev lan{n}; ip address add fd0{n}::{end}/64 dev lan{n}"
        ));
    }
    neighbour
        .sh(&format!("ip route add default via 10.0.{n}.1; ip route add default via fd0{n}::1"));
    neighbour
}

fn sniffer(node: &Node) -> Socket {
    let all_protocols = i32::from((libc::ETH_P_ALL as u16).to_be());
    node.run(|| Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(all_protocols.into())))
        .unwrap()
}

fn count_secrets(mut sniffer: Socket) -> usize {
    let mut frame = [0; 2000];
    let frames =
        std::iter::from_fn(|| sniffer.read(&mut frame).ok().map(|length| frame[..length].to_vec()));
    frames.filter(|frame| frame.ends_with(b"secret")).count()
}
