//! The Mesos files API: `/files/browse`, `/files/read`, `/files/download`, `/files/debug`, and the
//! operator calls LIST_FILES and READ_FILE. Names, status codes, messages and JSON match the Mesos
//! agent.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::{StatusCode, header};
use mezzo_access::Caller;
use mezzo_agent_containerizer::sandbox::beneath::{Entry, SandboxPathError, list_beneath};
use mezzo_http_server::{HeavyWork, query_value};
use mezzo_legacy_json::mode_text;
use mezzo_proto::v1::{FileInfo, TimeInfo};
use nix::unistd::{Gid, Group, Uid, User};
use serde_json::{Value, json};
use tokio::task::JoinError;

use super::encoding::HttpError;
use super::files::{CHUNK_BYTES, Files, open_run};
use super::mime;
use super::source::Source;
use super::statistics::run_blocking;
use super::virtual_path::SandboxPath;

/// Limits concurrent directory listings, which may have thousands of entries.
static LISTS: HeavyWork = HeavyWork::new();

/// Maximum length of the path of a listed directory. Every entry of the listing repeats the path.
const LISTED_PATH_BYTES_MAX: usize = 4096;
/// Maximum number of bytes that the directory's path may take in one listing, which repeats the
/// path in every entry. JSON escaping can multiply that size by six. With a path of 800 bytes, a
/// listing can still have the maximum number of entries (20,000).
const REPEATED_PATH_BYTES_MAX: usize = 16 << 20;

/// Maximum number of bytes of a file in one response: 16 pages (Mesos, `src/files/files.cpp`).
const READ_BYTES_MAX: u64 = 16 * 4096;

impl From<SandboxPathError> for HttpError {
    fn from(error: SandboxPathError) -> Self {
        let code = match error {
            SandboxPathError::Missing => StatusCode::NOT_FOUND,
            SandboxPathError::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::BAD_REQUEST,
        };
        HttpError { code, message: format!("{}.\n", mezzo_telemetry::chain(&error)) }
    }
}

impl Files {
    /// Lists a directory sorted by name, with `path` as the prefix of each entry. The listing runs
    /// on a blocking thread, which also calls `render` to turn the entries into the response.
    pub(super) async fn list<T: Send + 'static>(
        &self,
        caller: &Caller,
        path: &str,
        render: impl FnOnce(Vec<FileInfo>) -> T + Send + 'static,
    ) -> Result<T, HttpError> {
        if path.len() > LISTED_PATH_BYTES_MAX {
            return Err(HttpError::bad_request(format!(
                "The path has {} bytes: it may have at most {LISTED_PATH_BYTES_MAX}.\n",
                path.len()
            )));
        }

        let files = self.clone();
        let caller = caller.clone();
        let path = path.to_owned();
        let list = move || -> Result<T, HttpError> {
            let sandbox_path =
                files.resolve_authorized(&caller, &path)?.ok_or(SandboxPathError::Missing)?;
            let entries = list_beneath(open_run(&sandbox_path.sandbox)?, &sandbox_path.path)?;
            if entries.len() * path.len() > REPEATED_PATH_BYTES_MAX {
                return Err(HttpError::bad_request(format!(
                    "The directory has {} entries, too many to list for a path of {} bytes: use a \
                     shorter path.\n",
                    entries.len(),
                    path.len()
                )));
            }

            let mut users = BTreeMap::new();
            let mut groups = BTreeMap::new();
            let info = |entry| file_info(&path, entry, &mut users, &mut groups);
            Ok(render(entries.into_iter().map(info).collect()))
        };
        flatten_join_result(LISTS.run(list).await)
    }

    /// Returns the size of a file, and up to `length` bytes from `offset` on.
    pub(super) async fn read_range(
        &self,
        caller: &Caller,
        path: &str,
        offset: u64,
        length: Option<u64>,
    ) -> Result<(u64, Bytes), HttpError> {
        let max = length.unwrap_or(u64::MAX).min(READ_BYTES_MAX);
        self.with_sandbox_path(caller, path, move |sandbox_path, files| {
            let source = files.open(&sandbox_path)?;
            let span = source.span()?;
            let size = span.end - span.unrotated;
            let max = usize::try_from(max.min(size.saturating_sub(offset))).unwrap_or(0);
            if max == 0 {
                return Ok((size, Bytes::new()));
            }

            let (_, data) = source.read(span.unrotated + offset, max)?;
            Ok((size, data))
        })
        .await
    }

    fn open(&self, sandbox_path: &SandboxPath) -> Result<Source, SandboxPathError> {
        Source::open(open_run(&sandbox_path.sandbox)?, &sandbox_path.path, self.locks.clone())
    }

    async fn with_sandbox_path<T: Send + 'static>(
        &self,
        caller: &Caller,
        path: &str,
        work: impl FnOnce(SandboxPath, Files) -> Result<T, SandboxPathError> + Send + 'static,
    ) -> Result<T, HttpError> {
        let threads = self.threads.of(caller);
        let files = self.clone();
        let caller = caller.clone();
        let path = path.to_owned();
        let task = threads.run(move || -> Result<T, HttpError> {
            let sandbox_path =
                files.resolve_authorized(&caller, &path)?.ok_or(SandboxPathError::Missing)?;
            Ok(work(sandbox_path, files)?)
        });
        flatten_join_result(task.await)
    }
}

