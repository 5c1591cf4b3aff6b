//! Host names of routes and domains.

use crate::path_id::is_label;

/// Maximum length of a host name in DNS.
const HOST_BYTES_MAX: usize = 253;

/// Returns whether `text` is a host name in its only accepted spelling: in lower case, and without
/// a final dot.
pub fn is_host_name(text: &str) -> bool {
    text.len() <= HOST_BYTES_MAX && text.split('.').all(is_label)
}
