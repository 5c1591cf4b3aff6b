//! Decodes a streaming response body into messages.

use std::marker::PhantomData;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use mezzo_proto::json::JsonMessage;
use mezzo_proto::recordio::{Decoder, RecordError};
use prost::Message;

use crate::endpoint::MAX_MESSAGE_BYTES;
use crate::http_api::encoding::{DecodeError, Encoding};

/// An error that ends a record stream.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordsError {
    #[error("the connection failed while reading the event stream: {0}")]
    Broken(hyper::Error),
    #[error("could not decode the event stream: {0}")]
    Framing(RecordError),
    #[error("could not decode the event stream: {0}")]
    Decode(DecodeError),
}

/// A stream of messages.
#[derive(Debug)]
pub(crate) struct RecordReader<M> {
    body: Incoming,
    decoder: Decoder,
    encoding: Encoding,
    message: PhantomData<fn() -> M>,
}

impl<M: Message + JsonMessage + Default> RecordReader<M> {
    pub(crate) fn new(body: Incoming, encoding: Encoding) -> Self {
        let decoder = Decoder::new(MAX_MESSAGE_BYTES);
        RecordReader { body, decoder, encoding, message: PhantomData }
    }

    /// Returns the next message, or `None` at the end of the stream. Cancel-safe: a partial message
    /// stays in the decoder.
    pub(crate) async fn next(&mut self) -> Result<Option<M>, RecordsError> {
        loop {
            let record = self.decoder.next_record().map_err(RecordsError::Framing)?;
            if let Some(record) = record {
                return self.encoding.decode(&record).map(Some).map_err(RecordsError::Decode);
            }

            let frame = match self.body.frame().await {
                Some(frame) => frame.map_err(RecordsError::Broken)?,
                None => return Ok(None),
            };
            // Frames without data are trailers, which this API does not use.
            let data = frame.into_data().unwrap_or_else(|_| Bytes::new());
            self.decoder.push(&data);
        }
    }
}
