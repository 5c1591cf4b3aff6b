//! Lets tonic send bytes that are already encoded.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use prost::encoding::{DecodeContext, WireType};

/// A protobuf message that is already encoded, held as a list of byte chunks.
#[derive(Debug, Default, Clone)]
pub(super) struct EncodedMessage(pub(super) Vec<Bytes>);

impl Message for EncodedMessage {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        for part in &self.0 {
            buffer.put_slice(part);
        }
    }

    fn merge_field(
        &mut self,
        _: u32,
        _: WireType,
        _: &mut impl Buf,
        _: DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        // Ignore the field: `EncodedMessage` is only sent, never decoded.
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
