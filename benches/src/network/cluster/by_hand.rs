//! Two machines without Mezzo, each with a namespace behind a veth pair. A VXLAN link with the
//! kernel's defaults connects the machines. They have no firewall and no connection tracking.

use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use mezzo_tests_harness::{Host, Network};

/// The address of the iperf3 server.
pub(super) const SERVER: &str = "10.79.1.2";

pub(super) struct HandMadeTunnel {
    pub(super) client: Host,
    /// The process keeps its namespace alive.
    server: Child,
    _machines: Network,
}

impl HandMadeTunnel {
    pub(super) fn start() -> Result<Self> {
        let machines = Network::new(2)?;
        let client = set_up(&machines, 0, 1)?;
        let mut iperf = Command::new("iperf3");
        iperf.arg("--server").stdout(Stdio::null());
        let server =
            set_up(&machines, 1, 0)?.run(|| iperf.spawn()).context("cannot start iperf3")?;
        Ok(Self { client, server, _machines: machines })
    }
}

impl Drop for HandMadeTunnel {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.server.kill().and_then(|()| self.server.wait());
    }
}

/// Connects the machine `own` to the machine `peer`, and returns a new namespace with the address
/// `10.79.OWN.2`.
fn set_up(machines: &Network, own: usize, peer: usize) -> Result<Host> {
    let namespace = Host::new()?;
    let remote = Network::address(peer);
    namespace.run(|| {
        // `ip link … netns` selects a network namespace by the id of a thread in it.
        let thread = nix::unistd::gettid();
        machines.host(own).shell(&format!(
            "echo 1 >/proc/sys/net/ipv4/ip_forward
            ip link add tunnel up type vxlan id 1 dstport 4789 remote {remote} dev wire
            ip link add task up mtu 1450 type veth peer name eth0 mtu 1450 netns {thread}
            ip address add 10.79.{own}.1/24 dev task
            ip address add 10.79.{own}.1/32 dev tunnel
            ip route add 10.79.{peer}.0/24 via 10.79.{peer}.1 dev tunnel onlink"
        ))
    })?;

    namespace.shell(&format!(
        "ip link set eth0 up
        ip address add 10.79.{own}.2/24 dev eth0
        ip route add default via 10.79.{own}.1"
    ))?;
    Ok(namespace)
}
