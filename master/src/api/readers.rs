//! Builds responses from the view (the read-only copy of the cluster state) and sends them. Runs
//! outside the leader loop, with limited concurrency.
//!
//! Reads of the cluster state use at most half of the master's CPUs, and run one at a time on each
//! connection.

use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::request::Parts;
use http::{HeaderMap, StatusCode, header};
use mezzo_http_server::{HeavyWork, Leases};
use std::io::Write;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::scheduler_http::{refuse, unavailable};
use crate::leader::handle::Handle;
use crate::view::{ChunkedBody, View};

/// Maximum total size in bytes of old state snapshots that are kept in memory only because slow
/// clients are still reading responses built from them. Enough for a few copies of a large
/// cluster's state. Beyond the limit, the oldest responses are aborted.
///
/// A client is slow if it has not finished reading its response after 10 s. This memory does not
/// count towards the HTTP server's budget for large requests and responses.
const SLOW_BYTES: usize = 1024 * 1024 * 1024;
/// Maximum number of responses compressed concurrently. Further responses are sent uncompressed.
const COMPRESSORS_MAX: usize = 4;
/// Minimum response size for compression, as in libprocess.
const COMPRESS_MIN_BYTES: usize = 1024;
/// Chunk size for the compressor and the connection, in bytes.
const COMPRESS_CHUNK_BYTES: usize = 64 * 1024;
/// Maximum number of compressed chunks that are buffered for the connection.
const BUFFERED_CHUNKS: usize = 4;

/// Limits how many responses about the whole cluster are built at once. A request that has to wait
/// can then reuse the encodings that earlier requests have cached.
static RESPONSE_BUILDS: HeavyWork = HeavyWork::new();

/// Serves reads of the cluster state.
#[derive(Debug, Clone)]
pub(crate) struct Readers {
    view: View,
    handle: Handle,
    compressors: Arc<Semaphore>,
    leases: Leases,
}

impl Readers {
    pub(crate) fn new(view: View, handle: Handle) -> Readers {
        Readers {
            view,
            handle,
            compressors: Arc::new(Semaphore::new(COMPRESSORS_MAX)),
            leases: Leases::new(SLOW_BYTES),
        }
    }

    /// Returns the view, for lookups that are cheap and may be stale.
    pub(crate) fn view(&self) -> &View {
        &self.view
    }

    /// Builds a response from the current state. Then waits until that state is committed and a
    /// quorum has confirmed that this master still leads (a linearizable read).
    ///
    /// # Errors
    /// Returns the HTTP error response to send.
    pub(crate) async fn build<T: Send + 'static>(
        &self,
        build: impl FnOnce(&View) -> T + Send + 'static,
    ) -> Result<T, Response> {
        let response = self.build_unconfirmed(build).await?;
        self.handle.confirm().await.map_err(|gone| unavailable(&gone))?;
        Ok(response)
    }

    /// Like [`build`](Self::build), but the state may be stale.
    ///
    /// # Errors
    /// Returns the HTTP error response to send.
    pub(crate) async fn build_unconfirmed<T: Send + 'static>(
        &self,
        build: impl FnOnce(&View) -> T + Send + 'static,
    ) -> Result<T, Response> {
        let view = self.view.clone();
        RESPONSE_BUILDS.run(move || build(&view)).await.map_err(|_| {
            let message = "could not build the response; see the master's log".to_owned();
            refuse(StatusCode::INTERNAL_SERVER_ERROR, message)
        })
    }

    /// Sends a response, compressed if it is large enough and the caller accepts gzip.
    pub(crate) fn send(&self, body: ChunkedBody, content_type: &str, request: &Parts) -> Response {
        let content_type = [(header::CONTENT_TYPE, content_type)];
        if body.bytes >= COMPRESS_MIN_BYTES
            && accepts_gzip(&request.headers)
            && let Ok(permit) = Arc::clone(&self.compressors).try_acquire_owned()
        {
            let encoding = [(header::CONTENT_ENCODING, "gzip"), (header::VARY, "Accept-Encoding")];
            return (content_type, encoding, gzip_body(body.parts, permit)).into_response();
        }
        (content_type, self.leases.body(body.parts, &request.extensions)).into_response()
    }
}

