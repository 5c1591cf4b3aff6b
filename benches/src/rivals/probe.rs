//! Observes the start of tasks without asking the system that runs them: each task sends a UDP
//! datagram to the benchmark.

use std::net::{Ipv4Addr, UdpSocket};

use anyhow::{Context, Result};

use super::system::TIMEOUT;

pub struct Probe(UdpSocket);

impl Probe {
    pub fn bind(ip: Ipv4Addr) -> Result<Probe> {
        let socket = UdpSocket::bind((ip, 0)).context("cannot bind a UDP socket")?;
        socket.set_read_timeout(Some(TIMEOUT)).context("cannot set a timeout")?;
        Ok(Probe(socket))
    }

    /// Returns the Bash command with which a task reports its start.
    pub fn script(&self) -> Result<String> {
        let address = self.0.local_addr().context("the UDP socket has no address")?;
        Ok(format!("echo > /dev/udp/{}/{}", address.ip(), address.port()))
    }

    /// Waits until `count` more tasks have started.
    pub fn wait_for(&self, count: usize) -> Result<()> {
        for started in 0..count {
            let received = self.0.recv(&mut [0]);
            received.with_context(|| format!("only {started} of {count} tasks started in time"))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::rivals::system::SHELL;

    #[test]
    fn counts_each_task_once() {
        let probe = Probe::bind(Ipv4Addr::LOCALHOST).unwrap();
        Command::new(SHELL).args(["-c", &probe.script().unwrap()]).status().unwrap();
        probe.wait_for(1).unwrap();
        probe.0.set_nonblocking(true).unwrap();
        assert_eq!(probe.wait_for(1).unwrap_err().to_string(), "only 0 of 1 tasks started in time");
    }
}
