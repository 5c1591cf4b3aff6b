//! The built-in networks. Each container has a veth pair, and the host routes between the pairs.
//! All functions block.
//!
//! ```text
//! task: eth0 10.208.0.2 ── mezzo0-2 ─┐
//!                                    ├─ routing and NAT of the host ── other machines
//! task: eth0 10.208.0.3 ── mezzo0-3 ─┘   (mezzo0: 10.208.0.1/20)
//! ```
//!
//! Containers share no Ethernet segment, so they receive no broadcasts or multicasts from each
//! other. They can connect to each other, and to each service of the host that listens on more than
//! loopback. All filters and limits are on the host, so they also hold for a container with
//! `CAP_NET_ADMIN` and `CAP_NET_RAW`.
//!
//! Without the cluster network, the agent adds nothing to the host until its first bridged
//! container. To see the result, run `ip -brief link`, `nft list table inet mezzo0` and `tc -s
//! qdisc show`.
//!
//! - `kind`, `cluster`: the two networks, and the additions of the cluster network.
//! - `subnets`, `pool`: addresses, without I/O.
//! - `gateway`: the link that holds the host's addresses.
//! - `veth`, `shaping`, `ingress`: the links of one container, their rate limits and their filter.
//! - `host`: setup and removal of the parts that all containers share.
//! - `rules`, `elements`, `owned_table`, `conntrack`: port mappings, masquerading and filters.
//! - `forwarding`: the host's setting for IP forwarding.
//! - `probe`, `firewalls`: detection of firewalls that drop packets, and the remedies.
//! - `monitor`, `upkeep`, `health`: the reaction to changes by other programs.
//! - `trial`: a temporary network that sends the probe.
//!
//! # Alternatives
//! - A Linux bridge has at most 1023 ports, and its NAT changes once a program loads
//!   `br_netfilter`.
//! - `route_localnet` would make `127.0.0.1:HOSTPORT` work, but turns off the kernel's protection
//!   of loopback services (CVE-2020-8558). An eBPF hook on `connect` would run in all network
//!   namespaces. Two nftables rules have the same effect in one namespace.
//! - libnftnl could load the rules without `nft`, but is under the GPL, and text is easier to
//!   review. `nft` runs only at the setup and after a firewall's reload; a launch uses netlink.
//! - A DNS socket in each namespace would avoid the host's firewall, but would take port 53 from
//!   the task, and need a mount and two sockets for each task.

mod cluster;
mod conntrack;
mod elements;
mod firewalls;
mod forwarding;
mod gateway;
mod health;
mod host;
mod ingress;
mod kind;
mod monitor;
mod owned_table;
mod pool;
mod probe;
mod rules;
mod shaping;
mod subnets;
mod trial;
mod upkeep;
mod veth;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use self::cluster::Cluster;
pub use self::cluster::{ClusterNetwork, TunnelTrial, host_routes};
use self::conntrack::Conntrack;
use self::forwarding::TransitFilter;
pub(crate) use self::gateway::is_gateway;
use self::gateway::{Gateway, Owner};
use self::host::{FailedSetup, Host, tear_down};
pub(crate) use self::kind::Kind;
pub(crate) use self::pool::Lease;
use self::pool::Pool;
pub(crate) use self::shaping::burst_bytes;
pub use self::trial::Trial;
pub(crate) use self::veth::ETHERNET_MTU;
use crate::blocking::unblock;
use crate::error::{failed_to, log_failure};
use crate::links::Links;
use crate::namespace::Namespace;
use crate::{Bandwidth, ClusterSettings, Config, Membership, NetworkError, Services};

/// Time for the kernel to remove a veth pair along with its namespace, which is much cheaper than
/// deleting the pair.
const LINK_GRACE: Duration = Duration::from_secs(1);

