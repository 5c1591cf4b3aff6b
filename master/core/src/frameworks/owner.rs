//! The owner of a framework, and the evidence for that owner.

use std::sync::Arc;

use mezzo_types::Principal;

use super::Framework;

/// The owner of a framework. Use this type instead of `FrameworkInfo.principal`, which a scheduler
/// or an agent can choose freely.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FrameworkOwner {
    /// A scheduler has proved this principal to a master.
    Authenticated(Principal),
    /// A scheduler has subscribed while the masters required no authentication of frameworks.
    Unauthenticated(Option<ClaimedPrincipal>),
    /// No scheduler has subscribed. An agent has reported the framework, and may have invented it.
    Unknown,
}

/// A name in `FrameworkInfo.principal` that no master has verified. It does not convert to a
/// [`Principal`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimedPrincipal(Arc<str>);

impl ClaimedPrincipal {
    /// Creates the claim to this name.
    pub fn new(name: &str) -> ClaimedPrincipal {
        ClaimedPrincipal(name.into())
    }

    /// Returns the name, which proves nothing.
    pub fn unverified_name(&self) -> &str {
        &self.0
    }
}

impl FrameworkOwner {
    /// Returns the principal, if a scheduler has proved it.
    pub fn authenticated(&self) -> Option<&Principal> {
        match self {
            Self::Authenticated(principal) => Some(principal),
            Self::Unauthenticated(_) | Self::Unknown => None,
        }
    }
}

impl Framework {
    /// Returns the owner. It follows from the registry's record, so it survives a failover.
    pub(crate) fn owner(&self) -> FrameworkOwner {
        match self.principal() {
            Some(principal) => FrameworkOwner::Authenticated(principal.clone()),
            None if self.is_unclaimed() => FrameworkOwner::Unknown,
            None => {
                let claim = self.info().principal.as_deref().map(ClaimedPrincipal::new);
                FrameworkOwner::Unauthenticated(claim)
            }
        }
    }
}