/// Returns a body that is compressed with gzip while the caller reads it.
fn gzip_body(parts: Vec<Bytes>, permit: OwnedSemaphorePermit) -> Body {
    let (sender, pieces) = mpsc::channel::<std::io::Result<Bytes>>(BUFFERED_CHUNKS);
    tokio::task::spawn_blocking(move || {
        let mut encoder =
            GzEncoder::new(Vec::with_capacity(COMPRESS_CHUNK_BYTES), Compression::fast());
        let compress = |encoder: &mut GzEncoder<Vec<u8>>| -> std::io::Result<()> {
            for piece in parts.iter().flat_map(|part| part.chunks(COMPRESS_CHUNK_BYTES)) {
                encoder.write_all(piece)?;
                if encoder.get_ref().len() >= COMPRESS_CHUNK_BYTES {
                    let chunk = std::mem::take(encoder.get_mut());
                    if sender.blocking_send(Ok(chunk.into())).is_err() {
                        // The client has disconnected, so stop compressing.
                        return Err(std::io::ErrorKind::BrokenPipe.into());
                    }
                }
            }
            Ok(())
        };

        if compress(&mut encoder).is_ok() {
            let last = encoder.finish().map(Bytes::from);
            // Ignore the error: the client may have disconnected.
            sender.blocking_send(last).ok();
        }
        drop(permit);
    });
    Body::from_stream(ReceiverStream::new(pieces))
}

/// Returns whether the caller accepts gzip.
pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    headers.get_all(header::ACCEPT_ENCODING).iter().any(|value| {
        let value = String::from_utf8_lossy(value.as_bytes());
        value.split(',').any(|coding| {
            let mut parts = coding.split(';').map(str::trim);
            let is_gzip = parts.next().is_some_and(|name| name.eq_ignore_ascii_case("gzip"));
            let refused = parts.any(|parameter| {
                let weight =
                    parameter.strip_prefix("q=").and_then(|q| q.trim().parse::<f64>().ok());
                weight == Some(0.0)
            });
            is_gzip && !refused
        })
    })
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    async fn body(response: Response) -> Vec<u8> {
        axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("body").to_vec()
    }

    fn headers(value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(header::ACCEPT_ENCODING, value.parse().expect("value"))])
    }

    #[test]
    fn parses_accept_encoding() {
        for (value, expected) in [
            ("gzip", true),
            ("deflate, GZIP;q=0.5", true),
            ("gzip;q=0", false),
            ("deflate", false),
            ("", false),
        ] {
            assert_eq!(accepts_gzip(&headers(value)), expected, "{value}");
        }
    }

    #[tokio::test]
    async fn answers_are_the_same_with_and_without_gzip() {
        let readers = Readers::new(View::default(), Handle::new().0);
        let (mut request, ()) = http::Request::new(()).into_parts();
        let parts: Vec<Bytes> =
            (0..300_u32).map(|index| Bytes::from(index.to_string().repeat(1000))).collect();
        let whole = parts.concat();
        let answer = ChunkedBody { bytes: whole.len(), parts };

        let plain = readers.send(answer.clone(), "application/json", &request);
        assert!(plain.headers().get(header::CONTENT_ENCODING).is_none());
        assert_eq!(body(plain).await, whole);

        request.headers = headers("gzip");
        let compressed = readers.send(answer, "application/json", &request);
        assert_eq!(compressed.headers()[header::CONTENT_ENCODING], "gzip");
        let mut decompressed = Vec::new();
        flate2::read::GzDecoder::new(&*body(compressed).await)
            .read_to_end(&mut decompressed)
            .expect("gzip");
        assert_eq!(decompressed, whole);

        let small = readers.send(vec![b'x'; 10].into(), "text/plain", &request);
        assert!(small.headers().get(header::CONTENT_ENCODING).is_none());
    }
}
