//! The owners of host names: the masters, and the roles to which administrators have assigned
//! domains.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mezzo_apps_model::is_host_name;
use mezzo_types::{RoleError, is_same_or_subrole, validate_role};
use serde::{Deserialize, Serialize};

use super::routes::RouteError;
use crate::store::{Snapshot, Store, Table};

/// Maximum number of assigned domains, which keeps their records below 2 MiB.
const DOMAINS_MAX: usize = 1000;

/// Names that lead to the masters in every cluster.
const MASTER_ALIASES: [&str; 3] = ["leader.mesos", "master.mesos", "master.mezzo"];

/// The reason why the assignment of a domain cannot change.
#[derive(Debug, thiserror::Error)]
pub enum DomainError {
    #[error(
        "invalid domain '{0}': must be a host name in lower case, such as shop.example.org, without a wildcard"
    )]
    Name(String),
    #[error(transparent)]
    Role(#[from] RoleError),
    #[error(
        "At most {DOMAINS_MAX} domains can be assigned; remove a domain, or assign a parent domain instead"
    )]
    TooMany,
    #[error("Domain '{0}' is not assigned to a role")]
    Unassigned(String),
}

#[derive(Serialize, Deserialize)]
struct Record {
    name: String,
    role: String,
}

#[derive(Default)]
pub(crate) struct Domains {
    /// The role of each assigned domain.
    roles: BTreeMap<String, String>,
    /// The host names and addresses of the masters. They are not stored, because the masters know
    /// them.
    masters: BTreeSet<String>,
}

impl Domains {
    pub fn restore(snapshot: &mut Snapshot) -> Domains {
        let records = snapshot.read::<Record>(Table::Domains).into_iter();
        let roles = records.map(|Record { name, role }| (name, role)).collect();
        Domains { roles, masters: BTreeSet::new() }
    }

    pub fn set_masters(&mut self, hosts: BTreeSet<String>) {
        self.masters = hosts;
    }

    /// Assigns a domain, or moves it to another role.
    pub fn assign(
        &mut self,
        name: String,
        role: String,
        store: &mut Store,
    ) -> Result<(), DomainError> {
        if !is_host_name(&name) {
            return Err(DomainError::Name(name));
        }
        validate_role(&role)?;
        if self.roles.len() >= DOMAINS_MAX && !self.roles.contains_key(&name) {
            return Err(DomainError::TooMany);
        }

        // The store would ignore the write if the previous record is unreadable.
        store.discard(&Table::Domains.key(&name));
        store.put(Table::Domains, &name, &Record { name: name.clone(), role: role.clone() });
        self.roles.insert(name, role);
        Ok(())
    }

    pub fn release(&mut self, name: String, store: &mut Store) -> Result<(), DomainError> {
        if self.roles.remove(&name).is_none() {
            return Err(DomainError::Unassigned(name));
        }
        store.delete(Table::Domains, name);
        Ok(())
    }

    /// Returns the role of each assigned domain.
    pub fn assignments(&self) -> &BTreeMap<String, String> {
        &self.roles
    }

    /// Returns the innermost assigned domain that contains `host`, unless `role` may use that
    /// domain.
    pub fn foreign_domain<'a>(&self, host: &'a str, role: &str) -> Option<&'a str> {
        let domain = enclosing(host).find(|domain| self.roles.contains_key(*domain))?;
        if is_same_or_subrole(role, &self.roles[domain]) { None } else { Some(domain) }
    }

    /// Checks that an app of `role` may add a route for `host`.
    ///
    /// Browsers share cookies between the ports of a host, and accept them from its subdomains. A
    /// page under such a name could therefore lock its visitors out of the web interface.
    pub fn check_route(&self, host: &str, role: &str) -> Result<(), RouteError> {
        if self.masters.contains(host) || MASTER_ALIASES.contains(&host) {
            return Err(RouteError::Master);
        }
        if let Some(domain) = self.foreign_domain(host, role) {
            return Err(RouteError::Assigned(domain.to_owned()));
        }

        for domain in enclosing(host) {
            if self.roles.contains_key(domain) {
                return Ok(());
            }
            // Browsers accept no cookies for a whole top-level domain, such as `localhost`.
            if self.masters.contains(domain) && domain.contains('.') {
                return Err(RouteError::BelowMaster(domain.to_owned()));
            }
        }

        // A master announces one address, but its machine may have more.
        if host == "localhost" || host.parse::<Ipv4Addr>().is_ok() {
            return Err(RouteError::Address);
        }
        Ok(())
    }
}

/// Returns `host` and its parent domains, the longest first.
fn enclosing(host: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(host), |name| Some(name.split_once('.')?.1))
}
