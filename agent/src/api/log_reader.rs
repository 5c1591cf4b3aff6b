//! Reads the pages of a task's output for an API caller.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::stream::{FuturesUnordered, StreamExt};
use mezzo_access::Caller;
use mezzo_agent_containerizer::sandbox::beneath::{SandboxPathError, open_beneath};
use mezzo_agent_containerizer::sandbox::changes::FileSubscription;
use mezzo_agent_containerizer::sandbox::log::{Log, LogLocks};
use mezzo_agent_containerizer::sandbox::search::{LinePattern, read_page};
use mezzo_agent_containerizer::sandbox::{DroppedOutput, OUTPUTS};
use mezzo_agent_core::TaskStage;
use mezzo_proto::v1::agent::{LogLoss, LogPage, LogRequest};
use mezzo_types::{FrameworkId, TaskId};
use tokio::sync::watch;

use super::files::{FileError, Files, open_run};
use super::open_files::OpenFile;
use super::read_threads::PrincipalThreads;

pub(super) struct LogReader {
    streams: Arc<Streams>,
    /// The request for the next page.
    request: LogRequest,
    /// `None` once the task has ended.
    stage: Option<watch::Receiver<TaskStage>>,
    writes: Vec<FileSubscription>,
    is_at_end: bool,
    threads: PrincipalThreads,
    _permits: [OpenFile; 2],
}

/// The blocking part of a [`LogReader`].
struct Streams {
    logs: [Option<Log>; 2],
    dropped: [Option<DroppedOutput>; 2],
    pattern: LinePattern,
}

impl LogReader {
    /// Authorizes the request, and opens the output. [`Self::next`] needs `follow`.
    pub(super) async fn open(
        files: &Files,
        caller: &Caller,
        mut request: LogRequest,
        follow: bool,
    ) -> Result<LogReader, FileError> {
        let _permits = [files.open_files.open(caller)?, files.open_files.open(caller)?];
        let task = TaskId::from(&request.task_id.take().ok_or(FileError::Incomplete("task_id"))?);
        let framework = request.framework_id.take().as_ref().map(FrameworkId::from);
        let (sandbox, stage) = files.task_sandbox(caller, framework, &task, follow).await?;

        let dropped = OUTPUTS.map(|name| files.dropped_output(&sandbox, name));
        let pattern = std::mem::take(&mut request.pattern);
        let skipped = [request.skip_stdout, request.skip_stderr];
        let locks = files.locks.clone();
        let threads = files.threads.of(caller);
        let opened = threads.run(move || {
            let pattern = LinePattern::new(&pattern)?;
            let mut logs = [None, None];
            for ((log, name), is_skipped) in logs.iter_mut().zip(OUTPUTS).zip(skipped) {
                if !is_skipped {
                    let failed = |error| FileError::opening(name, task.clone(), error);
                    *log = Some(open_log(&sandbox, name, &locks).map_err(failed)?);
                }
            }
            Ok::<_, FileError>(Streams { logs, dropped, pattern })
        });
        let streams = Arc::new(opened.await??);

        // Watch before the first read, so that no write is missed.
        let mut writes = Vec::new();
        if follow {
            for log in streams.logs.iter().flatten() {
                writes.push(files.changes.follow(log.file()).map_err(read_error)?);
            }
        }
        Ok(LogReader { streams, request, stage, writes, is_at_end: false, threads, _permits })
    }

    pub(super) async fn read(&mut self) -> Result<LogPage, FileError> {
        // Check the stage first. In the opposite order, the task's last write could be missed.
        self.stage.take_if(|stage| *stage.borrow_and_update() == TaskStage::Ended);
        self.request.whole_lines &= self.stage.is_some();

        let streams = Arc::clone(&self.streams);
        let request = self.request.clone();
        let page = self.threads.run(move || streams.read(&request)).await?.map_err(read_error)?;

        self.request.start = page.start;
        self.is_at_end = page.start == page.end;
        Ok(page)
    }

    /// Waits for a page with output or a loss. Returns `None` once the task's last line is read.
    pub(super) async fn next(&mut self) -> Result<Option<LogPage>, FileError> {
        loop {
            if self.is_at_end {
                let Some(stage) = &mut self.stage else { return Ok(None) };
                let writes = self.writes.iter_mut().map(|file| file.changed());
                let mut writes = FuturesUnordered::from_iter(writes);
                let is_task_dropped = tokio::select! {
                    // Both are cancel-safe.
                    Some(()) = writes.next() => false,
                    changed = stage.changed() => changed.is_err(),
                };
                if is_task_dropped {
                    self.stage = None;
                }
            }

            let page = self.read().await?;
            let losses = [page.stdout_loss, page.stderr_loss].map(Option::unwrap_or_default);
            if !page.chunks.is_empty() || losses != [LogLoss::default(); 2] {
                return Ok(Some(page));
            }
        }
    }
}

impl Streams {
    fn read(&self, request: &LogRequest) -> io::Result<LogPage> {
        let mut page = read_page(&self.logs, request, &self.pattern)?;
        let losses = [&mut page.stdout_loss, &mut page.stderr_loss];
        for stream in self.logs.iter().zip(&self.dropped).zip(losses) {
            if let ((Some(log), Some(dropped)), Some(loss)) = stream {
                loss.dropped_bytes = dropped.bytes(log.file())?;
            }
        }
        Ok(page)
    }
}

/// Opens `stdout` or `stderr` for reading. Blocks.
pub(crate) fn open_log(
    sandbox: &Path,
    name: &str,
    locks: &LogLocks,
) -> Result<Log, SandboxPathError> {
    let directory = open_run(sandbox)?;
    let file = open_beneath(&directory, name)?;
    Ok(Log::reader(directory, file, name, locks.clone())?)
}

fn read_error(source: io::Error) -> FileError {
    FileError::Read { path: OUTPUTS.join("' or '"), source }
}
