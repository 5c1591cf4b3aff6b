//! The credentials and certificates of a process, and the CAs that it trusts.

use std::fmt::{self, Display};
use std::io;
use std::path::PathBuf;

use http::Uri;
use http::uri::Scheme;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use mezzo_net::{RequestBody, start_http1};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;
use tokio_util::either::Either;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use crate::client::dial::dial_with_policy;
use crate::local::local_server;
use crate::local::secret_file::SecretFileError;
use crate::tls::config::{Tls, TlsError};
use crate::{AuthChannel, AuthHeader, Credential, CurrentRoster};

/// The name that `mezzo certs master` adds to a certificate's host names.
pub const MASTER_NAME: &str = "master.mezzo";

/// Authentication and TLS flags, shared by all programs.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct IdentityFlags {
    /// File with the credential for authenticating to masters: {"principal": "...", "secret":
    /// "..."}.
    #[arg(long, value_name = "FILE", global = true, env = "MEZZO_CREDENTIAL")]
    pub credential: Option<PathBuf>,

    /// File with a token (JWT) to use instead of a credential; it may be replaced at any time.
    #[arg(
        long,
        value_name = "FILE",
        global = true,
        env = "MEZZO_TOKEN",
        conflicts_with = "credential"
    )]
    pub token: Option<PathBuf>,

    /// File with the trusted CA certificates (PEM). Enables TLS for all connections to and between
    /// masters.
    #[arg(long, alias = "tls_ca", value_name = "FILE", global = true, env = "MEZZO_TLS_CA")]
    pub tls_ca: Option<PathBuf>,

    /// File with the TLS certificate and its intermediate CAs (PEM). Required on masters that use
    /// TLS.
    #[arg(long, alias = "tls_cert", value_name = "FILE", global = true, env = "MEZZO_TLS_CERT")]
    pub tls_cert: Option<PathBuf>,

    /// File with the private key for --tls-cert (PEM).
    #[arg(long, alias = "tls_key", value_name = "FILE", global = true, env = "MEZZO_TLS_KEY")]
    pub tls_key: Option<PathBuf>,

    /// Name that a master's certificate must contain, "master.mezzo" by default. Prevents agents
    /// and frameworks with a certificate from the same CA from impersonating a master.
    #[arg(
        long,
        alias = "tls_master_name",
        value_name = "NAME",
        global = true,
        env = "MEZZO_TLS_MASTER_NAME"
    )]
    pub tls_master_name: Option<String>,
}

impl IdentityFlags {
    /// Returns the name that a master's certificate must contain.
    pub fn master_name(&self) -> &str {
        self.tls_master_name.as_deref().unwrap_or(MASTER_NAME)
    }

    /// Returns the names and values of the flags that are set.
    pub fn flag_values(&self) -> impl Iterator<Item = (&'static str, String)> {
        let paths = [
            ("credential", &self.credential),
            ("token", &self.token),
            ("tls_ca", &self.tls_ca),
            ("tls_cert", &self.tls_cert),
            ("tls_key", &self.tls_key),
        ];
        let to_flag = |(name, path): (_, &Option<PathBuf>)| {
            Some((name, path.as_ref()?.display().to_string()))
        };
        let name = self.tls_master_name.clone().map(|name| ("tls_master_name", name));
        paths.into_iter().filter_map(to_flag).chain(name)
    }
}

/// The kind of server that a client connects to. The kind determines which name the server's
/// certificate must contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerKind {
    /// A master. Its certificate must contain the name that all masters share. The master's address
    /// is not checked, because the address may come from an untrusted source: ZooKeeper, DNS or
    /// another master.
    Master,
    /// An agent. Its certificate must contain the host that the client connects to.
    Agent,
    /// The app scheduler. Its certificate must contain the host that the client connects to.
    Scheduler,
    /// The service scheduler, with the same rule.
    ServiceScheduler,
}

impl Display for ServerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ServerKind::Master => "master",
            ServerKind::Agent => "agent",
            ServerKind::Scheduler => "app scheduler",
            ServerKind::ServiceScheduler => "service scheduler",
        })
    }
}

/// Failure to load an [`Identity`].
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(transparent)]
    Credential(#[from] SecretFileError),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The credential, token and TLS settings of a process. The default is anonymous and unencrypted.
/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    auth_header: AuthHeader,
    tls: Option<Tls>,
    allows_plaintext: bool,
}

/// Authenticates with a credential or token, without TLS.
impl From<AuthHeader> for Identity {
    fn from(auth_header: AuthHeader) -> Self {
        Self { auth_header, ..Self::default() }
    }
}

