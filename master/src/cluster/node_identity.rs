//! Which of the cluster's masters this one is.

use std::net::SocketAddr;

use mezzo_access::Identity;
use mezzo_proto::storage::v1::MasterRecord;
use mezzo_replicated_log::{Log, StartError};
use mezzo_store::Store;

use crate::cluster::join::{self, Former, JoinError};
use crate::flags::Flags;
use crate::registry::store::cluster_id;

/// Why a master does not know which one it is.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SeatError {
    #[error("could not look at the replicated log")]
    Log(#[source] StartError),
    #[error(
        "--initial-cluster={cluster} does not name this master, which is reached at {own}: give --hostname and --port as \
         they are written there"
    )]
    NotNamed { cluster: String, own: String },
    #[error("could not join the cluster")]
    Join(#[source] JoinError),
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seat {
    /// Its number in the replicated log.
    pub(crate) node_id: u64,
    /// Where others reach it: `host:port`.
    pub(crate) address: String,
    pub(crate) hostname: String,
    /// Its address in numbers.
    pub(crate) reached: SocketAddr,
    /// The newest format of what masters replicate that it understands.
    pub(crate) format: u32,
    /// The masters that it was told of, this one among them, with their numbers.
    pub(crate) founded: Vec<(u64, String)>,
    /// Whether they found the cluster; otherwise it was there before.
    founds: bool,
}

impl Seat {
    /// Takes the seat that the store knows of, or one of the founders', or asks the cluster for one.
    pub(crate) async fn take(
        flags: &Flags,
        identity: &Identity,
        store: &Store,
        bound: SocketAddr,
    ) -> Result<Self, SeatError> {
        let ip = flags.advertise_ip.unwrap_or(bound.ip());
        let bound = SocketAddr::new(ip, bound.port());
        let hostname = flags.hostname.clone().unwrap_or_else(|| bound.ip().to_string());
        let address = match hostname.contains(':') {
            true => format!("[{hostname}]:{}", bound.port()),
            false => format!("{hostname}:{}", bound.port()),
        };
        let stored = Log::node_id(store).map_err(SeatError::Log)?;
        let mut seat = Self {
            node_id: stored.unwrap_or_default(),
            address,
            hostname,
            reached: bound,
            format: flags.format(),
            founded: Vec::new(),
            founds: false,
        };
        if !flags.join.is_empty() {
            let cluster_id = cluster_id(store);
            let former = stored.map(|node_id| Former { node_id, cluster_id });
            let joined = join::join(&flags.join, identity, &seat.record(), former.as_ref()).await;
            let joined = joined.map_err(SeatError::Join)?;
            (seat.node_id, seat.founded) = (joined.node_id, joined.masters);
            return Ok(seat);
        }
        let founders = founders(&flags.initial_cluster);
        let own = founders.iter().find(|(_, founder)| *founder == seat.address).map(|(id, _)| *id);
        seat.node_id = match (stored, own) {
            (Some(node_id), _) | (None, Some(node_id)) => node_id,
            (None, None) if founders.is_empty() => 1,
            (None, None) => {
                let cluster = flags.initial_cluster.join(",");
                return Err(SeatError::NotNamed { cluster, own: seat.address });
            }
        };
        // One that joined later may be told of the founders all the same.
        seat.founds = match founders.is_empty() {
            true => stored.is_none(),
            false => founders.iter().any(|(founder, _)| *founder == seat.node_id),
        };
        seat.founded = match founders.is_empty() {
            true => vec![(seat.node_id, seat.address.clone())],
            false => founders,
        };
        Ok(seat)
    }

    /// What this master says of itself to the others.
    pub(crate) fn record(&self) -> MasterRecord {
        MasterRecord {
            node_id: self.node_id,
            address: self.address.clone(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            format: self.format,
        }
    }

    #[cfg(test)]
    pub(crate) fn alone() -> Self {
        let bound = SocketAddr::from(([127, 0, 0, 1], 5050));
        let (address, hostname) = (bound.to_string(), bound.ip().to_string());
        let founded = vec![(1, address.clone())];
        let format = mezzo_master_core::NEWEST_FORMAT;
        Self { node_id: 1, address, hostname, reached: bound, format, founded, founds: true }
    }

    /// As the log is told of them: nobody for a cluster that is there already.
    pub(crate) fn founders(&self) -> Vec<u64> {
        match self.founds {
            true => self.founded.iter().map(|(node_id, _)| *node_id).collect(),
            false => Vec::new(),
        }
    }
}

/// Numbers by the order of the addresses, so that it does not matter in which order each master names them.
fn founders(addresses: &[String]) -> Vec<(u64, String)> {
    let mut addresses = addresses.to_vec();
    addresses.sort();
    (1..).zip(addresses).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_do_not_depend_on_the_order_in_which_masters_are_named() {
        let named =
            |names: &[&str]| founders(&names.iter().map(|&n| n.to_owned()).collect::<Vec<_>>());
        assert_eq!(named(&["b:1", "a:2", "a:1"]), named(&["a:1", "b:1", "a:2"]));
        assert_eq!(named(&["b:1", "a:1"]), [(1, "a:1".to_owned()), (2, "b:1".to_owned())]);
    }
}
