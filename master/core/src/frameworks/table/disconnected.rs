//! Limits the number of disconnected frameworks per principal.
//!
//! A framework stays known for its whole failover timeout, even if it never returns. A scheduler
//! that subscribes with a new id after each crash leaves a framework behind each time. Beyond the
//! limit, the idle framework that has been disconnected longest is removed. A framework with
//! running tasks is never removed for this reason.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_types::{FrameworkId, Principal};

use super::{Framework, Frameworks};

/// Maximum number of disconnected frameworks per principal. Beyond it, the master removes the idle
/// framework that has been disconnected longest.
pub(crate) const DISCONNECTED_MAX: usize = 1000;

/// Disconnected frameworks by the principal that subscribed them, in order of disconnection.
/// Unauthenticated frameworks share one list.
#[derive(Debug, Default)]
pub(super) struct DisconnectedFrameworks {
    by_principal: BTreeMap<Option<Principal>, BTreeSet<(u64, FrameworkId)>>,
    /// Frameworks that are known only from the reports of agents. They do not count towards the
    /// limit, so that an agent cannot evict other frameworks by inventing frameworks.
    unclaimed: BTreeSet<FrameworkId>,
}

impl DisconnectedFrameworks {
    pub(super) fn add(&mut self, since_ns: u64, framework: &mut Framework) {
        self.remove(framework);
        framework.disconnected_ns = Some(since_ns);
        if framework.is_unclaimed() {
            self.unclaimed.insert(framework.id.clone());
            return;
        }
        let disconnected = self.by_principal.entry(framework.principal.clone()).or_default();
        disconnected.insert((since_ns, framework.id.clone()));
    }

    /// Removes a framework that reconnected or completed.
    pub(super) fn remove(&mut self, framework: &mut Framework) {
        let Some(since) = framework.disconnected_ns.take() else { return };
        self.unclaimed.remove(&framework.id);
        let Some(disconnected) = self.by_principal.get_mut(&framework.principal) else { return };
        disconnected.remove(&(since, framework.id.clone()));
        if disconnected.is_empty() {
            self.by_principal.remove(&framework.principal);
        }
    }
}

impl Frameworks {
    /// Returns the frameworks that are known only from the reports of agents.
    pub(crate) fn unclaimed(&self) -> impl Iterator<Item = &Framework> {
        self.disconnected.unclaimed.iter().filter_map(|id| self.by_id.get(id))
    }

    /// If the principal has more than `DISCONNECTED_MAX` disconnected frameworks, returns all of
    /// them in order of disconnection. Otherwise returns nothing.
    pub(crate) fn surplus_disconnected(
        &self,
        principal: &Option<Principal>,
    ) -> impl Iterator<Item = &Framework> {
        let disconnected = self.disconnected.by_principal.get(principal);
        let surplus = disconnected.filter(|disconnected| disconnected.len() > DISCONNECTED_MAX);
        surplus.into_iter().flatten().filter_map(|(_, id)| self.by_id.get(id))
    }
}
