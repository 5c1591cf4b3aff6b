//! The two built-in networks of an agent.

use std::ops::Range;

use super::gateway::SLOTS;
use crate::{BRIDGE, CLUSTER, DnsClients};

/// The cluster network has slots of its own, so that the bridge network's names and subnet do not
/// depend on it.
const FIRST_CLUSTER_SLOT: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Bridge,
    Cluster,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Bridge => BRIDGE,
            Self::Cluster => CLUSTER,
        }
    }

    /// Returns the numbers that the gateway's name can have.
    pub(super) fn slots(self) -> Range<usize> {
        match self {
            Self::Bridge => 0..SLOTS,
            Self::Cluster => FIRST_CLUSTER_SLOT..FIRST_CLUSTER_SLOT + SLOTS,
        }
    }

    pub(super) fn dns_clients(self) -> DnsClients<'static> {
        match self {
            Self::Bridge => DnsClients::Bridge,
            Self::Cluster => DnsClients::Cluster,
        }
    }
}
