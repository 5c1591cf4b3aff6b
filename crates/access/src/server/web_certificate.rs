//! The operator's certificate for the web interface.
//!
//! Browsers must not trust the cluster's CA, because an agent token gets a certificate for any name
//! from that CA. A master therefore shows this certificate to the clients that ask for the web
//! interface's host name (SNI).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{DnsName, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;

use crate::TlsError;
use crate::tls::config::{certificates, http_protocols, private_key, read, read_key};
use crate::tls::watched_files::{TlsFiles, Watched};

/// A certificate and its key for one host name. The files are reloaded when they change. Cheap to
/// clone.
#[derive(Debug, Clone)]
pub struct WebCertificate(Arc<Watched<Files>>);

#[derive(Debug)]
struct Files {
    host: DnsName<'static>,
    cert: PathBuf,
    key: PathBuf,
}

impl WebCertificate {
    /// Loads the certificate for `host`.
    ///
    /// # Errors
    /// `host` is not a DNS name, a file is unreadable or invalid, or the certificate does not
    /// contain `host`.
    pub fn read(host: &str, cert: &Path, key: &Path) -> Result<Self, TlsError> {
        let Ok(host) = DnsName::try_from(host.to_owned()) else {
            return Err(TlsError::NoDnsName(host.to_owned()));
        };
        Watched::read(Files { host, cert: cert.to_owned(), key: key.to_owned() }).map(Self)
    }

    /// Returns the configuration for a client that asks for `server_name`, if that is this
    /// certificate's host.
    pub(crate) fn config_for(&self, server_name: Option<&str>) -> Option<Arc<ServerConfig>> {
        let is_requested = server_name?.eq_ignore_ascii_case(self.0.files.host.as_ref());
        is_requested.then(|| self.0.current())
    }
}

impl TlsFiles for Files {
    type Content = ServerConfig;

    fn paths(&self) -> Vec<&Path> {
        vec![self.cert.as_path(), self.key.as_path()]
    }

    fn load(&self) -> Result<ServerConfig, TlsError> {
        let unusable_error = |source| TlsError::Unusable { path: self.cert.clone(), source };
        let chain = certificates(&read(&self.cert)?, &self.cert)?;
        let key = private_key(&read_key(&self.key)?, &self.key)?;
        if let Some(leaf) = chain.first() {
            let leaf = ParsedCertificate::try_from(leaf).map_err(unusable_error)?;
            verify_server_name(&leaf, &ServerName::DnsName(self.host.clone()))
                .map_err(unusable_error)?;
        }

        // A request for a client certificate would open a dialog in some browsers.
        let mut server = ServerConfig::builder_with_provider(mezzo_tls::crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(unusable_error)?
            .with_no_client_auth()
            .with_single_cert(chain, key)
            .map_err(unusable_error)?;
        server.alpn_protocols = http_protocols();
        Ok(server)
    }
}
