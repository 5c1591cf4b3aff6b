//! Tracks which connections are authenticated. At its connection limit, the server closes unauthenticated
//! connections first.

use std::sync::{Arc, OnceLock};

use http::Extensions;

/// The first principal that authenticated on a connection, if any. The server adds this to each request's
/// extensions.
#[derive(Debug, Clone, Default)]
pub struct ConnectionPrincipal(Arc<OnceLock<Arc<str>>>);

impl ConnectionPrincipal {
    /// Records that the caller of the request with these extensions has authenticated as `principal`.
    pub fn record(extensions: &Extensions, principal: &str) {
        if let Some(Self(first)) = extensions.get() {
            first.get_or_init(|| principal.into());
        }
    }

    pub fn is_recorded(&self) -> bool {
        self.0.get().is_some()
    }

    pub fn principal(&self) -> Option<&Arc<str>> {
        self.0.get()
    }
}
