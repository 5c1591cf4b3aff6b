//! The files of a task's sandbox.

use base64::prelude::{BASE64_STANDARD, Engine};
use futures::{Stream, StreamExt, stream};
use mezzo_proto::v1::agent::operator_client::OperatorClient;
use mezzo_proto::v1::agent::{Call, ReadFileRequest, call};
use mezzo_proto::v1::{FileInfo, FrameworkId, TaskId};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Client, Reply, TaskRef};
use crate::{RelayError, TaskRoute};

/// `S_IFMT` and `S_IFDIR` of inode(7).
const FILE_TYPE_MASK: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;

#[derive(Deserialize)]
pub(super) struct FileRef {
    #[serde(flatten)]
    task: TaskRef,
    path: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ReadFile {
    #[serde(flatten)]
    file: FileRef,
    offset: i64,
    length: Option<usize>,
    #[serde(default)]
    follow: bool,
    #[serde(default)]
    with_rotated: bool,
}

pub(super) async fn read(
    client: Client,
    params: ReadFile,
) -> Result<impl Stream<Item = Reply>, RelayError> {
    let ReadFile { file: FileRef { task, path }, offset, length, follow, with_rotated } = params;
    let mut agent = OperatorClient::new(client.agent(&client.locate(&task)?.agent_id));
    let (framework_id, task_id) =
        (Some(FrameworkId { value: task.framework_id }), Some(TaskId { value: task.task_id }));
    let request = ReadFileRequest { framework_id, task_id, path, offset, follow, with_rotated };
    let chunks = agent.read_file(request).await?.into_inner();
    // An empty chunk tells the page that the file is open, even if the task is silent.
    let opened = stream::iter([Ok(json!({ "offset": offset, "data": "" }))]);
    Ok(opened.chain(stream::try_unfold(
        (chunks, length.unwrap_or(usize::MAX)),
        |(mut chunks, remaining)| async move {
            if remaining == 0 {
                return Ok(None);
            }
            let Some(mut chunk) = chunks.message().await? else { return Ok(None) };
            chunk.data.truncate(remaining);
            let reply =
                json!({ "offset": chunk.offset, "data": BASE64_STANDARD.encode(&chunk.data) });
            Ok(Some((reply, (chunks, remaining - chunk.data.len()))))
        },
    )))
}

pub(super) async fn list(client: Client, FileRef { task, path }: FileRef) -> Reply {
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

fn entry(file: &FileInfo) -> Value {
    json!({
        "name": file.path.rsplit('/').next(),
        "directory": file.mode() & FILE_TYPE_MASK == DIRECTORY,
        "size": file.size(),
        "modifiedAt": file.mtime.map_or(0, |time| time.nanoseconds / 1_000_000_000),
    })
}
