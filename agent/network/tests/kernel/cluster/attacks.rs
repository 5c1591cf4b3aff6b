//! Attacks on the tunnel, by containers with all capabilities and by other machines.

use mezzo_agent_network::Config;

use super::{PORT, Pair, assert_denied, assert_silent, member, settings, v4};
use crate::fixture::{Machine, bridge};
use crate::node::{Node, ip, receive};

test_on_both_paths!(
    no_container_or_host_program_forges_tunnel_packets,
    tunnel_accepts_only_peers_and_addresses_of_cluster,
    outsider_reaches_no_container_and_tunnel_reaches_no_host_service,
    container_forges_no_address_and_reaches_no_tunnel_port,
);

/// A source port that the tunnel itself uses.
const SOURCE_PORT: u16 = 800;

/// Returns the payload of a tunnel packet for the agent `near`, with a datagram from `source` to
/// port 80 of `target`.
fn forged_packet(source: &str, target: &Node) -> Vec<u8> {
    let vxlan = [8, 0, 0, 0, 10, 192, 0, 0];
    let ethernet = [2, 0x76, 10, 192, 0, 0, 2, 0, 0, 0, 0, 1, 8, 0];
    let mut header = vec![0x45, 0, 0, 34, 0, 0, 0, 0, 64, 17, 0, 0];
    header.extend(v4(ip(source)).octets());
    header.extend(v4(target.ip()).octets());
    let sum: u32 = header.chunks(2).map(|word| u32::from_be_bytes([0, 0, word[0], word[1]])).sum();
    header[10..12].copy_from_slice(&(!(sum % 0xffff) as u16).to_be_bytes());
    [vxlan.as_slice(), &ethernet, &header, &[0, 90, 0, 80, 0, 14, 0, 0], b"forged"].concat()
}

/// Sends `packet` to the tunnel's port at `target`: first whole, and then in fragments.
fn send(attacker: &Node, source: &str, target: &str, packet: &[u8]) {
    let socket = attacker.udp(ip(source), SOURCE_PORT);
    for padding in [0, 3000] {
        socket.send_to(&[packet, &vec![0; padding]].concat(), (ip(target), PORT)).ok();
    }
}

fn no_container_or_host_program_forges_tunnel_packets(machine: &Machine) {
    let Pair { near, far, remote } = Pair::start(machine, Config::default());
    let victim = near.attach("victim", member("a", &[], &[]));
    let server = victim.udp(victim.ip(), 80);
    let packet = forged_packet("10.192.4.9", &victim);

    for agent in [&near, &far] {
        for (id, request) in [("a", member("a", &[], &[])), ("b", bridge(&[]))] {
            let attacker = agent.attach(id, request);
            attacker.sh("ip address add 192.0.2.2 dev eth0");
            for target in ["192.0.2.1", "10.192.0.1"] {
                send(&attacker, &attacker.ip().to_string(), target, &packet);
                send(&attacker, "192.0.2.2", target, &packet);
            }
        }
    }

    send(&remote, "::", "192.0.2.1", &packet);
    send(&machine.host, "::", "127.0.0.1", &packet);

    // A CNI plugin may connect a container without checking its addresses.
    let unchecked = machine.host.run(Node::unshare);
    machine
        .host
        .sh(&format!("ip link add cni up type veth peer name eth0 netns {}", unchecked.path()));
    machine.host.sh("echo 0 | tee /proc/sys/net/ipv4/conf/*/rp_filter");
    unchecked.sh("ip link set eth0 up; ip address add 192.0.2.2/24 dev eth0");
    send(&unchecked, "::", "192.0.2.1", &packet);

    assert_silent(&server);
}

