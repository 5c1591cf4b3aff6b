//! A certificate for a route, and a client that trusts only this certificate: [`HttpsSite`].

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use anyhow::Result;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::{Reply, scaled_timeout};

/// A virtual host with a self-signed certificate.
#[derive(Clone)]
pub struct HttpsSite {
    host: &'static str,
    pem: String,
    client: Arc<ClientConfig>,
}

impl HttpsSite {
    #[expect(clippy::disallowed_methods, reason = "a test trusts its own router")]
    pub fn generate(host: &'static str) -> Result<Self> {
        // The benchmarks of handshakes need the kind of key that Mezzo itself creates.
        let signing_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let cert = rcgen::CertificateParams::new([host.to_owned()])?.self_signed(&signing_key)?;
        let generated = rcgen::CertifiedKey { cert, signing_key };
        let mut roots = RootCertStore::empty();
        roots.add(generated.cert.der().clone())?;
        let client = ClientConfig::builder_with_provider(mezzo_tls::crypto_provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let pem = [generated.cert.pem(), generated.signing_key.serialize_pem()].concat();
        Ok(Self { host, pem, client: Arc::new(client) })
    }

    /// Returns the certificate and its key, as the value of a secret.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Connects to the router at `address`. The first read or write performs the handshake.
    pub fn connect(&self, address: &str) -> Result<impl Read + Write + use<>> {
        let socket = TcpStream::connect(address)?;
        // Otherwise the request can wait 40 ms for the acknowledgement of the handshake.
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(scaled_timeout(60)))?;
        let connection = ClientConnection::new(Arc::clone(&self.client), self.host.try_into()?)?;
        Ok(StreamOwned::new(connection, socket))
    }

    /// Sends a request without a body to the router at `address`. Uses HTTP/1.0, so that the
    /// response is not chunked.
    pub fn request(&self, address: &str, method: &str, path: &str) -> Result<Reply> {
        let host = self.host;
        let mut stream = self.connect(address)?;
        let request =
            format!("{method} {path} HTTP/1.0\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Reply::parse(&response)
    }
}
