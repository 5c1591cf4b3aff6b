//! The addresses of the roles that this agent follows, without I/O. The key of a segment counts as
//! a role.
//!
//! A role stays followed for a while after its last filter is gone. A restarted container thus
//! knows its clients at once, and the master, which sends a role's full list only once, cannot miss
//! a short pause of the interest.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::sync::Arc;

use mezzo_limits::fits_share;
use mezzo_types::{FOLLOWED_ROLES_MAX, top_level_role};
use parking_lot::Mutex;

use crate::{Access, NetworkError, RoleUpdate};

/// Number of roles that stay followed without a filter. Each release with segments leaves such a
/// role behind, and each followed role costs the master time.
const UNUSED_MAX: usize = 64;

/// The addresses by role. A role can have all tasks of the cluster, so clones share the lists.
#[derive(Clone, Default)]
pub(super) struct Roles(Arc<Mutex<BTreeMap<String, BTreeSet<Ipv4Addr>>>>);

impl Roles {
    /// Follows the roles of stored `updates`, and applies the updates.
    pub(super) fn replay(updates: Vec<RoleUpdate>) -> Self {
        let roles = Self::default();
        for update in updates {
            roles.0.lock().entry(update.role.clone()).or_default();
            roles.update(&update);
        }
        roles
    }

    /// Adds the `needed` roles, and drops the roles that have been unused for the longest time.
    /// `unused` keeps that order between calls.
    pub(super) fn follow(&self, needed: &BTreeSet<&String>, unused: &mut VecDeque<String>) {
        let mut roles = self.0.lock();
        for &role in needed {
            roles.entry(role.clone()).or_default();
        }

        unused.retain(|role| !needed.contains(role) && roles.contains_key(role));
        for role in roles.keys().filter(|role| !needed.contains(role)) {
            if !unused.contains(role) {
                unused.push_back(role.clone());
            }
        }

        let room = UNUSED_MAX.min(FOLLOWED_ROLES_MAX.saturating_sub(needed.len()));
        for role in unused.drain(..unused.len().saturating_sub(room)) {
            roles.remove(&role);
        }
    }

    pub(super) fn retain(&self, needed: &BTreeSet<&String>) {
        self.0.lock().retain(|role, _| needed.contains(role));
    }

    pub(super) fn follows(&self, role: &str) -> bool {
        self.0.lock().contains_key(role)
    }

    pub(super) fn followed(&self) -> BTreeSet<String> {
        self.0.lock().keys().cloned().collect()
    }

    pub(super) fn addresses(&self, role: &str) -> Vec<Ipv4Addr> {
        self.0.lock().get(role).into_iter().flatten().copied().collect()
    }

    /// Returns whether `role` is followed, and lacks any of the addresses.
    pub(super) fn lacks(&self, role: &str, addresses: &[Ipv4Addr]) -> bool {
        let roles = self.0.lock();
        roles.get(role).is_some_and(|known| !addresses.iter().all(|it| known.contains(it)))
    }

    /// Returns the shortest input for [`replay`](Self::replay).
    pub(super) fn snapshot(&self) -> Vec<RoleUpdate> {
        let updates = self.followed().into_iter().map(|role| {
            let added = self.addresses(&role);
            RoleUpdate { role, replace: true, added, removed: Vec::new() }
        });
        updates.collect()
    }

    /// Returns the addresses that `update` has really added and removed, or `None` if its role is
    /// not followed.
    pub(super) fn update(&self, update: &RoleUpdate) -> Option<RoleUpdate> {
        let mut roles = self.0.lock();
        let addresses = roles.get_mut(&update.role)?;
        let mut effect = RoleUpdate { replace: false, ..update.clone() };
        if update.replace {
            let kept = update.added.iter().copied().collect();
            effect.removed = addresses.difference(&kept).copied().collect();
        }
        effect.removed.retain(|address| addresses.remove(address));
        effect.added.retain(|address| addresses.insert(*address));
        Some(effect)
    }
}

/// Returns the roles whose addresses the filters of these containers need.
pub(super) fn needed_roles<'a>(
    accesses: impl Iterator<Item = &'a Access>,
    isolate_roles: bool,
) -> BTreeSet<&'a String> {
    accesses.filter_map(|access| access.allowed_roles(isolate_roles)).flatten().collect()
}

/// Fails if a `new` container needs more roles than its team may add to those of the `running`
/// containers.
pub(super) fn check_share(new: &Access, running: &[&Access]) -> Result<(), NetworkError> {
    let team = top_level_role(&new.role);
    let of_team = running.iter().copied().filter(|access| top_level_role(&access.role) == team);
    // The default policy can change at any time, so count as if it isolated the roles.
    let held = needed_roles(of_team, true).len();
    let all = needed_roles(running.iter().copied(), true);
    let added = needed_roles(std::iter::once(new), true).difference(&all).count();

    if added == 0 || fits_share(held, added, FOLLOWED_ROLES_MAX.saturating_sub(all.len())) {
        return Ok(());
    }
    Err(NetworkError::TooManyRoles {
        team: team.to_owned(),
        count: held + added,
        limit: FOLLOWED_ROLES_MAX,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Clients;

    #[test]
    fn follows_only_the_latest_unused_roles() {
        let roles = Roles::default();
        let mut unused = VecDeque::new();
        for release in 0..500 {
            roles.follow(&BTreeSet::from([&release.to_string()]), &mut unused);
        }

        assert_eq!(roles.followed().len(), UNUSED_MAX + 1);
        assert!(roles.follows("498") && !roles.follows("99"));
    }

    #[test]
    fn team_with_invented_roles_leaves_room_for_other_teams() {
        let mut running = Vec::new();
        for task in 0..FOLLOWED_ROLES_MAX / 32 {
            let invented = (0..32).map(|role| format!("{task}-{role}")).collect();
            let clients = Clients::Roles(invented);
            let access = Access { role: format!("greedy/{task}"), clients, ..Access::default() };
            if check_share(&access, &Vec::from_iter(&running)).is_ok() {
                running.push(access);
            }
        }

        assert_eq!(running.len() * 32, FOLLOWED_ROLES_MAX * 3 / 4);
        let modest = Access { role: "shop".to_owned(), ..Access::default() };
        for new in [&modest, &running[0]] {
            check_share(new, &Vec::from_iter(&running)).unwrap();
        }
    }
}
