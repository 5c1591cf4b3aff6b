//! Connects to the sink over TCP, TLS or a Unix socket.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http::uri::Authority;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::SinkAddress;
use crate::flags::log_sink::LogSinkFlags;

/// Time limit for resolving the name, connecting and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for which a collector may accept no data. The kernel's default would wait 15 minutes for a
/// dead machine.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Failure to reach the log sink.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    #[error(
        "--log-sink-ca and --log-sink-identity need a --log-sink that begins with syslog+tls://"
    )]
    NotTls,
    #[error("could not read {0}")]
    Read(PathBuf, #[source] io::Error),
    #[error("invalid --log-sink-ca {0}: the file must contain certificates in PEM format")]
    InvalidCa(PathBuf),
    #[error("could not use the certificates of --log-sink-ca and --log-sink-identity")]
    Certificates(#[source] tokio_rustls::rustls::Error),
    #[error("the collector closed the connection")]
    Closed,
    #[error(transparent)]
    Connection(#[from] io::Error),
}

/// A collector, with the files for TLS.
#[derive(Clone, Debug)]
pub(super) struct Sink {
    pub(super) address: SinkAddress,
    ca: Option<PathBuf>,
    identity: Option<PathBuf>,
}

pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

pub(super) struct Connection {
    pub(super) transport: Box<dyn Transport>,
    /// The socket below the transport, for the length of its send queue.
    pub(super) socket: OwnedFd,
}

impl Sink {
    /// Returns the configured sink, after checking its files. Blocks.
    pub(super) fn from_flags(flags: &LogSinkFlags) -> Result<Option<Sink>, SinkError> {
        let Some(address) = flags.log_sink.clone() else { return Ok(None) };
        let sink = Sink {
            address,
            ca: flags.log_sink_ca.clone(),
            identity: flags.log_sink_identity.clone(),
        };

        if matches!(sink.address, SinkAddress::Tls(..)) {
            sink.load_tls()?;
        } else if sink.ca.is_some() || sink.identity.is_some() {
            return Err(SinkError::NotTls);
        }
        Ok(Some(sink))
    }

    pub(super) async fn connect(&self) -> Result<Connection, SinkError> {
        timeout(CONNECT_TIMEOUT, self.open()).await.map_err(io::Error::from)?
    }

    async fn open(&self) -> Result<Connection, SinkError> {
        match &self.address {
            SinkAddress::Unix(path) => Ok(Connection::new(UnixStream::connect(path).await?)?),
            SinkAddress::Tcp(authority) => Ok(Connection::new(connect_tcp(authority).await?)?),
            SinkAddress::Tls(authority, name) => {
                let stream = connect_tcp(authority).await?;
                let socket = stream.as_fd().try_clone_to_owned()?;

                // The certificates may have been renewed since the last connection.
                let sink = self.clone();
                let tls =
                    spawn_blocking(move || sink.load_tls()).await.map_err(io::Error::from)??;
                let transport = Box::new(tls.connect(name.clone(), stream).await?);
                Ok(Connection { transport, socket })
            }
        }
    }

    fn load_tls(&self) -> Result<TlsConnector, SinkError> {
        let roots = self.ca.as_deref().map(read_roots).transpose()?.unwrap_or_default();
        let identity = self.identity.as_deref().map(read).transpose()?;
        let mut config = mezzo_tls::https_config(&roots, identity.as_deref())
            .map_err(SinkError::Certificates)?;
        config.alpn_protocols.clear();
        Ok(Arc::new(config).into())
    }
}

impl Connection {
    fn new(stream: impl Transport + AsFd + 'static) -> io::Result<Connection> {
        Ok(Connection { socket: stream.as_fd().try_clone_to_owned()?, transport: Box::new(stream) })
    }
}

async fn connect_tcp(authority: &Authority) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(authority.as_str()).await?;
    let socket = SockRef::from(&stream);
    socket.set_tcp_user_timeout(Some(SILENCE_TIMEOUT))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENCE_TIMEOUT))?;
    Ok(stream)
}

fn read_roots(path: &Path) -> Result<Vec<CertificateDer<'static>>, SinkError> {
    let pem = read(path)?;
    match CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>() {
        Ok(roots) if !roots.is_empty() => Ok(roots),
        _ => Err(SinkError::InvalidCa(path.to_owned())),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, SinkError> {
    std::fs::read(path).map_err(|source| SinkError::Read(path.to_owned(), source))
}
