//! The identity of a tenant.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

/// The name of a framework's owner, of an agent's credential or of an operator. Cheap to clone.
///
/// Limits per tenant are keyed by `Option<Principal>`: all callers without a principal count as one
/// tenant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(pub Arc<str>);

impl Principal {
    /// Creates the principal of this name.
    pub fn new(name: impl Into<Arc<str>>) -> Principal {
        Principal(name.into())
    }

    /// Returns `None` for the empty name, which stands for a missing principal in messages and
    /// records.
    pub fn non_empty(name: &str) -> Option<Principal> {
        (!name.is_empty()).then(|| Principal::new(name))
    }
}

impl Deref for Principal {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