pub(crate) struct Bridge {
    kind: Kind,
    config: Config,
    owner: Owner,
    services: Arc<dyn Services>,
    state: Mutex<State>,
    conntrack: Conntrack,
    problem: watch::Sender<Option<String>>,
    /// Keeps the problem across a restart, after which schedulers would otherwise use the broken
    /// network.
    problem_file: PathBuf,
    /// Makes the monitor probe soon.
    probe_request: Arc<Notify>,
    /// Shared by both networks of the agent.
    transit: Arc<Mutex<TransitFilter>>,
}

#[derive(Default)]
struct State {
    pool: Pool,
    /// `None` until the first container needs the network.
    host: Option<Host>,
    failed_setup: Option<FailedSetup>,
    /// True while the agent's start waits for the setup, which then omits the rules' owned copy.
    is_recovering: bool,
    monitor: Option<AbortOnDropHandle<()>>,
    /// `None` for the bridge network, and after the removal of the cluster network.
    cluster: Option<Cluster>,
}

impl State {
    fn settings(&self) -> Option<&ClusterSettings> {
        self.cluster.as_ref()?.settings.as_ref()
    }
}

impl Bridge {
    /// Returns the bridge network and the cluster network. Changes nothing on the host yet.
    /// `store_dir` distinguishes the agents of a machine. Files are kept beside `namespace_dir`.
    pub(crate) fn pair(
        config: &Config,
        store_dir: &Path,
        namespace_dir: &Path,
        services: &Arc<dyn Services>,
    ) -> [Arc<Self>; 2] {
        let transit = Arc::new(Mutex::new(TransitFilter { stem: namespace_dir.to_owned() }));
        [Kind::Bridge, Kind::Cluster].map(|kind| {
            Arc::new(Self {
                kind,
                config: config.clone(),
                owner: Owner::new(store_dir, kind),
                services: services.clone(),
                state: Mutex::default(),
                conntrack: Conntrack::default(),
                problem: watch::Sender::default(),
                problem_file: problem_file(kind, namespace_dir),
                probe_request: Arc::default(),
                transit: transit.clone(),
            })
        })
    }

    /// Returns the cause and the remedy while the network is broken.
    pub(crate) fn problem(&self) -> watch::Receiver<Option<String>> {
        self.problem.subscribe()
    }

    /// Makes the host's links and rules match the `running` leases, and keeps them so.
    pub(crate) fn recover(
        self: &Arc<Self>,
        running: impl Iterator<Item = Lease>,
        ended: impl Iterator<Item = Lease>,
    ) {
        log_failure(
            self.transit
                .lock()
                .upgrade()
                .map_err(failed_to("convert the filter for IP forwarding")),
        );

        let mut state = self.state.lock();
        state.is_recovering = true;
        for lease in running {
            state.pool.insert(lease);
        }
        self.problem.send_replace(fs::read_to_string(&self.problem_file).ok());

        // Tasks on other networks may be using the tunnel.
        let has_tunnel = state.settings().is_some_and(|settings| settings.tunnel.is_some());
        if state.pool.is_empty() && !has_tunnel {
            log_failure(tear_down(self.owner));
        }

        // Only a probe can end the problem, and the probe needs the network.
        let is_needed = !state.pool.is_empty() || self.problem.borrow().is_some();
        if is_needed && (self.kind == Kind::Bridge || state.settings().is_some()) {
            log_failure(self.set_up(&mut state));
        }
        log_failure(self.reconcile(&mut state));
        state.is_recovering = false;
        drop(state);

        match monitor::start(self) {
            Ok(monitor) => self.state.lock().monitor = Some(monitor),
            // Such an agent cannot have a bridge network either.
            Err(error) => tracing::debug!(%error, "could not subscribe to changes of nftables"),
        }

        for lease in ended {
            log_failure(self.conntrack.forget_udp_flows(&lease));
        }

        // The owned copy takes three runs of `nft`. Running containers have done without it while
        // the agent was down, so the agent's start need not wait.
        let bridge = Arc::clone(self);
        tokio::task::spawn_blocking(move || {
            if let State { pool, host: Some(host), .. } = &mut *bridge.state.lock() {
                log_failure(host.rules.protect(pool));
            }
        });
    }

