//! TLS settings for HTTPS clients of servers outside the cluster.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, Error, RootCertStore};

use crate::BoundedServerVerifier;

/// Time for which the system's CAs are reused. Reading them takes about 600 system calls, and a
/// release creates several clients for each image. A newly installed CA must work without a
/// restart.
const SYSTEM_ROOTS_LIFETIME: Duration = Duration::from_secs(10);

/// Returns TLS settings for reqwest's `tls_backend_preconfigured`. Unlike reqwest's own settings,
/// they limit the CPU time spent on verifying a server's certificate chain. Blocks while it loads
/// the system's CA certificates.
///
/// The client trusts the system's CAs and `extra_roots`. Both may be missing, so that a machine
/// without CA certificates can still use plain HTTP. `identity_pem` contains a client certificate
/// and its key.
///
/// # Errors
/// Fails if `extra_roots` or `identity_pem` is invalid.
pub fn https_config(
    extra_roots: &[CertificateDer<'_>],
    identity_pem: Option<&[u8]>,
) -> Result<ClientConfig, Error> {
    let mut roots = system_roots();
    for root in extra_roots {
        roots.add(root.clone())?;
    }

    let provider = crate::crypto_provider();
    let verifier = BoundedServerVerifier::new(Arc::new(roots), &provider);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));

    let mut config = match identity_pem {
        Some(identity) => {
            let invalid = || Error::General("invalid client certificate or key".to_owned());
            let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(identity).collect();
            let keys: Result<Vec<_>, _> = PrivateKeyDer::pem_slice_iter(identity).collect();
            // Use the last key, as `reqwest::Identity` does.
            let key = keys.ok().and_then(|mut keys| keys.pop()).ok_or_else(invalid)?;
            builder.with_client_auth_cert(chain.map_err(|_| invalid())?, key)?
        }
        None => builder.with_no_client_auth(),
    };

    // reqwest does not add ALPN to preconfigured settings, and is built without HTTP/2.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

fn system_roots() -> RootCertStore {
    static CACHE: Mutex<Option<(Instant, RootCertStore)>> = Mutex::new(None);

    let mut cache = CACHE.lock();
    if let Some((loaded_at, roots)) = &*cache
        && loaded_at.elapsed() < SYSTEM_ROOTS_LIFETIME
    {
        return roots.clone();
    }

    let system = rustls_native_certs::load_native_certs();
    for error in &system.errors {
        tracing::warn!(%error, "could not load some of the system's CA certificates");
    }

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(system.certs);
    *cache = Some((Instant::now(), roots.clone()));
    roots
}
