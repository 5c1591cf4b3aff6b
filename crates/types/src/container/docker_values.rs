//! Booleans and sizes in Docker parameters.

use crate::size::parse_bytes;

pub(super) const SIZE_RULE: &str = "use a positive size in bytes, or with the suffix k, m or g";

/// Parses the value of a boolean option. An empty value means true.
pub(super) fn parse_boolean(text: &str) -> Option<bool> {
    match text {
        "" | "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

/// Parses a positive size such as `64m` or `1GB`. A bare number means bytes.
pub(super) fn parse_size(text: &str) -> Option<u64> {
    let bytes = parse_bytes(text, Some(1)).ok()? as u64;
    (bytes > 0).then_some(bytes)
}
