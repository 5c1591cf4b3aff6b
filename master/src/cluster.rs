//! The group of masters: who is in it, where they are, and who joins.

pub(crate) mod addresses;
pub(crate) mod join;
pub(crate) mod membership;
pub(crate) mod membership_requests;
pub(crate) mod node_identity;
pub(crate) mod versions;
pub(crate) mod zookeeper;
