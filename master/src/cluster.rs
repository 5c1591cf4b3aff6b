//! The raft group of masters: membership, addresses and joining.

pub(crate) mod addresses;
pub(crate) mod full_disk;
pub(crate) mod join;
pub(crate) mod membership;
pub(crate) mod membership_requests;
pub(crate) mod node_identity;
pub(crate) mod versions;
pub(crate) mod zookeeper;
