//! The HTTP request around a received message.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, Method, Version, header};
use mezzo_access::SocketAddresses;
use mezzo_http_server::{Budget, Charge, percent_decoded};
use mezzo_proto::{DecodeError, Required, decoded_size};

use crate::{Error, Upid};

/// Returns whether a request is a v0 message. As in Mesos, the path does not matter.
pub fn is_message(method: &Method, headers: &HeaderMap) -> bool {
    method == Method::POST && sender(headers).is_some()
}

fn sender(headers: &HeaderMap) -> Option<&[u8]> {
    match headers.get("libprocess-from") {
        Some(sender) => Some(sender.as_bytes()),
        None => headers.get(header::USER_AGENT)?.as_bytes().strip_prefix(b"libprocess/"),
    }
}

/// The origin and type of a message.
pub(crate) struct Envelope {
    /// The sender, as claimed in a header.
    pub(crate) from: Upid,
    /// The source address of the connection.
    pub(crate) peer: IpAddr,
    pub(crate) local: SocketAddr,
    /// The id of the process that the message is addressed to.
    pub(crate) receiver: String,
    /// The full protobuf name of the message.
    pub(crate) name: String,
}

impl Envelope {
    pub(crate) fn parse(head: &Parts) -> Result<Self, Error> {
        if head.version > Version::HTTP_11 {
            return Err(Error::Transport);
        }
        let addresses = head.extensions.get::<SocketAddresses>().ok_or(Error::Transport)?;

        let from = String::from_utf8_lossy(sender(&head.headers).unwrap_or_default()).parse()?;
        let path = percent_decoded(head.uri.path().trim_start_matches('/'));
        let (id, name) = path.split_once('/').unwrap_or((&path, ""));
        let peer = addresses.peer.ip().to_canonical();
        Ok(Envelope {
            from,
            peer,
            local: addresses.local,
            receiver: id.to_owned(),
            name: name.to_owned(),
        })
    }
}

/// A v1 call that was translated from a v0 message.
#[derive(Debug)]
pub struct DecodedCall<T> {
    pub call: T,
    /// The call's share of the request memory budget. Keep it for as long as the call is in memory.
    pub charge: Charge,
}

impl<T: Required> DecodedCall<T> {
    pub(crate) fn decode(bytes: &Bytes, budget: &Budget) -> Result<Self, Error> {
        let charge = budget.charge(decoded_size::<T>(bytes)?)?;
        // Decode a slice, so that the call does not keep the whole request in memory.
        Ok(DecodedCall { call: T::decode(&bytes[..]).map_err(DecodeError::from)?, charge })
    }
}
