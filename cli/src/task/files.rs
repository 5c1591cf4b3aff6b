//! `mezzo fs TASK [PATH]` and `mezzo cp SOURCE [DESTINATION]`.

use std::path::{Component, Path, PathBuf, is_separator};
use std::time::{SystemTime, UNIX_EPOCH};

use mezzo_apps_model::Timestamp;
use mezzo_sdk::v1::{FileInfo, Task};
use mezzo_sdk::{Agent, FileReader, FileRequest, OperatorError, is_terminal};
use serde::Serialize;
use tempfile::NamedTempFile;
use tokio::fs::File;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{Failure, note};
use crate::output::{self, Row, quantity};
use crate::platform;
use crate::platform::interrupt::Interrupts;
use crate::task::gaps::Cursor;
use crate::task::lookup::{Lookup, TaskArguments, TaskFilter};
use crate::task::session::archive;

#[derive(Debug, clap::Args)]
pub(crate) struct FsArguments {
    #[command(flatten)]
    task: TaskArguments,

    /// Directory or file in the task's sandbox.
    #[arg(default_value = "")]
    path: String,
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
TASK is an app such as web, one of its instances such as web.2, or a task's id, name or id prefix.

A relative PATH is in the task's sandbox. A single file can be copied from there even after the task \
has ended. Every other copy needs a running task, and has the permissions of the task's user.")]
pub(crate) struct CpArguments {
    /// File or directory to copy: TASK:PATH, or a local path.
    #[arg(value_name = "SOURCE")]
    from: String,

    /// File or directory to copy to: a local path, - for stdout, or TASK:PATH.
    #[arg(value_name = "DESTINATION", default_value = ".")]
    to: String,

