//! The packets that eBPF forwards, and connections that change their path.

use std::io::{ErrorKind, Read};
use std::net::Shutdown;

use mezzo_agent_network::{ClusterSettings, Config, Request};

use super::{Pair, assert_denied, member, settings};
use crate::fixture::{LIMITS, Machine};
use crate::node::{Node, receive, transfer, wait_until};

/// Filter chains of both machines that the tunnel's outer packet passes.
const OUTER_CHAINS: usize = 16;
/// Filter chains of one machine that a packet passes if the host forwards it.
const INNER_CHAINS: usize = 13;

const HOOKS: [&str; 5] = ["prerouting", "input", "forward", "output", "postrouting"];

/// Returns the number of filter chains that a datagram passes on the `hosts`.
fn chains_passed(hosts: &[&Node], sender: &Node, receiver: &Node) -> usize {
    // The lengths are those of the datagram, without and with the tunnel's headers.
    let meters = HOOKS.map(|hook| {
        format!("chain {hook} {{ type filter hook {hook} priority 0; ip length {{ 728, 778 }} counter; }}; ")
    });
    for host in hosts {
        host.sh(&format!("nft 'table ip tally {{ {} }}'", meters.concat()));
    }

    let socket = receiver.udp(receiver.ip(), 80);
    sender.udp(sender.ip(), 0).send_to(&[0; 700], (receiver.ip(), 80)).unwrap();
    receive(&socket);

    let mut passed = 0;
    for host in hosts {
        let counts = host.sh("nft list table ip tally | awk '/counter/ { print $(NF - 2) }'");
        let ruleset = host.sh("nft delete table ip tally; nft --terse list ruleset");
        for (hook, packets) in HOOKS.iter().zip(counts.lines()) {
            let chains = ruleset.matches(&format!("type filter hook {hook} ")).count();
            passed += chains * packets.parse::<usize>().unwrap();
        }
    }
    passed
}

#[test]
fn packets_skip_filter_chains_unless_container_has_filter_or_limit() {
    let machine = Machine::new();
    let Pair { near, far, remote } = Pair::start(&machine, Config::default());
    let [local, distant] = [&near, &far].map(|agent| agent.attach("a", member("a", &[], &[])));
    let hosts = [&machine.host, &remote];

    for (id, request, inner_chains) in [
        ("default", member("a", &[], &[8000]), 0),
        ("filtered", member("a", &["a"], &[]), INNER_CHAINS),
        ("limited", Request { bandwidth: LIMITS, ..member("a", &[], &[]) }, INNER_CHAINS),
    ] {
        let container = near.attach(id, request);
        near.set_role("a", [distant.ip()]);
        for (other, chains) in [(&local, inner_chains), (&distant, inner_chains + OUTER_CHAINS)] {
            assert_eq!(chains_passed(&hosts, &container, other), chains, "from {id}");
            assert_eq!(chains_passed(&hosts, other, &container), chains, "to {id}");
        }
    }

    for (index, agent) in [&near, &far].into_iter().enumerate() {
        agent.assign(settings(index, |tunnel| tunnel.port = 5000));
    }
    assert_eq!(chains_passed(&hosts, &local, &distant), OUTER_CHAINS, "with a new tunnel");
}

#[test]
fn connections_survive_restarts_of_agent() {
    let machine = Machine::new();
    let Pair { mut near, far, .. } = Pair::start(&machine, Config::default());
    let client = near.attach("client", member("a", &[], &[]));
    let servers = [&near, &far].map(|agent| agent.attach("server", member("a", &[], &[])));
    let connect = || servers.each_ref().map(|server| client.stream_to((server.ip(), 80), server));
    let is_fast = || chains_passed(&[&machine.host], &client, &servers[0]) == 0;

    // Many firewalls have this rule, and so has Mezzo 0.2.
    machine.host.sh("nft 'table ip wall { chain c { type filter hook forward priority 0; ct state invalid drop; }; }'");
    let mut connections = Vec::new();
    let mut add_and_use_connections = || {
        connections.extend(connect());
        for (from, to) in &connections {
            transfer(from, to);
            transfer(to, from);
        }
    };

    add_and_use_connections();
    for _ in 0..2 {
        drop(near);
        wait_until("the fast path has ended", || !is_fast());
        add_and_use_connections();

        near = machine.start("near", Config::default(), &["client", "server"]);
        near.assign(settings(0, |_| {}));
        assert!(is_fast());
        add_and_use_connections();
    }
}

/// Such an agent does not touch the filters of the links, and neither does Mezzo 0.2.
#[test]
fn agent_without_ebpf_takes_over_connections_and_policy() {
    let machine = Machine::new();
    let Pair { near, far, .. } = Pair::start(&machine, Config::default());
    let server = near.attach("server", member("a", &[], &[]));
    let clients = [&near, &far].map(|agent| agent.attach("client", member("b", &[], &[])));
    let connections = clients.each_ref().map(|node| node.stream_to((server.ip(), 80), &server));

    drop(near);
    let config = Config { fast_path: false, ..Config::default() };
    let near = machine.start("near", config, &["client", "server"]);
    for (mut from, to) in connections {
        // Connection tracking calls the FIN of an unknown connection invalid.
        to.shutdown(Shutdown::Write).unwrap();
        assert_eq!(from.read(&mut [0]).unwrap(), 0);
    }

    near.assign(ClusterSettings { isolate_roles: true, ..settings(0, |_| {}) });
    for client in &clients {
        assert_denied(client, server.ip(), &server);
    }
}

#[test]
fn ended_container_refuses_clients_before_agent_has_noticed() {
    let machine = Machine::new();
    let Pair { near, far, .. } = Pair::start(&machine, Config::default());
    let server = near.attach("server", member("a", &[], &[]));
    let clients = [&near, &far].map(|agent| agent.attach("client", member("a", &[], &[])));

    server.sh("ip link delete eth0");
    for client in &clients {
        let error = client.connect((server.ip(), 80)).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
    }
}
