//! The built-in network. Each container has a veth pair, and the host routes between the pairs
//! (`docs/internals/networks.md`). All functions block.
//!
//! - `subnets`, `pool`: addresses, without I/O.
//! - `gateway`: the link that holds the host's addresses.
//! - `veth`, `shaping`: the links of one container, and their rate limits.
//! - `rules`, `rules_watch`, `conntrack`: port mappings, masquerading and filters.
//! - `forwarding`: the host's setting for IP forwarding.
//! - `probe`: detection of firewalls that drop forwarded packets.
//! - `trial`: a temporary network that sends that probe.

mod conntrack;
mod forwarding;
mod gateway;
mod pool;
mod probe;
mod rules;
mod rules_watch;
mod shaping;
mod subnets;
mod trial;
mod veth;

use std::io;
use std::net::IpAddr;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio_util::task::AbortOnDropHandle;

use self::conntrack::Conntrack;
use self::forwarding::TransitFilter;
use self::gateway::{Gateway, Owner};
pub(crate) use self::pool::Lease;
use self::pool::Pool;
use self::probe::Probe;
use self::rules::Rules;
pub(crate) use self::shaping::burst_bytes;
use self::subnets::Subnets;
pub use self::trial::probe_forwarding;
use crate::blocking::{lock, unblock};
use crate::error::{failed_to, log_failure};
use crate::links::Links;
use crate::namespace::Namespace;
use crate::services::{DnsClients, DnsSockets};
use crate::{Bandwidth, Config, NetworkError, PortMapping, Services};

/// Ports for the DNS server, to which the rules redirect port 53. The host may need port 53 itself, and any user could
/// take an unprivileged port while the agent is down.
const DNS_PORTS: Range<u16> = 1000..1024;

/// Time for the kernel to remove a veth pair along with its namespace, which is much cheaper than deleting the pair.
const LINK_GRACE: Duration = Duration::from_secs(1);

pub(crate) struct Bridge {
    config: Config,
    owner: Owner,
    services: Arc<dyn Services>,
    state: Mutex<State>,
    conntrack: Conntrack,
    probe: Probe,
    transit: TransitFilter,
}

#[derive(Default)]
struct State {
    pool: Pool,
    /// `None` until the first container needs the network.
    host: Option<Host>,
}

