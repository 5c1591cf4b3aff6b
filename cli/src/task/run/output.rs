//! Streams the task's output in a run with a single instance.

use std::io;
use std::time::Duration;

use mezzo_sdk::{FileRequest, v1};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{Failure, warn};
use crate::platform;
use crate::task::follow::{self, CopyError, Source, TaskEnd};

/// Time to wait for the next output after the task has ended, and for all output if `mezzo run` has
/// stopped the task.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Opens this process's stdout or stderr.
type OpenSink = fn() -> io::Result<platform::Output>;

/// Streams the task's `stdout` and `stderr` from its agent in the background.
#[derive(Debug)]
pub(crate) struct Output {
    /// One Tokio task per file; each returns whether its copy is complete.
    copies: JoinSet<bool>,
    ended_sender: watch::Sender<bool>,
    reader_gone: mpsc::Receiver<()>,
}

impl Output {
    /// Starts copying the task's stdout and stderr from its agent in the background. The files must
    /// exist only if the task `has_run`.
    pub(crate) fn start(
        global: Global,
        agent_id: v1::AgentId,
        framework_id: v1::FrameworkId,
        task_id: v1::TaskId,
        has_run: bool,
    ) -> Self {
        Output::start_with(global, agent_id, framework_id, task_id, has_run, platform::stdout)
    }

    /// Like [`start`](Self::start), for a command whose own result needs stdout.
    pub(crate) fn start_on_stderr(
        global: Global,
        agent_id: v1::AgentId,
        framework_id: v1::FrameworkId,
        task_id: v1::TaskId,
    ) -> Self {
        Output::start_with(global, agent_id, framework_id, task_id, true, platform::stderr)
    }

    fn start_with(
        global: Global,
        agent_id: v1::AgentId,
        framework_id: v1::FrameworkId,
        task_id: v1::TaskId,
        has_run: bool,
        stdout: OpenSink,
    ) -> Self {
        let (ended_sender, ended) = watch::channel(false);
        let (gone_sender, reader_gone) = mpsc::channel(2);
        let mut copies = JoinSet::new();
        for (path, sink) in [("stdout", stdout), ("stderr", platform::stderr as OpenSink)] {
            let request = FileRequest {
                framework_id: framework_id.clone(),
                task_id: task_id.clone(),
                path: path.to_owned(),
                offset: 0,
                follow: true,
                with_rotated: true,
            };
            let global = global.clone();
            let agent_id = agent_id.clone();
            let end = TaskEnd { has_ended: ended.clone(), answer_timeout: DRAIN_TIMEOUT };
            let gone_sender = gone_sender.clone();

            copies.spawn(async move {
                let copied = copy(&global, &agent_id, request, sink, end).await;
                // Output that the agent no longer has is only a warning, so that a script does not
                // repeat the task.
                let is_complete = matches!(copied, Ok(()) | Err(CopyError::Missing(_)));
                match copied {
                    Ok(()) => {}
                    Err(CopyError::Missing(_)) if !has_run => {}
                    // Ignore a full channel. It means that the copy of the other stream (stdout or
                    // stderr) has already reported a closed pipe, and one notification is enough.
                    Err(CopyError::ReaderGone) => {
                        let _ = gone_sender.try_send(());
                    }
                    Err(CopyError::Write(error)) => {
                        warn(&format!("could not print {path}: {error}"));
                    }
                    Err(CopyError::Read(problem) | CopyError::Missing(problem)) => {
                        warn(&format!("the task's {path} is missing or incomplete: {problem}"));
                    }
                }
                is_complete
            });
        }

        Output { copies, ended_sender, reader_gone }
    }

    /// Waits until the reader of stdout or stderr closes its pipe, which may never happen.
    /// Cancel-safe.
    pub(crate) async fn reader_gone(&mut self) {
        if self.reader_gone.recv().await.is_none() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits for the last of the output of a task that has ended. Returns whether all of it was
    /// printed.
    ///
    /// Waits for a slow reader, unless the run `is_stopped`: a signal or `--timeout` must also end
    /// a stalled pipeline.
    pub(crate) async fn finish(mut self, is_stopped: bool) -> bool {
        self.ended_sender.send_replace(true);

        let mut is_complete = true;
        let limit = if is_stopped { DRAIN_TIMEOUT } else { Duration::MAX };
        let drained = timeout(limit, async {
            while let Some(joined) = self.copies.join_next().await {
                is_complete &= joined.unwrap_or(false);
            }
        });

        if drained.await.is_err() {
            warn(&format!(
                "the rest of the task's output did not arrive within {} s; `mezzo logs` may show it",
                DRAIN_TIMEOUT.as_secs()
            ));
            return false;
        }
        is_complete
    }
}

async fn copy(
    global: &Global,
    agent_id: &v1::AgentId,
    request: FileRequest,
    sink: OpenSink,
    end: TaskEnd,
) -> Result<(), CopyError> {
    let lookup = async {
        let master = global.connect().await?;
        let agent = find::agent(&master, agent_id).await?;
        Ok::<_, Failure>((master, agent))
    };
    let (master, agent) =
        end.limit(lookup).await?.map_err(|failure| CopyError::Read(failure.to_string()))?;
    let sink = sink().map_err(CopyError::Write)?;
    follow::copy(Source { master, agent, request }, sink, end).await
}
