//! Protobuf decoding that checks required fields and limits memory use.
//!
//! prost fills a missing required field with its default, so a TaskStatus without a state would
//! read as TASK_STARTING. [`decode_checked`] rejects such a message, as Mesos does. It scans the
//! encoded bytes with tables that the build script derives from the descriptors.
//!
//! The scan runs before decoding, because it also estimates the decoded size. An empty list element
//! takes two bytes on the wire, but can take a thousand bytes in memory.

use std::borrow::Cow;
use std::fmt;

use prost::Message;

use crate::MAX_DEPTH;
use crate::json::quoted;
use crate::wire::{Fields, Wire};

mod duplicates;
mod escapes;
#[cfg(test)]
mod tests;

pub use duplicates::merge_duplicate_fields;
pub use escapes::json_escape_bytes;

/// Maximum memory of one decoded message, in bytes. An ordinary request (at most 64 MiB) can grow
/// about tenfold when decoded. The limit mainly stops requests made of empty list elements, which
/// grow far more: each takes two bytes on the wire, but a whole struct in memory.
///
/// Parsing a JSON message may take the same amount of memory again.
pub const MAX_DECODED_BYTES: usize = 256 * 1024 * 1024;

/// The scan counts the occurrences of each field in a message's `Shape`. For up to this many
/// fields, the counters are on the stack; more fields need a heap allocation.
const STACK_FIELDS_MAX: usize = 24;

/// Maximum number of missing fields to report.
const MAX_MISSING: usize = 32;

/// An error from decoding a protobuf message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    #[error("invalid protobuf: {reason}")]
    Malformed { reason: String },
    #[error("protobuf messages are nested more than {limit} deep")]
    TooDeep { limit: usize },
    #[error(
        "the decoded message would take more than {limit} bytes of memory; split it into smaller requests"
    )]
    TooLarge { limit: usize },
    /// Required fields are missing. `fields` holds their paths, such as
    /// `accept.offer_ids[2].value`.
    #[error("Missing required fields: {}", .fields.join(", "))]
    Missing { fields: Vec<String> },
}

impl From<prost::DecodeError> for DecodeError {
    fn from(error: prost::DecodeError) -> Self {
        Self::Malformed { reason: error.to_string() }
    }
}

/// A message type for which the build script has generated a `Shape`, the table that
/// [`decode_checked`] uses.
pub trait Required: Message + Default {
    #[doc(hidden)]
    const SHAPE: &'static Shape;
}

/// Validates and decodes `bytes`.
///
/// # Errors
/// Malformed bytes, a required field that is missing or has an unknown enum value, nesting deeper
/// than [`MAX_DEPTH`], or a decoded size above [`MAX_DECODED_BYTES`].
pub fn decode_checked<T: Required>(bytes: &[u8]) -> Result<T, DecodeError> {
    decoded_size::<T>(bytes)?;
    Ok(T::decode(bytes)?)
}

/// Estimates the decoded size of a message in bytes: the struct, its list elements and its strings.
/// Spare capacity is not counted.
///
/// # Errors
/// See [`decode_checked`]. Bytes that pass this check may still fail to decode.
pub fn decoded_size<T: Required>(bytes: &[u8]) -> Result<usize, DecodeError> {
    let mut traversal = Traversal { missing: Vec::new(), memory: size_of::<T>() + bytes.len() };
    traversal.message(bytes, T::SHAPE, 0, &Path::Top)?;
    let Traversal { missing, memory } = traversal;
    if missing.is_empty() { Ok(memory) } else { Err(DecodeError::Missing { fields: missing }) }
}

/// Estimates the memory of a decoded message for a memory budget: its [`decoded_size`] plus its
/// [`json_escape_bytes`]. The result can be many times the encoded length.
pub fn memory_of<T: Required>(message: &T) -> usize {
    let bytes = message.encode_to_vec();
    let decoded = match decoded_size::<T>(&bytes) {
        Ok(memory) => memory,
        // The message is already in memory, but its estimate can still exceed `MAX_DECODED_BYTES`:
        // the estimate includes the encoded length, and `bytes` can be longer than the encoding
        // that was received.
        Err(DecodeError::TooLarge { limit }) => limit + bytes.len(),
        Err(_) => bytes.len(),
    };
    decoded + json_escape_bytes::<T>(&bytes)
}

/// The fields of a message type that `decode_checked` must examine before decoding: required
/// fields, nested messages, and fields whose values use heap memory. Also lists the strings, for
/// `json_escape_bytes`.
#[doc(hidden)]
pub struct Shape {
    pub(crate) fields: &'static [FieldShape],
    /// The numbers of all fields that are neither lists nor maps, for `merge_duplicate_fields`.
    singular: &'static [u32],
}

pub(crate) struct FieldShape {
    number: u32,
    name: &'static str,
    required: bool,
    inner: Inner,
    /// Heap bytes that one decoded value needs in addition to its encoded bytes.
    element: usize,
}

