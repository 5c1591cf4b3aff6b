//! Determines this master's node id and address.

use std::net::SocketAddr;

use mezzo_access::Identity;
use mezzo_master_core::MASTERS_MAX;
use mezzo_proto::storage::v1::MasterRecord;
use mezzo_replicated_log::{Log, StartError};
use mezzo_store::Store;

use crate::cluster::join::{self, JoinError, StoredIdentity};
use crate::flags::Flags;
use crate::registry::store::{cluster_id, is_restored_alone};

/// Reason why the node id could not be determined.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeIdentityError {
    #[error("could not read the replicated log")]
    Log(#[source] StartError),
    #[error(
        "--initial-cluster={cluster} does not name this master, whose address is {own}: set \
         --hostname and --port to match an entry"
    )]
    NotListed { cluster: String, own: String },
    #[error("--initial-cluster lists {0} masters: a cluster can have at most {MASTERS_MAX}")]
    TooManyMasters(usize),
    #[error(
        "--initial-cluster creates a new cluster, but this master was restored or recovered; remove the flag on \
         all masters, and add the other masters with `mezzo master join {0}`"
    )]
    Restored(String),
    #[error("could not join the cluster")]
    Join(#[source] JoinError),
}

/// This master's identity in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeIdentity {
    /// Raft node id.
    pub(crate) node_id: u64,
    /// Advertised `host:port`.
    pub(crate) address: String,
    pub(crate) hostname: String,
    /// Advertised IP address and port.
    pub(crate) advertised: SocketAddr,
    /// Highest registry format that this master supports.
    pub(crate) format: u32,
    /// Node ids and addresses of the masters known at startup, including this master.
    pub(crate) initial_masters: Vec<(u64, String)>,
    /// True if the masters in `initial_masters` bootstrap a new cluster; false if the cluster
    /// already existed.
    is_founder: bool,
}

impl NodeIdentity {
    /// Takes the node id from the store or from `--initial-cluster`, or requests an id from the
    /// cluster.
    pub(crate) async fn determine(
        flags: &Flags,
        identity: &Identity,
        store: &Store,
        bound: SocketAddr,
    ) -> Result<Self, NodeIdentityError> {
        let ip = flags.advertise_ip.unwrap_or(bound.ip());
        let bound = SocketAddr::new(ip, bound.port());
        let hostname = flags.hostname.clone().unwrap_or_else(|| bound.ip().to_string());
        let address = if hostname.contains(':') {
            format!("[{hostname}]:{}", bound.port())
        } else {
            format!("{hostname}:{}", bound.port())
        };

        let stored = Log::node_id(store).map_err(NodeIdentityError::Log)?;
        let mut node = Self {
            node_id: stored.unwrap_or_default(),
            address,
            hostname,
            advertised: bound,
            format: flags.format(),
            initial_masters: Vec::new(),
            is_founder: false,
        };

        if !flags.join.is_empty() {
            let cluster_id = cluster_id(store);
            let has_log = Log::has_committed_entries(store).map_err(NodeIdentityError::Log)?;
            let stored_identity =
                stored.map(|node_id| StoredIdentity { node_id, cluster_id, has_log });
            let joined =
                join::join(&flags.join, identity, &node.record(), stored_identity.as_ref()).await;
            let joined = joined.map_err(NodeIdentityError::Join)?;
            node.node_id = joined.node_id;
            node.initial_masters = joined.masters;
            return Ok(node);
        }

        let founders = founders(&flags.initial_cluster);
        // Check only the first start, so that the members of an existing larger cluster can still
        // restart.
        if stored.is_none() && founders.len() > MASTERS_MAX {
            return Err(NodeIdentityError::TooManyMasters(founders.len()));
        }
        // The listed masters would enter the registry without being members of the raft group.
        if founders.iter().any(|(id, _)| Some(*id) != stored) && is_restored_alone(store) {
            return Err(NodeIdentityError::Restored(node.address));
        }

        let founder_id =
            founders.iter().find(|(_, founder)| *founder == node.address).map(|(id, _)| *id);
        node.node_id = match (stored, founder_id) {
            (Some(node_id), _) | (None, Some(node_id)) => node_id,
            (None, None) if founders.is_empty() => 1,
            (None, None) => {
                let cluster = flags.initial_cluster.join(",");
                return Err(NodeIdentityError::NotListed { cluster, own: node.address });
            }
        };

        // Decide whether this master is an initial member (a founder) of the cluster. With
        // `--initial-cluster`, it is a founder only if its node id is among the ids derived from
        // that list, because a master that joined later may be started with the flag too. Without
        // the flag, it is a founder only if it has no stored node id.
        node.is_founder = if founders.is_empty() {
            stored.is_none()
        } else {
            founders.iter().any(|(founder, _)| *founder == node.node_id)
        };
        node.initial_masters =
            if founders.is_empty() { vec![(node.node_id, node.address.clone())] } else { founders };
        Ok(node)
    }

    /// Returns the record that this master announces to its peers.
    pub(crate) fn record(&self) -> MasterRecord {
        MasterRecord {
            node_id: self.node_id,
            address: self.address.clone(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            format: self.format,
        }
    }

    #[cfg(test)]
    pub(crate) fn single_node() -> Self {
        let bound = SocketAddr::from(([127, 0, 0, 1], 5050));
        Self {
            node_id: 1,
            address: bound.to_string(),
            hostname: bound.ip().to_string(),
            advertised: bound,
            format: mezzo_master_core::NEWEST_FORMAT,
            initial_masters: vec![(1, bound.to_string())],
            is_founder: true,
        }
    }

    /// Returns the initial raft voters; empty if the cluster already exists.
    pub(crate) fn founders(&self) -> Vec<u64> {
        if self.is_founder {
            self.initial_masters.iter().map(|(node_id, _)| *node_id).collect()
        } else {
            Vec::new()
        }
    }
}

/// Assigns node ids by sorted address, so that the order in `--initial-cluster` does not matter.
fn founders(addresses: &[String]) -> Vec<(u64, String)> {
    let mut addresses = addresses.to_vec();
    addresses.sort();
    (1..).zip(addresses).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_ids_do_not_depend_on_address_order() {
        let numbered =
            |names: &[&str]| founders(&names.iter().map(|&n| n.to_owned()).collect::<Vec<_>>());
        assert_eq!(numbered(&["b:1", "a:2", "a:1"]), numbered(&["a:1", "b:1", "a:2"]));
        assert_eq!(numbered(&["b:1", "a:1"]), [(1, "a:1".to_owned()), (2, "b:1".to_owned())]);
    }
}