    /// Connects `namespace` to the network. A failure leaves nothing behind.
    pub(crate) fn attach(
        self: &Arc<Self>,
        namespace: &Namespace,
        network: Membership,
        bandwidth: Bandwidth,
    ) -> Result<Lease, NetworkError> {
        let (mut lease, gateway, mtu, block) = {
            let state = &mut *self.state.lock();
            if let Some(cluster) = &state.cluster {
                cluster.check_assignment(&state.pool)?;
            }

            let &Host { subnets, gateway, mut mtu, ref fast_path, .. } = self.set_up(state)?;
            let block = fast_path.block();
            if let Some(ClusterSettings { tunnel: Some(tunnel), .. }) = state.settings() {
                mtu = mtu.min(tunnel.mtu().max(subnets.mtu_min()));
            }

            let lease = match state.cluster.as_mut().zip(network.cluster) {
                Some((cluster, access)) => {
                    let number =
                        cluster.allocate(subnets, &access, &state.pool, &self.conntrack)?;
                    state.pool.lease(subnets, number, network.ports, Some(access))
                }
                None => state.pool.allocate(subnets, network.ports)?,
            };
            (lease, gateway, mtu, block)
        };

        let mut connect = || {
            lease.fast_link = veth::create(gateway, &lease, namespace, mtu, bandwidth, block)?;
            if let State { pool, host: Some(host), .. } = &mut *self.state.lock() {
                pool.update(&lease);
                host.rules.add(&lease, pool)?;
            }
            self.reconcile_lease(&lease)?;
            self.conntrack.forget_udp_flows(&lease)
        };
        connect().inspect_err(|_| self.detach(&lease))?;
        Ok(lease)
    }

    /// Removes the mappings and frees the address at once. The links follow after [`LINK_GRACE`] at
    /// the latest.
    pub(crate) fn detach(self: &Arc<Self>, lease: &Lease) {
        let gateway = {
            let State { pool, host, cluster, .. } = &mut *self.state.lock();
            pool.remove(lease.number);
            if let Some(cluster) = cluster {
                cluster.release(lease);
            }
            let Some(host) = host else { return };
            log_failure(host.rules.remove(lease, pool));
            host.gateway
        };

        log_failure(self.reconcile_lease(lease));
        log_failure(self.conntrack.forget_udp_flows(lease));

        let bridge = Arc::downgrade(self);
        let number = lease.number;
        let delete = async move {
            tokio::time::sleep(LINK_GRACE).await;
            let Some(bridge) = bridge.upgrade() else { return };
            let deleted = unblock(move || bridge.delete_links(gateway, number)).await;
            log_failure(deleted.map_err(failed_to("delete the links of a container")));
        };
        tokio::spawn(delete.in_current_span());
    }

    pub(crate) fn remove_if_unused(&self) -> Result<(), NetworkError> {
        let mut state = self.state.lock();
        state.monitor = None;
        if !state.pool.is_empty() {
            return Ok(());
        }
        if let Some(cluster) = state.cluster.take() {
            cluster.forget();
        }
        self.remove_host(&mut state)
    }

    fn delete_links(&self, gateway: Gateway, number: u32) -> io::Result<()> {
        let mut links = Links::open()?;
        let indexes = veth::existing(&mut links, gateway, number)?;

        // The names may belong to the next container by now. Links that are created after this
        // check get new indexes.
        let state = self.state.lock();
        let is_unused = state.host.is_some() && !state.pool.contains(number);
        drop(state);

        if is_unused {
            for index in indexes {
                links.delete(index)?;
            }
        }
        Ok(())
    }
}

fn problem_file(kind: Kind, namespace_dir: &Path) -> PathBuf {
    namespace_dir.with_extension(match kind {
        Kind::Bridge => "problem",
        Kind::Cluster => "cluster-problem",
    })
}
