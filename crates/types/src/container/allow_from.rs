//! The clients that may connect to a container on the cluster network.

use std::collections::BTreeSet;

use mezzo_proto::v1;

use super::{ContainerError, is_cluster_network};
use crate::validate_role;

/// Maximum number of allowed roles. Each role is a rule that new connections pass.
const ROLES_MAX: usize = 32;

/// The clients that may connect to a container. Mapped host ports are open to all clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AllowFrom {
    /// The cluster's default: all clients, or the container's own role.
    #[default]
    Default,
    All,
    /// The tasks on the cluster network that have exactly one of these roles, and those of the
    /// [admitted segments](super::Segments::admitted).
    Roles(BTreeSet<String>),
}

impl AllowFrom {
    pub(super) fn parse(info: &v1::NetworkInfo) -> Result<Self, ContainerError> {
        let Some(allowed) = &info.allow_from else { return Ok(Self::Default) };

        let invalid = |rule: &str| ContainerError::new("the list of allowed roles", rule);
        if !is_cluster_network(info.name()) {
            return Err(invalid(
                "only the network 'cluster' filters connections; use that network",
            ));
        }
        if allowed.roles.len() > ROLES_MAX {
            return Err(invalid(&format!("it can have at most {ROLES_MAX} roles")));
        }
        for role in &allowed.roles {
            validate_role(role).map_err(|error| invalid(&error.to_string()))?;
        }

        let names_clients = !allowed.roles.is_empty() || !allowed.segments.is_empty();
        match (allowed.all(), names_clients) {
            (true, false) => Ok(Self::All),
            (false, true) => Ok(Self::Roles(allowed.roles.iter().cloned().collect())),
            _ => Err(invalid("either name at least one role or segment, or allow all clients")),
        }
    }
}
