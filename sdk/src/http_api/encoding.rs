//! Encoding and decoding of HTTP bodies as protobuf or JSON.

use bytes::Bytes;
use mezzo_proto::json::{self, JsonError, JsonMessage};
use prost::Message;

use crate::transport::Transport;

/// A body is not a valid message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    #[error(transparent)]
    Json(#[from] JsonError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Protobuf,
    Json,
}

impl Encoding {
    /// Returns the encoding of an HTTP transport, or `None` for gRPC.
    pub(crate) fn of(transport: Transport) -> Option<Self> {
        match transport {
            Transport::Grpc => None,
            Transport::Http => Some(Encoding::Protobuf),
            Transport::HttpJson => Some(Encoding::Json),
        }
    }

    pub(crate) fn mime(self) -> &'static str {
        match self {
            Encoding::Protobuf => "application/x-protobuf",
            Encoding::Json => "application/json",
        }
    }

    pub(crate) fn encode<M: Message + JsonMessage>(self, message: &M) -> Bytes {
        match self {
            Encoding::Protobuf => message.encode_to_vec().into(),
            Encoding::Json => json::to_vec(message).into(),
        }
    }

    /// Decodes a message. Ignores unknown fields, because the server may be newer than this
    /// library.
    pub(crate) fn decode<M: Message + JsonMessage + Default>(
        self,
        bytes: &[u8],
    ) -> Result<M, DecodeError> {
        match self {
            Encoding::Protobuf => Ok(M::decode(bytes)?),
            Encoding::Json => Ok(json::from_slice(bytes)?),
        }
    }
}
