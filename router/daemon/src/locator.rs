//! Finds the leading app scheduler: [`Locator`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use mezzo_access::{Identity, SchedulerKind, SchedulerLeader};
use mezzo_sdk::v1::master::response::GetFrameworks;
use mezzo_sdk::{Master, Transport, scheduler_candidates};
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
                let peer = peer.ok_or(FollowError::NoScheduler)?;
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
    announced_address(&master.frameworks().await?, identity)
}

fn announced_address(all: &GetFrameworks, identity: &Identity) -> Result<String, FollowError> {
    let kind = SchedulerKind::APPS;
    let mut candidates = scheduler_candidates(kind, all);
    // The framework of an earlier installation stays listed until its failover timeout.
    if candidates.iter().any(|framework| framework.connected) {
        candidates.retain(|framework| framework.connected);
    }
    let framework = match candidates[..] {
        [] => return Err(FollowError::NoScheduler),
        [framework] => framework,
        _ => return Err(FollowError::SeveralSchedulers),
    };

    let url: Uri = framework.framework_info.webui_url().parse().unwrap_or_default();
    let host = url.host().ok_or(FollowError::NoScheduler)?;
    let address = format!("{host}:{}", url.port_u16().unwrap_or(kind.default_port));

    let exposes_credential = identity.auth_header().header().is_some() && !identity.is_encrypted();
    if exposes_credential && framework.authenticated_principal() != kind.name {
        return Err(FollowError::Unproven(address));
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use mezzo_access::Credential;
    use mezzo_sdk::v1::master::response::get_frameworks::Framework;
    use mezzo_sdk::v1::{FrameworkInfo, TimeInfo};

    use super::*;

    fn framework(principal: &str) -> Framework {
        Framework {
            framework_info: FrameworkInfo {
                name: "marathon".to_owned(),
                webui_url: Some(format!("http://{principal}:1")),
                ..FrameworkInfo::default()
            },
            authenticated_principal: Some(principal.to_owned()),
            registered_time: Some(TimeInfo { nanoseconds: 1 }),
            ..Framework::default()
        }
    }

    #[test]
    fn sends_no_credential_to_a_tenant_that_takes_the_schedulers_name() {
        let identity = Identity::from(Credential::new("router/a", "secret"));
        let mut all = GetFrameworks { frameworks: vec![framework("ann")], ..Default::default() };
        assert!(matches!(announced_address(&all, &identity), Err(FollowError::Unproven(_))));
        all.frameworks.push(framework("marathon"));
        assert_eq!(announced_address(&all, &identity).unwrap(), "marathon:1");
    }
}
