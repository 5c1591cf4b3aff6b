//! Mesos' JSON mapping of the v1 messages, which differs from protobuf's canonical mapping. The
//! build script generates the code for each message.
//!
//! # Writing
//! - Fields have their proto names, in the order of the `.proto` file. The output is one line.
//! - 64-bit integers and doubles are numbers. Infinities are `"Infinity"` and `"-Infinity"`.
//! - Bytes are padded base64, enums are names, and maps are objects.
//! - Unset optional fields with an explicit default are written, unless they are deprecated.
//! - Empty lists are omitted.
//!
//! # Reading
//! - Only proto names are recognized. Unknown fields are ignored. The last duplicate wins.
//! - `null` means unset, and is skipped in lists.
//! - Numbers and bools may be strings. A single value may replace a list.
//! - An unknown enum name is dropped, or is an error if the field is required.
//! - Missing required fields are reported together.
//! - Integers must be whole and in range. Mesos silently truncates and wraps them instead.

mod duration;
mod error;
#[allow(
    clippy::allow_attributes_without_reason,
    clippy::match_single_binding,
    reason = "generated code silences lints without saying why"
)]
mod generated;
mod read;
mod tree;
mod write;

#[cfg(test)]
mod tests;

pub use error::JsonError;
pub(crate) use error::quoted;
pub use generated::{JsonEnum, JsonMessage};

use crate::MAX_DEPTH;

/// Serializes a message to one line of JSON.
pub fn to_vec<M: JsonMessage>(message: &M) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    write::message(message, &mut out);
    out
}

/// Like [`to_vec`], but returns a `String`.
pub fn to_string<M: JsonMessage>(message: &M) -> String {
    // The conversion loses nothing: all output came from a `&str` or is ASCII.
    String::from_utf8_lossy(&to_vec(message)).into_owned()
}

/// Parses a message from JSON.
///
/// # Errors
/// Invalid JSON, a field of the wrong type, a missing required field, or nesting deeper than
/// [`MAX_DEPTH`].
pub fn from_slice<M: JsonMessage>(text: &[u8]) -> Result<M, JsonError> {
    let tree = tree::parse(text)?;
    let mut context = read::Context::default();
    let message = read::message(&tree, &mut context)?;
    match context.missing() {
        None => Ok(message),
        Some(fields) => Err(JsonError::Missing { fields }),
    }
}
