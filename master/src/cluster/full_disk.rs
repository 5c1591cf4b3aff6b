//! Hands the leadership over when the leader's disk is full.
//!
//! A leader with a full disk rejects new work for the whole cluster. A follower with a full disk
//! does no harm, as long as a majority can write.

use std::cmp::Reverse;
use std::time::Duration;

use mezzo_replicated_log::{Role, Status};
use mezzo_store::Store;
use tokio::time::{Instant, sleep};

use crate::cluster::addresses::Masters;
use crate::cluster::membership_requests::MembershipRequests;

/// Interval of the leader's checks. The kernel does not report changes of free space.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Time for which the disk must stay full, so that a temporary file causes no failover.
const SHORTAGE_MIN: Duration = Duration::from_secs(2);
/// Minimum time between two handovers of this master, each of which makes all agents and frameworks
/// reconnect.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(60);

/// Watches the disk whenever this master leads. Runs until the task is aborted.
pub(crate) async fn watch(store: Store, masters: Masters, membership: MembershipRequests) {
    let mut leadership = membership.leadership();
    while leadership.wait_for(|leadership| leadership.role == Role::Leader).await.is_ok() {
        let committed = membership.status().commit_index;
        if !stays_full(&store).await {
            sleep(CHECK_INTERVAL).await;
            continue;
        }

        for successor in candidates(membership.status(), committed) {
            if masters.has_disk_space(successor).await && membership.hand_over(successor).is_ok() {
                tracing::warn!(
                    successor,
                    "handing over the leadership, because this master's disk is full"
                );
                sleep(HAND_OVER_PAUSE).await;
                break;
            }
        }
    }
}

/// Returns false as soon as the disk has space, or else true after [`SHORTAGE_MIN`].
async fn stays_full(store: &Store) -> bool {
    let start = Instant::now();
    while store.check_disk_space().is_err() {
        if start.elapsed() >= SHORTAGE_MIN {
            return true;
        }
        sleep(CHECK_INTERVAL).await;
    }
    false
}

/// Returns the responding voters that have the log up to `committed`, longest log first. The index
/// is a few seconds old, because under load even a healthy follower lacks the latest entries.
fn candidates(Status { mut peers, .. }: Status, committed: u64) -> Vec<u64> {
    peers.retain(|peer| peer.is_voter && peer.is_active && peer.matched >= committed);
    peers.sort_by_key(|peer| Reverse(peer.matched));
    peers.iter().map(|peer| peer.node_id).collect()
}

#[cfg(test)]
mod tests {
    use mezzo_replicated_log::Peer;

    use super::*;

    #[test]
    fn candidates_exclude_learners_and_silent_or_lagging_voters() {
        let voter = |node_id, matched| Peer { node_id, matched, is_voter: true, is_active: true };
        let peers = vec![
            voter(2, 9),
            voter(3, 10),
            voter(4, 11),
            Peer { is_voter: false, ..voter(5, 12) },
            Peer { is_active: false, ..voter(6, 12) },
        ];
        assert_eq!(candidates(Status { peers, ..Status::default() }, 10), [4, 3]);
    }
}
