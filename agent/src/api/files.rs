//! Reads sandbox files for API callers while tasks write to them.
//!
//! A task may be hostile, so the kernel confines path resolution to the sandbox, and only regular
//! files are read. Callers that follow a file (like `tail -f`) are woken by inotify and by the
//! task's end; nothing is polled.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_access::{AuditGuard, Caller};
use mezzo_agent_containerizer::sandbox::beneath::{SandboxPathError, is_beneath};
use mezzo_agent_containerizer::sandbox::changes::Changes;
use mezzo_agent_containerizer::sandbox::log::LogLocks;
use mezzo_agent_containerizer::sandbox::search::PatternError;
use mezzo_agent_containerizer::sandbox::{DroppedOutput, SandboxId, sandbox_path};
use mezzo_agent_core::TaskStage;
use mezzo_agent_helper::Fingerprint;
use mezzo_authorization::{AccessDenied, Action};
use mezzo_proto::v1::agent::ReadFileRequest;
use mezzo_types::{AgentId, ContainerId, ExecutorId, FrameworkId, TaskId};
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinError;

use super::open_files::{OpenFiles, TooManyFiles};
use super::read_threads::ReadThreads;
use super::reader::{Content, Cursor, Follow, Loss, Reader};
use super::source::Source;
use crate::nested::NestedContainers;
use crate::view::{TaskLocation, View};

/// Maximum number of file bytes in one response message: large enough to keep the overhead low,
/// small enough to keep the latency low.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;

