//! Certificates and keys. They are reloaded when their files change, and apply to new connections.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_tls::{BoundedClientVerifier, BoundedServerVerifier};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig};
use tonic::transport::{ClientTlsConfig, Endpoint};

use crate::CurrentRoster;
use crate::client::identity::{MASTER_NAME, ServerKind};
use crate::local::secret_file::read_secret;
use crate::tls::watched_files::{TlsFiles, Watched};

/// Failure to load the TLS files.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error(
        "--tls-cert and --tls-key must be used together and require --tls-ca; `mezzo certs` creates \
         all three files"
    )]
    Incomplete,
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("found no {pem_item} in {path}; the file must be in PEM format")]
    Empty { pem_item: &'static str, path: PathBuf },
    #[error("invalid certificate in {path}")]
    Unusable {
        path: PathBuf,
        #[source]
        source: rustls::Error,
    },
    #[error("'{0}' is not a DNS name; only a DNS name can select a certificate")]
    NoDnsName(String),
}

/// TLS configuration that reloads its files when they change. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Tls {
    watched: Arc<Watched<Files>>,
    /// True if outgoing connections present no client certificate.
    is_anonymous: bool,
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.watched.fmt(f)
    }
}

/// The source of certificates or of a key in PEM format.
enum Pem {
    File(PathBuf),
    Memory(String),
}

impl Pem {
    fn file(&self) -> Option<&Path> {
        match self {
            Self::File(path) => Some(path),
            Self::Memory(_) => None,
        }
    }

    /// Returns the source's name in messages.
    fn name(&self) -> &Path {
        self.file().unwrap_or(Path::new("memory"))
    }

    fn load(&self, read_file: fn(&Path) -> Result<Vec<u8>, TlsError>) -> Result<Vec<u8>, TlsError> {
        match self {
            Self::File(path) => read_file(path),
            Self::Memory(text) => Ok(text.clone().into_bytes()),
        }
    }
}

/// Hides the text, which may be a key.
impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name().fmt(f)
    }
}

struct Files {
    ca: Pem,
    /// Name that the certificates of masters must have.
    master_name: String,
    /// This process's certificate and private key, if it has them.
    cert_and_key: Option<(Pem, Pem)>,
    /// The source of the revocations, which applies to all versions of the files.
    roster: CurrentRoster,
}

impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Files")
            .field("ca", &self.ca)
            .field("cert_and_key", &self.cert_and_key)
            .finish_non_exhaustive()
    }
}

/// The loaded contents of the files.
pub(crate) struct TlsMaterial {
    pub(crate) server_verifier: Arc<BoundedServerVerifier>,
    pub(crate) own_pem: Option<(Vec<u8>, Vec<u8>)>,
    client: Arc<ClientConfig>,
    anonymous_client: Arc<ClientConfig>,
    /// The rustls configuration for accepting TLS connections; `None` if this process has no
    /// certificate.
    #[cfg_attr(
        not(feature = "server"),
        expect(dead_code, reason = "clients need no server configuration")
    )]
    pub(crate) server: Option<Arc<ServerConfig>>,
}

impl Tls {
    /// Loads the files. Returns `None` if no file is given.
    pub(crate) fn read(
        ca: Option<&Path>,
        cert: Option<&Path>,
        key: Option<&Path>,
        master_name: &str,
    ) -> Result<Option<Self>, TlsError> {
        let cert_and_key = match (cert, key) {
            (None, None) => None,
            (Some(cert), Some(key)) => Some((Pem::File(cert.into()), Pem::File(key.into()))),
            _ => return Err(TlsError::Incomplete),
        };
        let Some(ca) = ca else {
            return if cert_and_key.is_none() { Ok(None) } else { Err(TlsError::Incomplete) };
        };

        Self::new(Pem::File(ca.into()), cert_and_key, master_name).map(Some)
    }

    pub(crate) fn from_pem(ca: String, cert: String, key: String) -> Result<Self, TlsError> {
        Self::new(Pem::Memory(ca), Some((Pem::Memory(cert), Pem::Memory(key))), MASTER_NAME)
    }

    fn new(ca: Pem, cert_and_key: Option<(Pem, Pem)>, master_name: &str) -> Result<Self, TlsError> {
        let master_name = master_name.to_owned();
        let roster = CurrentRoster::default();
        let files = Files { ca, master_name, cert_and_key, roster };
        Ok(Self { watched: Watched::read(files)?, is_anonymous: false })
    }

    pub(crate) fn roster(&self) -> &CurrentRoster {
        &self.watched.files.roster
    }

    pub(crate) fn anonymous(&self) -> Self {
        Self { is_anonymous: true, ..self.clone() }
    }

    /// Returns the current certificates and keys. Keeps the previous contents while the files are
    /// invalid.
    pub(crate) fn current(&self) -> Arc<TlsMaterial> {
        self.watched.current()
    }

