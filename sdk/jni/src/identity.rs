//! The credentials and TLS settings of the library.

use std::path::PathBuf;

use mezzo_sdk::{Identity, IdentityFlags};

use crate::error::Result;

/// The Java API has no settings for TLS or tokens, so they come from the same variables as for the
/// command line.
pub(crate) fn from_environment() -> Result<Identity> {
    let path = |name| std::env::var_os(name).map(PathBuf::from);
    Ok(Identity::read(&IdentityFlags {
        credential: path("MEZZO_CREDENTIAL"),
        token: path("MEZZO_TOKEN"),
        tls_ca: path("MEZZO_TLS_CA"),
        tls_cert: path("MEZZO_TLS_CERT"),
        tls_key: path("MEZZO_TLS_KEY"),
        tls_master_name: std::env::var("MEZZO_TLS_MASTER_NAME").ok(),
    })?)
}
