//! Serves the blobs of built images to other agents, with the two GET requests of a registry.
//!
//! The repository in a path is the SHA-256 hash of the role. Agents that require authentication
//! need certificates to share images. An agent without ACLs serves every caller that it admits.
//!
//! A launch uses the role's unpacked layers, then the agent's own copy, and then the holders in
//! random order. Damage to an unused blob goes unnoticed until the blob is read, unless its size
//! changes.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures::stream::try_unfold;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use mezzo_access::Caller;
use mezzo_agent_images::{BlobId, BlobReader};
use mezzo_authorization::Action;

use super::Context;
use super::encoding::HttpError;
use super::open_files::OpenFile;
use super::read_threads::PrincipalThreads;

/// Answers a request for a path below `/v2`.
pub(super) async fn serve(
    context: &Context,
    caller: &Caller,
    path: &str,
    headers: &HeaderMap,
) -> Result<Response, HttpError> {
    authorize(caller, headers)?;
    let not_found = || HttpError::new(StatusCode::NOT_FOUND, "this agent keeps no such blob\n");
    let blob = BlobId::from_request_path(path).ok_or_else(not_found)?;
    let permit = context.files.open_files.open(caller);
    let permit =
        permit.map_err(|error| HttpError::caused_by(StatusCode::TOO_MANY_REQUESTS, &error))?;

    let start = range_start(headers);
    let kept = context.kept.clone();
    let threads = context.files.threads.of(caller);
    let opened = threads.run(move || kept.open(blob, start.unwrap_or(0))).await;
    let reader = opened.map_err(internal)?.map_err(internal)?.ok_or_else(not_found)?;

    let size = reader.size_bytes();
    let body = stream(reader, threads, permit);
    let content_type = [(header::CONTENT_TYPE, "application/octet-stream")];
    let length = |bytes: u64| [(header::CONTENT_LENGTH, HeaderValue::from(bytes))];
    Ok(match start {
        None => (content_type, length(size), body).into_response(),
        Some(start) if start < size => {
            let range = [(header::CONTENT_RANGE, format!("bytes {start}-{}/{size}", size - 1))];
            (StatusCode::PARTIAL_CONTENT, content_type, length(size - start), range, body)
                .into_response()
        }
        Some(_) => StatusCode::RANGE_NOT_SATISFIABLE.into_response(),
    })
}

/// Admits callers that may register as agents, because those could become holders anyway. Agents
/// never send each other a password or a token, so such a header marks a user or the relay.
fn authorize(caller: &Caller, headers: &HeaderMap) -> Result<(), HttpError> {
    if headers.contains_key(header::AUTHORIZATION) {
        let message = "only agents can download built images, with their certificates\n";
        return Err(HttpError::new(StatusCode::FORBIDDEN, message));
    }
    Ok(caller.check(Action::RegisterAgents, None)?)
}

/// Reads `Range: bytes=START-`. HTTP lets a server ignore other ranges.
fn range_start(headers: &HeaderMap) -> Option<u64> {
    let range = headers.get(header::RANGE)?.to_str().ok()?;
    range.strip_prefix("bytes=")?.strip_suffix('-')?.parse().ok()
}

/// Reads each chunk only when the connection is ready for it. A failure aborts the connection.
fn stream(reader: BlobReader, threads: PrincipalThreads, permit: OpenFile) -> Body {
    Body::from_stream(try_unfold((reader, permit), move |(mut reader, permit)| {
        let threads = threads.clone();
        async move {
            let (chunk, reader) = threads.run(move || (reader.next_chunk(), reader)).await?;
            Ok::<_, axum::BoxError>(chunk?.map(|chunk| (chunk, (reader, permit))))
        }
    }))
}

fn internal(error: impl std::error::Error + 'static) -> HttpError {
    HttpError::caused_by(StatusCode::INTERNAL_SERVER_ERROR, &error)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::to_bytes;
    use mezzo_access::Principal;
    use mezzo_agent_images::{Images, ImagesConfig, KeptImages};
    use mezzo_authorization::CLUSTER_ACLS;

    use super::*;
    use crate::view::View;

    #[tokio::test]
    async fn serves_ranges_and_never_completes_a_damaged_blob() {
        let directory = tempfile::tempdir().unwrap();
        let images = Images::new(ImagesConfig::new(directory.path()));
        images.cached_file("opens the store", &|| false, |_| Ok::<_, ()>(())).unwrap();
        let context = Context { kept: KeptImages::new(images), ..Context::idle(View::default()) };

        // The content does not match this name, which only a read from the start can notice.
        let hex = "0".repeat(64);
        std::fs::write(directory.path().join(format!("kept/blobs/{hex}.{hex}")), "abcdef").unwrap();
        let get = async |range: Option<&'static str>| {
            let range = range.map(|range| (header::RANGE, HeaderValue::from_static(range)));
            let caller = Caller::new(None, Arc::default());
            let path = format!("/v2/{hex}/blobs/sha256:{hex}");
            serve(&context, &caller, &path, &HeaderMap::from_iter(range)).await.into_response()
        };

        let part = get(Some("bytes=4-")).await;
        assert_eq!(part.status(), StatusCode::PARTIAL_CONTENT);
        assert_eq!(part.headers()[header::CONTENT_RANGE], "bytes 4-5/6");
        assert_eq!(to_bytes(part.into_body(), 6).await.unwrap(), "ef");
        assert_eq!(get(Some("bytes=6-")).await.status(), StatusCode::RANGE_NOT_SATISFIABLE);

        to_bytes(get(None).await.into_body(), 6).await.unwrap_err();
        assert_eq!(get(None).await.status(), StatusCode::NOT_FOUND);
    }

    #[test]
    fn admits_only_the_certificates_of_agents() {
        let admits = |name: Option<&str>, headers: &HeaderMap| {
            let acls = Arc::new(CLUSTER_ACLS.parse().unwrap());
            authorize(&Caller::new(name.map(Principal::new), acls), headers).is_ok()
        };
        let token =
            HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_static("Bearer t"))]);

        assert!(admits(Some("agent/a1"), &HeaderMap::new()));
        assert!(!admits(Some("agent/a1"), &token));
        for name in [None, Some("marathon"), Some("router/r1"), Some("bob")] {
            assert!(!admits(name, &HeaderMap::new()), "{name:?}");
        }
    }
}
