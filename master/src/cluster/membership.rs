//! Brings the log's group to the masters that are written down in the registry, one step at a time.
//!
//! What is written down is committed first, so that whoever leads next goes on where this one ended.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_replicated_log::{Change, Status};

use crate::cluster::addresses::Masters;
use crate::cluster::membership_requests::Orders;

/// Between attempts at a step that was refused, or that nothing was heard of: mostly a newcomer has not caught up yet.
const AGAIN: Duration = Duration::from_millis(100);

/// One step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Change(Change),
    /// This master is to leave, which a leader cannot.
    HandOver(u64),
}

/// The next step from the group as it is to the masters that are `wanted`.
///
/// Whoever is wanted comes before anybody leaves, so that the group is never smaller than it must be; but the dead
/// leave before a newcomer gets its vote, which would raise the majority over those that live.
pub(crate) fn next_step(wanted: &BTreeSet<u64>, status: &Status) -> Option<Step> {
    let own = status.leader?;
    if wanted.is_empty() {
        return None;
    }
    let is_member = |id: &u64| status.voters.contains(id) || status.learners.contains(id);
    if let Some(&newcomer) = wanted.iter().find(|id| !is_member(id)) {
        return Some(Step::Change(Change::AddLearner(newcomer)));
    }
    let unwanted = |id: &&u64| !wanted.contains(id) && **id != own;
    if let Some(&left) = status.learners.iter().chain(&status.voters).find(unwanted) {
        return Some(Step::Change(Change::Remove(left)));
    }
    if let Some(&learner) = status.learners.first() {
        return Some(Step::Change(Change::Promote(learner)));
    }
    if wanted.contains(&own) {
        return None;
    }
    let heirs = status.peers.iter().filter(|peer| peer.is_voter && peer.is_active);
    heirs.max_by_key(|peer| peer.matched).map(|heir| Step::HandOver(heir.node_id))
}

/// Takes step after step as long as this master leads; ends when it is aborted.
pub(crate) async fn keep(masters: Masters, orders: Orders) {
    loop {
        let wanted = masters.all().into_keys().collect();
        let Some(step) = next_step(&wanted, &orders.status()) else {
            orders.changed().await;
            continue;
        };
        tracing::debug!(?step, "bringing the group to the masters that are wanted");
        let begun = match step {
            Step::Change(change) => orders.change(change),
            Step::HandOver(heir) => orders.hand_over(heir),
        };
        if let Err(error) = begun {
            tracing::warn!(?step, %error, "could not change the masters' group; trying again");
        }
        // Cancel-safe: a notice and a timer.
        tokio::select! {
            () = orders.changed() => {}
            () = tokio::time::sleep(AGAIN) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use mezzo_replicated_log::Peer;

    use super::*;

    /// Node 1 leads.
    fn step(wanted: &[u64], voters: &[u64], learners: &[u64]) -> Option<Step> {
        let peer = |&node_id: &u64| Peer {
            node_id,
            is_voter: voters.contains(&node_id),
            matched: node_id,
            is_active: true,
            is_sent_state: false,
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
    fn newcomers_come_first_and_vote_once_the_dead_have_left() {
        use Change::{AddLearner, Promote, Remove};
        let change = |change| Some(Step::Change(change));
        assert_eq!(step(&[1, 2, 3], &[1, 2, 3], &[]), None);
        assert_eq!(step(&[1, 2, 4], &[1, 2, 3], &[]), change(AddLearner(4)));
        assert_eq!(step(&[1, 2, 4], &[1, 2, 3], &[4]), change(Remove(3)));
        assert_eq!(step(&[1, 2, 4], &[1, 2], &[4]), change(Promote(4)));
        assert_eq!(step(&[1, 2], &[1, 2], &[5]), change(Remove(5)));
    }

    #[test]
    fn a_leader_that_is_to_leave_hands_over_to_who_has_most() {
        assert_eq!(step(&[2, 3], &[1, 2, 3], &[]), Some(Step::HandOver(3)));
        assert_eq!(step(&[2], &[1, 2, 3], &[]), Some(Step::Change(Change::Remove(3))));
    }

    #[test]
    fn a_registry_that_names_nobody_takes_nobody_out() {
        assert_eq!(step(&[], &[1, 2, 3], &[]), None);
    }
}
