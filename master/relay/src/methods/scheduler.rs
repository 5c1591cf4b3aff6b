//! Requests and watches of the schedulers.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures::{Stream, StreamExt, TryStreamExt, future, stream};
use http::Request;
use http::header::CONTENT_TYPE;
use http_body_util::Limited;
use mezzo_http_server::ResponseMemory;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::io::StreamReader;

use super::{Client, PARSING, Reply};
use crate::RelayError;
use crate::scheduler::Api;

/// Maximum size of a response or an event; enough for the status of several thousand apps.
const BYTES_MAX: usize = 16 << 20;
/// Timeout for a body, and for the next event or heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Pause before a watch repeats its request. It merges the changes of a deployment.
const WATCH_PAUSE: Duration = Duration::from_millis(250);
/// Maximum number of waiting changes that one repetition covers.
const CHANGES_MAX: usize = 4096;

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "SchedulerCall"))]
pub(super) struct Call {
    method: String,
    path: String,
    #[cfg_attr(test, ts(type = "unknown", optional))]
    body: Option<Value>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "SchedulerWatch"))]
pub(super) struct Watch {
    path: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct SchedulerResponse {
    status: u16,
    #[cfg_attr(test, ts(type = "unknown"))]
    body: Value,
}

pub(super) async fn request(
    client: Client,
    Call { method, path, body }: Call,
) -> Reply<SchedulerResponse> {
    let body = body.map(|body| Body::from(body.to_string())).unwrap_or_default();
    let request = Request::builder()
        .method(&*method)
        .uri(path)
        .header(CONTENT_TYPE, "application/json")
        .body(body)?;
    let response = client.relay.scheduler(&client.caller, request).await?;
    let status = response.status().as_u16();
    Ok(SchedulerResponse { status, body: read_json(&client, response).await? })
}

pub(super) async fn watch(
    client: Client,
    Watch { path }: Watch,
) -> Result<impl Stream<Item = Reply<SchedulerResponse>>, RelayError> {
    // Subscribe before the first request, so that no change is missed.
    let changes = subscribe(client.clone(), Api::of(&path)?).await?;
    let merged = changes.ready_chunks(CHANGES_MAX).then(|changes| async {
        sleep(WATCH_PAUSE).await;
        Result::<(), _>::from_iter(changes)
    });
    let get = move |()| {
        request(client.clone(), Call { method: "GET".to_owned(), path: path.clone(), body: None })
    };
    Ok(stream::once(future::ok(())).chain(merged).and_then(get))
}

/// Returns one item per change in the scheduler. The stream always ends with an error, so that the
/// page subscribes again.
async fn subscribe(
    client: Client,
    api: Api,
) -> Result<impl Stream<Item = Result<(), RelayError>>, RelayError> {
    let request = Request::get(api.changes).body(Body::empty())?;
    let response = client.relay.scheduler(&client.caller, request).await?;
    let status = response.status();
    if !status.is_success() {
        let message =
            read_json(&client, response).await?["message"].as_str().unwrap_or_default().to_owned();
        return Err(RelayError::Scheduler { status, message });
    }

    let reader =
        StreamReader::new(response.into_body().into_data_stream().map_err(io::Error::other));
    let events = stream::try_unfold(reader, |mut reader| async move {
        loop {
            let mut line = String::new();
            timeout(SILENCE_MAX, (&mut reader).take(BYTES_MAX as u64).read_line(&mut line))
                .await??;
            let line = line.strip_suffix('\n').ok_or(io::ErrorKind::UnexpectedEof)?;
            if line.starts_with("data:") {
                return Ok(Some(((), reader)));
            }
        }
    });
    Ok(events.map_err(RelayError::SchedulerLost))
}

/// Reads a body. An empty body becomes `null`, and plain text becomes a `message`.
async fn read_json(client: &Client, response: Response) -> Reply<Value> {
    let mut chunks = Body::new(Limited::new(response.into_body(), BYTES_MAX)).into_data_stream();
    let mut body = Vec::new();
    let mut _memory = None;
    let deadline = Instant::now() + SILENCE_MAX;
    while let Some(chunk) =
        timeout_at(deadline, chunks.next()).await.map_err(RelayError::unreadable)?
    {
        body.extend_from_slice(&chunk.map_err(RelayError::unreadable)?);
        _memory = ResponseMemory::count(&client.connection, body.len());
    }

    let parse = move || match serde_json::from_slice(&body) {
        Ok(value) => value,
        Err(_) if body.is_empty() => Value::Null,
        Err(_) => json!({ "message": String::from_utf8_lossy(&body) }),
    };
    PARSING.run(parse).await.map_err(RelayError::unreadable)
}
