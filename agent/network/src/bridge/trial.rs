//! Tests the bridge network on a host, with or without a running agent.

use std::net::SocketAddrV4;
use std::path::Path;

use super::Kind;
use super::cluster::Filters;
use super::forwarding::IPV4;
use super::gateway::{Gateway, Owner};
use super::host::{DNS_PORTS, tear_down};
use super::pool::Pool;
use super::probe::Probe;
use super::rules::Rules;
use super::subnets::Subnets;
use crate::error::failed_to;
use crate::links::Links;
use crate::services::DnsSockets;
use crate::{Config, NetworkError, sysctl};

/// Takes the place of an agent's directory. All trials share it, so a trial removes the leftovers
/// of a killed trial.
const OWNER: &str = "/dev/null";

/// The results of a temporary bridge network.
#[derive(Debug)]
pub struct Trial {
    /// An error if the host does not forward the packets of containers.
    pub forwarding: Result<(), NetworkError>,
    /// An error if containers cannot reach the agent's DNS server.
    pub dns: Result<(), NetworkError>,
    /// An error if the rules do not survive `flush ruleset`.
    pub flush: Result<(), NetworkError>,
}

impl Trial {
    /// Builds a network with one container, and sends packets through the host's firewalls. The
    /// host's settings stay unchanged. Blocks.
    ///
    /// # Errors
    /// The network cannot be built or removed.
    pub fn run() -> Result<Self, NetworkError> {
        let owner = Owner::new(Path::new(OWNER), Kind::Bridge);
        tear_down(owner)?;
        let trial = Self::build_and_probe(owner);
        let removal = tear_down(owner);
        trial.and_then(|trial| removal.map(|()| trial))
    }

    fn build_and_probe(owner: Owner) -> Result<Self, NetworkError> {
        let links = &mut Links::open().map_err(failed_to("open a netlink socket"))?;
        // An agent enables forwarding only when it creates its gateway.
        let has_agent = Gateway::any_exists(links).map_err(failed_to("list the host's links"))?;
        let setting = if has_agent { IPV4.check() } else { Ok(()) };

        let gateway = Gateway::claim(links, owner, Kind::Bridge)?;
        let routes = links.routes().map_err(failed_to("list the host's routes"))?;
        let destinations = Vec::from_iter(routes.iter().map(|route| route.destination));
        let subnets = Subnets::choose(&Config::default(), gateway.slot, &destinations)?;
        gateway
            .configure(links, subnets)
            .map_err(failed_to("configure the gateway of the bridge network"))?;

        let dns = DnsSockets::bind_any(subnets.gateway_v4().into(), DNS_PORTS)
            .and_then(|sockets| Ok((sockets.port()?, sockets)));
        let (dns_port, _sockets) =
            dns.map_err(failed_to("listen for DNS queries of the bridge network"))?;

        let mut pool = Pool::default();
        let dns = SocketAddrV4::new(subnets.gateway_v4(), dns_port);
        let mut rules = Rules::install(gateway, dns, Filters::default(), &pool)?;

        let lease = pool.allocate(subnets, Vec::new())?;
        let probe = Probe::create(gateway, &lease)?;
        let [link, _] = gateway.link_names(lease.number);
        sysctl::set(&IPV4.setting(&link), "1").map_err(failed_to("enable IP forwarding"))?;

        Ok(Self {
            forwarding: setting.and_then(|()| probe.check_forwarding()),
            dns: probe.check_dns(|| rules.add_dns_detour()),
            flush: rules.protect(&pool),
        })
    }
}
