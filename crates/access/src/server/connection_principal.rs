//! Tracks which connections are authenticated. At its connection limit, the server closes
//! unauthenticated connections first.

use std::sync::{Arc, OnceLock};

use http::Extensions;
use mezzo_types::Principal;

/// The first principal that authenticated on a connection, if any. The server adds this to each
/// request's extensions.
#[derive(Debug, Clone, Default)]
pub struct ConnectionPrincipal(Arc<OnceLock<Principal>>);

impl ConnectionPrincipal {
    /// Records that the caller of the request with these extensions has authenticated as
    /// `principal`.
    pub fn record(extensions: &Extensions, principal: &str) {
        if let Some(Self(first)) = extensions.get() {
            first.get_or_init(|| Principal::new(principal));
        }
    }

    pub fn is_recorded(&self) -> bool {
        self.0.get().is_some()
    }

    pub fn principal(&self) -> Option<&Principal> {
        self.0.get()
    }
}