    #[command(flatten)]
    filter: TaskFilter,
}

/// Lists a directory, or prints a file.
pub(crate) async fn fs(global: &Global, arguments: &FsArguments) -> Result<(), Failure> {
    let lookup = Lookup::new(global, &arguments.task.filter).await?;
    let (agent, task) = open(&lookup, &arguments.task.name).await?;
    let listing = agent.list_files(virtual_path(&task, &arguments.path)).await;
    let list_error = match listing {
        Ok(infos) => {
            let rows: Vec<FileRow> = infos.iter().map(FileRow::new).collect();
            return output::print(global.output, &rows);
        }
        Err(error) if error.is_not_found() => {
            return Err(Failure::of(&error).hint(
                "`mezzo fs TASK` lists the sandbox; the agent removes a sandbox some time after \
                 its task has ended",
            ));
        }
        // The agent refuses a file with the same status as, for example, a directory with too many
        // entries.
        Err(error @ OperatorError::Refused { code: 400, .. }) if !arguments.path.is_empty() => {
            error
        }
        Err(error) => return Err(Failure::of(&error)),
    };

    let request = request(&task, &arguments.path);
    match agent.read_file(request.clone()).await {
        // The path is not a regular file either.
        Err(OperatorError::Refused { code: 409, .. }) => Err(Failure::of(&list_error)),
        reader => {
            let reader = reader?;
            global.output.check_allows("a file", "leave out the flag, or name a directory")?;
            print(reader, request).await
        }
    }
}

/// Copies a file or directory from or to a task.
pub(crate) async fn cp(global: &Global, arguments: &CpArguments) -> Result<(), Failure> {
    let CpArguments { from, to, filter } = arguments;
    // One side must be remote. So after a local source, `/shop/web:PATH` names an app despite its
    // slashes.
    let is_upload = !is_remote(from) && Path::new(from).exists() && to.contains(':');
    // As in scp, `TASK:` means the default directory.
    let lacks_path = to.ends_with(':') && (is_upload || !to.contains(is_separator));
    let to = if lacks_path { format!("{to}.") } else { to.clone() };

    if is_upload || is_remote(&to) {
        if is_remote(from) && !Path::new(from).exists() {
            return Err(Failure::new("cannot copy from one task to another")
                .hint(format!("copy to a local file first; for a local name, write ./{to}")));
        }
        let (agent, task, path) = open_file(global, &to, filter).await?;
        return archive::upload(&agent, &task, Path::new(from), path).await;
    }

    let (agent, task, path) = open_file(global, from, filter).await?;
    let local = destination(Path::new(&to), path);
    let is_stdout = to == "-" || to == "/dev/stdout";
    // The finished copy is renamed, which would replace a device such as /dev/null.
    if !is_stdout && local.metadata().is_ok_and(|old| !old.is_file() && !old.is_dir()) {
        return Err(Failure::new(format!("{} is not a regular file", local.display()))
            .hint("copy to -, and redirect the output"));
    }

    // After a rotation, the file `stdout` alone would be only the end of the output.
    let with_rotated = matches!(path.trim_start_matches("./"), "stdout" | "stderr");
    let request = FileRequest { with_rotated, ..request(&task, path) };
    match (is_sandbox_file(&agent, &task, path).await, is_stdout) {
        (true, true) => print(agent.read_file(request.clone()).await?, request).await,
        (true, false) => save(&agent, request, &local).await,
        (false, true) => archive::print(&agent, &task, path).await,
        (false, false) => archive::download(&agent, &task, path, &local).await,
    }
}

/// Returns whether to use the agent's file API, which needs neither a running task nor the
/// permission to run commands. A file that the agent does not find may be in a volume, which only
/// the running task sees.
async fn is_sandbox_file(agent: &Agent, task: &Task, path: &str) -> bool {
    if path.starts_with('/') {
        return false;
    }
    let listing = agent.list_files(virtual_path(task, path)).await;
    listing.is_err_and(|error| !error.is_not_found() || is_terminal(task.state()))
}

/// Returns whether an argument can mean `TASK:PATH`. Task ids contain no slash. On Windows, `C:` is
/// a drive.
fn is_remote(argument: &str) -> bool {
    let has_drive = matches!(Path::new(argument).components().next(), Some(Component::Prefix(_)));
    !has_drive && splits(argument).next().is_some_and(|(task, _)| !task.contains(is_separator))
}

async fn save(agent: &Agent, request: FileRequest, to: &Path) -> Result<(), Failure> {
    let write_error = |error: std::io::Error| {
        Failure::from_error(format!("could not write {}", to.display()), &error)
    };

    let reader = agent.read_file(request.clone()).await?;
    let mut interrupts = Interrupts::listen()?;
    let temporary = temporary_next_to(to).map_err(write_error)?;
    let mut file = File::from_std(temporary.as_file().try_clone().map_err(write_error)?);

    // Returning removes the partial file, which the default action of a signal would not do.
    let bytes = tokio::select! {
        copied = copy(reader, request, &mut file, write_error) => copied?,
        _ = interrupts.next() => return Err(Failure::new("the copy was interrupted")),
    };

    // A network file system may report a full disk only now.
    file.sync_data().await.map_err(write_error)?;
    drop(file);
    temporary.persist(to).map_err(|error| write_error(error.error))?;
    note(&format!("{bytes} bytes copied to {}", to.display()));
    Ok(())
}

async fn open(lookup: &Lookup<'_>, word: &str) -> Result<(Agent, Task), Failure> {
    let (task, agent) = lookup.sandbox(word).await?;
    Ok((lookup.master.agent(&agent).await?, task))
}

/// Splits `TASK:PATH` and opens the task's sandbox. Both parts may contain colons, so several
/// splits are possible. A split that gives a task's full id or name is preferred to one that gives
/// an id prefix.
async fn open_file<'a>(
    global: &Global,
    from: &'a str,
    filter: &TaskFilter,
) -> Result<(Agent, Task, &'a str), Failure> {
    let mut parts = Vec::from_iter(splits(from));
    if parts.is_empty() {
        return Err(Failure::new(format!("{from:?} is not of the form TASK:PATH"))
            .hint("name a task and a file in its sandbox, for example web:stdout"));
    }

    let lookup = Lookup::new(global, filter).await?;
    // The name of an app has no colon, so no task can claim a part of the path after it.
    if parts.len() > 1 && lookup.app(parts[0].0).await?.is_some() {
        parts.truncate(1);
    }
    if parts.len() > 1 {
        let words = Vec::from_iter(parts.iter().map(|(id, _)| *id));
        find::check_one_owner(&lookup.tasks, &words, lookup.framework.as_deref())?;
        parts.sort_by_key(|(id, _)| !find::has_exact_match(&lookup.tasks, id));
    }

    let mut failures = Vec::new();
    for (id, path) in parts {
        match open(&lookup, id).await {
            Ok((agent, task)) => return Ok((agent, task, path)),
            Err(failure) => failures.push(failure),
        }
    }
    Err(failures.swap_remove(0))
}

/// Returns every possible split of `TASK:PATH`.
fn splits(from: &str) -> impl Iterator<Item = (&str, &str)> {
    let parts = from.match_indices(':').map(|(index, _)| (&from[..index], &from[index + 1..]));
    parts.filter(|(task, path)| !task.is_empty() && !path.is_empty())
}

fn destination(to: &Path, path: &str) -> PathBuf {
    match archive::name_of_copy(Path::new(path)) {
        Some(name) if to.is_dir() => to.join(name),
        _ => to.to_owned(),
    }
}

/// Creates a temporary file next to `to`, to be renamed once complete. Other users may have write
/// access to the directory (as with `/tmp`), so the name is random and an existing file is never
/// reused.
fn temporary_next_to(to: &Path) -> std::io::Result<NamedTempFile> {
    let directory = to.parent().filter(|parent| !parent.as_os_str().is_empty());
    let mut builder = tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
    builder.prefix(".mezzo-cp-").tempfile_in(directory.unwrap_or(Path::new(".")))
}

