//! Cuts machines off, and observes the cluster from outside.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Machine, Site, Visitors, eventually, output, retry};

use super::series::Phase;
use super::{REPLICAS, instance_script};
use crate::rivals::probe::Probe;

/// The interval between two heartbeats in a small cluster.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// A request that takes this long has waited for a lost machine: a router tries a second instance
/// after 250 ms.
const SLOW_REQUEST: Duration = Duration::from_millis(250);

/// The app `web` with its observers.
pub struct Workload {
    /// Receives the start of each further instance.
    pub probe: Probe,
    pub visitors: Visitors,
}

impl Workload {
    /// Deploys the app, and sends requests through the routers on the machines `routers`. Returns
    /// at `phase`.
    pub fn start(site: &Site, routers: &[Ipv4Addr], phase: Phase) -> Result<Self> {
        let probe = site.laptop.host().run(|| Probe::bind(site.laptop.ip()))?;
        site.deploy(&instance_script(&probe)?)?;
        probe.wait_for(REPLICAS)?;
        let visitors = site.visit(routers)?;
        phase.wait(HEARTBEAT_INTERVAL);
        Ok(Self { probe, visitors })
    }
}

/// The power loss of some machines. All times count from its beginning.
pub struct Outage {
    lost: Vec<Ipv4Addr>,
    begin: Instant,
}

impl Outage {
    /// Cuts the network of the `lost` machines, which the other machines cannot tell from a power
    /// loss. Killing their processes would delay the observers.
    pub fn begin(site: &Site, lost: &[Ipv4Addr]) -> Result<Self> {
        let begin = Instant::now();
        for ip in lost {
            site.machine(*ip).disconnect()?;
        }
        Ok(Self { lost: lost.to_vec(), begin })
    }

    /// Waits until the command of a new instance runs.
    pub fn until_started(&self, probe: &Probe) -> Result<Duration> {
        probe.wait_for(1)?;
        Ok(self.begin.elapsed())
    }

    /// Waits until the app's full number of instances on live machines have answered through the
    /// routers.
    pub fn until_capacity(&self, visitors: &Visitors) -> Result<Duration> {
        eventually("responses of all instances", || {
            let mut instances = BTreeSet::new();
            for visit in visitors.since(self.begin) {
                if let Ok(instance) = visit.text.parse::<SocketAddrV4>()
                    && !self.lost.contains(instance.ip())
                {
                    instances.insert(instance);
                }
                if instances.len() == REPLICAS {
                    return Some(visit.ended - self.begin);
                }
            }
            None
        })
    }

    /// Waits until the command line shows an instance as unknown.
    pub fn until_unknown(&self, site: &Site) -> Result<Duration> {
        eventually("an unknown instance", || {
            let instances = site.instances("web").ok()?;
            instances
                .iter()
                .any(|instance| instance["state"] == "unknown")
                .then(|| self.begin.elapsed())
        })
    }

    /// Waits until the DNS server of `agent` leaves the lost machines out.
    pub fn until_unlisted(&self, agent: &Machine) -> Result<Duration> {
        retry("the new DNS answer", || {
            let addresses = resolve_app(agent)?;
            ensure!(!addresses.iter().any(|ip| self.lost.contains(ip)), "{addresses:?}");
            Ok(self.begin.elapsed())
        })
    }

    /// Returns the end of the last request that a lost machine has delayed so far.
    pub fn last_slow_request(&self, visitors: &Visitors) -> Duration {
        let visits = visitors.since(self.begin);
        let last = visits.iter().rfind(|visit| visit.ended - visit.started >= SLOW_REQUEST);
        last.map_or(Duration::ZERO, |visit| visit.ended - self.begin)
    }
}

/// Asks the DNS server of `agent` for the addresses of the app. An empty answer is an error.
pub fn resolve_app(agent: &Machine) -> Result<Vec<Ipv4Addr>> {
    let query = ["+short", "@127.0.53.1", "web-site.marathon.mesos"];
    let answer = agent.host().run(|| output(Command::new("dig").args(query)))?;
    let text = String::from_utf8(answer.stdout)?;
    let addresses = Vec::from_iter(text.lines().filter_map(|line| line.parse().ok()));
    ensure!(!addresses.is_empty(), "the app has no address: {text}");
    Ok(addresses)
}
