//! The gRPC codec. It validates requests in the same way as the HTTP API.

use std::marker::PhantomData;

use bytes::{Buf, Bytes};
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::{DecodeError, decode_checked};

/// Initial size and growth step of tonic's buffers, per call and direction. The default of 8 KiB
/// would cost 800 MB for 50,000 agents. Most messages fit; a larger message grows the buffer once.
const BUFFER_BYTES: usize = 512;
/// Ready messages are batched up to this size before they are sent. This is tonic's default.
const BATCH_BYTES: usize = 32 * 1024;

fn default_buffer_settings() -> BufferSettings {
    BufferSettings::new(BUFFER_BYTES, BATCH_BYTES)
}

/// A message that gRPC can decode. The build script generates the implementations. Requests are
/// checked for required fields and size. Responses are not checked, because a client trusts its
/// server, and the server may be a newer release.
pub trait FromWire: Sized {
    /// Decodes a message from its protobuf encoding.
    ///
    /// # Errors
    /// The bytes are not a valid message of this type.
    fn from_wire(bytes: &[u8]) -> Result<Self, DecodeError>;
}

/// Passes the raw bytes through without decoding.
impl FromWire for Bytes {
    fn from_wire(bytes: &[u8]) -> Result<Self, DecodeError> {
        Ok(Bytes::copy_from_slice(bytes))
    }
}

/// The codec of all generated gRPC clients and servers, and of the clients and servers that
/// exchange raw [`Bytes`].
#[derive(Debug, Clone)]
pub struct CheckedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for CheckedCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for CheckedCodec<T, U>
where
    T: Message + Send + 'static,
    U: FromWire + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = CheckedCodec<T, U>;
    type Decoder = CheckedCodec<T, U>;

    fn encoder(&mut self) -> Self::Encoder {
        Self::default()
    }

    fn decoder(&mut self) -> Self::Decoder {
        Self::default()
    }
}

impl<T: Message, U> Encoder for CheckedCodec<T, U> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        default_buffer_settings()
    }
}

impl<T, U: FromWire> Decoder for CheckedCodec<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        decode(&bytes).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        default_buffer_settings()
    }
}

/// Decodes one gRPC message.
///
/// # Errors
/// The bytes are not a valid message of this type.
pub fn decode<T: FromWire>(bytes: &[u8]) -> Result<T, Status> {
    T::from_wire(bytes).map_err(|error| refusal(&error))
}

/// Returns the gRPC status for a request that cannot be decoded.
pub fn refusal(error: &DecodeError) -> Status {
    Status::invalid_argument(format!("Failed to parse the message: {error}"))
}

include!(concat!(env!("OUT_DIR"), "/from_wire.rs"));
