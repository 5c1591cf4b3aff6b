//! Callers for tests.

use std::sync::Arc;

use mezzo_access::{Caller, Principal};

/// One of that name, by lists like those of `--acls`.
pub(crate) fn caller_by(principal: &str, acls: &str) -> Caller {
    Caller::new(Some(Principal(principal.into())), Arc::new(acls.parse().expect("ACLs")))
}

/// One of many who may do everything.
pub(crate) fn anybody() -> Caller {
    Caller::new(None, Arc::default())
}
