//! The principal and the names in each certificate. The masters derive both, and ignore those in a
//! signing request.

use std::net::IpAddr;

use mezzo_access::{MASTER_NAME, SchedulerKind};
use mezzo_authorization::ROUTER_PREFIX;
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::pki_types::DnsName;

use crate::Certified;

/// Maximum number of a machine's host names and addresses.
const HOSTS_MAX: usize = 16;
/// Maximum length of a user's name: the limit for a common name (RFC 5280, appendix A).
const USER_NAME_BYTES_MAX: usize = 64;
/// Top-level domains in which no machine may have a name.
const RESERVED_DOMAINS: [&str; 2] = ["mezzo", "mesos"];

/// The program or person that holds a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Holder {
    Master,
    AppScheduler,
    ServiceScheduler,
    /// Root's commands on a master's machine, with the permission set `admin`.
    Admin,
    Agent,
    Router,
    User,
}

impl Holder {
    /// Returns this holder's principal. `name` is the name of the machine or user.
    pub fn principal(self, name: &str) -> String {
        match self {
            Self::Master => "master".to_owned(),
            Self::AppScheduler => SchedulerKind::APPS.name.to_owned(),
            Self::ServiceScheduler => SchedulerKind::SERVICES.name.to_owned(),
            Self::Admin => format!("admin/{name}"),
            Self::Agent => format!("agent/{name}"),
            Self::Router => format!("{ROUTER_PREFIX}{name}"),
            Self::User => name.to_owned(),
        }
    }

    /// Returns the daemon that has this principal, if any.
    pub fn daemon_with(principal: &str) -> Option<Self> {
        let (_, machine) = principal.split_once('/').unwrap_or_default();
        let daemons =
            [Self::Master, Self::AppScheduler, Self::ServiceScheduler, Self::Agent, Self::Router];
        daemons.into_iter().find(|daemon| daemon.principal(machine) == principal)
    }

    pub fn is_daemon(self) -> bool {
        !matches!(self, Self::Admin | Self::User)
    }
}

/// An invalid name of a machine or user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("invalid name {0:?}: must be an IP address, or a host name outside .mezzo and .mesos")]
    Host(String),
    #[error("the machine has {0} host names and addresses: must be between 1 and {HOSTS_MAX}")]
    HostCount(usize),
    #[error(
        "invalid user name {0:?}: must start with a letter or digit, and consist of at most \
         {USER_NAME_BYTES_MAX} letters, digits, '-', '_', '.' and '@'"
    )]
    User(String),
    #[error("the name '{0}' is the principal of a daemon; choose another user name")]
    Reserved(String),
}

/// Checks that a user's name cannot be mistaken for another principal.
pub fn check_user_name(name: &str) -> Result<(), NameError> {
    let is_valid = name.len() <= USER_NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c));
    match Holder::daemon_with(name) {
        Some(_) => Err(NameError::Reserved(name.to_owned())),
        None if is_valid => Ok(()),
        None => Err(NameError::User(name.to_owned())),
    }
}

/// The names of a machine. No two machines of a cluster share a name or a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// A host name or an IP address.
    pub name: String,
    /// The host names and IP addresses for the certificates. They must include the host that the
    /// daemons announce.
    pub hosts: Vec<String>,
}

impl Machine {
    /// Validates the names, and returns them sorted and in their canonical spelling.
    pub fn normalized(&self) -> Result<Self, NameError> {
        let hosts = self.hosts.iter().map(|host| Self::canonical_host(host));
        let mut hosts = hosts.collect::<Result<Vec<_>, _>>()?;
        hosts.sort();
        hosts.dedup();
        match hosts.len() {
            1..=HOSTS_MAX => Ok(Self { name: Self::canonical_host(&self.name)?, hosts }),
            count => Err(NameError::HostCount(count)),
        }
    }

    /// Returns one spelling for all spellings of a host that TLS clients treat as equal. Rejects
    /// wildcards.
    pub fn canonical_host(host: &str) -> Result<String, NameError> {
        if let Ok(ip) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            return Ok(ip.to_canonical().to_string());
        }

        let name = host.trim_end_matches('.').to_ascii_lowercase();
        let is_reserved =
            name.rsplit_once('.').is_some_and(|(_, top)| RESERVED_DOMAINS.contains(&top));
        if DnsName::try_from(name.as_str()).is_err() || is_reserved {
            return Err(NameError::Host(host.to_owned()));
        }
        Ok(name)
    }

    /// Returns the name and the hosts.
    pub fn all_names(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.name).chain(&self.hosts)
    }

    /// Returns whether a `host:port` is on this machine.
    pub fn has_address(&self, address: &str) -> bool {
        let (host, _) = address.rsplit_once(':').unwrap_or_default();
        Self::canonical_host(host).is_ok_and(|host| self.hosts.contains(&host))
    }

    pub(crate) fn subject(&self, holder: Holder) -> Subject {
        // With the machine's hosts, a compromised router could pose as the other daemons of its
        // machine.
        let is_server = holder.is_daemon() && holder != Holder::Router;
        let hosts = if is_server { self.hosts.clone() } else { Vec::new() };
        Subject { holder, name: self.name.clone(), hosts }
    }
}

/// The owner of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subject {
    pub holder: Holder,
    /// The name of the user, or the [machine's lasting name](crate::Member::principal_name).
    pub name: String,
    /// Empty if the certificate is only for a client.
    pub hosts: Vec<String>,
}

impl Subject {
    pub(crate) fn certified(&self) -> Certified {
        Certified { principal: self.holder.principal(&self.name), hosts: self.hosts.clone() }
    }
}

/// Returns the DNS name that all copies of the daemon with this principal share.
pub(crate) fn shared_name(principal: &str) -> Option<&'static str> {
    match Holder::daemon_with(principal)? {
        Holder::Master => Some(MASTER_NAME),
        Holder::AppScheduler => Some(SchedulerKind::APPS.certificate_name),
        Holder::ServiceScheduler => Some(SchedulerKind::SERVICES.certificate_name),
        Holder::Admin | Holder::Agent | Holder::Router | Holder::User => None,
    }
}
