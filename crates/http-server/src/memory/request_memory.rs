//! Estimates the memory of a request's headers and small body.
//!
//! Small bodies are exempt from the memory budget (see `budget`), so that small requests always
//! succeed. But one HTTP/2 connection can leave a thousand such requests unfinished, and HPACK
//! encodes a repeated header in a single byte. This memory therefore counts against the connection.

use http::Request;
use hyper::body::Body;

use crate::grpc::grpc_requests::is_grpc_path;
use crate::limits::FREE_BYTES;

/// A request or message of up to this size is not counted, because the estimate for its stream
/// already covers it.
pub(crate) const TYPICAL_BYTES: usize = 2 * 1024;

/// Estimated memory of an entry in a `HeaderMap`, without its name and value. Includes the map's
/// spare capacity.
const HEADER_ENTRY_BYTES: usize = 160;

/// Returns the memory in bytes that `request` may hold outside the budget until its response
/// starts. Leaves out gRPC messages, which the module `frames` counts.
pub(crate) fn request_bytes(request: &Request<impl Body>) -> usize {
    let uri = request.uri();
    let authority = uri.authority().map_or(0, |authority| authority.as_str().len());
    let path = uri.path_and_query().map_or(0, |path| path.as_str().len());
    let headers = request.headers().iter();
    let headers =
        headers.map(|(name, value)| HEADER_ENTRY_BYTES + name.as_str().len() + value.len());

    let body = if is_grpc_path(uri.path()) {
        0
    } else {
        let length = request.body().size_hint().upper();
        length.and_then(|length| usize::try_from(length).ok()).unwrap_or(usize::MAX).min(FREE_BYTES)
    };
    authority + path + headers.sum::<usize>() + body
}