/// Unwraps the result of a blocking task, and converts a panic to an HTTP error.
fn flatten_join_result<T>(result: Result<Result<T, HttpError>, JoinError>) -> Result<T, HttpError> {
    result.map_err(|error| SandboxPathError::from(io::Error::other(error)))?
}

/// Answers `/files/…`.
pub(super) async fn handle(
    files: &Files,
    caller: &Caller,
    path: &str,
    query: Option<String>,
) -> Response {
    let query = query.as_deref();
    let result = match path {
        "/files/browse" => browse(files, caller, query).await,
        "/files/read" => read(files, caller, query).await,
        "/files/download" => download(files, caller, query).await,
        "/files/debug" => debug(files, caller, query).await,
        other => Err(HttpError {
            code: StatusCode::NOT_FOUND,
            message: format!("no endpoint at '{other}'\n"),
        }),
    };
    result.unwrap_or_else(IntoResponse::into_response)
}

fn path_parameter(query: Option<&str>) -> Result<String, HttpError> {
    query_value(query, "path")
        .filter(|path| !path.is_empty())
        .ok_or_else(|| HttpError::bad_request("Expecting 'path=value' in query.\n".to_owned()))
}

async fn browse(
    files: &Files,
    caller: &Caller,
    query: Option<&str>,
) -> Result<Response, HttpError> {
    let entry = |info: FileInfo| {
        json!({
            "gid": info.gid,
            "mode": mode_text(info.mode.unwrap_or_default()),
            "mtime": info.mtime.map_or(0, |time| time.nanoseconds / 1_000_000_000),
            "nlink": info.nlink,
            "path": info.path,
            "size": info.size,
            "uid": info.uid,
        })
    };
    let render =
        move |infos: Vec<FileInfo>| Value::from_iter(infos.into_iter().map(entry)).to_string();
    json_text_response(query, files.list(caller, &path_parameter(query)?, render).await?)
}

async fn read(files: &Files, caller: &Caller, query: Option<&str>) -> Result<Response, HttpError> {
    let path = path_parameter(query)?;
    let offset = number_parameter(query, "offset")?;
    let length = number_parameter(query, "length")?;

    // If `offset` is absent or -1, read no data. The response then carries the file's size in its
    // `offset` field.
    let (size, data) = match offset {
        None => files.read_range(caller, &path, 0, Some(0)).await?,
        Some(offset) => files.read_range(caller, &path, offset, length).await?,
    };

    // Echo the requested offset, even if it is past the end of the file.
    let offset = offset.unwrap_or(size);
    json_response(query, &json!({ "offset": offset, "data": String::from_utf8_lossy(&data) }))
}

/// Parses a numeric query parameter; -1 counts as absent.
fn number_parameter(query: Option<&str>, name: &str) -> Result<Option<u64>, HttpError> {
    let Some(text) = query_value(query, name) else { return Ok(None) };
    match text.parse::<i64>() {
        Ok(-1) => Ok(None),
        Ok(value) => u64::try_from(value)
            .map(Some)
            .map_err(|_| HttpError::bad_request(format!("Negative {name} provided: {value}.\n"))),
        Err(_) => Err(HttpError::bad_request(format!(
            "Failed to parse {name}: '{text}' is not a number.\n"
        ))),
    }
}