fn tunnel_accepts_only_peers_and_addresses_of_cluster(machine: &Machine) {
    let remote = machine.remote();
    let near = machine.agent(Config::default());
    near.assign(settings(0, |_| {}));
    let victim = near.attach("victim", member("a", &[], &[]));
    let bridged = near.attach("bridged", bridge(&[]));
    let servers = [&victim, &bridged].map(|node| node.udp(node.ip(), 80));
    let valid = forged_packet("10.192.4.9", &victim);

    // This peer has no rules, so its packets are as good as those of its tunnel.
    send(&remote, "192.0.2.2", "192.0.2.1", &valid);
    assert_eq!([receive(&servers[0]), receive(&servers[0])], ["forged"; 2]);

    remote.sh("ip address add 192.0.2.9/24 dev wire");
    machine.host.sh("nft flush ruleset");
    send(&remote, "192.0.2.9", "192.0.2.1", &valid);
    remote.udp(ip("192.0.2.2"), 0).send_to(&valid, ("192.0.2.1", PORT)).unwrap();
    for (source, target) in
        [("192.0.2.7", &victim), ("10.192.0.0", &victim), ("10.192.4.9", &bridged)]
    {
        send(&remote, "192.0.2.2", "192.0.2.1", &forged_packet(source, target));
    }

    for server in &servers {
        assert_silent(server);
    }
}

/// A peer may have a kernel that uses more source ports than this machine's kernel.
#[test]
fn tunnel_accepts_both_ends_of_its_source_ports() {
    let machine = Machine::new();
    let remote = machine.remote();
    let near = machine.agent(Config::default());
    near.assign(settings(0, |_| {}));
    let receiver = near.attach("receiver", member("a", &[], &[]));
    let server = receiver.udp(receiver.ip(), 80);
    let packet = forged_packet("10.192.4.9", &receiver);

    for (port, is_accepted) in [(699, false), (700, true), (1000, true), (1001, false)] {
        remote.udp(ip("192.0.2.2"), port).send_to(&packet, ("192.0.2.1", PORT)).unwrap();
        if is_accepted {
            assert_eq!(receive(&server), "forged", "port {port}");
        }
        assert_silent(&server);
    }
}

fn outsider_reaches_no_container_and_tunnel_reaches_no_host_service(machine: &Machine) {
    let Pair { near, far, .. } = Pair::start(machine, Config::default());
    let containers = [&near, &far].map(|agent| agent.attach("a", member("a", &[], &[])));

    let outsider = machine.host.run(Node::unshare);
    machine.host.sh(&format!(
        "ip link add lan up type veth peer name lan netns {}; ip address add 198.51.100.1/24 dev lan",
        outsider.path()
    ));
    outsider.sh("ip link set lan up; ip address add 198.51.100.2/24 dev lan; ip route add default via 198.51.100.1");

    for container in &containers {
        assert_denied(&outsider, container.ip(), container);
    }
    assert_denied(&containers[1], containers[0].gateway(), &machine.host);
}

fn container_forges_no_address_and_reaches_no_tunnel_port(machine: &Machine) {
    let Pair { near, far, .. } = Pair::start(machine, Config::default());
    let attacker = near.attach("attacker", member("a", &[], &[]));
    let victims = [&near, &far].map(|agent| agent.attach("victim", member("a", &[], &[])));
    let friends = [&near, &far].map(|agent| agent.attach("friend", member("a", &[], &[])));

    for victim in &victims {
        let server = victim.udp(victim.ip(), 80);
        for source in [friends[0].ip(), friends[1].ip(), ip("192.0.2.7")] {
            attacker.sh(&format!("ip address replace {source} dev eth0"));
            attacker.udp(source, 0).send_to(b"forged", (victim.ip(), 80)).unwrap();
        }
        attacker.udp(attacker.ip(), 0).send_to(b"honest", (victim.ip(), 80)).unwrap();
        assert_eq!(receive(&server), "honest");
    }

    let server = victims[1].udp(victims[1].ip(), PORT);
    attacker.udp(attacker.ip(), 0).send_to(b"nested", (victims[1].ip(), PORT)).unwrap();
    assert_silent(&server);
}