    /// Returns whether a certificate contains the name that clients require of masters.
    #[cfg(feature = "server")]
    pub(crate) fn has_master_name(&self, certificate: &CertificateDer<'_>) -> bool {
        let Ok(name) = ServerName::try_from(self.watched.files.master_name.as_str()) else {
            return false;
        };
        rustls::server::ParsedCertificate::try_from(certificate)
            .is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, &name).is_ok())
    }

    /// Returns the name that the server's certificate must contain.
    fn expected_name<'a>(&'a self, server: ServerKind, address: &'a str) -> &'a str {
        match server {
            ServerKind::Master => &self.watched.files.master_name,
            ServerKind::Agent | ServerKind::Scheduler | ServerKind::ServiceScheduler => {
                host(address)
            }
        }
    }

    pub(crate) fn endpoint(
        &self,
        server: ServerKind,
        address: &str,
    ) -> Result<Endpoint, tonic::transport::Error> {
        let material = self.current();
        let mut config = ClientTlsConfig::new().domain_name(self.expected_name(server, address));
        if let Some((cert, key)) = &material.own_pem
            && !self.is_anonymous
        {
            config = config.identity(tonic::transport::Identity::from_pem(cert, key));
        }
        let verifier = Arc::clone(&material.server_verifier);
        Endpoint::from_shared(format!("https://{address}"))?
            .tls_config_with_verifier(config, verifier)
    }

    pub(crate) async fn connect(
        &self,
        server: ServerKind,
        address: &str,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = self.expected_name(server, address).to_owned();
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        TlsConnector::from(self.client_config()).connect(name, stream).await
    }

    pub(crate) fn client_config(&self) -> Arc<ClientConfig> {
        let material = self.current();
        Arc::clone(if self.is_anonymous { &material.anonymous_client } else { &material.client })
    }
}

/// Returns the host without port and brackets, as it appears in certificates.
fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

impl TlsFiles for Files {
    type Content = TlsMaterial;

    fn paths(&self) -> Vec<&Path> {
        let own_paths = self.cert_and_key.iter().flat_map(|(cert, key)| [cert, key]);
        [&self.ca].into_iter().chain(own_paths).filter_map(Pem::file).collect()
    }

    fn load(&self) -> Result<TlsMaterial, TlsError> {
        let ca_pem = self.ca.load(read)?;
        let mut authorities = RootCertStore::empty();
        for authority in certificates(&ca_pem, self.ca.name())? {
            let unusable_error =
                |source| TlsError::Unusable { path: self.ca.name().into(), source };
            authorities.add(authority).map_err(unusable_error)?;
        }
        let authorities = Arc::new(authorities);

        let provider = mezzo_tls::crypto_provider();
        let unusable_error = |source| TlsError::Unusable { path: self.ca.name().into(), source };
        let server_verifier = BoundedServerVerifier::new(Arc::clone(&authorities), &provider);
        let server_verifier = Arc::new(server_verifier.with_revocations(self.roster.clone()));
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(unusable_error)?
            .dangerous()
            .with_custom_certificate_verifier(server_verifier.clone());
        let anonymous_client = Arc::new(client.clone().with_no_client_auth());

        let Some((cert, key)) = &self.cert_and_key else {
            let client = Arc::clone(&anonymous_client);
            return Ok(TlsMaterial {
                server_verifier,
                own_pem: None,
                client,
                anonymous_client,
                server: None,
            });
        };

        let cert_pem = cert.load(read)?;
        let key_pem = key.load(read_key)?;
        let chain = certificates(&cert_pem, cert.name())?;
        let private_key = private_key(&key_pem, key.name())?;
        let unusable_error = |source| TlsError::Unusable { path: cert.name().into(), source };
        let client = client
            .with_client_auth_cert(chain.clone(), private_key.clone_key())
            .map_err(unusable_error)?;

        // Make client certificates optional, because a client can also authenticate with a
        // credential or a token.
        let verifier = BoundedClientVerifier::optional(authorities, Arc::clone(&provider))
            .map_err(|error| unusable_error(rustls::Error::General(error.to_string())))?;
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(unusable_error)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_single_cert(chain, private_key)
            .map_err(unusable_error)?;
        server.alpn_protocols = http_protocols();
        // Do not resume sessions. A resumed session skips the check of the client's certificate,
        // which may have expired.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        Ok(TlsMaterial {
            server_verifier,
            own_pem: Some((cert_pem, key_pem)),
            client: Arc::new(client),
            anonymous_client,
            server: Some(Arc::new(server)),
        })
    }
}

/// Returns the protocols that a server offers (ALPN).
pub(crate) fn http_protocols() -> Vec<Vec<u8>> {
    vec![b"h2".to_vec(), b"http/1.1".to_vec()]
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

pub(crate) fn read_key(path: &Path) -> Result<Vec<u8>, TlsError> {
    read_secret(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

pub(crate) fn private_key(pem: &[u8], path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(pem)
        .map_err(|_| TlsError::Empty { pem_item: "private key", path: path.to_owned() })
}

pub(crate) fn certificates(
    pem: &[u8],
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(TlsError::Empty { pem_item: "certificate", path: path.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_port_from_server_name() {
        for (address, name) in
            [("m1:5050", "m1"), ("10.0.0.1:1", "10.0.0.1"), ("[::1]:5050", "::1")]
        {
            assert_eq!(host(address), name);
            ServerName::try_from(name.to_owned()).expect("the host should be a valid server name");
        }
    }

    #[test]
    fn rejects_incomplete_set_of_files() {
        let path = Path::new("/none");
        let read = |ca, cert, key| Tls::read(ca, cert, key, "master.mezzo");
        for files in [(None, Some(path), Some(path)), (Some(path), Some(path), None)] {
            let error = read(files.0, files.1, files.2).map(drop).expect_err("incomplete");
            assert!(error.to_string().contains("used together"), "{error}");
        }
        assert!(read(None, None, None).expect("nothing").is_none());
        assert!(read(Some(path), None, None).is_err());
    }
}