impl From<Credential> for Identity {
    fn from(credential: Credential) -> Self {
        AuthHeader::new(Some(&credential)).into()
    }
}

impl Identity {
    /// Reads the files named by `flags`.
    ///
    /// # Errors
    /// A file cannot be read or is invalid.
    pub fn read(flags: &IdentityFlags) -> Result<Self, IdentityError> {
        let credential =
            flags.credential.as_deref().map(AuthHeader::from_credential_file).transpose()?;
        let tls = Tls::read(
            flags.tls_ca.as_deref(),
            flags.tls_cert.as_deref(),
            flags.tls_key.as_deref(),
            flags.master_name(),
        )?;
        let auth_header = match &flags.token {
            Some(path) => AuthHeader::from_token_file(path)?,
            None => credential.unwrap_or_default(),
        };
        Ok(Self { auth_header, tls, allows_plaintext: false })
    }

    /// Creates an identity without files, from the trusted CAs, a certificate and its key.
    ///
    /// # Errors
    /// A text is not in PEM format, or the key does not belong to the certificate.
    pub fn from_pem(ca: String, certificate: String, key: String) -> Result<Self, IdentityError> {
        Ok(Self { tls: Some(Tls::from_pem(ca, certificate, key)?), ..Self::default() })
    }

    pub fn auth_header(&self) -> &AuthHeader {
        &self.auth_header
    }

    /// Returns an identity with the same certificates that authenticates with `auth_header`.
    pub fn with_auth_header(&self, auth_header: AuthHeader) -> Self {
        Self { auth_header, ..self.clone() }
    }

    /// Returns an identity that trusts the same CAs, but presents no credential, token or client
    /// certificate.
    pub fn anonymous(&self) -> Self {
        let tls = self.tls.as_ref().map(Tls::anonymous);
        Self { auth_header: AuthHeader::default(), tls, allows_plaintext: self.allows_plaintext }
    }

    /// Returns this identity without TLS, if it [allows plaintext](Self::allowing_plaintext).
    pub fn plaintext_fallback(&self) -> Option<Self> {
        self.allows_plaintext.then(|| self.auth_header.clone().into())
    }

    /// Returns an identity that also connects to masters that do not use TLS yet; see
    /// [`endpoint_for_attempt`](Self::endpoint_for_attempt).
    pub fn allowing_plaintext(self) -> Self {
        Self { allows_plaintext: true, ..self }
    }

    #[cfg(feature = "server")]
    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// Returns the users and revocations that apply to the connections of this identity and of its
    /// clones.
    pub fn roster(&self) -> CurrentRoster {
        self.tls.as_ref().map(Tls::roster).cloned().unwrap_or_default()
    }

    /// Returns whether connections use TLS, so that servers are authenticated by certificate.
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns the TLS settings for an HTTP client that verifies host names, or `None` without TLS.
    /// The settings keep the current certificate, so ask again for later connections.
    pub fn client_config(&self) -> Option<ClientConfig> {
        self.tls.as_ref().map(|tls| ClientConfig::clone(&tls.client_config()))
    }

