//! Asks a backend's kernel whether the backend is alive. The kernel accepts connections even for a
//! busy process.

use std::io::{self, ErrorKind};

use futures::StreamExt;
use mezzo_net::probe_connects;
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::health::Contact;

/// Returns the outcome of the first of several connects that ends. Sends no data.
pub(crate) async fn probe(backend: &Backend) -> Contact {
    let first = probe_connects(|| backend.connect()).next().await;
    first.map_or(Contact::Silent, |connect| contact_of(&connect.result))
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
