//! The part of the network that all containers share: its setup and its removal.

use std::io;
use std::net::SocketAddrV4;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use tokio_util::task::AbortOnDropHandle;

use super::cluster::{FastPath, Filters, Tunnel};
use super::forwarding::Family;
use super::gateway::{Gateway, Owner};
use super::pool::{Lease, Pool};
use super::probe::Probe;
use super::rules::{self, Rules};
use super::subnets::Subnets;
use super::{Bridge, Kind, State, veth};
use crate::error::{failed_to, log_failure};
use crate::links::Links;
use crate::netlink::optional;
use crate::services::DnsSockets;
use crate::{ClusterSettings, NetworkError};

/// Ports for the DNS server, to which the rules redirect port 53. The host may need port 53 itself,
/// and any user could take an unprivileged port while the agent is down.
pub(super) const DNS_PORTS: Range<u16> = 1000..1024;

pub(super) struct Host {
    pub gateway: Gateway,
    pub subnets: Subnets,
    pub mtu: u32,
    pub rules: Rules,
    /// Unused on the bridge network.
    pub tunnel: Tunnel,
    /// Off on the bridge network.
    pub fast_path: FastPath,
    pub probe: Option<Arc<Probe>>,
    /// The task that probes other machines, if the network has a tunnel.
    pub prober: Option<AbortOnDropHandle<()>>,
    _dns: AbortOnDropHandle<()>,
}

pub(super) struct FailedSetup {
    pub time: Instant,
    pub message: String,
}

impl Bridge {
    /// Returns the host's part of the network, which this function builds if necessary.
    pub(super) fn set_up<'a>(&self, state: &'a mut State) -> Result<&'a Host, NetworkError> {
        state.failed_setup = None;
        match state.host.take().map_or_else(|| self.build_host(state), Ok) {
            Ok(host) => Ok(state.host.insert(host)),
            Err(error) => {
                if state.pool.is_empty() {
                    log_failure(tear_down(self.owner));
                }
                let message = mezzo_telemetry::chain(&error).to_string();
                state.failed_setup = Some(FailedSetup { time: Instant::now(), message });
                Err(error)
            }
        }
    }

    /// Removes the host's part of the network, if it exists.
    pub(super) fn remove_host(&self, state: &mut State) -> Result<(), NetworkError> {
        if state.host.take().is_none() {
            return Ok(());
        }
        self.services.close_dns(self.kind.dns_clients());
        tear_down(self.owner)
    }

    /// Creates the shared part of the network, or takes it over from the agent's previous run.
    fn build_host(&self, state: &State) -> Result<Host, NetworkError> {
        if self.kind == Kind::Cluster && state.settings().is_none() {
            return Err(NetworkError::NoAssignment);
        }

        let pool = &state.pool;
        let links = &mut Links::open().map_err(failed_to("open a netlink socket"))?;
        let gateway = Gateway::claim(links, self.owner, self.kind)?;

        let routes = links.routes().map_err(failed_to("list the host's routes"))?;
        let destinations = Vec::from_iter(routes.iter().map(|route| route.destination));
        let subnets = match (pool.subnets(), state.settings()) {
            (Some(subnets), _) => subnets,
            (None, Some(settings)) => self.choose_cluster_subnets(links, gateway, settings)?,
            (None, None) => Subnets::choose(&self.config, gateway.slot, &destinations)?,
        };
        if self.kind == Kind::Bridge && !subnets.matches(&self.config) {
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

        let (dns_address, dns) = self
            .serve_dns(subnets)
            .map_err(failed_to("listen for DNS queries of the bridge network"))?;
        let filters =
            state.cluster.as_ref().map(|cluster| Filters::new(cluster, pool, gateway, subnets.v4));
        let mut rules = Rules::install(gateway, dns_address, filters.unwrap_or_default(), pool)?;
        if !state.is_recovering {
            log_failure(rules.protect(pool));
        }

        for family in Family::all_of(subnets) {
            self.transit.lock().enable_forwarding(family)?;
        }

        let probe = log_failure(Probe::create(gateway, &Lease::for_probe(subnets))).map(Arc::new);
        if let Some(probe) = &probe
            && self.services.has_dns()
        {
            // The first container may need the detour. The monitor reports a failure if it lasts.
            probe.check_dns(|| rules.add_dns_detour()).ok();
        }

        let mut ranges = vec![subnets.v4];
        ranges.extend(state.settings().map(ClusterSettings::routed_range));
        self.services.set_dns_ranges(self.kind.dns_clients(), ranges);

        let name = self.kind.name();
        tracing::info!(link = gateway.name(), subnet = %subnets.v4, "the {name} network is ready");
        Ok(Host {
            gateway,
            subnets,
            mtu,
            rules,
            tunnel: Tunnel::new(gateway),
            fast_path: FastPath::new(gateway, self.kind == Kind::Cluster && self.config.fast_path),
            probe,
            prober: None,
            _dns: dns,
        })
    }

    fn serve_dns(&self, subnets: Subnets) -> io::Result<(SocketAddrV4, AbortOnDropHandle<()>)> {
        let gateway = subnets.gateway_v4();
        let clients = self.kind.dns_clients();
        let sockets = match DnsSockets::inherit(&*self.services, clients, gateway.into()) {
            Some(sockets) => sockets,
            None => DnsSockets::bind_any(gateway.into(), DNS_PORTS)?,
        };
        let address = SocketAddrV4::new(gateway, sockets.port()?);
        Ok((address, sockets.serve(&*self.services, clients)?))
    }
}

/// Deletes all links and rules. The gateway goes last, so that an agent that crashes here finds the
/// rest again.
pub(super) fn tear_down(owner: Owner) -> Result<(), NetworkError> {
    let remove = || {
        let links = &mut Links::open()?;
        let Some(gateway) = Gateway::find(links, owner)? else { return Ok(()) };
        if let Some(tunnel) = optional(libc::ENODEV, links.index(&gateway.tunnel_name()))? {
            links.delete(tunnel)?;
        }
        gateway.delete_unleased_links(links, &Pool::default())?;
        rules::delete_tables(gateway).and(links.delete(gateway.index))
    };
    remove().map_err(failed_to("remove the unused bridge network"))
}
