//! The flag that gives a new cluster its network.

use std::fmt;
use std::str::FromStr;

use mezzo_master_network::Settings;
use mezzo_types::{AddressRangeError, ClusterRange, DEFAULT_TUNNEL_PORT};

const LOCAL: &str = "local";

/// A value of `--cluster-network`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitialNetwork {
    /// A network on one machine, without a tunnel.
    Local,
    Range(ClusterRange),
}

impl FromStr for InitialNetwork {
    type Err = AddressRangeError;

    fn from_str(text: &str) -> Result<Self, AddressRangeError> {
        if text == LOCAL { Ok(Self::Local) } else { text.parse().map(Self::Range) }
    }
}

impl fmt::Display for InitialNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str(LOCAL),
            Self::Range(range) => range.fmt(f),
        }
    }
}

impl super::Flags {
    /// Returns the settings that this master stores if it leads a cluster without a network.
    pub(crate) fn initial_network(&self) -> Option<Settings> {
        let port = self.cluster_network_port.unwrap_or(DEFAULT_TUNNEL_PORT);
        match self.cluster_network? {
            InitialNetwork::Local => Some(Settings::local()),
            InitialNetwork::Range(range) => Some(Settings::tunneled(range, port)),
        }
    }
}
