//! Merges the occurrences of a singular field in an encoded message.
//!
//! Protobuf allows a singular field to occur several times, but some decoders, such as that of
//! mesos-go, check the required fields of each occurrence separately. Decoding and encoding the
//! message would lose its unknown fields.

use std::collections::BTreeMap;

use prost::encoding;

use super::{Inner, Required, Shape};
use crate::MAX_DEPTH;
use crate::wire::{Fields, Wire};

/// Field numbers of a map entry.
const KEY: u32 = 1;
const VALUE: u32 = 2;

/// Returns an equivalent encoding of a `T` in which no singular field occurs twice, at any depth.
/// Unknown fields and the order of fields are preserved. Malformed bytes are returned unchanged.
pub fn merge_duplicate_fields<T: Required>(bytes: &[u8]) -> Vec<u8> {
    merge(bytes, Layout::Message(T::SHAPE), 0).unwrap_or_else(|| bytes.to_vec())
}

#[derive(Clone, Copy)]
enum Layout {
    Message(&'static Shape),
    /// A map entry, with the shape of its value if the value is a message.
    Entry(Option<&'static Shape>),
}

impl Layout {
    fn is_singular(self, number: u32) -> bool {
        match self {
            Layout::Message(shape) => shape.singular.contains(&number),
            Layout::Entry(_) => matches!(number, KEY | VALUE),
        }
    }

    /// Returns the layout of a field that has fields of its own.
    fn nested(self, number: u32) -> Option<Layout> {
        let shape = match self {
            Layout::Message(shape) => shape,
            Layout::Entry(value) if number == VALUE => return value.map(Layout::Message),
            Layout::Entry(_) => return None,
        };
        match shape.fields.iter().find(|field| field.number == number)?.inner {
            Inner::One(inner) | Inner::Each(inner) => Some(Layout::Message(inner)),
            Inner::MapOf(value) => Some(Layout::Entry(Some(value))),
            Inner::MapOfStrings => Some(Layout::Entry(None)),
            Inner::Opaque | Inner::String | Inner::Enum(_) | Inner::Numbers => None,
        }
    }
}

/// Writes each singular field at the place of its last occurrence. As in decoding, the last scalar
/// wins, and the occurrences of a message are concatenated.
fn merge(bytes: &[u8], layout: Layout, depth: usize) -> Option<Vec<u8>> {
    if depth == MAX_DEPTH {
        return None;
    }

    let mut remaining = BTreeMap::<u32, usize>::new();
    for field in Fields(bytes) {
        let (number, _) = field.ok()?;
        if layout.is_singular(number) {
            *remaining.entry(number).or_default() += 1;
        }
    }

    let mut merged = Vec::with_capacity(bytes.len());
    let mut messages = BTreeMap::<u32, Vec<u8>>::new();
    let mut fields = Fields(bytes);
    while !fields.0.is_empty() {
        let start = fields.0;
        let (number, wire) = fields.next()?.ok()?;
        let is_last = remaining.get_mut(&number).is_none_or(|count| {
            *count -= 1;
            *count == 0
        });

        if let (Some(nested), Wire::Bytes(part)) = (layout.nested(number), wire) {
            messages.entry(number).or_default().extend_from_slice(part);
            if is_last {
                let message = merge(&messages.remove(&number)?, nested, depth + 1)?;
                encoding::bytes::encode(number, &message, &mut merged);
            }
        } else if is_last {
            merged.extend_from_slice(&start[..start.len() - fields.0.len()]);
        }
    }
    Some(merged)
}