/// Returns the path under which the agent's file API serves a file in the task's sandbox. The
/// sandbox belongs to the task's executor. A command task has no executor id, and its sandbox is
/// named after the task.
fn virtual_path(task: &Task, path: &str) -> String {
    let framework = &task.framework_id.value;
    let executor = task.executor_id.as_ref().map_or(&task.task_id.value, |id| &id.value);
    let path = path.trim_start_matches("./");
    let sandbox = format!("/frameworks/{framework}/executors/{executor}/runs/latest");
    if task.in_pod() {
        format!("{sandbox}/tasks/{}/{path}", task.task_id.value)
    } else {
        format!("{sandbox}/{path}")
    }
}

pub(crate) fn request(task: &Task, path: &str) -> FileRequest {
    FileRequest {
        framework_id: task.framework_id.clone(),
        task_id: task.task_id.clone(),
        path: path.to_owned(),
        offset: 0,
        follow: false,
        with_rotated: false,
    }
}

async fn print(reader: FileReader, request: FileRequest) -> Result<(), Failure> {
    copy(reader, request, platform::stdout()?, Failure::from).await.map(drop)
}

/// Copies a sandbox file to `sink` and returns the number of bytes. `write_failure` describes an
/// error of `sink`.
async fn copy(
    mut reader: FileReader,
    request: FileRequest,
    mut sink: impl AsyncWrite + Unpin,
    write_failure: impl Fn(std::io::Error) -> Failure,
) -> Result<u64, Failure> {
    let mut cursor = Cursor::default();
    while let Some(chunk) = reader.next().await? {
        if let Some(gap) = cursor.advance(&chunk).next() {
            let path = request.path;
            let task = request.task_id.value;
            return Err(Failure::from_error(format!("could not copy all of {path}"), &gap)
                .hint(format!("`mezzo logs --file {path} {task}` prints the part that exists")));
        }
        sink.write_all(&chunk.data).await.map_err(&write_failure)?;
    }

    sink.flush().await.map_err(write_failure)?;
    Ok(cursor.offset())
}

#[derive(Debug, Serialize)]
struct FileRow {
    name: String,
    size_bytes: u64,
    /// File mode in the format of `ls -l`.
    mode: String,
    user: String,
    group: String,
    modified_at: Timestamp,
    #[serde(skip)]
    modified_unix_seconds: i64,
}

impl FileRow {
    fn new(info: &FileInfo) -> FileRow {
        let modified_ns = info.mtime.map_or(0, |time| time.nanoseconds);
        FileRow {
            name: info.path.rsplit('/').next().unwrap_or_default().to_owned(),
            size_bytes: info.size.unwrap_or_default(),
            mode: mezzo_legacy_json::mode_text(info.mode.unwrap_or_default()),
            user: info.uid.clone().unwrap_or_default(),
            group: info.gid.clone().unwrap_or_default(),
            modified_at: Timestamp::from_unix_ms(modified_ns / 1_000_000),
            modified_unix_seconds: modified_ns / 1_000_000_000,
        }
    }
}

impl Row for FileRow {
    const HEADINGS: &'static [&'static str] = &["MODE", "USER", "GROUP", "SIZE", "AGE", "NAME"];

    fn cells(&self) -> Vec<String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        vec![
            self.mode.clone(),
            self.user.clone(),
            self.group.clone(),
            self.size_bytes.to_string(),
            quantity::age(now - self.modified_unix_seconds as f64),
            self.name.clone(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_task_and_path() {
        let all_splits = |from| Vec::from_iter(splits(from));
        assert_eq!(all_splits("web:stdout"), [("web", "stdout")]);
        assert_eq!(all_splits("w:gc-12:00.log"), [("w", "gc-12:00.log"), ("w:gc-12", "00.log")]);
        for bad in ["web", ":stdout", "web:", ""] {
            assert_eq!(all_splits(bad), [], "{bad}");
        }
    }

    #[test]
    fn copy_does_not_follow_symlink_at_destination() {
        let directory = tempfile::tempdir().expect("a directory");
        let to = directory.path().join("core.1");
        let secret = directory.path().join("secret");
        std::fs::write(&secret, "secret").expect("written");
        std::os::unix::fs::symlink(&secret, &to).expect("linked");

        let temporaries =
            [temporary_next_to(&to).expect("created"), temporary_next_to(&to).expect("created")];
        assert_ne!(temporaries[0].path(), temporaries[1].path());

        let [temporary, _] = temporaries;
        std::fs::write(temporary.path(), "copy").expect("written");
        temporary.persist(&to).expect("renamed");
        let text = |path| std::fs::read_to_string(path).expect("read");
        assert_eq!((text(&to), text(&secret)), ("copy".to_owned(), "secret".to_owned()));
    }

    #[test]
    fn copy_into_directory_keeps_file_name() {
        let directory = std::env::temp_dir();
        assert_eq!(destination(&directory, "logs/a.log"), directory.join("a.log"));
        assert_eq!(destination(Path::new("new.log"), "logs/a.log"), Path::new("new.log"));
    }
}
