//! Reconciles the raft membership with the masters in the registry, one step at a time.
//!
//! The registry is changed first, so that the next leader can finish an interrupted change.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_replicated_log::{MembershipChange, Status};

use crate::cluster::addresses::Masters;
use crate::cluster::membership_requests::MembershipRequests;

/// Retry interval for a membership change that was rejected or got no response. The usual cause is
/// a new master that has not caught up with the log yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// One step of a membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Change(MembershipChange),
    /// Transfers the leadership, because a leader cannot remove itself.
    HandOver(u64),
}

/// Returns the next step from the current membership towards `wanted`.
///
/// New masters are added as learners before any master is removed, so that the group does not
/// shrink needlessly. Learners are promoted to voters only after the removals. Otherwise, if some
/// voters are dead, an additional voter could raise the quorum above the number of live masters.
pub(crate) fn next_step(wanted: &BTreeSet<u64>, status: &Status) -> Option<Step> {
    let leader = status.leader?;
    if wanted.is_empty() {
        return None;
    }

    let is_member = |id: &u64| status.voters.contains(id) || status.learners.contains(id);
    if let Some(&new_master) = wanted.iter().find(|id| !is_member(id)) {
        return Some(Step::Change(MembershipChange::AddLearner(new_master)));
    }
    let unwanted = |id: &&u64| !wanted.contains(id) && **id != leader;
    if let Some(&departed) = status.learners.iter().chain(&status.voters).find(unwanted) {
        return Some(Step::Change(MembershipChange::Remove(departed)));
    }
    if let Some(&learner) = status.learners.first() {
        return Some(Step::Change(MembershipChange::Promote(learner)));
    }

    // A leader that must leave hands over first. Its successor then removes it.
    if wanted.contains(&leader) {
        return None;
    }
    let successors = status.peers.iter().filter(|peer| peer.is_voter && peer.is_active);
    successors.max_by_key(|peer| peer.matched).map(|successor| Step::HandOver(successor.node_id))
}

/// Adds and removes raft members so that they match the masters in the registry. Runs on the leader
/// until the task is aborted.
pub(crate) async fn reconcile(masters: Masters, membership: MembershipRequests) {
    loop {
        let wanted = masters.all().into_keys().collect();
        let Some(step) = next_step(&wanted, &membership.status()) else {
            membership.changed().await;
            continue;
        };

        tracing::debug!(?step, "changing the raft membership");
        let requested = match step {
            Step::Change(change) => membership.change(change),
            Step::HandOver(successor) => membership.hand_over(successor),
        };
        if let Err(error) = requested {
            tracing::warn!(?step, %error, "could not change the raft membership; retrying");
        }

        // Both arms are cancel-safe.
        tokio::select! {
            () = membership.changed() => {}
            () = tokio::time::sleep(RETRY_INTERVAL) => {}
        }
    }
}

/// Waits until [`reconcile`] has removed all voters that the registry no longer lists.
pub(crate) async fn departures_finished(masters: &Masters, membership: &MembershipRequests) {
    membership.members_changed();
    while membership.status().voters.iter().any(|node_id| masters.address(*node_id).is_none()) {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use mezzo_replicated_log::Peer;

    use super::*;

    /// Returns the next membership step in a group whose leader is node 1.
    fn step(wanted: &[u64], voters: &[u64], learners: &[u64]) -> Option<Step> {
        let peer = |&node_id: &u64| Peer {
            node_id,
            is_voter: voters.contains(&node_id),
            matched: node_id,
            is_active: true,
        };
        let others = voters.iter().chain(learners).filter(|id| **id != 1);
        let status = Status {
            leader: Some(1),
            leading: Some(7),
            voters: voters.to_vec(),
            learners: learners.to_vec(),
            peers: others.map(peer).collect(),
            ..Status::default()
        };
        next_step(&wanted.iter().copied().collect(), &status)
    }

    #[test]
    fn adds_learner_then_removes_then_promotes() {
        use MembershipChange::{AddLearner, Promote, Remove};
        let change = |change| Some(Step::Change(change));
        assert_eq!(step(&[1, 2, 3], &[1, 2, 3], &[]), None);
        assert_eq!(step(&[1, 2, 4], &[1, 2, 3], &[]), change(AddLearner(4)));
        assert_eq!(step(&[1, 2, 4], &[1, 2, 3], &[4]), change(Remove(3)));
        assert_eq!(step(&[1, 2, 4], &[1, 2], &[4]), change(Promote(4)));
        assert_eq!(step(&[1, 2], &[1, 2], &[5]), change(Remove(5)));
    }

    #[test]
    fn leaving_leader_transfers_to_most_up_to_date_peer() {
        assert_eq!(step(&[2, 3], &[1, 2, 3], &[]), Some(Step::HandOver(3)));
        assert_eq!(step(&[2], &[1, 2, 3], &[]), Some(Step::Change(MembershipChange::Remove(3))));
    }

    #[test]
    fn empty_registry_removes_no_master() {
        assert_eq!(step(&[], &[1, 2, 3], &[]), None);
    }
}
