//! Limits on concurrent work at two levels.

use tokio::sync::OwnedSemaphorePermit;

use crate::Permits;

/// The permits of a member and of its group. Dropping them releases both.
pub type NestedPermit = [OwnedSemaphorePermit; 2];

/// [`Permits`] for groups, such as principals, and for the members of each group, such as roles. A
/// busy member cannot take all permits of its group, and a group gains no permits by adding
/// members.
#[derive(Debug)]
pub struct NestedPermits<G, M> {
    groups: Permits<G>,
    members: Permits<(G, M)>,
}

impl<G: Ord + Clone, M: Ord> NestedPermits<G, M> {
    /// Creates a table that gives each group `per_group` permits, of which one member may take
    /// `per_member`.
    pub fn new(per_group: usize, per_member: usize) -> Self {
        Self { groups: Permits::new(per_group), members: Permits::new(per_member) }
    }

    /// Waits for a permit of the member, and then for a permit of its group. Cancel-safe.
    pub async fn acquire(&self, group: G, member: M) -> NestedPermit {
        let member_permit = self.members.acquire((group.clone(), member), 1).await;
        [member_permit, self.groups.acquire(group, 1).await]
    }
}
