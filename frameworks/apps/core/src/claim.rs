//! The hosts and TCP ports that have one owner.

use std::fmt;
use std::str::FromStr;

use mezzo_apps_model::{PathId, Route, is_host_name};
use mezzo_types::RoleError;
use serde::{Deserialize, Serialize};

/// Maximum number of assigned domains and ports, which keeps their records below 2 MiB.
pub(crate) const DOMAINS_MAX: usize = 1000;

/// The part of a route that has one owner. It is written as `shop.example.org` or `:5432`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Claim {
    /// A host name, with all its paths and protocols.
    Host(String),
    /// A TCP port of the routers.
    Port(u16),
}

impl Claim {
    /// Returns the port of a TCP route, or the host of any other route.
    pub fn of(route: &Route) -> Claim {
        route.port.map_or_else(|| Claim::Host(route.host.clone()), Claim::Port)
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Claim::Host(host) => formatter.write_str(host),
            Claim::Port(port) => write!(formatter, ":{port}"),
        }
    }
}

impl FromStr for Claim {
    type Err = DomainError;

    fn from_str(text: &str) -> Result<Claim, DomainError> {
        match text.strip_prefix(':').map(str::parse::<u16>) {
            Some(Ok(port @ 1..)) => Ok(Claim::Port(port)),
            None if is_host_name(text) => Ok(Claim::Host(text.to_owned())),
            _ => Err(DomainError::Name(text.to_owned())),
        }
    }
}

/// The reason why the owner of a domain, host or TCP port cannot change.
#[derive(Debug, thiserror::Error)]
pub enum DomainError {
    #[error(
        "invalid name '{0}': must be a TCP port such as :5432, or a host name in lower case without a wildcard, such as shop.example.org"
    )]
    Name(String),
    #[error(
        "invalid domain '{0}': must be a host name in lower case without the wildcard, such as apps.example.org"
    )]
    Wildcard(String),
    #[error(transparent)]
    Role(#[from] RoleError),
    #[error(
        "At most {DOMAINS_MAX} domains and ports can be assigned; remove a domain, or assign a parent domain instead"
    )]
    TooMany,
    #[error("'{0}' is not assigned to a role")]
    Unassigned(String),
    #[error("No role has a claim to '{0}'")]
    Unclaimed(Claim),
    #[error(
        "'{claim}' leads to the app '{app}', whose clients would fail; --force removes its routes from all apps ({apps} in total)"
    )]
    InUse { claim: Claim, app: PathId, apps: usize },
    #[error(
        "The role '{role}' would lose its claim to '{claim}' ({claims} lost in total): its routes keep working, but no update or rollback can bring back a removed route; assign that name to '{role}' first, or confirm with --force"
    )]
    Displaces { claim: Claim, role: String, claims: usize },
}
