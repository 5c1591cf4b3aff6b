//! Learns that the connected master was replaced. A master that hangs or has lost power never
//! closes its streams.

use std::time::Duration;

use futures::TryFutureExt;
use http::Request;
use mezzo_discovery::{Address, LeaderSearch, Term, successor_in};
use tonic::body::Body;
use tower::ServiceExt;

use super::heartbeats::Heartbeats;
use super::{LocalMasters, Masters, connect, open};

/// Delay between attempts to connect to a master that ZooKeeper announces as the new leader, while
/// that master does not accept the agent's stream.
const NEW_LEADER_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Waits until another master proves that the `term` of `leader` has ended, and returns the new
/// leader. Never returns if the leader has not named its term.
pub(super) async fn wait_for_successor(
    masters: &Masters,
    local: &LocalMasters,
    leader: &Address,
    term: Option<Term>,
    heartbeats: &Heartbeats,
) -> Address {
    let Some(term) = &term else { return std::future::pending().await };
    let poll = |follower: Address| async move {
        let channel = connect(masters, local, follower).await.ok()?;
        let request = Request::get(term.poll_uri()).body(Body::empty()).ok()?;
        successor_in(&channel.oneshot(request).await.ok()?)
    };
    heartbeats.when_overdue(|| masters.detector.wait_for_successor(leader.as_str(), poll)).await
}

/// Waits until ZooKeeper announces a new leading master and that master accepts a stream, then
/// returns its address. The announcement may be wrong, so the agent stays with its current master
/// until the new master has accepted.
pub(super) async fn wait_for_announcement(
    masters: &Masters,
    local: &LocalMasters,
    leader_search: &LeaderSearch,
) -> Address {
    let mut is_logged = false;
    loop {
        let address = leader_search.wait_for_leader_change().await;
        let connecting = connect(masters, local, address.clone());
        match connecting.and_then(|channel| open(channel, &address)).await {
            Ok(_) => return address,
            Err(error) => {
                if !std::mem::replace(&mut is_logged, true) {
                    let error = mezzo_telemetry::chain(&error).to_string();
                    tracing::warn!(
                        error,
                        "ZooKeeper announces a new leading master, but that master does not \
                         respond as the leader; staying connected to the current master"
                    );
                }
                tokio::time::sleep(NEW_LEADER_RETRY_DELAY).await;
            }
        }
    }
}
