//! The owners of host names: the masters, and the roles to which administrators have assigned
//! domains or TCP ports. A wildcard domain assigns `ROLE.DOMAIN` to each role.
//!
//! The innermost assignment counts, and includes the role's subroles. It leaves the routes of other
//! roles working, but once removed, those routes cannot return, not even in a rollback.
//!
//! No route may have a master's name or address. Its subdomains, `localhost` and other IP addresses
//! need an assignment. Other names of the masters, such as that of a load balancer, are unknown
//! here, so an administrator should assign them to a trusted role.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use mezzo_apps_model::is_host_name;
use mezzo_types::{is_same_or_subrole, validate_role};
use serde::{Deserialize, Serialize};

use super::routes::RouteError;
use crate::claim::DOMAINS_MAX;
use crate::store::{Snapshot, Store, Table};
use crate::{Claim, DomainError};

/// Names that lead to the masters in every cluster.
const MASTER_ALIASES: [&str; 3] = ["leader.mesos", "master.mesos", "master.mezzo"];

#[derive(Serialize, Deserialize)]
struct DomainRecord {
    name: String,
    role: String,
}

#[derive(Clone, Default)]
pub(crate) struct Domains {
    /// The role of each assigned domain, and of each assigned port as `:PORT`.
    roles: BTreeMap<String, String>,
    /// The domain of the routers' settings.
    wildcard: Option<String>,
    /// The host names and addresses of the masters. They are not stored, because the masters know
    /// them.
    masters: BTreeSet<String>,
}

impl Domains {
    pub fn restore(snapshot: &mut Snapshot, wildcard: Option<String>) -> Domains {
        let records = snapshot.read::<DomainRecord>(Table::Domains).into_iter();
        let roles = records.map(|DomainRecord { name, role }| (name, role)).collect();
        Domains { roles, wildcard, masters: BTreeSet::new() }
    }

    pub fn set_masters(&mut self, hosts: BTreeSet<String>) {
        self.masters = hosts;
    }

    /// Returns a copy in which `name` is assigned to `role`, or to no role.
    pub fn with(&self, name: &Claim, role: Option<String>) -> Result<Domains, DomainError> {
        let name = name.to_string();
        let mut changed = self.clone();
        if let Some(role) = role {
            validate_role(&role)?;
            changed.roles.insert(name, role);
        } else if changed.roles.remove(&name).is_none() {
            return Err(DomainError::Unassigned(name));
        }

        if changed.roles.len() > DOMAINS_MAX { Err(DomainError::TooMany) } else { Ok(changed) }
    }

    /// Returns a copy with another wildcard domain.
    pub fn with_wildcard(&self, wildcard: Option<String>) -> Result<Domains, DomainError> {
        match wildcard {
            Some(name) if !is_host_name(&name) => Err(DomainError::Wildcard(name)),
            _ => Ok(Domains { wildcard, ..self.clone() }),
        }
    }

    /// Writes or deletes the record of `name`.
    pub fn store(&self, name: &Claim, store: &mut Store) {
        let name = name.to_string();
        // The store would ignore the write if the previous record is unreadable.
        store.discard(&Table::Domains.key(&name));
        if let Some(role) = self.roles.get(&name) {
            store.put(
                Table::Domains,
                &name,
                &DomainRecord { name: name.clone(), role: role.clone() },
            );
        }
    }

    /// Returns the role of each assigned domain and port.
    pub fn assignments(&self) -> &BTreeMap<String, String> {
        &self.roles
    }

    /// Returns whether exactly this name is assigned.
    pub fn is_assigned(&self, name: &Claim) -> bool {
        self.roles.contains_key(&name.to_string())
    }

    /// Returns the name and the role of the innermost assignment that contains `claim`, unless
    /// `role` may use that assignment.
    pub fn foreign_assignment(&self, claim: &Claim, role: &str) -> Option<(String, String)> {
        let text = claim.to_string();
        let (name, owner) = enclosing(&text).find_map(|name| Some((name, self.owner(name)?)))?;
        if is_same_or_subrole(role, owner) {
            None
        } else {
            Some((name.to_owned(), owner.to_owned()))
        }
    }

    /// Returns the role to which exactly this name belongs.
    fn owner<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        if let Some(role) = self.roles.get(name) {
            return Some(role);
        }
        let (label, parent) = name.split_once('.')?;
        (self.wildcard.as_deref() == Some(parent)).then_some(label)
    }

    /// Checks that an app of `role` may add a route for `claim`.
    ///
    /// Browsers share cookies between the ports of a host, and accept them from its subdomains. A
    /// page under such a name could therefore lock its visitors out of the web interface.
    pub fn check(&self, claim: &Claim, role: &str) -> Result<(), RouteError> {
        let foreign = self.foreign_assignment(claim, role);
        let host = match (claim, &foreign) {
            (Claim::Host(host), _) => host.as_str(),
            (Claim::Port(_), None) => return Ok(()),
            (Claim::Port(_), Some((_, owner))) => {
                return Err(RouteError::PortAssigned { role: owner.clone() });
            }
        };

        if self.masters.contains(host) || MASTER_ALIASES.contains(&host) {
            return Err(RouteError::Master);
        }
        if let Some((domain, owner)) = foreign {
            return Err(RouteError::Assigned { domain, role: owner });
        }

        for domain in enclosing(host) {
            if self.owner(domain).is_some() {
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
