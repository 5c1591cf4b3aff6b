//! The span that names a request in the log lines of its handler.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use http::Request;
use tracing::{Span, field};

/// Maximum logged length of a method, which the client chooses. Standard methods are shorter.
const METHOD_BYTES_MAX: usize = 16;
/// Maximum logged length of a path: enough for every gRPC method and for the id of a typical app.
const PATH_BYTES_MAX: usize = 128;

static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// Returns the span of a request. Omits the query and the authority, which may hold secrets.
pub(crate) fn request_span<B>(request: &Request<B>, peer: Option<SocketAddr>) -> Span {
    // The filter `warn` would disable a span of the level `info`, and warnings would lose its
    // fields.
    tracing::error_span!(
        parent: None,
        "request",
        id = NEXT_ID.fetch_add(1, Ordering::Relaxed),
        method = %truncated(request.method().as_str(), METHOD_BYTES_MAX),
        // The logger quotes and escapes a string, so a path cannot forge a field.
        path = truncated(request.uri().path(), PATH_BYTES_MAX),
        peer = peer.map(field::display),
    )
}

fn truncated(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning_during(method: &str, uri: &str) -> String {
        let request = Request::builder().method(method).uri(uri).body(()).unwrap();
        let log = tempfile::NamedTempFile::new().unwrap();
        let logger = tracing_subscriber::fmt()
            .with_env_filter("warn")
            .with_ansi(false)
            .with_writer(log.reopen().unwrap());
        tracing::subscriber::with_default(logger.finish(), || {
            request_span(&request, "10.0.0.1:4000".parse().ok())
                .in_scope(|| tracing::warn!("refused"));
        });
        std::fs::read_to_string(log.path()).unwrap()
    }

    #[test]
    fn warning_names_request_without_its_secrets() {
        let line = warning_during("GET", r#"http://ops:secret@master/a"b?token=secret"#);
        assert!(line.contains("request{id="), "{line}");
        assert!(line.contains(r#" method=GET path="/a\"b" peer=10.0.0.1:4000}"#), "{line}");
        assert!(!line.contains("secret"), "{line}");
    }

    #[test]
    fn truncates_long_method_and_path() {
        let line = warning_during(&"X".repeat(1000), &"/p".repeat(1000));
        assert_eq!(line.matches('X').count(), METHOD_BYTES_MAX);
        assert_eq!(line.matches("/p").count(), PATH_BYTES_MAX / 2);
        assert_eq!(truncated("/é", 2), "/");
    }
}
