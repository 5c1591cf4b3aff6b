//! Verification of TLS certificate chains with a limit on the CPU time.
//!
//! rustls verifies a peer's chain on the thread that polls the connection, where no timeout can
//! interrupt it. A crafted chain keeps the default verifiers busy for many seconds, and the peer
//! needs no trusted key for that. Every TLS configuration that verifies certificates must therefore
//! use [`BoundedServerVerifier`] or [`BoundedClientVerifier`].
//!
//! | Module | Contents |
//! |---|---|
//! | `chain` | the limits on a chain |
//! | `server_verifier` | verification of a server's certificate |
//! | `client_verifier` | verification of a client's certificate |
//! | `provider` | the cryptography library |
//! | `https` | settings for clients of servers outside the cluster |

mod chain;
mod client_verifier;
#[cfg(feature = "https")]
mod https;
mod provider;
mod server_verifier;

pub use client_verifier::BoundedClientVerifier;
#[cfg(feature = "https")]
pub use https::https_config;
pub use provider::crypto_provider;
pub use server_verifier::{BoundedServerVerifier, Revocations};
