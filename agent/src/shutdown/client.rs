//! The command's side: sends a request, and follows the agent's answer.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::{CANCEL, DONE, MARKER, PREPARE, WAITING, socket_path};

/// Time that the agent has to begin its answer. A hung agent stops no tasks, so it must not delay a
/// reboot for long.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// A failure to prepare or cancel a shutdown of the machine.
#[derive(Debug, thiserror::Error)]
pub enum ShutdownError {
    #[error(
        "no agent runs with the runtime directory {0}; start the agent, or name its directory \
         with --runtime-dir or MEZZO_RUNTIME_DIR"
    )]
    NoAgent(PathBuf),
    #[error("only root can prepare or cancel a shutdown; repeat the command with sudo")]
    NotRoot,
    #[error("the connection to the agent failed; repeat the command when the agent runs")]
    Connection(#[from] io::Error),
    #[error("the agent did not answer within {ANSWER_TIMEOUT:?}; restart it and try again")]
    NoAnswer,
    #[error(
        "the tasks have not stopped within {0:?}; to wait longer, raise --timeout or \
         MEZZO_SHUTDOWN_TIMEOUT"
    )]
    Timeout(Duration),
    #[error("{0}")]
    Failed(String),
}

/// Announces a shutdown to this machine's agent, and waits up to `limit` until the machine may go
/// down. Passes each step to `show`, and returns the agent's summary.
///
/// # Errors
/// See [`ShutdownError`]. An announcement that has reached the agent stays in force.
pub async fn prepare_shutdown(
    runtime_dir: &Path,
    limit: Duration,
    show: impl FnMut(&str),
) -> Result<String, ShutdownError> {
    let answer = send(runtime_dir, PREPARE).await?;
    timeout(limit, follow(answer, show)).await.map_err(|_| ShutdownError::Timeout(limit))?
}

/// Withdraws the announcement of a shutdown, also if the agent has stopped since.
///
/// # Errors
/// See [`ShutdownError`].
pub async fn cancel_shutdown(runtime_dir: &Path) -> Result<(), ShutdownError> {
    match send(runtime_dir, CANCEL).await {
        Ok(answer) => follow(answer, |_| {}).await.map(drop),
        Err(error @ ShutdownError::NoAgent(_)) => {
            fs::remove_file(runtime_dir.join(MARKER)).map_err(|_| error)
        }
        Err(error) => Err(error),
    }
}

/// Sends a request, and waits until the answer begins.
async fn send(runtime_dir: &Path, request: &str) -> Result<BufReader<UnixStream>, ShutdownError> {
    let mut stream = connect(runtime_dir).await.map_err(|error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            ShutdownError::NoAgent(runtime_dir.to_owned())
        }
        ErrorKind::PermissionDenied => ShutdownError::NotRoot,
        _ => ShutdownError::Connection(error),
    })?;
    stream.write_all(format!("{request}\n").as_bytes()).await?;
    let mut answer = BufReader::new(stream);
    timeout(ANSWER_TIMEOUT, answer.fill_buf()).await.map_err(|_| ShutdownError::NoAnswer)??;
    Ok(answer)
}

async fn connect(runtime_dir: &Path) -> io::Result<UnixStream> {
    let directory = File::open(runtime_dir)?;
    UnixStream::connect(socket_path(&directory)).await
}

async fn follow(
    answer: BufReader<UnixStream>,
    mut show: impl FnMut(&str),
) -> Result<String, ShutdownError> {
    let mut lines = answer.lines();
    while let Some(line) = lines.next_line().await? {
        match line.split_once(' ').unwrap_or(("", &line)) {
            (WAITING, text) => show(text),
            (DONE, text) => return Ok(text.to_owned()),
            (_, text) => return Err(ShutdownError::Failed(text.to_owned())),
        }
    }
    Err(ShutdownError::Connection(ErrorKind::UnexpectedEof.into()))
}
