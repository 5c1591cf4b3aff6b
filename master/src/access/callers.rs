//! Builds `Caller` values for tests.

use std::sync::Arc;

use mezzo_access::{Caller, Principal};

/// Returns a caller with this principal, checked against `acls` (in the format of `--acls`).
pub(crate) fn caller_with_acls(principal: &str, acls: &str) -> Caller {
    Caller::new(Some(Principal(principal.into())), Arc::new(acls.parse().expect("ACLs")))
}

/// Returns an anonymous caller with all permissions.
pub(crate) fn unrestricted() -> Caller {
    Caller::new(None, Arc::default())
}
