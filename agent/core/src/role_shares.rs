//! [`RoleShares`]: divides a limit of a framework among the teams that use the framework.

use std::sync::Arc;

use mezzo_limits::{Budget, fits_share};
use mezzo_types::{FrameworkId, top_level_role};

/// The top-level role against whose shares a task or executor counts. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TopLevelRole(Arc<str>);

impl TopLevelRole {
    /// Returns the top-level role of `role`, which is empty if the master sent no role.
    pub(crate) fn of(role: &str) -> Self {
        TopLevelRole(top_level_role(role).into())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// The amount of one limit that each top-level role of each framework uses.
#[derive(Debug, Default)]
pub(crate) struct RoleShares(Budget<(FrameworkId, TopLevelRole)>);

impl RoleShares {
    /// Returns whether the role may take `amount` of the `free` amount that its framework has left.
    /// Masters of earlier releases send no role; only the framework's limit applies then.
    pub(crate) fn fits(
        &self,
        framework: &FrameworkId,
        role: &TopLevelRole,
        amount: usize,
        free: usize,
    ) -> bool {
        role.0.is_empty() || fits_share(self.usage(framework, role), amount, free)
    }

    pub(crate) fn usage(&self, framework: &FrameworkId, role: &TopLevelRole) -> usize {
        self.0.usage(&(framework.clone(), role.clone()))
    }

    pub(crate) fn take(&mut self, framework: &FrameworkId, role: &TopLevelRole, amount: usize) {
        self.0.take(&(framework.clone(), role.clone()), amount);
    }

    pub(crate) fn release(&mut self, framework: &FrameworkId, role: &TopLevelRole, amount: usize) {
        self.0.release(&(framework.clone(), role.clone()), amount);
    }
}
