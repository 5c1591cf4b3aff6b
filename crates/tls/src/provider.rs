//! The cryptography of all TLS connections.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

/// Returns the algorithms of ring, which also signs certificates and tokens. They include no
/// post-quantum key exchange.
pub fn crypto_provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "its successor would add a second cryptography library")]
    Arc::new(ring::default_provider())
}
