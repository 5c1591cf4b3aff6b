//! The client side of Mesos' v1 HTTP API. A call is a POST; the response is one message or a
//! RecordIO stream.

mod client;
mod encoding;
mod peer;
mod records;

pub(crate) use client::{Client, send};
pub(crate) use encoding::Encoding;
pub(crate) use peer::{Peer, Reply, Sender};
pub(crate) use records::{RecordReader, RecordsError};
