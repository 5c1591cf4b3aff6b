//! Reads and writes protobuf field by field.
//!
//! v0 and v1 encode their nested types, such as `TaskInfo`, identically; only the outer messages
//! differ. Moving encoded fields keeps unknown fields, and builds no lists before the v1 decoder
//! has checked their size.

use bytes::Bytes;
use mezzo_proto::DecodeError;
use prost::encoding::{
    self, DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};

/// An encoded protobuf message that is known to consist of complete fields.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let mut rest = bytes;
        while !rest.is_empty() {
            take_field(&mut rest)?;
        }
        Ok(Reader(bytes))
    }

    /// Returns every value of a field that holds a message, a string or bytes.
    pub(crate) fn all(self, number: u32) -> impl Iterator<Item = &'a [u8]> {
        self.values(number, WireType::LengthDelimited)
    }

    /// Returns the last value of a required field. `name` is for the error.
    pub(crate) fn required(self, number: u32, name: &str) -> Result<&'a [u8], DecodeError> {
        self.all(number)
            .last()
            .ok_or_else(|| DecodeError::Missing { fields: vec![name.to_owned()] })
    }

    pub(crate) fn varint(self, number: u32) -> Option<u64> {
        decode_varint(&mut self.values(number, WireType::Varint).last()?).ok()
    }

    fn values(mut self, number: u32, kind: WireType) -> impl Iterator<Item = &'a [u8]> {
        std::iter::from_fn(move || take_field(&mut self.0).ok())
            .filter_map(move |(key, value)| (key == (number, kind)).then_some(value))
    }
}

type Key = (u32, WireType);

/// Removes the first field from `rest`. Returns its key, and its value without a length prefix.
fn take_field<'a>(rest: &mut &'a [u8]) -> Result<(Key, &'a [u8]), prost::DecodeError> {
    let (number, kind) = decode_key(rest)?;
    let start = *rest;
    skip_field(kind, number, rest, DecodeContext::default())?;
    let mut value = &start[..start.len() - rest.len()];
    if kind == WireType::LengthDelimited {
        decode_varint(&mut value)?;
    }
    Ok(((number, kind), value))
}

/// A protobuf message under construction. Each method appends the field with the given number.
#[derive(Debug, Clone, Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn bytes(mut self, number: u32, value: impl AsRef<[u8]>) -> Self {
        encode_key(number, WireType::LengthDelimited, &mut self.0);
        encode_varint(value.as_ref().len() as u64, &mut self.0);
        self.0.extend_from_slice(value.as_ref());
        self
    }

    pub(crate) fn all(self, number: u32, values: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        values.into_iter().fold(self, |writer, value| writer.bytes(number, value))
    }

    pub(crate) fn message(mut self, number: u32, value: &impl prost::Message) -> Self {
        encoding::message::encode(number, value, &mut self.0);
        self
    }

    pub(crate) fn messages<'a, M: prost::Message + 'a>(
        self,
        number: u32,
        values: impl IntoIterator<Item = &'a M>,
    ) -> Self {
        values.into_iter().fold(self, |writer, value| writer.message(number, value))
    }

    pub(crate) fn int32(mut self, number: u32, value: i32) -> Self {
        encoding::int32::encode(number, &value, &mut self.0);
        self
    }

    pub(crate) fn double(mut self, number: u32, value: f64) -> Self {
        encoding::double::encode(number, &value, &mut self.0);
        self
    }

    pub(crate) fn finish(self) -> Bytes {
        self.0.into()
    }

    /// Completes a message to a driver. `name` is relative to the package `mesos.internal`.
    pub(crate) fn named(self, name: &'static str) -> Outgoing {
        Outgoing { name, body: self.0 }
    }
}

impl AsRef<[u8]> for Writer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// A message to a driver.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) name: &'static str,
    pub(crate) body: Vec<u8>,
}
