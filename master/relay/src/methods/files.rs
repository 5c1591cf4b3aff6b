//! The files of a task's sandbox.

use base64::prelude::{BASE64_STANDARD, Engine};
use futures::{Stream, StreamExt, stream};
use mezzo_proto::v1::agent::operator_client::OperatorClient;
use mezzo_proto::v1::agent::{Call, ReadFileRequest, call};
use mezzo_proto::v1::{FileInfo, FrameworkId, TaskId};
use serde::{Deserialize, Serialize};

use super::{Client, Reply, TaskRef};
use crate::{RelayError, TaskRoute};

/// `S_IFMT` and `S_IFDIR` of inode(7).
const FILE_TYPE_MASK: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct FileRef {
    #[serde(flatten)]
    task: TaskRef,
    /// Relative to the task's sandbox.
    path: String,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub(super) struct ReadFile {
    #[serde(flatten)]
    file: FileRef,
    /// A negative offset counts from the end.
    offset: i64,
    /// Maximum number of bytes.
    length: Option<usize>,
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    follow: bool,
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    with_rotated: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct FileChunk {
    /// The first chunk is empty and repeats the requested offset, which can be negative.
    offset: i64,
    /// Base64.
    data: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct FileEntry {
    name: String,
    directory: bool,
    size: u64,
    /// Seconds since 1970.
    modified_at: i64,
}

pub(super) async fn read(
    client: Client,
    params: ReadFile,
) -> Result<impl Stream<Item = Reply<FileChunk>>, RelayError> {
    let ReadFile { file: FileRef { task, path }, offset, length, follow, with_rotated } = params;
    let mut agent = OperatorClient::new(client.agent(&client.locate(&task)?.agent_id));
    let framework_id = Some(FrameworkId { value: task.framework_id });
    let task_id = Some(TaskId { value: task.task_id });
    let request = ReadFileRequest { framework_id, task_id, path, offset, follow, with_rotated };
    let chunks = agent.read_file(request).await?.into_inner();

    // An empty chunk tells the page that the file is open, even if the task is silent.
    let opened = stream::iter([Ok(FileChunk { offset, data: String::new() })]);
    Ok(opened.chain(stream::try_unfold(
        (chunks, length.unwrap_or(usize::MAX)),
        |(mut chunks, remaining)| async move {
            if remaining == 0 {
                return Ok(None);
            }
            let Some(mut chunk) = chunks.message().await? else { return Ok(None) };
            chunk.data.truncate(remaining);
            let offset = i64::try_from(chunk.offset).map_err(RelayError::unreadable)?;
            let reply = FileChunk { offset, data: BASE64_STANDARD.encode(&chunk.data) };
            Ok(Some((reply, (chunks, remaining - chunk.data.len()))))
        },
    )))
}

pub(super) async fn list(client: Client, FileRef { task, path }: FileRef) -> Reply<Vec<FileEntry>> {
    let TaskRoute { agent_id, executor_id, in_pod } = client.locate(&task)?;
    let path = if in_pod { format!("tasks/{}/{path}", task.task_id) } else { path };
    let executor = executor_id.unwrap_or(task.task_id);
    let path = format!("/frameworks/{}/executors/{executor}/runs/latest/{path}", task.framework_id);
    let call = Call {
        r#type: Some(call::Type::ListFiles as i32),
        list_files: Some(call::ListFiles { path }),
        ..Call::default()
    };
    let response = OperatorClient::new(client.agent(&agent_id)).invoke(call).await?.into_inner();
    Ok(response.list_files.unwrap_or_default().file_infos.iter().map(entry).collect())
}

fn entry(file: &FileInfo) -> FileEntry {
    FileEntry {
        name: file.path.rsplit('/').next().unwrap_or_default().to_owned(),
        directory: file.mode() & FILE_TYPE_MASK == DIRECTORY,
        size: file.size(),
        modified_at: file.mtime.map_or(0, |time| time.nanoseconds / 1_000_000_000),
    }
}