/// Streams the raw file up to its current size. The download stays complete even if the file is a
/// log that is rotated meanwhile.
async fn download(
    files: &Files,
    caller: &Caller,
    query: Option<&str>,
) -> Result<Response, HttpError> {
    let path = path_parameter(query)?;
    let permit = files.open_files.open(caller).map_err(|error| HttpError {
        code: StatusCode::TOO_MANY_REQUESTS,
        message: format!("{error}\n"),
    })?;

    let opened = files.with_sandbox_path(caller, &path, |sandbox_path, files| {
        let source = files.open(&sandbox_path)?;
        let span = source.span()?;
        Ok((source, span))
    });
    let (source, span) = opened.await?;
    let source = Arc::new(source);
    let threads = files.threads.of(caller);

    // Read each chunk only when the connection is ready for it, so that nothing is buffered for a
    // slow client.
    let chunks =
        futures::stream::try_unfold((span.unrotated, permit), move |(position, permit)| {
            let source = Arc::clone(&source);
            let threads = threads.clone();
            let read = move || {
                let remaining = usize::try_from(span.end - position).unwrap_or(usize::MAX);
                let (data_position, data) = source.read(position, remaining.min(CHUNK_BYTES))?;
                // The file has lost data, so the body would be shorter than the Content-Length.
                // Abort the connection so that the caller notices.
                if data_position != position || data.is_empty() {
                    return Err(io::Error::other("the file was truncated while it was being read"));
                }
                io::Result::Ok(data)
            };

            async move {
                if position >= span.end {
                    return io::Result::Ok(None);
                }
                let data = threads.run(read).await.map_err(io::Error::other)??;
                let position = position + data.len() as u64;
                Ok(Some((data, (position, permit))))
            }
        });

    let name = path.rsplit('/').find(|part| !part.is_empty()).unwrap_or("file");
    let content_type = mime::from_file_name(name);
    let name: String =
        name.chars().filter(|c| c.is_ascii_graphic() && !matches!(c, '"' | '\\' | ';')).collect();
    let headers = [
        (header::CONTENT_TYPE, content_type.to_owned()),
        (header::CONTENT_LENGTH, (span.end - span.unrotated).to_string()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename={name}")),
        // Browsers do not always mark cross-site requests, so the agent cannot reject them all.
        // This header makes the browser refuse to load the file as a script or image of another
        // site.
        (header::HeaderName::from_static("cross-origin-resource-policy"), "same-origin".to_owned()),
    ];
    Ok((headers, Body::from_stream(chunks)).into_response())
}

/// Maps the virtual paths of the tasks that the caller may view to their sandbox directories.
async fn debug(files: &Files, caller: &Caller, query: Option<&str>) -> Result<Response, HttpError> {
    let files = files.clone();
    let caller = caller.clone();
    let paths = run_blocking(move || {
        let path = |virtual_path: String| {
            let sandbox_dir = files.resolve(&virtual_path)?.sandbox;
            Some((virtual_path, Value::String(sandbox_dir.display().to_string())))
        };
        files.virtual_paths(&caller).into_iter().filter_map(path).collect::<serde_json::Map<_, _>>()
    });
    json_response(query, &Value::Object(paths.await?))
}

/// Responds with JSON, or with JSONP if the query has `jsonp=name`.
fn json_response(query: Option<&str>, value: &Value) -> Result<Response, HttpError> {
    json_text_response(query, value.to_string())
}

/// Responds with already serialized JSON, or with JSONP if the query has `jsonp=name`.
pub(super) fn json_text_response(
    query: Option<&str>,
    json: impl Into<Vec<u8>>,
) -> Result<Response, HttpError> {
    let json: Vec<u8> = json.into();
    let Some(function) = query_value(query, "jsonp") else {
        return Ok(([(header::CONTENT_TYPE, "application/json")], json).into_response());
    };

    // The name becomes part of a script, so guard against injection.
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$' | '.');
    if function.is_empty() || !function.chars().all(allowed) {
        return Err(HttpError::bad_request(format!(
            "'{function}' is not a valid JSONP function name.\n"
        )));
    }

    let content_type = [(header::CONTENT_TYPE, "text/javascript")];
    Ok((content_type, [function.as_bytes(), b"(", json.as_slice(), b");"].concat()).into_response())
}

fn file_info(
    directory: &str,
    entry: Entry,
    users: &mut BTreeMap<u32, String>,
    groups: &mut BTreeMap<u32, String>,
) -> FileInfo {
    let Entry { name, stat } = entry;
    let user = |id| User::from_uid(Uid::from_raw(id)).ok().flatten().map(|user| user.name);
    let group = |id| Group::from_gid(Gid::from_raw(id)).ok().flatten().map(|group| group.name);

    let owner = users.entry(stat.st_uid);
    let owner = owner.or_insert_with_key(|id| user(*id).unwrap_or_else(|| id.to_string()));
    let group_name = groups.entry(stat.st_gid);
    let group_name =
        group_name.or_insert_with_key(|id| group(*id).unwrap_or_else(|| id.to_string()));

    let nanoseconds = stat.st_mtime.saturating_mul(1_000_000_000);
    FileInfo {
        path: format!("{}/{name}", directory.trim_end_matches('/')),
        nlink: Some(i32::try_from(stat.st_nlink).unwrap_or(i32::MAX)),
        size: Some(u64::try_from(stat.st_size).unwrap_or(0)),
        mtime: Some(TimeInfo { nanoseconds: nanoseconds.saturating_add(stat.st_mtime_nsec) }),
        mode: Some(stat.st_mode),
        uid: Some(owner.clone()),
        gid: Some(group_name.clone()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mezzo_access::Principal;
    use mezzo_agent_containerizer::sandbox::log::LogLocks;
    use mezzo_agent_core::{TaskStage, TaskView, ViewChange};
    use mezzo_proto::v1::{AgentId, AgentInfo, CommandInfo, TaskInfo};

    use super::*;
    use crate::api::OpenFiles;
    use crate::view::View;

    const RUN: &str = "frameworks/f/executors/t/runs/c";

    /// Frameworks that fill their memory budgets can grow `/state` to hundreds of megabytes.
    /// Copying the response would double its memory use.
    #[tokio::test]
    async fn sends_json_without_copying_it() {
        let json = "[]".to_owned();
        let address = json.as_ptr();
        let body = json_text_response(None, json).unwrap().into_body();
        assert_eq!(axum::body::to_bytes(body, 2).await.unwrap().as_ptr(), address);
    }

    /// An agent's work directory with one empty sandbox.
    fn sandbox() -> (tempfile::TempDir, Files) {
        let work = tempfile::tempdir().unwrap();
        let view = View::default();
        let id = Some(AgentId { value: "S0".into() });
        let info = AgentInfo { id, ..AgentInfo::default() };
        view.apply(ViewChange::Agent(Box::new(info)));
        let files =
            Files::new(view, work.path(), LogLocks::default(), OpenFiles::new(1024)).unwrap();
        std::fs::create_dir_all(work.path().join("slaves/S0").join(RUN)).unwrap();
        (work, files)
    }

    /// Returns status, content type and body of `GET /files/…` for a six-byte file.
    async fn get(name: &str, path: &str, query: &str) -> (u16, String, String) {
        let (work, files) = sandbox();
        std::fs::write(work.path().join("slaves/S0").join(RUN).join(name), b"sixbyt").unwrap();

        let query = format!("path=/{RUN}/{name}{query}");
        let response =
            handle(&files, &Caller::new(None, Default::default()), path, Some(query)).await;
        if path == "/files/download" {
            assert_eq!(response.headers()["cross-origin-resource-policy"], "same-origin");
        }

        let code = response.status().as_u16();
        let content_type = response.headers()[header::CONTENT_TYPE].to_str().unwrap().to_owned();
        let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (code, content_type, String::from_utf8_lossy(&body).into_owned())
    }

    #[tokio::test]
    async fn read_starts_at_requested_offset() {
        for (query, data, offset) in [
            ("&offset=1&length=2", "ix", 1),
            ("&offset=100&length=5", "", 100),
            ("&offset=6", "", 6),
            ("&offset=-1", "", 6),
            ("", "", 6),
        ] {
            let (code, _, body) = get("notes", "/files/read", query).await;
            let body: Value = serde_json::from_str(&body).unwrap();
            assert_eq!((code, body), (200, json!({ "offset": offset, "data": data })), "{query}");
        }
    }

    /// The agent does not check the agent id in a sandbox path, and repeats the path in every entry
    /// of a listing. Without a length limit, a caller could use a huge id to exhaust the agent's
    /// memory.
    #[tokio::test]
    async fn list_rejects_long_path() {
        let (work, files) = sandbox();
        let caller = Caller::new(None, Default::default());
        for (agent_bytes, code) in [(10, None), (100_000, Some(StatusCode::BAD_REQUEST))] {
            let path =
                format!("{}/slaves/{}/{RUN}", work.path().display(), "x".repeat(agent_bytes));
            let listed = files.list(&caller, &path, |infos| infos).await;
            assert_eq!(listed.err().map(|error| error.code), code);
        }
    }

    #[tokio::test]
    async fn list_rejects_long_path_for_large_directory() {
        let (work, files) = sandbox();
        let run = work.path().join("slaves/S0").join(RUN);
        for number in 0..5000 {
            std::fs::write(run.join(number.to_string()), "").unwrap();
        }

        let caller = Caller::new(None, Default::default());
        for (agent_bytes, code) in [(10, None), (3500, Some(StatusCode::BAD_REQUEST))] {
            let path =
                format!("{}/slaves/{}/{RUN}", work.path().display(), "x".repeat(agent_bytes));
            let listed = files.list(&caller, &path, |infos| infos).await;
            assert_eq!(listed.err().map(|error| error.code), code);
        }
    }

    #[tokio::test]
    async fn download_sets_content_type() {
        for (name, content_type) in [("a.txt", "text/plain"), ("core", "application/octet-stream")]
        {
            let answer = get(name, "/files/download", "").await;
            assert_eq!(answer, (200, content_type.to_owned(), "sixbyt".to_owned()));
        }
    }

    #[tokio::test]
    async fn debug_hides_tasks_that_caller_may_not_view() {
        let (_work, files) = sandbox();
        let command = CommandInfo { user: Some("bob".to_owned()), ..CommandInfo::default() };
        files.view.apply(ViewChange::Task(Box::new(TaskView {
            framework_id: "f".into(),
            task_id: "t".into(),
            executor_id: None,
            info: Arc::new(TaskInfo { command: Some(command), ..TaskInfo::default() }),
            container: Some("c".into()),
            pid: None,
            stage: TaskStage::Running,
            waiting: false,
            status: None,
        })));

        let acls = r#"{"view_tasks": [
            {"principals": {"values": ["bob"]}, "users": {"values": ["bob"]}},
            {"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]}"#;
        for (name, is_listed) in [("bob", true), ("ann", false)] {
            let caller = Caller::new(Some(Principal(name.into())), Arc::new(acls.parse().unwrap()));
            let response = handle(&files, &caller, "/files/debug", None).await;
            let body = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
            let paths: Value = serde_json::from_slice(&body).unwrap();
            assert_eq!(paths.get(format!("/{RUN}")).is_some(), is_listed, "{name}: {paths}");
        }
    }

    /// Simulates a hundred callers that start a download without reading it, and two hundred that
    /// list a directory with thousands of files.
    async fn flood() {
        let (work, files) = sandbox();
        let directory = work.path().join("slaves/S0").join(RUN);
        for number in 0..2000 {
            std::fs::write(directory.join(number.to_string()), "").unwrap();
        }
        let large = vec![0; 16 * CHUNK_BYTES];
        std::fs::write(directory.join("large"), large).unwrap();

        let get = |path: &'static str, name: &str| {
            let files = files.clone();
            let query = Some(format!("path=/{RUN}/{name}"));
            let caller = Caller::new(None, Default::default());
            async move { handle(&files, &caller, path, query).await }
        };

        let mut unread = Vec::new();
        for _ in 0..100 {
            unread.push(get("/files/download", "large").await);
        }
        let mut lists = tokio::task::JoinSet::new();
        for _ in 0..200 {
            lists.spawn(get("/files/browse", ""));
        }
        tokio::task::yield_now().await;

        assert_eq!(get("/files/read", "large").await.status(), StatusCode::OK);
        let finished_listings = std::iter::from_fn(|| lists.try_join_next()).count();
        assert!(
            finished_listings < 100,
            "{finished_listings} directory listings finished before the request was answered"
        );
    }

    #[test]
    fn listings_and_stalled_downloads_do_not_block_other_requests() {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        // Directory listings may occupy up to half as many blocking threads as there are CPUs. Add
        // just one thread, which must be enough for all other requests.
        runtime.max_blocking_threads((processors / 2).max(1) + 1).enable_all();
        let runtime = runtime.build().unwrap();
        let timeout = Duration::from_secs(120);
        let answered = runtime.block_on(async { tokio::time::timeout(timeout, flood()).await });
        runtime.shutdown_background();
        answered.expect("stalled downloads occupy all threads");
    }

    #[test]
    fn rejects_invalid_jsonp_function_names() {
        json_response(Some("jsonp=jQuery1_2.cb"), &json!({})).expect("a name");
        for bad in ["jsonp=alert(1)//", "jsonp=", "jsonp=a%3Cb"] {
            json_response(Some(bad), &json!({})).expect_err(bad);
        }
    }
}
