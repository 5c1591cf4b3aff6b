//! The normal form of a request's path. It only selects the route: the backend gets the original
//! path.
//!
//! Only whole segments match. On a host that has a route with a path, the segments `.` and `..` get
//! 400.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::error::ProxyError;

/// Returns `host/segment/segment`, decoded and without empty segments. `host` must be normalized.
///
/// Refuses everything that some server reads as a dot segment, because such a path could leave its
/// route's prefix. Servers on Windows take `\` for `/`, and Java's servers ignore the parameters
/// after a `;`.
pub(crate) fn lookup_key(host: String, path: &str) -> Result<Vec<u8>, ProxyError> {
    let mut key = host.into_bytes();
    key.reserve(path.len());

    for segment in Cow::from(percent_decode_str(path)).split(|byte| matches!(byte, b'/' | b'\\')) {
        match segment.split(|byte| *byte == b';').next().unwrap_or_default() {
            b"." | b".." => return Err(ProxyError::DotSegment),
            b"" => {}
            name => {
                key.push(b'/');
                key.extend_from_slice(name);
            }
        }
    }
    Ok(key)
}

/// Returns a key and its prefixes of whole segments, longest first.
pub(crate) fn prefixes(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = (0..=key.len()).rev().filter(|end| matches!(key.get(*end), None | Some(b'/')));
    ends.map(|end| &key[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_dot_segments_in_every_spelling() {
        for path in
            ["/..", "/a/./b", "/a/%2e%2E/b", "/a/.%2e", "/a%2f..%2fb", "/a/..%5cb", "/a/..;x/b"]
        {
            assert!(lookup_key("web".to_owned(), path).is_err(), "{path}");
        }
        for path in ["/...", "/.well-known/a..b", "/100%", "/%2", "/%zz", "/%ff", "*"] {
            assert!(lookup_key("web".to_owned(), path).is_ok(), "{path}");
        }
    }
}
