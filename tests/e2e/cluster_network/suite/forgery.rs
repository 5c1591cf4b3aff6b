//! Attackers send datagrams with the address of another task.

use std::net::{Ipv4Addr, UdpSocket};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Host, scaled_timeout};

use crate::cluster_network::testbed::{FAR, NEAR, Testbed, address_of};

const FORGER: &str = include_str!("forger.py");
/// Number of packets that [`FORGER`] sends to each target.
const PACKETS_PER_TARGET: usize = 4;
const VICTIM_PORT: u16 = 9000;

#[test]
fn no_task_and_no_outsider_can_forge_tunnel_packets_or_addresses() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        // A filter would hide the packets that get through.
        bed.admit_all_roles()?;
        let victim = Victim::start(bed)?;
        let machine = bed.agents[FAR].ip();
        // A packet for the gateway of the victim's subnet travels inside the tunnel.
        let gateway = victim.network.shell("ip -4 route show default | cut -d' ' -f3")?;
        let targets = format!("{machine} 127.0.0.1 {}", gateway.trim());

        bed.laptop.host().shell(&victim.forgery("an outsider", &targets))?;
        for agent in [NEAR, FAR] {
            for network in ["host", "bridge", "cluster"] {
                let attacker = bed.client("other", agent, &format!("--network {network}"))?;
                let sender = format!("a task on {network} of {}", bed.agents[agent].ip());
                attacker.run(&victim.forgery(&sender, &targets))?;

                if network != "host" {
                    // A task can have raw sockets in its own namespace, which no hook of its cgroup
                    // sees.
                    let namespace =
                        bed.agents[agent].network_of_task(&format!("other_{}.", attacker.name))?;
                    let sender = format!("root in {sender}");
                    namespace.shell(&victim.forgery(&sender, &targets))?;
                    victim.send_from_both_addresses(&namespace, &sender)?;
                }
            }
        }

        // The same packets arrive from a peer without its rules, so only the rules have stopped the
        // attackers.
        let peer = &mut bed.agents[NEAR];
        peer.kill();
        peer.host().shell("nft flush ruleset")?;
        peer.host().shell(&victim.forgery("a peer", &machine.to_string()))?;
        for _ in 0..PACKETS_PER_TARGET {
            victim.expect("a peer")?;
        }
        Ok(())
    })
}

/// A UDP socket in a task on the agent [`FAR`].
struct Victim {
    network: Host,
    socket: UdpSocket,
    address: Ipv4Addr,
    /// The address that attackers claim. It belongs to a task on the agent [`NEAR`].
    friend: Ipv4Addr,
    /// A source port, the port, the VNI and the MAC address of the tunnel.
    tunnel: String,
}

impl Victim {
    fn start(bed: &Testbed) -> Result<Self> {
        bed.serve("victim", FAR, "")?;
        bed.serve("friend", NEAR, "")?;
        let address = address_of(&bed.task("victim")?)?;
        let friend = address_of(&bed.task("friend")?)?;

        let network = bed.agents[FAR].network_of_task("shop_victim.")?;
        let socket = network.run(|| UdpSocket::bind((address, VICTIM_PORT)))?;
        socket.set_read_timeout(Some(scaled_timeout(20)))?;

        let link = bed.tunnel(FAR)?;
        let vxlan = &link["linkinfo"]["info_data"];
        let source_port = &vxlan["port_range"]["low"];
        let tunnel = format!("{source_port} {} {} {}", vxlan["port"], vxlan["id"], link["address"]);
        Ok(Self { network, socket, address, friend, tunnel })
    }

    /// Returns a shell script that sends forged tunnel packets to the addresses in `targets`.
    fn forgery(&self, sender: &str, targets: &str) -> String {
        let Self { address, friend, tunnel, .. } = self;
        format!("python3 - '{sender}' {tunnel} {friend} {address} {targets} <<'END'\n{FORGER}END")
    }

    /// Sends a datagram from the own address of `namespace`, which must arrive, and another from
    /// the friend's address.
    fn send_from_both_addresses(&self, namespace: &Host, sender: &str) -> Result<()> {
        let send = |source: Ipv4Addr, text: &str| {
            let socket = namespace.run(|| UdpSocket::bind((source, 0)))?;
            socket.send_to(text.as_bytes(), (self.address, VICTIM_PORT))
        };
        let honest = format!("{sender} used its own address");
        send(Ipv4Addr::UNSPECIFIED, &honest)?;
        self.expect(&honest)?;
        namespace.shell(&format!("ip address add {}/32 dev eth0", self.friend))?;
        send(self.friend, &format!("{sender} used the address of another task"))?;
        Ok(())
    }

    /// Fails unless the next datagram begins with `prefix`.
    fn expect(&self, prefix: &str) -> Result<()> {
        let mut buffer = [0; 256];
        let length = self.socket.recv(&mut buffer);
        let length = length.with_context(|| format!("the datagram '{prefix}' did not arrive"))?;
        let text = str::from_utf8(&buffer[..length])?;
        ensure!(text.starts_with(prefix), "a forged datagram has arrived: {text}");
        Ok(())
    }
}
