//! Copying a file of a sandbox as it grows, across restarts of the agent.

use std::time::Duration;

use mezzo_sdk::v1::master::response::get_agents;
use mezzo_sdk::{Agent, FileRequest, Master, OperatorError};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::output::failure::warn;
use crate::task::gaps::{Cursor, Gap};
use crate::task::logs::CHECK_OUTPUT;

/// Pause between attempts to reach an unavailable agent, for example during its restart.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Time to wait for an unavailable agent: `RETRY_TIMEOUT_AFTER_END` once the task has ended,
/// `RETRY_TIMEOUT` while it runs.
const RETRY_TIMEOUT_AFTER_END: Duration = Duration::from_secs(10);
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of consecutive connection attempts that the agent may reject as unauthenticated.
/// Each attempt uses a new access token from the master. Retrying helps, because an agent that has
/// just registered may briefly reject tokens.
const TOKEN_ATTEMPTS_MAX: u32 = 10;
/// Time that an agent must be unavailable before a warning is printed. A normal agent restart is
/// shorter, so it causes no warning.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The reason why copying a file from a task's sandbox stopped before the end.
#[derive(Debug)]
pub(crate) enum CopyError {
    /// The output pipe was closed.
    ReaderGone,
    /// Writing to the destination of the copy failed.
    Write(std::io::Error),
    /// The agent refused the request or was unavailable for too long.
    Read(String),
    /// The file or its sandbox does not exist.
    Missing(String),
}

/// The end of a task, after which a silent server has no reason to keep a reader waiting.
#[derive(Debug)]
pub(crate) struct TaskEnd {
    pub(crate) has_ended: watch::Receiver<bool>,
    /// Time limit of each answer after the end. Writes do not count, so a slow reader gets all
    /// output.
    pub(crate) answer_timeout: Duration,
}

impl TaskEnd {
    /// Waits for an answer of the master or the agent.
    pub(crate) async fn limit<T>(&self, answer: impl Future<Output = T>) -> Result<T, CopyError> {
        let expired = async {
            // The sender is dropped only after the end.
            let _ = self.has_ended.clone().wait_for(|has_ended| *has_ended).await;
            sleep(self.answer_timeout).await;
        };
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            () = expired => Err(CopyError::Read(format!(
                "the rest did not arrive within {} s; `mezzo logs` may show it",
                self.answer_timeout.as_secs()
            ))),
        }
    }
}

impl From<std::io::Error> for CopyError {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::BrokenPipe => CopyError::ReaderGone,
            _ => CopyError::Write(error),
        }
    }
}

/// A file to copy and the agent to copy it from.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    /// Client for the master, which relays the calls to the agent.
    pub(crate) master: Master,
    pub(crate) agent: get_agents::Agent,
    /// The offset must not be negative.
    pub(crate) request: FileRequest,
}

/// Copies a file until the task has ended and all data is read. Warns of each gap.
pub(crate) async fn copy(
    source: Source,
    mut sink: impl AsyncWrite + Unpin,
    end: TaskEnd,
) -> Result<(), CopyError> {
    let mut cursor = Cursor::at(u64::try_from(source.request.offset).unwrap_or(0));
    let mut retry = RetryState::default();
    loop {
        let failure = match end.limit(source.master.agent(&source.agent)).await? {
            Err(error) => error,
            Ok(agent) => {
                match read(&agent, &source.request, &end, &mut cursor, &mut retry, &mut sink).await
                {
                    Ok(()) => return Ok(()),
                    Err(ReadError::Copy(error)) => return Err(error),
                    Err(ReadError::Operator(error)) if error.is_not_found() => {
                        return Err(CopyError::Missing(error.to_string()));
                    }
                    Err(ReadError::Operator(error)) => error,
                }
            }
        };

        let has_ended = *end.has_ended.borrow();
        if !retry.pause(&failure, has_ended).await {
            return Err(CopyError::Read(failure.to_string()));
        }
    }
}

/// Retry state while the agent is unavailable.
#[derive(Default)]
pub(super) struct RetryState {
    unavailable_since: Option<Instant>,
    has_warned: bool,
    /// Number of consecutive connection attempts in which the agent rejected the access token.
    rejected_tokens: u32,
}

impl RetryState {
    /// Waits for the next attempt. Returns false if there is to be no further attempt.
    pub(super) async fn pause(&mut self, failure: &OperatorError, has_ended: bool) -> bool {
        self.rejected_tokens =
            if failure.is_unauthenticated() { self.rejected_tokens + 1 } else { 0 };
        // Retry only errors that may be temporary. "Not found" is such an error: the master returns
        // it for a restarting agent until the agent has registered again.
        let is_transient = failure.is_lost()
            || failure.is_not_found()
            || (1..TOKEN_ATTEMPTS_MAX).contains(&self.rejected_tokens);
        let timeout = if has_ended { RETRY_TIMEOUT_AFTER_END } else { RETRY_TIMEOUT };
        let unavailable_for = self.unavailable_since.get_or_insert_with(Instant::now).elapsed();
        if !is_transient || unavailable_for >= timeout {
            return false;
        }

        if unavailable_for >= WARN_AFTER && !std::mem::replace(&mut self.has_warned, true) {
            let minutes = RETRY_TIMEOUT.as_secs() / 60;
            warn(&format!("{failure}; retrying for {minutes} minutes"));
        }
        sleep(RETRY_PAUSE).await;
        true
    }
}

enum ReadError {
    Operator(OperatorError),
    Copy(CopyError),
}

impl From<CopyError> for ReadError {
    fn from(error: CopyError) -> Self {
        ReadError::Copy(error)
    }
}

/// Copies the file from the agent to `sink`. Advances `cursor`, so that a retry resumes where this
/// call stopped.
async fn read(
    agent: &Agent,
    request: &FileRequest,
    end: &TaskEnd,
    cursor: &mut Cursor,
    retry: &mut RetryState,
    sink: &mut (impl AsyncWrite + Unpin),
) -> Result<(), ReadError> {
    let offset = i64::try_from(cursor.offset()).unwrap_or(i64::MAX);
    let rest = FileRequest { offset, ..request.clone() };
    let mut reader = end.limit(agent.read_file(rest)).await?.map_err(ReadError::Operator)?;
    *retry = RetryState::default();
    while let Some(chunk) = end.limit(reader.next()).await?.map_err(ReadError::Operator)? {
        for gap in cursor.advance(&chunk) {
            // Checks routinely empty their file.
            if gap == Gap::Truncated && request.path == CHECK_OUTPUT {
                continue;
            }
            warn(&format!("{} of task {}: {gap}", request.path, request.task_id.value));
        }
        write(sink, &chunk.data).await?;
    }
    Ok(())
}

async fn write(sink: &mut (impl AsyncWrite + Unpin), data: &[u8]) -> Result<(), CopyError> {
    sink.write_all(data).await?;
    Ok(sink.flush().await?)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn limits_each_answer_only_after_the_end() {
        let (sender, has_ended) = watch::channel(false);
        let end = TaskEnd { has_ended, answer_timeout: Duration::ZERO };
        end.limit(sleep(Duration::from_millis(20))).await.unwrap();
        sender.send_replace(true);
        end.limit(pending::<()>()).await.unwrap_err();
        end.limit(ready(())).await.unwrap();
    }
}
