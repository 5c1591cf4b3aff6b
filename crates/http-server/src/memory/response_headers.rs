//! Limits the memory of response headers, which can repeat long parts of a request: a path, or an
//! id in an error. On HTTP/2 the headers stay queued after the request has ended, for as long as
//! the peer does not read.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue};

use crate::memory::unread_responses::{ConnectionMemory, MemoryGuard};

/// Maximum length of the percent-encoded message of a gRPC error. gRPC clients accept 8 KiB of
/// headers by default. A longer message is truncated.
const GRPC_MESSAGE_BYTES_MAX: usize = 4096;
/// Header values of up to this many bytes do not count against the connection's memory limit.
const FREE_VALUE_BYTES: usize = 512;

/// A header value that counts towards the memory of its connection until it has been sent.
struct CountedValue {
    bytes: Vec<u8>,
    _memory: MemoryGuard,
}

impl AsRef<[u8]> for CountedValue {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Truncates the message of a gRPC error, and counts long values towards `memory`.
pub(crate) fn limit_headers(headers: &mut HeaderMap, memory: &Arc<ConnectionMemory>) {
    for (name, value) in headers.iter_mut().filter(|(_, value)| value.len() > FREE_VALUE_BYTES) {
        let bytes = match name.as_str() {
            "grpc-message" => truncated(value.as_bytes()).to_vec(),
            _ => value.as_bytes().to_vec(),
        };
        let counted = CountedValue { _memory: memory.count(bytes.len()), bytes };

        // The conversion cannot fail, because the bytes come from a valid header value.
        if let Ok(counted) = HeaderValue::from_maybe_shared(Bytes::from_owner(counted)) {
            *value = counted;
            // Mark the value as sensitive, so that HTTP/2 header compression (HPACK) does not cache
            // it. A cached value would keep counting against the connection's memory after it was
            // sent.
            value.set_sensitive(true);
        }
    }
}

/// Truncates percent-encoded UTF-8 between two characters.
fn truncated(text: &[u8]) -> &[u8] {
    if text.len() <= GRPC_MESSAGE_BYTES_MAX {
        return text;
    }
    let is_boundary = |&index: &usize| {
        let is_in_escape = text[index - 2..index].contains(&b'%');
        let is_continuation = matches!(text[index..], [b'%', b'8' | b'9' | b'A' | b'B', ..]);
        !is_in_escape && !is_continuation
    };
    &text[..(2..=GRPC_MESSAGE_BYTES_MAX).rfind(is_boundary).unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tonic::Status;

    use super::*;
    use crate::memory::unread_responses::UnreadResponses;

    fn headers_of(message: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        Status::not_found(message).add_header(&mut headers).expect("a valid status");
        headers
    }

    #[test]
    fn truncates_grpc_message_between_characters() {
        let memory = UnreadResponses::new(1 << 20).connection();
        for shift in 0..9 {
            let message = "x".repeat(shift) + &"€".repeat(10_000);
            let mut headers = headers_of(&message);
            limit_headers(&mut headers, &memory);
            assert!((4000..=GRPC_MESSAGE_BYTES_MAX).contains(&headers["grpc-message"].len()));
            let status = Status::from_header_map(&headers).expect("a status");
            assert!(message.starts_with(status.message()), "{status}");
        }
    }

    #[test]
    fn unsent_headers_count_towards_connection() {
        let memory = UnreadResponses::new(10_000).connection();
        let limited = || {
            let mut headers = headers_of(&"x".repeat(1000));
            limit_headers(&mut headers, &memory);
            headers
        };

        for _ in 0..20 {
            drop(limited());
        }
        assert!(memory.over_limit().now_or_never().is_none());

        let _unsent = Vec::from_iter((0..20).map(|_| limited()));
        assert!(memory.over_limit().now_or_never().is_some());
    }
}