/// Failure to read a sandbox file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error("the request field {0} is missing: name the task and the file to read")]
    Incomplete(&'static str),
    #[error("path '{path}' must be relative to the sandbox, without '..'")]
    Path { path: String },
    /// The message does not name the frameworks, because the caller has not been authorized yet.
    #[error("several frameworks have a task '{task}': set framework_id")]
    Ambiguous { task: TaskId },
    #[error("task '{task}' is not known to this agent")]
    NoTask { task: TaskId },
    #[error(
        "task '{task}' has no sandbox: its container was never created, or the sandbox was garbage-collected"
    )]
    NoSandbox { task: TaskId },
    #[error("there is no file '{path}' in the sandbox of task '{task}'")]
    NoFile { path: String, task: TaskId },
    #[error("cannot read '{path}' in the sandbox of task '{task}': {reason}")]
    Refused { path: String, task: TaskId, reason: SandboxPathError },
    #[error(transparent)]
    Denied(#[from] AccessDenied),
    #[error(transparent)]
    TooMany(#[from] TooManyFiles),
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error("could not read the sandbox")]
    Thread(#[from] JoinError),
    #[error("'{path}' is incomplete: {loss}")]
    Lost { path: String, loss: Loss },
    #[error("could not read '{path}'")]
    Read {
        path: String,
        #[source]
        source: io::Error,
    },
}

impl FileError {
    /// Describes the failure to open `path` in the sandbox of `task`.
    pub(super) fn opening(path: &str, task: TaskId, error: SandboxPathError) -> FileError {
        let path = path.to_owned();
        match error {
            SandboxPathError::Missing => FileError::NoFile { path, task },
            SandboxPathError::Failed(source) => FileError::Read { path, source },
            reason => FileError::Refused { path, task, reason },
        }
    }
}

/// The sandboxes of this agent.
#[derive(Clone, Debug)]
pub(crate) struct Files {
    pub(super) view: View,
    pub(super) work_dir: Arc<Path>,
    pub(super) locks: LogLocks,
    pub(super) open_files: OpenFiles,
    pub(super) threads: ReadThreads,
    pub(super) changes: Changes,
    pub(super) nested: Option<Arc<NestedContainers>>,
}

impl Files {
    /// Must be called within a runtime. Fails if an inotify instance cannot be created.
    pub(crate) fn new(
        view: View,
        work_dir: &Path,
        locks: LogLocks,
        open_files: OpenFiles,
    ) -> io::Result<Self> {
        let threads = ReadThreads::new();
        let changes = Changes::start()?;
        Ok(Files {
            view,
            work_dir: work_dir.into(),
            locks,
            open_files,
            threads,
            changes,
            nested: None,
        })
    }

    /// Adds the virtual paths of the containers that API callers launch.
    pub(crate) fn with_nested(self, nested: Arc<NestedContainers>) -> Self {
        Files { nested: Some(nested), ..self }
    }

    /// Follows `stdout` or `stderr` of a sandbox until `stage` ends. Starts at the oldest byte with
    /// `replay`, and otherwise at the end. The caller must already be authorized.
    pub(super) async fn follow_output(
        &self,
        caller: &Caller,
        sandbox: PathBuf,
        name: &'static str,
        replay: bool,
        stage: watch::Receiver<TaskStage>,
    ) -> Result<Reader, FileError> {
        let permit = self.open_files.open(caller)?;
        let read_error = |source| FileError::Read { path: name.to_owned(), source };

        let threads = self.threads.of(caller);
        let locks = self.locks.clone();
        let dropped = self.dropped_output(&sandbox, name);
        let opened = threads.run(move || {
            let source = open_run(&sandbox)
                .and_then(|run| Source::open(run, name, locks))
                .map_err(io::Error::other)?;
            let span = source.span()?;
            let position = if replay { span.oldest } else { span.end };
            let content = Content {
                source,
                base: 0,
                end: None,
                skips_holes: true,
                dropped,
                fingerprint: None,
            };
            Ok((Cursor { position, dropped_bytes: content.dropped_bytes()? }, content))
        });
        let (cursor, content) = opened
            .await
            .unwrap_or_else(|error| Err(io::Error::other(error)))
            .map_err(read_error)?;

        let writes = self.changes.follow(content.source.file()).map_err(read_error)?;
        let follow = Some(Follow { writes, stage });
        Ok(Reader::new(name.to_owned(), content, cursor, follow, threads, permit))
    }

    /// Reads a file from an offset. With `follow`, also reads appended data until the task has
    /// ended.
    ///
    /// With `follow` or `with_rotated`, offsets count from the first byte ever written, regardless
    /// of rotation, and large holes are skipped.
    pub(crate) async fn read(
        &self,
        caller: &Caller,
        request: ReadFileRequest,
    ) -> Result<Reader, FileError> {
        let permit = self.open_files.open(caller)?;
        let task = request.task_id.as_ref().ok_or(FileError::Incomplete("task_id"))?;
        let task = TaskId::from(task);
        let framework = request.framework_id.as_ref().map(FrameworkId::from);
        if request.path.is_empty() {
            return Err(FileError::Incomplete("path"));
        }
        if !is_beneath(&request.path) {
            return Err(FileError::Path { path: request.path });
        }

        let (directory, stage) =
            self.task_sandbox(caller, framework, &task, request.follow).await?;
        let read_error = |source| FileError::Read { path: request.path.clone(), source };
        let threads = self.threads.of(caller);

        let path = request.path.clone();
        let locks = self.locks.clone();
        let absolute_offsets = request.follow || request.with_rotated;
        let dropped = if absolute_offsets { self.dropped_output(&directory, &path) } else { None };
        let is_copy = !absolute_offsets && request.offset == 0;
        let opened = threads.run(move || {
            let source = Source::open(open_run(&directory)?, &path, locks)?;
            let fingerprint = match &source {
                Source::File(file) if is_copy => Some(Mutex::new(Fingerprint::new(file)?)),
                _ => None,
            };
            Ok((source.span()?, source, fingerprint))
        });
        let (span, source, fingerprint) =
            opened.await?.map_err(|error| FileError::opening(&request.path, task, error))?;

        let min_position = if absolute_offsets { span.oldest } else { span.unrotated };
        let base = if absolute_offsets { 0 } else { span.unrotated };
        let position = match u64::try_from(request.offset) {
            // If this part of a log is deleted, the first chunk shows the gap.
            Ok(offset) => base.saturating_add(offset).min(span.end),
            Err(_) => span.end.saturating_sub(request.offset.unsigned_abs()).max(min_position),
        };

        // Start the inotify watch before the first read, so that no later write to the file is
        // missed.
        let follow = match stage {
            Some(stage) if request.follow => {
                let writes = self.changes.follow(source.file()).map_err(read_error)?;
                Some(Follow { writes, stage })
            }
            _ => None,
        };

        // Without `follow`, stop at the file's current end, even if the task appends more during
        // the read.
        let end = (!request.follow).then_some(span.end);
        let content =
            Content { source, base, end, skips_holes: absolute_offsets, dropped, fingerprint };
        let cursor = Cursor { position, dropped_bytes: 0 };
        Ok(Reader::new(request.path, content, cursor, follow, threads, permit))
    }

    /// Finds a task's sandbox, and checks that the caller may read it. Also returns the task's
    /// stage, unless the agent has forgotten the task. With `follow`, waits for a launching task.
    pub(super) async fn task_sandbox(
        &self,
        caller: &Caller,
        framework: Option<FrameworkId>,
        task: &TaskId,
        follow: bool,
    ) -> Result<(PathBuf, Option<watch::Receiver<TaskStage>>), FileError> {
        let location = self.locate(caller, framework.as_ref(), task, follow).await?;
        let files = self.clone();
        let threads = self.threads.of(caller);

        Ok(match location {
            Some(mut location) => {
                let container = location.container.as_ref();
                self.view.check_sandbox(
                    caller,
                    &location.framework,
                    &location.executor,
                    container,
                )?;
                if follow {
                    // Wait until the sandbox has been created.
                    location.stage.wait_for(|stage| *stage != TaskStage::Launching).await.ok();
                }
                let stage = location.stage.clone();
                let sandbox = threads.run(move || files.sandbox(&location));
                (sandbox.await??, Some(stage))
            }
            None => {
                let framework = framework.ok_or_else(|| unknown_task(caller, task))?;
                let caller = caller.clone();
                let executor = ExecutorId::from(task.as_str());
                let find = move || files.find_authorized_run(&caller, &framework, &executor, None);
                let latest = threads.run(find).await??;
                (latest.ok_or(FileError::NoTask { task: task.clone() })?, None)
            }
        })
    }

    /// Looks up a task in the view. With `follow`, waits for a launching task to get its container.
    async fn locate(
        &self,
        caller: &Caller,
        framework: Option<&FrameworkId>,
        task: &TaskId,
        follow: bool,
    ) -> Result<Option<TaskLocation>, FileError> {
        let mut location = self.view.locate(caller, framework, task);
        if follow && let Ok(Some(TaskLocation { container: None, stage, .. })) = &mut location {
            // A task gets its container only when its pod is ready.
            stage.wait_for(|stage| *stage != TaskStage::Launching).await.ok();
            location = self.view.locate(caller, framework, task);
        }
        location.map_err(|_| FileError::Ambiguous { task: task.clone() })
    }

    pub(super) fn dropped_output(&self, sandbox: &Path, path: &str) -> Option<DroppedOutput> {
        // A sandbox directory is named after its container.
        let container = sandbox.file_name()?.to_str()?.into();
        self.nested
            .as_ref()?
            .containerizer
            .dropped_output(&container, path.trim_start_matches("./"))
    }

    pub(super) fn sandbox(&self, location: &TaskLocation) -> Result<PathBuf, FileError> {
        let no_sandbox = || FileError::NoSandbox { task: location.task.clone() };
        let container = location.container.clone().ok_or_else(no_sandbox)?;
        let executor = &location.executor;
        self.find_run(&location.framework, executor, Some(container)).ok_or_else(no_sandbox)
    }

    /// Finds a sandbox like [`Self::find_run`], and checks that the caller may access it. The check
    /// runs even if the sandbox is missing, so a denial does not reveal whether the sandbox exists.
    /// If the caller may neither access the sandbox nor view its tasks, the result is the same as
    /// for an unknown executor.
    pub(super) fn find_authorized_run(
        &self,
        caller: &Caller,
        framework: &FrameworkId,
        executor: &ExecutorId,
        container: Option<ContainerId>,
    ) -> Result<Option<PathBuf>, AccessDenied> {
        let sandbox = self.find_run(framework, executor, container.clone());
        // A sandbox directory is named after its container.
        let name = sandbox.as_deref().and_then(Path::file_name).and_then(|name| name.to_str());
        let container = name.map(ContainerId::from).or(container);

        let Err(denied) = self.view.check_sandbox(caller, framework, executor, container.as_ref())
        else {
            return Ok(sandbox);
        };
        if self.view.seen_by(caller).sees_tasks_in(framework, executor, container.as_ref()) {
            return Err(denied);
        }
        caller.check_all(Action::AccessSandboxes).map(|()| None)
    }

    /// Finds the sandbox directory of the executor's `container`, or of its latest container if
    /// `container` is `None`. Sandbox paths contain the agent id, so this looks under the current
    /// agent id first, and then under the ids that this agent had earlier.
    ///
    /// A task can make this call block for hours by keeping an old sandbox of the executor locked.
    /// The garbage collector then waits for that sandbox while holding the lock of the parent
    /// directory, and this call needs the same lock.
    pub(super) fn find_run(
        &self,
        framework: &FrameworkId,
        executor: &ExecutorId,
        container: Option<ContainerId>,
    ) -> Option<PathBuf> {
        let current = self.view.agent().and_then(|info| info.id).map(AgentId::from);
        let entries = std::fs::read_dir(self.work_dir.join("slaves")).into_iter().flatten();
        let earlier = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let earlier = earlier.map(|id| AgentId::from(id.as_str()));

        current.into_iter().chain(earlier).find_map(|agent| {
            let sandbox_id = |container| SandboxId {
                agent: agent.clone(),
                framework: framework.clone(),
                executor: executor.clone(),
                container,
            };
            let container = match container.clone() {
                Some(container) => container,
                None => {
                    let runs = sandbox_path(&self.work_dir, &sandbox_id("any".into())).ok()?;
                    let newest = std::fs::read_link(runs.with_file_name("latest")).ok()?;
                    newest.to_str()?.into()
                }
            };

            let path = sandbox_path(&self.work_dir, &sandbox_id(container)).ok()?;
            std::fs::symlink_metadata(&path).is_ok_and(|metadata| metadata.is_dir()).then_some(path)
        })
    }
}

/// Returns the error for a request without a framework id whose task is unknown, or hidden from the
/// caller.
fn unknown_task(caller: &Caller, task: &TaskId) -> FileError {
    let Err(denied) = caller.check_all(Action::AccessSandboxes) else {
        return FileError::NoTask { task: task.clone() };
    };
    AuditGuard::new(caller, format!("READ sandbox of '{task}'"))
        .log_outcome(&Err::<(), _>(&denied));
    denied.into()
}

/// Opens the sandbox directory of an executor's run.
pub(super) fn open_run(path: &Path) -> Result<OwnedFd, SandboxPathError> {
    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    Ok(open(path, flags, Mode::empty())?)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;
    use std::os::unix::fs::{FileExt, symlink};
    use std::time::Duration;

    use futures::FutureExt;
    use mezzo_agent_core::{TaskView, ViewChange};
    use mezzo_proto::v1;
    use tokio::runtime::Builder;
    use tokio::sync::mpsc;
    use tokio::task::spawn_blocking;

    use super::*;

    fn anonymous() -> Caller {
        Caller::new(None, Arc::default())
    }

    struct Fixture {
        work: tempfile::TempDir,
        view: View,
        files: Files,
    }

    impl Fixture {
        fn new() -> Self {
            let work = tempfile::tempdir().unwrap();
            let view = View::default();
            let id = Some(v1::AgentId { value: "S0".into() });
            let info = v1::AgentInfo { id, ..Default::default() };
            view.apply(ViewChange::Agent(Box::new(info)));
            let files =
                Files::new(view.clone(), work.path(), LogLocks::default(), OpenFiles::new(1024))
                    .unwrap();
            let fixture = Fixture { work, view, files };
            std::fs::create_dir_all(fixture.sandbox()).unwrap();
            fixture
        }

        fn sandbox(&self) -> PathBuf {
            self.work.path().join("slaves/S0/frameworks/f/executors/t/runs/c")
        }

        fn put_task(&self, stage: TaskStage) {
            self.put_for_framework("f", stage);
        }

        fn put_for_framework(&self, framework: &str, stage: TaskStage) {
            self.view.apply(ViewChange::Task(Box::new(TaskView {
                framework_id: framework.into(),
                task_id: "t".into(),
                executor_id: None,
                info: Arc::default(),
                container: Some("c".into()),
                pid: None,
                stage,
                waiting: false,
                status: None,
            })));
        }

        async fn read(&self, request: ReadFileRequest) -> Result<Vec<u8>, FileError> {
            let mut reader = self.files.read(&anonymous(), request).await?;
            let mut contents = Vec::new();
            while let Some(chunk) = reader.next().await {
                contents.extend_from_slice(&chunk?.data);
            }
            Ok(contents)
        }
    }

    fn request(path: &str) -> ReadFileRequest {
        ReadFileRequest {
            framework_id: Some(v1::FrameworkId { value: "f".into() }),
            task_id: Some(v1::TaskId { value: "t".into() }),
            path: path.into(),
            offset: 0,
            follow: false,
            with_rotated: false,
        }
    }

    #[tokio::test]
    async fn files_are_read_from_any_offset() {
        let fixture = Fixture::new();
        fixture.put_task(TaskStage::Running);
        let long = vec![b'x'; CHUNK_BYTES * 2 + 5];
        std::fs::write(fixture.sandbox().join("stdout"), &long).unwrap();
        assert_eq!(fixture.read(request("stdout")).await.unwrap(), long);
        let from_offset = |offset| ReadFileRequest { offset, ..request("stdout") };
        assert_eq!(fixture.read(from_offset(CHUNK_BYTES as i64 * 2)).await.unwrap(), b"xxxxx");
        assert_eq!(fixture.read(from_offset(-3)).await.unwrap(), b"xxx");
        assert_eq!(fixture.read(from_offset(i64::MIN)).await.unwrap().len(), long.len());
        assert_eq!(fixture.read(from_offset(i64::MAX)).await.unwrap(), b"");
    }

    #[tokio::test]
    async fn skips_holes_in_sparse_files() {
        let fixture = Fixture::new();
        fixture.put_task(TaskStage::Ended);
        for name in ["stdout", "other"] {
            let mut file = File::create(fixture.sandbox().join(name)).unwrap();
            file.write_all(b"a").unwrap();
            file.set_len(1 << 40).unwrap();
            file.write_all_at(b"b", 1 << 40).unwrap();
            file.set_len(2 << 40).unwrap();

            for follow in [false, true] {
                let request = ReadFileRequest { with_rotated: true, follow, ..request(name) };
                let mut text = fixture.read(request).await.unwrap();
                text.retain(|byte| *byte != 0);
                assert_eq!(text, b"ab", "{name} {follow}");
            }
        }
    }

    #[tokio::test]
    async fn copy_fails_unless_the_file_has_only_grown() {
        let fixture = Fixture::new();
        fixture.put_task(TaskStage::Running);
        let path = fixture.sandbox().join("data");
        let length = 2 * CHUNK_BYTES;
        for (byte, new_length, is_valid) in [
            (1, length + 1, true),
            (2, length + 1, false),
            (2, length, false),
            (1, length - 1, false),
            (1, 0, false),
        ] {
            std::fs::write(&path, vec![1; length]).unwrap();
            File::open(&path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
            let mut reader = fixture.files.read(&anonymous(), request("data")).await.unwrap();
            let mut last = reader.next().await.unwrap();

            std::fs::write(&path, vec![byte; new_length]).unwrap();
            while let Some(chunk) = reader.next().await {
                last = chunk;
            }
            assert_eq!(last.is_ok(), is_valid, "{byte} {new_length}");
        }
    }

    #[tokio::test]
    async fn follower_learns_of_a_truncation_without_further_output() {
        let fixture = Fixture::new();
        fixture.put_task(TaskStage::Ended);
        std::fs::write(fixture.sandbox().join("stdout"), vec![1; 2 * CHUNK_BYTES]).unwrap();
        let follow = ReadFileRequest { follow: true, ..request("stdout") };
        let mut reader = fixture.files.read(&anonymous(), follow).await.unwrap();
        reader.next_contiguous().await.unwrap();
        std::fs::write(fixture.sandbox().join("stdout"), "").unwrap();
        let error = reader.next_contiguous().await.unwrap_err();
        assert!(matches!(error, FileError::Lost { loss: Loss::Changed, .. }), "{error}");
    }

    #[tokio::test]
    async fn a_follower_gets_everything_until_the_task_ends() {
        let fixture = Fixture::new();
        fixture.put_task(TaskStage::Launching);

        let follow = ReadFileRequest { follow: true, ..request("stdout") };
        let files = fixture.files.clone();
        let (length_sender, mut lengths) = mpsc::channel(16);
        let reading = tokio::spawn(async move {
            let mut reader = files.read(&anonymous(), follow).await.unwrap();
            let mut contents = Vec::new();
            while let Some(chunk) = reader.next().await {
                contents.extend_from_slice(&chunk.unwrap().data);
                let _ = length_sender.send(contents.len()).await;
            }
            contents
        });

        let mut file = File::create(fixture.sandbox().join("stdout")).unwrap();
        file.write_all(b"one").unwrap();
        fixture.put_task(TaskStage::Running);
        assert_eq!(lengths.recv().await, Some(3));

        // The task's stage does not change here, so only inotify can wake the reader that follows
        // the file.
        file.write_all(b"two").unwrap();
        assert_eq!(lengths.recv().await, Some(6));

        file.write_all(b"three").unwrap();
        fixture.put_task(TaskStage::Ended);
        let contents =
            tokio::time::timeout(Duration::from_secs(30), reading).await.unwrap().unwrap();
        assert_eq!(contents, b"onetwothree");
    }

    #[tokio::test]
    async fn forgotten_tasks_still_have_their_newest_sandbox() {
        let fixture = Fixture::new();
        std::fs::write(fixture.sandbox().join("stdout"), b"old").unwrap();
        symlink("c", fixture.sandbox().with_file_name("latest")).unwrap();
        assert_eq!(fixture.read(request("stdout")).await.unwrap(), b"old");
        let follow = ReadFileRequest { follow: true, ..request("stdout") };
        assert_eq!(fixture.read(follow).await.unwrap(), b"old");
    }

    #[test]
    fn looks_up_sandboxes_on_blocking_threads() {
        let runtime = Builder::new_current_thread().max_blocking_threads(1).enable_all().build();
        runtime.unwrap().block_on(async {
            let fixture = Fixture::new();
            // Without a sandbox, a read ends right after the lookup.
            std::fs::remove_dir(fixture.sandbox()).unwrap();

            // Block the lookups by occupying the only thread.
            let (_unblock, unblocked) = std::sync::mpsc::channel::<()>();
            let _blocker = spawn_blocking(move || unblocked.recv().is_ok());
            assert!(fixture.read(request("stdout")).now_or_never().is_none());

            fixture.put_task(TaskStage::Launching);
            assert!(fixture.read(request("stdout")).now_or_never().is_none());
        });
    }

    #[tokio::test]
    async fn nothing_outside_the_sandbox_is_read() {
        let fixture = Fixture::new();
        fixture.put_task(TaskStage::Running);

        let sandbox = fixture.sandbox();
        std::fs::write(sandbox.with_file_name("secret"), b"secret").unwrap();
        symlink("/etc/passwd", sandbox.join("absolute")).unwrap();
        symlink("../secret", sandbox.join("up")).unwrap();
        std::fs::write(sandbox.join("stdout"), b"out").unwrap();
        symlink("stdout", sandbox.join("inside")).unwrap();
        nix::unistd::mkfifo(&sandbox.join("pipe"), Mode::S_IRWXU).unwrap();

        assert_eq!(fixture.read(request("inside")).await.unwrap(), b"out");
        for path in ["absolute", "up", "pipe", "."] {
            let error = fixture.read(request(path)).await.unwrap_err();
            assert!(matches!(error, FileError::Refused { .. }), "{path}: {error}");
        }
        for path in ["/etc/passwd", "../secret", "a/../../secret"] {
            let error = fixture.read(request(path)).await.unwrap_err();
            assert!(matches!(error, FileError::Path { .. }), "{path}: {error}");
        }

        let error = fixture.read(request("none")).await.unwrap_err();
        assert_eq!(error.to_string(), "there is no file 'none' in the sandbox of task 't'");
    }

    #[tokio::test]
    async fn ambiguous_task_id_does_not_reveal_frameworks() {
        let fixture = Fixture::new();
        fixture.put_for_framework("secret-1", TaskStage::Running);
        fixture.put_for_framework("secret-2", TaskStage::Running);
        let request = ReadFileRequest { framework_id: None, ..request("stdout") };
        let error = fixture.read(request).await.unwrap_err();
        assert_eq!(error.to_string(), "several frameworks have a task 't': set framework_id");
    }

    #[tokio::test]
    async fn hidden_task_gives_same_error_as_unknown_task() {
        async fn errors(fixture: &Fixture, acls: &str) -> Vec<String> {
            let caller = Caller::new(None, Arc::new(acls.parse().unwrap()));
            let without_framework = ReadFileRequest { framework_id: None, ..request("stdout") };
            let mut errors = Vec::new();
            for request in [request("stdout"), without_framework] {
                errors.push(fixture.files.read(&caller, request).await.unwrap_err().to_string());
            }
            errors
        }

        let empty = Fixture::new();
        let fixture = Fixture::new();
        let rules = r#"[{"principals": {"type": "NONE"}, "users": {"values": ["bob"]}}]"#;
        let hides_bob = format!(r#"{{"view_tasks": {rules}, "access_sandboxes": {rules}}}"#);

        // The second framework makes the task id ambiguous.
        for framework in ["f", "g"] {
            let info = v1::FrameworkInfo { user: "bob".into(), ..Default::default() };
            fixture.view.apply(ViewChange::Framework(framework.into(), Arc::new(info)));
            fixture.put_for_framework(framework, TaskStage::Running);
            for acls in [r#"{"permissive": false}"#, hides_bob.as_str()] {
                assert_eq!(errors(&fixture, acls).await, errors(&empty, acls).await, "{acls}");
            }
        }

        let shows_bob = errors(&fixture, &format!(r#"{{"access_sandboxes": {rules}}}"#)).await;
        assert!(shows_bob[0].contains("with users 'bob'"), "{shows_bob:?}");
    }

    #[tokio::test]
    async fn unknown_task_requires_access_to_all_sandboxes() {
        let acls = r#"{"access_sandboxes": [{"principals": {"type": "NONE"}, "users": {"values": ["bob"]}}]}"#;
        let caller = Caller::new(None, Arc::new(acls.parse().unwrap()));
        let fixture = Fixture::new();
        let without_framework = ReadFileRequest { framework_id: None, ..request("stdout") };
        for request in [request("stdout"), without_framework] {
            let error = fixture.files.read(&caller, request).await.unwrap_err();
            assert!(matches!(error, FileError::Denied(_)), "{error}");
        }
    }

    /// Simulates an attack: a user launches a task with the id of an earlier task that ran as root,
    /// and then tries to read the earlier task's sandbox.
    #[tokio::test]
    async fn authorizes_each_run_by_its_own_user() {
        let fixture = Fixture::new();
        let run_as = |user: &str, container: &str| {
            let command = v1::CommandInfo { user: Some(user.into()), ..Default::default() };
            fixture.view.apply(ViewChange::TaskGone("f".into(), "t".into()));
            fixture.view.apply(ViewChange::Task(Box::new(TaskView {
                framework_id: "f".into(),
                task_id: "t".into(),
                executor_id: None,
                info: Arc::new(v1::TaskInfo { command: Some(command), ..Default::default() }),
                container: Some(container.into()),
                pid: None,
                stage: TaskStage::Running,
                waiting: false,
                status: None,
            })));
        };

        run_as("root", "c");
        run_as("ann", "d");
        std::fs::create_dir(fixture.sandbox().with_file_name("d")).unwrap();
        // The `latest` symlink still points to root's earlier sandbox, as it does while the new
        // task is being launched.
        symlink("c", fixture.sandbox().with_file_name("latest")).unwrap();

        let acls = r#"{"permissive": false, "access_sandboxes":
            [{"principals": {"values": ["ann"]}, "users": {"values": ["ann"]}}]}"#;
        let principal = mezzo_access::Principal("ann".into());
        let ann = Caller::new(Some(principal), Arc::new(acls.parse().unwrap()));

        for (run, code) in [("c", Some(403)), ("latest", Some(403)), ("d", None)] {
            let path = format!("/frameworks/f/executors/t/runs/{run}");
            let listed = fixture.files.list(&ann, &path, |infos| infos).await;
            assert_eq!(listed.err().map(|error| error.code.as_u16()), code, "{run}");
        }
    }
}