enum Inner {
    Opaque,
    String,
    Enum(fn(i32) -> bool),
    /// A repeated numeric field. For a packed list, the memory estimate assumes one number per
    /// encoded byte, which is the most that the list can hold.
    Numbers,
    One(&'static Shape),
    Each(&'static Shape),
    MapOf(&'static Shape),
    MapOfStrings,
}

struct Traversal {
    missing: Vec<String>,
    memory: usize,
}

impl Traversal {
    /// Adds `bytes` to the memory count, and fails if the count exceeds the limit.
    fn count(&mut self, bytes: usize) -> Result<(), DecodeError> {
        self.memory = self.memory.saturating_add(bytes);
        if self.memory > MAX_DECODED_BYTES {
            return Err(DecodeError::TooLarge { limit: MAX_DECODED_BYTES });
        }
        Ok(())
    }

    /// Scans a nested message. If its field occurred several times, `merged` is a copy that
    /// concatenates the occurrences. That copy counts towards the memory limit, because every level
    /// of nesting can hold such a copy at the same time.
    fn nested_message(
        &mut self,
        merged: Cow<'_, [u8]>,
        shape: &Shape,
        depth: usize,
        path: &Path<'_>,
    ) -> Result<(), DecodeError> {
        if let Cow::Owned(copy) = &merged {
            self.count(copy.len())?;
        }
        self.message(&merged, shape, depth, path)
    }

    fn message(
        &mut self,
        bytes: &[u8],
        shape: &Shape,
        depth: usize,
        path: &Path<'_>,
    ) -> Result<(), DecodeError> {
        if depth == MAX_DEPTH {
            return Err(DecodeError::TooDeep { limit: MAX_DEPTH });
        }

        let mut on_stack = [0usize; STACK_FIELDS_MAX];
        let mut on_heap = Vec::new();
        let counts = match on_stack.get_mut(..shape.fields.len()) {
            Some(on_stack) => on_stack,
            None => {
                on_heap.resize(shape.fields.len(), 0usize);
                &mut on_heap[..]
            }
        };

        let mut singular: Vec<(usize, Cow<'_, [u8]>)> = Vec::new();
        for field in Fields(bytes) {
            let (number, wire) = field?;
            let Ok(i) = shape.fields.binary_search_by_key(&number, |f| f.number) else { continue };
            let FieldShape { name, inner, element, .. } = &shape.fields[i];
            let elements = match (inner, &wire) {
                (Inner::Numbers, Wire::Bytes(packed)) => packed.len(),
                _ => 1,
            };
            self.count(element.saturating_mul(elements))?;

            match (inner, wire) {
                // If an enum field occurs several times, protobuf uses the last value. The field
                // counts as present only if that value is a known variant.
                (Inner::Enum(is_valid), Wire::Varint(value)) => {
                    counts[i] = usize::from(is_valid(value as i32));
                    continue;
                }
                // Protobuf merges repeated occurrences of a singular message.
                (Inner::One(_), Wire::Bytes(part)) => {
                    match singular.iter_mut().find(|(j, _)| *j == i) {
                        Some((_, merged)) => merged.to_mut().extend_from_slice(part),
                        None => singular.push((i, Cow::Borrowed(part))),
                    }
                }
                (Inner::Each(shape), Wire::Bytes(part)) => {
                    self.message(part, shape, depth + 1, &Path::Item(path, name, counts[i]))?;
                }
                (Inner::MapOf(shape), Wire::Bytes(entry)) => {
                    let (key, value) = map_entry(entry)?;
                    // A map entry without a value is valid, because prost omits a value that equals
                    // its default.
                    if let Some(value) = value {
                        self.nested_message(
                            value,
                            shape,
                            depth + 1,
                            &Path::Entry(path, name, &key),
                        )?;
                    }
                }
                _ => {}
            }
            counts[i] += 1;
        }

        for (i, merged) in singular {
            let FieldShape { name, inner, .. } = &shape.fields[i];
            if let Inner::One(shape) = inner {
                self.nested_message(merged, shape, depth + 1, &Path::Field(path, name))?;
            }
        }

        for (field, count) in shape.fields.iter().zip(counts) {
            if field.required && *count == 0 && self.missing.len() < MAX_MISSING {
                self.missing.push(Path::Field(path, field.name).to_string());
            }
        }
        Ok(())
    }
}

/// The encoded value of a map entry, if the entry has a value.
type EntryValue<'a> = Option<Cow<'a, [u8]>>;

/// Returns the key and the value of an encoded map entry. The encoding may omit either. Repeated
/// occurrences of the value are concatenated, because prost merges them.
fn map_entry(entry: &[u8]) -> Result<(String, EntryValue<'_>), DecodeError> {
    let mut key = String::new();
    let mut value: EntryValue<'_> = None;
    for field in Fields(entry) {
        match field? {
            (1, Wire::Bytes(text)) => key = String::from_utf8_lossy(text).into_owned(),
            (2, Wire::Bytes(part)) => match &mut value {
                Some(merged) => merged.to_mut().extend_from_slice(part),
                None => value = Some(Cow::Borrowed(part)),
            },
            _ => {}
        }
    }
    Ok((key, value))
}

/// The path of the current field. Formatted only if a field is missing.
enum Path<'a> {
    Top,
    Field(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, &'a str, usize),
    Entry(&'a Path<'a>, &'a str, &'a str),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (parent, name) = match self {
            Path::Top => return Ok(()),
            Path::Field(parent, name)
            | Path::Item(parent, name, _)
            | Path::Entry(parent, name, _) => (parent, name),
        };

        if !matches!(parent, Path::Top) {
            write!(f, "{parent}.")?;
        }
        f.write_str(name)?;
        match self {
            Path::Item(_, _, index) => write!(f, "[{index}]"),
            Path::Entry(_, _, key) => write!(f, "[{}]", quoted(key)),
            Path::Top | Path::Field(..) => Ok(()),
        }
    }
}

include!(concat!(env!("OUT_DIR"), "/shapes.rs"));
