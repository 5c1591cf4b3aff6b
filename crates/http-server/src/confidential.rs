//! The connections that may carry secrets.

use http::Extensions;
use mezzo_access::SocketAddresses;

/// Marks a request that the network cannot read: its connection uses TLS, or stays on this machine.
#[derive(Debug, Clone, Copy)]
pub struct Confidential;

impl Confidential {
    /// Returns whether the request with these extensions has the mark.
    pub fn marks(extensions: &Extensions) -> bool {
        extensions.get::<Self>().is_some()
    }
}

pub(crate) fn stays_on_machine(SocketAddresses { local, peer, .. }: SocketAddresses) -> bool {
    peer.ip() == local.ip() || peer.ip().to_canonical().is_loopback()
}
