//! Ports that are open on only one address of the host.

use mezzo_agent_network::Config;
use mezzo_agent_network::Protocol::{Tcp, Udp};

use crate::fixture::{Machine, bridge, dual_stack, on_address};
use crate::node::{ip, receive};

#[test]
fn each_address_leads_to_its_own_container_also_after_a_restart() {
    let machine = Machine::new();
    let host = &machine.host;
    let remote = machine.remote();
    let agent = machine.agent(dual_stack());
    let resolver = host.udp(ip("127.0.0.53"), 53);
    // Wait until the IPv6 address is usable.
    host.udp(ip("2001:db8::1"), 0);
    let [local, v4, v6] = [("local", "127.0.0.1"), ("v4", "192.0.2.1"), ("v6", "2001:db8::1")]
        .map(|(id, address)| agent.attach(id, on_address(address, bridge(&[53]))));

    let assert_mapped = || {
        for protocol in [Tcp, Udp] {
            host.reach(protocol, (ip("127.0.0.1"), 53), &local);
            for client in [host, &remote, &v4] {
                client.reach(protocol, (ip("192.0.2.1"), 53), &v4);
                client.reach(protocol, (ip("2001:db8::1"), 53), &v6);
            }
        }
        host.udp(ip("127.0.0.1"), 0).send_to(b"?", "127.0.0.53:53").unwrap();
        assert_eq!(resolver.recv_from(&mut [0]).unwrap().1.ip(), ip("127.0.0.1"));
        assert_eq!(v4.fetch((v4.attachment.dns.nameservers[0], 53)), "dns");
    };
    assert_mapped();

    drop(agent);
    host.sh("nft flush ruleset");
    let agent = machine.start("agent", dual_stack(), &["local", "v4", "v6"]);
    assert_mapped();
    agent.assert_fails("rival", on_address("192.0.2.1", bridge(&[53])), "already in use");

    agent.detach("v4");
    let next = agent.attach("next", on_address("192.0.2.1", bridge(&[53])));
    remote.reach(Tcp, (ip("192.0.2.1"), 53), &next);
}

#[test]
fn other_machine_cannot_reach_port_on_loopback() {
    let machine = Machine::new();
    let remote = machine.remote();
    let agent = machine.agent(Config::default());
    let mut request = on_address("127.0.0.1", bridge(&[8000]));
    request.networks[0].ports.extend(&bridge(&[9000]).networks[0].ports);
    let container = agent.attach("a", request);

    remote.sh(
        "echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet; ip route add default via 192.0.2.1",
    );

    let client = remote.udp(ip("192.0.2.2"), 0);
    let server = container.udp(container.ip(), 80);
    for target in ["127.0.0.1:8000", "192.0.2.1:8000", "192.0.2.1:9000"] {
        client.send_to(target.as_bytes(), target).unwrap();
    }
    assert_eq!(receive(&server), "192.0.2.1:9000");
}

#[test]
fn refuses_foreign_address_gateway_and_other_ip_version() {
    let machine = Machine::new();
    let _remote = machine.remote();
    let agent = machine.agent(Config::default());
    machine.host.sh("echo 1 | tee /proc/sys/net/ipv?/ip_nonlocal_bind");
    let _neighbour = agent.attach("a", bridge(&[]));

    for (id, address, reason) in [
        ("foreign", "192.0.2.2", "does not have that address"),
        ("broadcast", "192.0.2.255", "does not have that address"),
        ("gateway", "10.208.0.1", "is the gateway"),
        ("v6", "2001:db8::1", "--bridge-subnet-v6"),
    ] {
        agent.assert_fails(id, on_address(address, bridge(&[53])), reason);
    }
}
