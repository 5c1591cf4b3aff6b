//! The probes that agents send to each other.

use std::net::SocketAddr;

use mezzo_agent_network::{Config, Ipv4Net, Peer};
use socket2::{Domain, Protocol, Socket, Type};

use super::{Pair, member, settings, v4};
use crate::fixture::{Agent, Machine};
use crate::node::{ip, receive, wait_until};

const FAR_TASK: &str = "10.192.4.9";
const ECHO_PORT: u16 = 8;

fn passes(agent: &Agent, backend: &str) -> bool {
    agent.networks.cluster().verdicts().borrow().passes(v4(ip(backend)))
}

#[test]
fn probes_pass_host_firewall_and_stopped_agent_but_not_closed_port() {
    let machine = Machine::new();
    let Pair { near, far, remote } = Pair::start(&machine, Config::default());
    remote.sh(
        "nft 'table ip wall { chain in { type filter hook input priority 0; policy drop; }; }'",
    );
    wait_until("the peer fails", || !passes(&near, FAR_TASK));
    remote.sh("nft add rule ip wall in udp dport 4797 accept");
    wait_until("the peer passes", || passes(&near, FAR_TASK));

    remote.sh("nft flush chain ip wall in");
    wait_until("the peer fails again", || !passes(&near, FAR_TASK));
    drop(far);
    remote.sh("nft delete table ip wall");
    wait_until("the peer passes without its agent", || passes(&near, FAR_TASK));
}

#[test]
fn distant_machine_is_probed_once_it_is_used() {
    let machine = Machine::new();
    let agent = machine.agent(Config::default());
    agent.assign(settings(0, |tunnel| {
        tunnel.peers.extend((3..30).map(|index: u8| Peer {
            subnet: Ipv4Net::new_assert([10, 192, 4 * index, 0].into(), 22),
            address: [192, 0, 2, index].into(),
            mtu: 1500,
            hostname: format!("absent{index}"),
        }));
    }));

    let cluster = agent.networks.cluster();
    agent.runtime.block_on(cluster.needs_used_backends());
    cluster.set_used_backends(vec![[10, 192, 60, 9].into()]);
    wait_until("the used machine fails", || !passes(&agent, "10.192.60.9"));
    assert!(passes(&agent, "10.192.64.9"));
}

#[test]
fn task_sends_neither_datagrams_nor_icmp_to_prober() {
    let machine = Machine::new();
    let Pair { near, far: _far, remote } = Pair::start(&machine, Config::default());
    let task = near.attach("task", member("a", &[], &[]));

    for (host, prober) in [(&machine.host, ip("10.192.0.0")), (&remote, ip("10.192.4.0"))] {
        let rule = format!("ip saddr {} ip daddr {prober} counter", task.ip());
        host.sh(&format!(
            "nft 'table ip spy {{ chain c {{ type filter hook postrouting priority 300; {rule}; }}; }}'"
        ));
        task.udp(task.ip(), 0).send_to(b"task", (prober, ECHO_PORT)).unwrap();
        task.run(|| {
            let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::ICMPV4)).unwrap();
            let ping = [8, 0, 0, 0, 0, 0, 0, 0];
            socket.send_to(&ping, &SocketAddr::new(prober, 0).into()).unwrap();
        });

        let doctor = machine.host.udp(ip("10.192.0.1"), 0);
        doctor.send_to(b"doctor", (prober, ECHO_PORT)).unwrap();
        assert_eq!(receive(&doctor), "doctor");
        assert!(host.sh("nft list table ip spy").contains("packets 0 "));
    }
}
