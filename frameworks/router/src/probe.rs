//! Asks a backend's kernel whether the backend is alive. The kernel accepts connections even for a busy process.

use std::io::{self, ErrorKind};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::uri::Authority;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::health::Contact;
use crate::limits::{CONNECT_STAGGER, PROBE_CONNECTS, PROBE_INTERVAL};

/// Returns the outcome of the first of several connects that ends. Sends no data.
pub(crate) async fn probe(address: &Authority) -> Contact {
    let mut connects = FuturesUnordered::from_iter((0..PROBE_CONNECTS).map(|number| async move {
        sleep(CONNECT_STAGGER * number).await;
        contact_of(&TcpStream::connect(address.as_str()).await)
    }));
    timeout(PROBE_INTERVAL, connects.next()).await.ok().flatten().unwrap_or(Contact::Silent)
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
