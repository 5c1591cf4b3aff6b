//! Follows the leader's stream of routes and certificates.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use mezzo_access::Identity;
use mezzo_router_protocol::{CONFIRMATION, CertificateFeed, CertificateSet, ROUTER_STREAM, Update};
use mezzo_telemetry::chain;
use tokio::time::{Instant, sleep};

use crate::leader::{FollowError, Leader};
use crate::node::Node;
use crate::{Locator, reports};

/// Bounds of the pause between connection attempts. A new leader waits only a few seconds for the
/// routers.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Minimum time between two warnings about the same outage.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Follows one leader after the other.
pub(crate) async fn follow(node: &Node, locator: &Locator, identity: &Identity) -> Infallible {
    let mut pause = PAUSE_MIN;
    let mut next_warning = Instant::now();
    loop {
        let outcome = follow_until_replaced(node, locator, identity).await;
        node.comparisons.clear();
        if node.leader.send_replace(None).is_some() {
            pause = PAUSE_MIN;
        }

        let Err(error) = outcome else { continue };
        if pause == PAUSE_MAX && next_warning <= Instant::now() {
            tracing::warn!(error = %chain(&error), "the router gets no updates from the app scheduler; retrying");
            next_warning = Instant::now() + WARNING_INTERVAL;
        }

        sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

async fn follow_until_replaced(
    node: &Node,
    locator: &Locator,
    identity: &Identity,
) -> Result<(), FollowError> {
    let leader = locator.find(identity).await?;
    tokio::select! {
        Err(error) = read_stream(node, &leader) => Err(error),
        () = locator.replaced(&leader, node) => Ok(()),
        never = reports::keep_sending(node, &leader) => match never {},
    }
}

async fn read_stream(node: &Node, leader: &Leader) -> Result<Infallible, FollowError> {
    let mut lines = leader.subscribe(ROUTER_STREAM).await?;
    let mut stream = Stream::begin(node, leader);
    loop {
        let line = lines.read().await?;
        stream.handle_line(&line)?;
    }
}

/// The state of one connection to a leader.
struct Stream<'a> {
    node: &'a Node,
    leader: &'a Leader,
    /// `None` if the leader sends no certificates.
    feed: Option<CertificateFeed>,
    /// The leader's certificates, if the router has refused or postponed any of them.
    refused: Option<CertificateSet>,
}

impl<'a> Stream<'a> {
    fn begin(node: &'a Node, leader: &'a Leader) -> Self {
        node.routes.lock().begin_snapshot();
        Stream { node, leader, feed: None, refused: None }
    }

    fn handle_line(&mut self, line: &str) -> Result<(), FollowError> {
        if let Some(event) = line.strip_prefix("data: ") {
            self.apply(serde_json::from_str(event).map_err(|_| FollowError::InvalidEvent)?);
        } else if line == CONFIRMATION {
            self.node.router.confirm();
            // A clock that is behind, or a held app, delays a new certificate only for a while.
            if let Some(certificates) = self.refused.take() {
                self.install(certificates);
            }
        }
        Ok(())
    }

    fn apply(&mut self, update: Update) {
        let node = self.node;
        if node.routes.lock().apply(&update) {
            node.store.mark_outdated();
        }
        node.comparisons.apply(&update);

        match update {
            Update::Tls { update } => {
                let served = node.certificates.served();
                if let Some(next) = self.feed.get_or_insert_default().apply(update, &served) {
                    self.install(next);
                }
            }
            Update::Synced => {
                tracing::info!(
                    leader = self.leader.address,
                    "the router follows the app scheduler"
                );
                node.update_tcp_ports();
                node.listeners.lock().close_unused();

                // A router without any route must be able to start from its file too.
                node.store.mark_outdated();
                node.gets_no_certificates.store(self.feed.is_none(), Ordering::Relaxed);
                node.leader.send_replace(Some(self.leader.clone()));
            }
            Update::Checkpoint(checkpoint) => {
                node.update_tcp_ports();
                node.reports.acknowledge(checkpoint);
            }
            _ => {}
        }
    }

    fn install(&mut self, next: CertificateSet) {
        let Node { certificates, router, routes, store, .. } = self.node;
        let before = certificates.served();

        // The leader does not know the owners of these hosts, so any team could set a certificate.
        let mut allowed = next.clone();
        allowed.keep_hosts(&before, &routes.lock().table.inherited_hosts());
        let is_whole = allowed == next;

        let is_accepted = certificates.install(router, allowed) && is_whole;
        self.refused = (!is_accepted).then_some(next);
        if certificates.served() != before {
            store.mark_outdated();
        }
    }
}
