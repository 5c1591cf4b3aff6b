//! Downloads of sandbox files: `GET
//! /ui/api/agents/ID/download?framework=…&task=…&path=…[&rotated=true]`.

use axum::body::Body;
use axum::response::Response;
use futures::StreamExt;
use http::HeaderValue;
use http::header::CONTENT_DISPOSITION;
use mezzo_http_server::query_value;
use mezzo_proto::v1::agent::operator_client::OperatorClient;
use mezzo_proto::v1::agent::{FileChunk, ReadFileRequest};
use mezzo_proto::v1::{FrameworkId, TaskId};
use tonic::Status;

use crate::RelayError;
use crate::agent::AgentChannel;
use crate::upstream::inert;

pub(crate) async fn download(
    agent: AgentChannel,
    query: Option<&str>,
) -> Result<Response, RelayError> {
    let required = |name| query_value(query, name).ok_or(RelayError::Missing(name));
    let file = ReadFileRequest {
        framework_id: Some(FrameworkId { value: required("framework")? }),
        task_id: Some(TaskId { value: required("task")? }),
        path: required("path")?,
        with_rotated: query_value(query, "rotated").is_some_and(|value| value == "true"),
        ..ReadFileRequest::default()
    };
    let disposition = HeaderValue::try_from(attachment(&file.path)).map_err(http::Error::from)?;
    let chunks = OperatorClient::new(agent).read_file(file).await?.into_inner();

    // A log may begin at any offset. A later gap aborts the response, so the browser shows the
    // download as failed.
    let mut next_offset = None;
    let data = chunks.map(move |chunk| {
        let FileChunk { offset, data, .. } = chunk?;
        match next_offset.replace(offset.saturating_add(data.len() as u64)) {
            Some(expected) if expected != offset => Err(Status::data_loss("the file has a gap")),
            _ => Ok(data),
        }
    });

    let mut response = inert(Response::new(Body::from_stream(data)));
    response.headers_mut().insert(CONTENT_DISPOSITION, disposition);
    Ok(response)
}

/// Returns the `Content-Disposition` that saves a file under its own name (RFC 6266).
fn attachment(path: &str) -> String {
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
    format!("attachment; filename*=UTF-8''{}", String::from_iter(name.bytes().map(escape)))
}
