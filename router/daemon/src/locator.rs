//! Finds the leading app scheduler: [`Locator`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mezzo_access::{Identity, SchedulerKind, SchedulerLeader};
use mezzo_sdk::{Master, Transport, scheduler_address};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::leader::{FollowError, Leader};
use crate::node::Node;

/// Time for a search. The next search begins with new connections, and so avoids a master that has
/// frozen.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval of the searches while the leader is silent. A frozen leader or a dead machine closes no
/// connection.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// The source of the leader's address.
pub enum Locator {
    /// The masters with these addresses, in the format of `--master`.
    Masters(String),
    /// The election in which the router's own process takes part.
    Election {
        leaders: watch::Receiver<Option<Arc<SchedulerLeader>>>,
        /// The address that this process announces when it leads.
        announced: String,
        /// The address on which this process listens. A machine behind NAT may not reach its
        /// announced address.
        local: SocketAddr,
    },
}

impl Locator {
    pub(crate) async fn find(&self, identity: &Identity) -> Result<Leader, FollowError> {
        let (address, peer) = match self {
            Locator::Masters(masters) => {
                (timeout(SEARCH_TIMEOUT, ask_masters(masters, identity)).await??, None)
            }
            Locator::Election { leaders, announced, local } => {
                let mut leaders = leaders.clone();
                let peer = leaders.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
                let peer = peer.ok_or(FollowError::NO_SCHEDULER)?;
                let is_local = peer.address == *announced;
                (if is_local { local.to_string() } else { peer.address.clone() }, Some(peer))
            }
        };
        Ok(Leader { identity: identity.clone(), address, peer })
    }

    /// Waits until another copy has replaced `leader`.
    pub(crate) async fn replaced(&self, leader: &Leader, node: &Node) {
        if let (Locator::Election { leaders, .. }, Some(peer)) = (self, &leader.peer) {
            let is_other =
                |next: &Option<_>| next.as_ref().is_some_and(|it| !Arc::ptr_eq(it, peer));
            // The election ends only with the process.
            let _ = leaders.clone().wait_for(is_other).await;
            return;
        }

        // A former leader forwards the routes, but no certificates. One search must therefore
        // follow the first routes.
        let mut is_verified = false;
        loop {
            sleep(SEARCH_INTERVAL).await;
            let is_current = node.is_current();
            if is_current && is_verified {
                continue;
            }

            match self.find(&leader.identity).await {
                Ok(found) if found.address != leader.address => return,
                found => is_verified = is_current && found.is_ok(),
            }
        }
    }
}

async fn ask_masters(masters: &str, identity: &Identity) -> Result<String, FollowError> {
    let master = Master::connect_as(identity.clone(), Transport::Grpc, masters).await?;
    Ok(scheduler_address(SchedulerKind::APPS, &master.frameworks().await?, identity)?)
}
