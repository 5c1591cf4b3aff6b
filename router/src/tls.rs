//! The TLS settings, and the choice of a certificate by the server name (SNI).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::RwLock;
use tokio_rustls::rustls::crypto::ring::Ticketer;
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{self, ServerConfig};

use crate::route::normalize_host;
use crate::{Certificate, InvalidCertificate};

/// The certificates by the name for which they were set. Their other names do not count, because a
/// tenant can write any name into a certificate.
#[derive(Debug, Default)]
pub(crate) struct Certificates(RwLock<HashMap<String, Certificate>>);

impl Certificates {
    pub(crate) fn server_config(self: &Arc<Self>) -> Result<Arc<ServerConfig>, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(mezzo_tls::crypto_provider())
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::<Self>::clone(self));
        config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
        config.ticketer = Ticketer::new()?;
        Ok(Arc::new(config))
    }

    pub(crate) fn set(
        &self,
        name: &str,
        certificate: &Certificate,
        now: SystemTime,
    ) -> Result<(), InvalidCertificate> {
        let name = normalize_host(name);
        let mut certificates = self.0.write();
        // Without a valid certificate, the dates do not matter: the clock may be wrong shortly
        // after a boot.
        let has_valid = certificates.get(&name).is_some_and(|old| old.check(&name, now).is_ok());
        if has_valid || !certificate.covers(&name) {
            certificate.check(&name, now)?;
        }
        certificates.insert(name, certificate.clone());
        Ok(())
    }

    pub(crate) fn remove(&self, name: &str) {
        self.0.write().remove(&normalize_host(name));
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = normalize_host(hello.server_name()?);
        Some(Arc::clone(&self.0.read().get(&name)?.key))
    }
}
