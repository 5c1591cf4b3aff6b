//! Reads the ClientHello of a TLS connection without answering it.

use std::io::{self, ErrorKind};

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_rustls::rustls::server::{Accepted, Acceptor};

use crate::limits::HELLO_BYTES_MAX;
use crate::route::normalize_host;

/// Size of the first buffer, which holds a ClientHello with a post-quantum key share.
const FIRST_BUFFER_BYTES: usize = 2 << 10;

/// A ClientHello, with which either the router or a backend can continue the handshake.
pub(crate) struct Hello {
    pub(crate) accepted: Accepted,
    /// All bytes that were read from the client.
    pub(crate) bytes: Vec<u8>,
}

impl Hello {
    /// Reads until the ClientHello is complete. The caller limits the time.
    pub(crate) async fn read(stream: &mut TcpStream) -> io::Result<Hello> {
        let mut input = stream.take(HELLO_BYTES_MAX);
        let mut acceptor = Acceptor::default();
        let mut bytes = Vec::with_capacity(FIRST_BUFFER_BYTES);

        loop {
            let start = bytes.len();
            if input.read_buf(&mut bytes).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }

            // rustls takes only a part of the bytes with each call.
            let mut unparsed = &bytes[start..];
            while !unparsed.is_empty() && acceptor.read_tls(&mut unparsed)? > 0 {}

            match acceptor.accept() {
                Ok(Some(accepted)) => return Ok(Hello { accepted, bytes }),
                Ok(None) => {}
                Err((error, mut alert)) => {
                    let mut message = Vec::new();
                    alert.write_all(&mut message)?;
                    input.get_ref().try_write(&message)?;
                    return Err(io::Error::new(ErrorKind::InvalidData, error));
                }
            }
        }
    }

    /// Returns the host that the client asks for (SNI).
    pub(crate) fn server_name(&self) -> Option<String> {
        self.accepted.client_hello().server_name().map(normalize_host)
    }
}
