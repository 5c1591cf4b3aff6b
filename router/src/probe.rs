//! Asks a backend's kernel and its process whether they are alive. Sends no data.

use std::io::{self, ErrorKind};

use futures::StreamExt;
use mezzo_net::probe_connects;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::health::Contact;

/// Returns the outcome of the first of several connects that ends.
pub(crate) async fn probe(backend: &Backend) -> io::Result<TcpStream> {
    let first = probe_connects(|| backend.connect()).next().await;
    first.ok_or(ErrorKind::TimedOut)?.result
}

/// Closes this side of a probe's connection, and waits for any reaction. An HTTP server closes its
/// side as soon as it reads the connection, however long its requests take.
pub(crate) async fn reaction(mut stream: TcpStream) {
    if stream.shutdown().await.is_ok() {
        stream.read_u8().await.ok();
    }
}

pub(crate) fn contact_of(connect: &io::Result<TcpStream>) -> Contact {
    match connect.as_ref().map_err(io::Error::kind) {
        Ok(_) => Contact::Accepted,
        Err(ErrorKind::ConnectionRefused) => Contact::Refused,
        Err(ErrorKind::TimedOut | ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable) => {
            Contact::Silent
        }
        // The fault may be the router's, such as a lack of file descriptors.
        Err(_) => Contact::Unknown,
    }
}