/// The part of the network that all containers share.
struct Host {
    gateway: Gateway,
    subnets: Subnets,
    mtu: u32,
    rules: Rules,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Bridge {
    /// Changes nothing on the host yet. `store_dir` distinguishes the agents of a machine. Files are kept beside
    /// `namespace_dir`.
    pub(crate) fn new(
        config: &Config,
        store_dir: &Path,
        namespace_dir: &Path,
        services: Arc<dyn Services>,
    ) -> Arc<Self> {
        Arc::new(Self {
            config: config.clone(),
            owner: Owner::new(store_dir),
            services,
            state: Mutex::default(),
            conntrack: Conntrack::default(),
            probe: Probe::default(),
            transit: TransitFilter { stem: namespace_dir.to_owned() },
        })
    }

    /// Makes the host's links and rules match the `running` leases.
    pub(crate) fn recover(
        self: &Arc<Self>,
        running: impl Iterator<Item = Lease>,
        ended: impl Iterator<Item = Lease>,
    ) {
        let mut state = lock(&self.state);
        running.for_each(|lease| state.pool.insert(lease));
        if !state.pool.is_empty() {
            state.host = log_failure(self.set_up(&state.pool));
        } else {
            log_failure(self.restore_transit_filter());
            log_failure(tear_down(self.owner));
        }
        for lease in ended {
            log_failure(self.conntrack.forget_udp_flows(&lease));
        }
    }

    /// Connects `namespace` to the network. A failure leaves nothing behind.
    pub(crate) fn attach(
        self: &Arc<Self>,
        namespace: &Namespace,
        ports: Vec<PortMapping>,
        bandwidth: Bandwidth,
    ) -> Result<Lease, NetworkError> {
        let (lease, gateway, mtu) = {
            let State { pool, host } = &mut *lock(&self.state);
            let host = match host {
                Some(host) => host,
                None => host.insert(self.set_up(pool)?),
            };
            (pool.allocate(host.subnets, ports)?, host.gateway, host.mtu)
        };
        let connect = || {
            let socket = veth::create(gateway, &lease, namespace, mtu, bandwidth)?;
            self.probe.warn_if_forwarding_fails(&socket, lease.subnets.gateway_v4());
            if let Some(host) = &mut lock(&self.state).host {
                host.rules.add(&lease).map_err(failed_to("add the port mappings"))?;
            }
            self.conntrack.forget_udp_flows(&lease)
        };
        connect().inspect_err(|_| self.detach(&lease))?;
        Ok(lease)
    }

    /// Removes the mappings and frees the address at once. The links follow after [`LINK_GRACE`] at the latest.
    pub(crate) fn detach(self: &Arc<Self>, lease: &Lease) {
        let gateway = {
            let State { pool, host } = &mut *lock(&self.state);
            pool.remove(lease.number);
            let Some(host) = host else { return };
            log_failure(host.rules.remove(lease).map_err(failed_to("remove the port mappings")));
            host.gateway
        };
        log_failure(self.conntrack.forget_udp_flows(lease));
        let (bridge, number) = (Arc::downgrade(self), lease.number);
        tokio::spawn(async move {
            tokio::time::sleep(LINK_GRACE).await;
            let Some(bridge) = bridge.upgrade() else { return };
            let deleted = unblock(move || bridge.delete_links(gateway, number)).await;
            log_failure(deleted.map_err(failed_to("delete the links of a container")));
        });
    }

    pub(crate) fn remove_if_unused(&self) -> Result<(), NetworkError> {
        let mut state = lock(&self.state);
        if state.pool.is_empty() && state.host.take().is_some() {
            self.services.close_dns(DnsClients::Bridge);
            tear_down(self.owner)?;
        }
        Ok(())
    }

    fn delete_links(&self, gateway: Gateway, number: u32) -> io::Result<()> {
        let mut links = Links::open()?;
        let indexes = veth::existing(&mut links, gateway, number)?;
        // The names may belong to the next container by now. Links that are created after this check get new indexes.
        let state = lock(&self.state);
        let is_unused = state.host.is_some() && !state.pool.contains(number);
        drop(state);
        if is_unused {
            indexes.into_iter().try_for_each(|index| links.delete(index))?;
        }
        Ok(())
    }

    fn set_up(self: &Arc<Self>, pool: &Pool) -> Result<Host, NetworkError> {
        self.build_host(pool).inspect_err(|_| {
            if pool.is_empty() {
                log_failure(tear_down(self.owner));
            }
        })
    }

    /// Creates the shared part of the network, or takes it over from the agent's previous run.
    fn build_host(self: &Arc<Self>, pool: &Pool) -> Result<Host, NetworkError> {
        let links = &mut Links::open().map_err(failed_to("open a netlink socket"))?;
        let gateway = Gateway::claim(links, self.owner)?;
        let routes = links.routes().map_err(failed_to("list the host's routes"))?;
        let destinations = Vec::from_iter(routes.iter().map(|route| route.destination));
        let subnets = match pool.subnets() {
            Some(subnets) => subnets,
            None => Subnets::choose(&self.config, gateway.slot, &destinations)?,
        };
        if !subnets.matches(&self.config) {
            tracing::warn!(
                "the bridge network keeps its subnets until the agent restarts without containers on that network"
            );
        }
        let mtu = veth::mtu(links, &routes).map_err(failed_to("determine the host's MTU"))?;
        gateway
            .configure(links, subnets)
            .map_err(failed_to("configure the gateway of the bridge network"))?;
        gateway
            .delete_unleased_links(links, pool)
            .map_err(failed_to("delete the links of ended containers"))?;
        let (dns_port, dns) = self
            .serve_dns(subnets)
            .map_err(failed_to("listen for DNS queries of the bridge network"))?;
        let watch = rules_watch::spawn(Arc::downgrade(self))
            .map_err(failed_to("subscribe to changes of nftables"))?;
        let filter = self
            .transit
            .save(links, subnets)
            .and_then(|()| self.transit.script())
            .map_err(failed_to("save the filter for IP forwarding"))?;
        let rules = Rules::install(gateway, subnets, dns_port, pool, &filter)?;
        forwarding::enable(subnets).map_err(failed_to("enable IP forwarding"))?;
        tracing::info!(link = gateway.name(), subnet = %subnets.v4, "the bridge network is ready");
        Ok(Host { gateway, subnets, mtu, rules, _tasks: [dns, watch] })
    }

    fn serve_dns(&self, subnets: Subnets) -> io::Result<(u16, AbortOnDropHandle<()>)> {
        let sockets = self.dns_sockets(subnets.gateway_v4().into())?;
        Ok((sockets.port()?, sockets.serve(&*self.services, DnsClients::Bridge)?))
    }

    fn dns_sockets(&self, gateway: IpAddr) -> io::Result<DnsSockets> {
        if let Some(sockets) = DnsSockets::inherit(&*self.services, DnsClients::Bridge, gateway) {
            return Ok(sockets);
        }
        for port in DNS_PORTS {
            match DnsSockets::bind((gateway, port).into()) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
                sockets => return sockets,
            }
        }
        Err(io::ErrorKind::AddrInUse.into())
    }

    fn restore_rules(&self) -> Result<(), NetworkError> {
        let State { pool, host } = &mut *lock(&self.state);
        let Some(host) = host else { return Ok(()) };
        if host.rules.restore(pool)? {
            tracing::warn!(
                table = host.gateway.name(),
                "restored the nftables rules that another program had deleted"
            );
            pool.leases().try_for_each(|lease| self.conntrack.forget_udp_flows(lease))?;
        }
        Ok(())
    }

    fn restore_transit_filter(&self) -> Result<(), NetworkError> {
        let script =
            self.transit.script().map_err(failed_to("read the filter for IP forwarding"))?;
        if script.is_empty() { Ok(()) } else { rules::apply(&script) }
    }
}

/// Deletes all links and rules. The gateway goes last, so that an agent that crashes here finds the rest again.
fn tear_down(owner: Owner) -> Result<(), NetworkError> {
    let remove = || {
        let links = &mut Links::open()?;
        let Some(gateway) = Gateway::find(links, owner)? else { return Ok(()) };
        gateway.delete_unleased_links(links, &Pool::default())?;
        rules::delete_table(gateway).and(links.delete(gateway.index))
    };
    remove().map_err(failed_to("remove the unused bridge network"))
}
