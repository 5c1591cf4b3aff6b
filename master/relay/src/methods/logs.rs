//! The output of a task, with its times. The service `Logs` in `agent_service.proto` documents the
//! fields.
//!
//! The master relays one page at a time, and stores nothing. The tab merges the pages of up to 50
//! active and 500 ended tasks (`web/src/logs`). It widens the shown period only as far as every
//! task has been read, so the view has no gaps. It reads eight tasks at once, nearest to that
//! period first, so most old tasks cost no request.

use futures::{Stream, StreamExt, stream};
use mezzo_proto::v1::agent::logs_client::LogsClient;
use mezzo_proto::v1::{FrameworkId, TaskId, agent};
use serde::{Deserialize, Serialize};

use super::{Client, Reply, TaskRef};

/// Size of a page. A tab holds a page of each task to merge their lines.
const PAGE_BYTES: u32 = 32 << 10;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LogPosition {
    stdout: u64,
    stderr: u64,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
enum LogStream {
    Stdout,
    Stderr,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
pub(super) struct LogRequest {
    #[serde(flatten)]
    task: TaskRef,
    start: Option<LogPosition>,
    end: Option<LogPosition>,
    backward: Option<bool>,
    /// Milliseconds since 1970.
    since: Option<u64>,
    pattern: Option<String>,
    /// Both streams by default.
    stream: Option<LogStream>,
}

#[derive(Default, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct LogPage {
    chunks: Vec<LogChunk>,
    start: LogPosition,
    end: LogPosition,
    newest: LogPosition,
    /// The sum of both streams.
    deleted_bytes: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LogChunk {
    /// Milliseconds since 1970.
    time: Option<u64>,
    stream: LogStream,
    text: String,
}

pub(super) async fn read(client: Client, request: LogRequest) -> Reply<LogPage> {
    let mut logs = LogsClient::new(client.agent(&client.locate(&request.task)?.agent_id));
    Ok(logs.read(agent::LogRequest::from(request)).await?.into_inner().into())
}

pub(super) async fn follow(
    client: Client,
    request: LogRequest,
) -> Reply<impl Stream<Item = Reply<LogPage>>> {
    // An empty page tells the tab that the agent answers, even if the task is silent.
    let opened = LogPage { start: request.start.unwrap_or_default(), ..LogPage::default() };

    let mut logs = LogsClient::new(client.agent(&client.locate(&request.task)?.agent_id));
    let pages = logs.follow(agent::LogRequest::from(request)).await?.into_inner();
    Ok(stream::iter([Ok(opened)]).chain(pages.map(|page| Ok(LogPage::from(page?)))))
}

impl From<LogRequest> for agent::LogRequest {
    fn from(request: LogRequest) -> Self {
        let position = |LogPosition { stdout, stderr }| agent::LogPosition { stdout, stderr };
        Self {
            framework_id: Some(FrameworkId { value: request.task.framework_id }),
            task_id: Some(TaskId { value: request.task.task_id }),
            start: request.start.map(position),
            end: request.end.map(position),
            backward: request.backward.unwrap_or_default(),
            since_unix_ms: request.since.unwrap_or_default(),
            pattern: request.pattern.unwrap_or_default(),
            skip_stdout: request.stream == Some(LogStream::Stderr),
            skip_stderr: request.stream == Some(LogStream::Stdout),
            whole_lines: true,
            page_bytes: PAGE_BYTES,
        }
    }
}

impl From<agent::LogPage> for LogPage {
    fn from(page: agent::LogPage) -> Self {
        let position = |agent::LogPosition { stdout, stderr }| LogPosition { stdout, stderr };
        let losses = [page.stdout_loss, page.stderr_loss].into_iter().flatten();
        Self {
            chunks: page.chunks.into_iter().map(LogChunk::from).collect(),
            start: position(page.start.unwrap_or_default()),
            end: position(page.end.unwrap_or_default()),
            newest: position(page.newest.unwrap_or_default()),
            deleted_bytes: losses.map(|loss| loss.deleted_bytes).fold(0, u64::saturating_add),
        }
    }
}

impl From<agent::LogChunk> for LogChunk {
    fn from(chunk: agent::LogChunk) -> Self {
        Self {
            time: chunk.unix_ms,
            stream: if chunk.is_stderr { LogStream::Stderr } else { LogStream::Stdout },
            text: String::from_utf8_lossy(&chunk.text).into_owned(),
        }
    }
}
