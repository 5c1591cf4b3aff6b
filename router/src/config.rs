//! The settings of a router.

use std::net::IpAddr;
use std::num::NonZeroUsize;

use ipnet::IpNet;

use crate::connector::Connector;
use crate::{AccessLog, Challenges, Limits};

/// The settings that stay fixed while a router runs.
#[derive(Clone, Debug, Default)]
pub struct Config {
    /// Limits on clients and backends.
    pub limits: Limits,
    /// Peers whose forwarding headers are kept, and to which no limit per address applies.
    pub trusted_proxies: Vec<IpNet>,
    /// Refuses backends on loopback. Link-local and other special addresses are always refused.
    pub refuses_loopback: bool,
    /// Number of worker threads; `None` for one per CPU.
    pub threads: Option<NonZeroUsize>,
    /// Port in redirects to HTTPS; `None` for 443.
    pub https_port: Option<u16>,
    /// Source of the answers to ACME challenges.
    pub challenges: Option<Challenges>,
    /// Log that gets a line for each request.
    pub access_log: Option<AccessLog>,
}

impl Config {
    pub(crate) fn connector(&self) -> Connector {
        Connector { refuses_loopback: self.refuses_loopback }
    }

    pub(crate) fn trusts(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|network| network.contains(&address))
    }
}