    /// Returns the gRPC endpoint for a server at `host:port`.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn endpoint(
        &self,
        server: ServerKind,
        address: impl Display,
    ) -> Result<Endpoint, tonic::transport::Error> {
        match &self.tls {
            None => Endpoint::from_shared(format!("http://{address}")),
            Some(tls) => tls.endpoint(server, &address.to_string()),
        }
    }

    /// Returns the endpoint for connection attempt number `attempt`, counted from 0. If plaintext
    /// is allowed, every second attempt is unencrypted, because the server may not have
    /// certificates yet.
    ///
    /// # Errors
    /// See [`endpoint`](Self::endpoint).
    pub fn endpoint_for_attempt(
        &self,
        attempt: usize,
        server: ServerKind,
        address: impl Display,
    ) -> Result<Endpoint, tonic::transport::Error> {
        if self.allows_plaintext && attempt % 2 == 1 {
            Endpoint::from_shared(format!("http://{address}"))
        } else {
            self.endpoint(server, address)
        }
    }

    /// Connects to `endpoint`. Sends a credential unencrypted to a local server only if a trusted
    /// user runs that server. The user is checked on every reconnect;
    /// [`is_untrusted_peer`](crate::is_untrusted_peer) recognises the error of a failed check.
    ///
    /// # Errors
    /// The server is unreachable or not trusted.
    pub async fn connect(&self, endpoint: Endpoint) -> Result<Channel, tonic::transport::Error> {
        let is_anonymous = self.auth_header.is_empty();
        connect(
            endpoint,
            if is_anonymous { PlaintextPolicy::AnyServer } else { PlaintextPolicy::TrustedIfLocal },
        )
        .await
    }

    /// Wraps a channel so that every call carries the credential or token.
    pub fn wrap(&self, channel: Channel) -> AuthChannel {
        self.auth_header.wrap(channel)
    }

    /// [Secures](Self::secure) a connection to `host:port`, and starts HTTP/1.1 on it.
    ///
    /// # Errors
    /// See [`secure`](Self::secure).
    pub async fn http1<B: RequestBody>(
        &self,
        server: ServerKind,
        address: &str,
        stream: TcpStream,
    ) -> io::Result<SendRequest<B>> {
        start_http1(self.secure(server, address, stream).await?).await
    }

    /// Like [`http1`](Self::http1), but checks the owner of a local server even if this identity
    /// has no credential, because forwarded requests carry their own secrets.
    ///
    /// # Errors
    /// See [`secure`](Self::secure).
    pub async fn http1_for_forwarding<B: RequestBody>(
        &self,
        server: ServerKind,
        address: &str,
        stream: TcpStream,
    ) -> io::Result<SendRequest<B>> {
        if self.is_encrypted() {
            return self.http1(server, address, stream).await;
        }
        local_server::check(&stream).await?;
        start_http1(stream).await
    }

    /// Prepares an HTTP/1.1 connection to `host:port` for sending credentials: performs the TLS
    /// handshake, or checks the owner of a local server.
    ///
    /// # Errors
    /// The handshake fails, or the server is not trusted (see [`connect`](Self::connect)).
    pub async fn secure(
        &self,
        server: ServerKind,
        address: &str,
        stream: TcpStream,
    ) -> io::Result<Either<TcpStream, Box<TlsStream<TcpStream>>>> {
        if !self.is_encrypted() && !self.auth_header.is_empty() {
            local_server::check(&stream).await?;
        }
        match &self.tls {
            None => Ok(Either::Left(stream)),
            Some(tls) => Ok(Either::Right(Box::new(tls.connect(server, address, stream).await?))),
        }
    }
}

/// Connects a master to another master. Like [`Identity::connect`], but a local server must belong
/// to a trusted user even if no credential is sent, because masters exchange the whole cluster
/// state. The owner of a remote server cannot be checked, so unencrypted remote connections require
/// `trusts_network`.
///
/// # Errors
/// See [`Identity::connect`]. The cause of a refusal is an [`io::Error`] of the kind
/// `PermissionDenied`.
pub async fn connect_to_peer(
    endpoint: Endpoint,
    trusts_network: bool,
) -> Result<Channel, tonic::transport::Error> {
    let policy = if trusts_network {
        PlaintextPolicy::TrustedIfLocal
    } else {
        PlaintextPolicy::TrustedLocalOnly
    };
    connect(endpoint, policy).await
}

/// Decides which servers a client refuses on an unencrypted connection, so that they do not receive
/// its secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PlaintextPolicy {
    /// Connect to any server. No check is needed, because the client sends no secrets or the
    /// connection is encrypted.
    AnyServer,
    /// Refuse servers on this machine that an untrusted user runs.
    TrustedIfLocal,
    /// Refuse servers on this machine that an untrusted user runs, and all servers on other
    /// machines.
    TrustedLocalOnly,
}

async fn connect(
    endpoint: Endpoint,
    policy: PlaintextPolicy,
) -> Result<Channel, tonic::transport::Error> {
    let is_encrypted = endpoint.uri().scheme() == Some(&Scheme::HTTPS);
    let dial = move |server: Uri| async move {
        let port = server.port_u16().unwrap_or(if is_encrypted { 443 } else { 80 });
        let host = server.host().unwrap_or_default();
        let policy = if is_encrypted { PlaintextPolicy::AnyServer } else { policy };
        dial_with_policy(&format!("{host}:{port}"), policy).await.map(TokioIo::new)
    };
    endpoint.connect_with_connector(service_fn(dial)).await
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn forwarding_checks_local_server_even_without_credential() {
        // The server never accepts, so its owner stays unknown.
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap().to_string();
        let anonymous = Identity::default();

        let stream = TcpStream::connect(&address).await.unwrap();
        anonymous.http1::<String>(ServerKind::Master, &address, stream).await.unwrap();

        let stream = TcpStream::connect(&address).await.unwrap();
        let forwarding =
            anonymous.http1_for_forwarding::<String>(ServerKind::Master, &address, stream);
        assert_eq!(forwarding.await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
