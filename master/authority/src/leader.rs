//! The interface to the leading master.

use std::fmt::Debug;

use mezzo_enrollment::Machine;
use mezzo_proto::v1::master::MasterStatus;
use mezzo_proto::v1::state::{Call, Response};
use mezzo_types::ClusterRange;
use tokio::sync::watch;

use crate::{Agents, AuthorityError};

/// One term of the leading master.
#[async_trait::async_trait]
pub trait Leader: Debug + Send + Sync {
    /// Calls the key-value store. The response may show uncommitted changes.
    async fn state(&self, owner: &str, call: Call) -> Result<Response, AuthorityError>;

    /// Waits until all earlier changes are committed, and a quorum has confirmed the leadership.
    async fn confirm(&self) -> Result<(), AuthorityError>;

    /// Returns the id of the last restore, recovery or repair, or 0. In the key-value store, only
    /// later writes have a higher version.
    fn restore_id(&self) -> u64;

    /// Resolves when the term ends.
    async fn gone(&self);

    /// Returns the `host:port` of each master.
    fn masters(&self) -> watch::Receiver<Vec<String>>;

    /// Returns the state of each master.
    fn master_statuses(&self) -> Vec<MasterStatus>;

    /// Returns all agents, after all earlier changes. The cost grows with the cluster.
    async fn agents(&self) -> Result<Agents, AuthorityError>;

    /// Marks an agent gone.
    async fn mark_agent_gone(&self, id: &str) -> Result<(), AuthorityError>;

    /// Removes the masters on `machine`, and waits until they have left the Raft group.
    async fn remove_masters(&self, machine: &Machine) -> Result<(), AuthorityError>;

    /// Changes the `host:port` of a master.
    async fn move_master(&self, node_id: u64, address: String) -> Result<(), AuthorityError>;

    /// Returns the range of the cluster network, if it has one.
    async fn network_range(&self) -> Result<Option<ClusterRange>, AuthorityError>;

    /// Returns the JSON of `--acls`, unless a plugin provides the ACLs.
    fn acls(&self) -> Option<String>;
}
