//! Counts the bytes that JSON escaping adds to the strings of a message.
//!
//! JSON takes six bytes for most control characters. If memory budgets counted only the strings
//! themselves, a response such as `/state` could be six times as large as the budgets that limit
//! its contents.

use super::{Inner, Required, Shape};
use crate::MAX_DEPTH;
use crate::wire::{Fields, Wire};

/// Strings are processed in chunks of this many bytes. Escaping adds at most 5 bytes per input
/// byte, so the sum for one chunk fits in a `u8`.
const CHUNK_BYTES: usize = 32;

/// Returns the number of bytes that JSON escaping adds to the strings of an encoded message. Fields
/// of type `bytes` add nothing. Does not validate the message.
pub fn json_escape_bytes<T: Required>(bytes: &[u8]) -> usize {
    message_escape_bytes(bytes, T::SHAPE, 0)
}

fn message_escape_bytes(bytes: &[u8], shape: &Shape, depth: usize) -> usize {
    if depth == MAX_DEPTH {
        return 0;
    }

    let field_escape_bytes = |(number, value): (u32, &[u8])| {
        let Ok(i) = shape.fields.binary_search_by_key(&number, |f| f.number) else { return 0 };
        match shape.fields[i].inner {
            Inner::String => string_escape_bytes(value),
            Inner::One(inner) | Inner::Each(inner) => message_escape_bytes(value, inner, depth + 1),
            Inner::MapOf(inner) => {
                entry_escape_bytes(value, |value| message_escape_bytes(value, inner, depth + 1))
            }
            Inner::MapOfStrings => entry_escape_bytes(value, string_escape_bytes),
            Inner::Opaque | Inner::Enum(_) | Inner::Numbers => 0,
        }
    };
    length_delimited(bytes).map(field_escape_bytes).sum()
}

fn entry_escape_bytes(entry: &[u8], value_escape_bytes: impl Fn(&[u8]) -> usize) -> usize {
    let field_escape_bytes = |(number, part): (u32, &[u8])| match number {
        1 => string_escape_bytes(part),
        2 => value_escape_bytes(part),
        _ => 0,
    };
    length_delimited(entry).map(field_escape_bytes).sum()
}

/// Returns the number and the contents of each length-delimited field, up to the first malformed
/// field.
fn length_delimited(bytes: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    Fields(bytes).filter_map(|field| match field {
        Ok((number, Wire::Bytes(value))) => Some((number, value)),
        _ => None,
    })
}

fn string_escape_bytes(text: &[u8]) -> usize {
    // The loop has no branches and no overflow checks, so that the compiler can vectorize it.
    let chunk_escape_bytes = |chunk: &[u8]| {
        let mut sum = 0u8;
        for &byte in chunk {
            let is_control = byte < 0x20;
            let is_escaped = is_control | (byte == b'"') | (byte == b'\\');
            // Only \b, \t, \n, \f and \r have a short form. Other control characters look like
            // \u0001.
            let is_long = is_control & ((byte < 0x08) | (byte == 0x0b) | (byte > 0x0d));
            sum = sum.wrapping_add(u8::from(is_escaped) | (u8::from(is_long) << 2));
        }
        usize::from(sum)
    };
    text.chunks(CHUNK_BYTES).map(chunk_escape_bytes).sum()
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::v1::{Label, Labels, TaskInfo};
    use crate::{decoded_size, json, memory_of};

    #[test]
    fn agrees_with_json_writer() {
        let json_bytes = |key: &str| json::to_vec(&Label { key: key.into(), value: None }).len();
        for character in '\0'..='\u{ff}' {
            let text = character.to_string().repeat(100);
            let added = json_bytes(&text) - json_bytes("") - text.len();
            assert_eq!(string_escape_bytes(text.as_bytes()), added, "{character:?}");
        }
    }

    #[test]
    fn memory_of_counts_escapes_of_strings_but_not_of_bytes() {
        let label = Label { key: "\0".into(), value: Some("\0".into()) };
        let task = TaskInfo {
            name: "\0".into(),
            labels: Some(Labels { labels: vec![label] }),
            limits: [("\0".to_owned(), Default::default())].into(),
            data: Some(vec![0; 100].into()),
            ..TaskInfo::default()
        };
        let decoded = decoded_size::<TaskInfo>(&task.encode_to_vec()).unwrap();
        assert_eq!(memory_of(&task), decoded + 4 * 5);
    }
}
