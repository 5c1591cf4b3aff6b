//! The header names that a client may not send, because a backend could misread them.

use http::header::{HeaderMap, HeaderName};

use crate::forwarded::describes_client;
use crate::headers::is_hop_by_hop;

/// Removes the headers that the sender may not set. `is_trusted` is true for a trusted proxy.
pub(crate) fn remove_forged(headers: &mut HeaderMap, is_trusted: bool) {
    let forged = headers.keys().filter(|name| is_forged(name, is_trusted));
    for name in Vec::from_iter(forged.cloned()) {
        headers.remove(name);
    }
}

fn is_forged(name: &HeaderName, is_trusted: bool) -> bool {
    // CGI turns this header into `HTTP_PROXY`, which redirects the app's own requests.
    if name == "proxy" {
        return true;
    }

    if name.as_str().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return describes_client(name.as_str()) && !is_trusted;
    }

    // CGI, WSGI and PHP do not distinguish symbols such as `_` and `.` from `-`, and a trusted
    // proxy passes such a name on unchecked.
    let imitated = name.as_str().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    describes_client(&imitated) || is_hop_by_hop(&imitated) || imitated == "content-length"
}
