//! Simulated hosts on one bridge: [`Network`]. Each direction between two hosts can be cut
//! separately. Packets are then dropped silently, as with a broken cable, route or firewall.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;

use crate::wire::{Host, ip};

/// Prefix of the isolated subnet. Host addresses start at .1.
const NETWORK: [u8; 3] = [10, 78, 0];
/// The nftables table for each host's drop rules, with a chain each for [`Network::cut`] and
/// [`Network::drop_incoming`].
const TABLE: &str = "table ip cuts {
    chain input { type filter hook input priority 0; policy accept; }
    chain matches { type filter hook prerouting priority raw; policy accept; }
}";

/// Hosts, numbered from 0. A host's namespace is removed once its last process exits.
#[derive(Debug)]
pub struct Network {
    hosts: Vec<Host>,
    /// For each host, the hosts whose packets it drops.
    blocked: Mutex<Vec<BTreeSet<usize>>>,
    switch: Host,
}

impl Network {
    /// Creates `count` connected hosts.
    ///
    /// # Errors
    /// Fails without root, or if `ip` or `nft` is not installed.
    pub fn new(count: usize) -> Result<Network> {
        let switch = Host::new()?;
        switch.run(|| {
            ip("link add switch type bridge")?;
            ip("link set switch up")
        })?;

        let hosts = (0..count).map(|_| Host::new()).collect::<Result<Vec<_>>>()?;
        for (number, host) in hosts.iter().enumerate() {
            host.run(|| {
                // `ip link … netns` selects a network namespace by the id of a thread in it, so get
                // this thread's id.
                let thread = nix::unistd::gettid();
                switch.run(|| {
                    ip(&format!("link add port{number} type veth peer name wire netns {thread}"))?;
                    ip(&format!("link set port{number} master switch up"))
                })?;
                ip(&format!("addr add {}/24 dev wire", Self::address(number)))?;
                ip("link set wire up")?;
                nft(TABLE)
            })?;
        }

        let blocked = Mutex::new(vec![BTreeSet::new(); count]);
        Ok(Network { hosts, blocked, switch })
    }

    /// Returns the IP address of a host.
    pub fn address(number: usize) -> Ipv4Addr {
        let [a, b, c] = NETWORK;
        Ipv4Addr::new(a, b, c, u8::try_from(number + 1).expect("the host number should fit in u8"))
    }

    pub fn host(&self, number: usize) -> &Host {
        &self.hosts[number]
    }

    /// Takes a host off the bridge, so that not even ARP reaches it. Its interface stays up.
    pub fn disconnect(&self, number: usize) -> Result<()> {
        self.switch.run(|| ip(&format!("link set port{number} nomaster")))
    }

    /// Undoes [`disconnect`](Self::disconnect).
    pub fn reconnect(&self, number: usize) -> Result<()> {
        self.switch.run(|| ip(&format!("link set port{number} master switch")))
    }

    /// Lets a host drop the packets from other hosts that meet one of the nftables `matches`, such
    /// as `tcp dport 5051`. Replaces the matches of the previous call.
    pub fn drop_incoming(&self, number: usize, matches: &[&str]) -> Result<()> {
        let mut rules = "flush chain ip cuts matches\n".to_owned();
        for condition in matches {
            rules += &format!("add rule ip cuts matches iifname wire {condition} drop\n");
        }
        self.host(number).run(|| nft(&rules))
    }

    /// Drops all packets in the given `(from, to)` directions and restores all other directions.
    pub fn cut(&self, directions: &[(usize, usize)]) -> Result<()> {
        let mut blocked = self.blocked.lock();
        for (number, host) in self.hosts.iter().enumerate() {
            let blocked_senders =
                directions.iter().filter(|(_, to)| *to == number).map(|(from, _)| *from).collect();
            if blocked[number] == blocked_senders {
                continue;
            }

            let from =
                Vec::from_iter(blocked_senders.iter().map(|from| Self::address(*from).to_string()));
            let mut rules = "flush chain ip cuts input\n".to_owned();
            if !from.is_empty() {
                rules += &format!("add rule ip cuts input ip saddr {{ {} }} drop", from.join(", "));
            }
            host.run(|| nft(&rules))?;
            blocked[number] = blocked_senders;
        }
        Ok(())
    }
}

/// Applies nftables rules atomically.
fn nft(rules: &str) -> Result<()> {
    let mut command = Command::new("nft");
    command.args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot run nft (package nftables)")?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(rules.as_bytes()).context("cannot write to nft")?;
    }
    let output = child.wait_with_output().context("cannot wait for nft")?;
    if !output.status.success() {
        bail!("nft refuses `{rules}`: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    #[test]
    fn cuts_each_direction_separately() {
        let network = Network::new(3).expect("the network should start; it needs root, ip and nft");
        let sockets = [0, 1, 2].map(|number| {
            let bind = || {
                UdpSocket::bind((Network::address(number), 1000)).expect("a port should be free")
            };
            let socket = network.host(number).run(bind);
            socket
                .set_read_timeout(Some(crate::scaled_timeout(20)))
                .expect("the timeout should be set");
            socket
        });

        let send = |from: usize, to: usize, payload: &[u8]| {
            sockets[from]
                .send_to(payload, (Network::address(to), 1000))
                .expect("the datagram should be sent");
        };
        let assert_receives = |to: usize, payload: &[u8]| {
            let mut buffer = [0; 16];
            let (length, _) =
                sockets[to].recv_from(&mut buffer).expect("the datagram should arrive");
            assert_eq!(&buffer[..length], payload);
        };

        network.cut(&[(0, 1), (2, 1)]).expect("the network should be cut");
        send(0, 1, b"lost");
        send(2, 1, b"lost");
        send(1, 0, b"the way back");
        assert_receives(0, b"the way back");
        send(0, 2, b"a third");
        assert_receives(2, b"a third");

        // Restore the direction from host 0 to host 1. The packets that were dropped must not be
        // delivered late, so "mended" must be the first packet that host 1 receives.
        network.cut(&[(2, 1)]).expect("one direction should be restored");
        send(2, 1, b"lost");
        send(0, 1, b"mended");
        assert_receives(1, b"mended");
    }
}
