//! Prints files of a sandbox as they are, for `--file` and `--checks`.

use std::io;
use std::time::Duration;

use mezzo_sdk::v1::Task;
use mezzo_sdk::{Agent, FileRequest, Master, OperatorError, is_terminal};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, DuplexStream};
use tokio::sync::watch;

use super::{LogOptions, TAIL_BYTES_MAX};
use crate::client::find;
use crate::output::failure::{Failure, note};
use crate::platform;
use crate::task::follow::{self, CopyError, Source};

/// Initial estimate of a line's length in bytes, for `--tail`.
const LINE_BYTES: i64 = 128;
/// Length at which a line of an instance is split, so that output without line breaks needs little
/// memory.
const LINE_BYTES_MAX: usize = 64 << 10;

/// Prints the requested files concurrently.
pub(super) async fn print(
    options: &LogOptions,
    master: &Master,
    task: &Task,
    prefix: Option<&str>,
) -> Result<(), Failure> {
    // Check that all files exist before copying any of them. If the agent is down, this check fails
    // immediately, whereas `copy` would wait for the agent to come back.
    let agent = find::agent(master, &task.agent_id).await?;
    let agent_client = master.agent(&agent).await?;

    let mut copies = Vec::new();
    for (path, to_stderr) in options.files() {
        let request = match request(&agent_client, task, path, options).await {
            Err(error) if options.checks && error.is_not_found() => {
                note(&format!("task {} has no output of a command check", task.task_id.value));
                continue;
            }
            request => request?,
        };
        let source = Source { master: master.clone(), agent: agent.clone(), request };
        copies.push(copy(source, to_stderr, is_terminal(task.state()), prefix));
    }
    futures::future::try_join_all(copies).await.map(drop)
}

/// Returns the request for a file in the task's sandbox. Fails if the file does not exist.
async fn request(
    agent: &Agent,
    task: &Task,
    path: &str,
    options: &LogOptions,
) -> Result<FileRequest, OperatorError> {
    let mut request = FileRequest {
        framework_id: task.framework_id.clone(),
        task_id: task.task_id.clone(),
        path: path.to_owned(),
        offset: 0,
        follow: false,
        with_rotated: true,
    };
    match options.tail {
        Some(lines) => request.offset = offset_of_last_lines(agent, &request, lines).await?,
        None => drop(agent.read_file(request.clone()).await?),
    }
    request.follow = options.follow;
    Ok(request)
}

/// Copies a file to stdout or stderr. With `--follow`, continues until the task ends.
async fn copy(
    source: Source,
    to_stderr: bool,
    has_ended: bool,
    prefix: Option<&str>,
) -> Result<(), Failure> {
    let FileRequest { task_id, path, follow, .. } = source.request.clone();
    let (_ended_sender, has_ended) = watch::channel(!follow || has_ended);
    // The files share a connection, so a slow reader of one file can delay the answers for another
    // file.
    let end = follow::TaskEnd { has_ended, answer_timeout: Duration::MAX };

    let copied = match prefix {
        None if to_stderr => follow::copy(source, platform::stderr()?, end).await,
        None => follow::copy(source, platform::stdout()?, end).await,
        Some(prefix) => {
            let (writer, reader) = tokio::io::duplex(LINE_BYTES_MAX);
            let lines = prefix_lines(prefix, reader, to_stderr);
            tokio::try_join!(follow::copy(source, writer, end), lines).map(drop)
        }
    };

    match copied {
        Ok(()) => Ok(()),
        Err(CopyError::ReaderGone) => Err(Failure::broken_pipe()),
        Err(CopyError::Write(error)) => Err(Failure::from(error)),
        Err(CopyError::Read(problem) | CopyError::Missing(problem)) => Err(Failure::new(format!(
            "could not read the file {path} of task {} to its end: {problem}",
            task_id.value
        ))),
    }
}

/// Copies lines, each with a prefix. The writes block, so that the lines of different instances do
/// not mix.
async fn prefix_lines(
    prefix: &str,
    reader: DuplexStream,
    to_stderr: bool,
) -> Result<(), CopyError> {
    let mut reader = BufReader::new(reader);
    loop {
        let mut line = format!("{prefix} | ").into_bytes();
        if (&mut reader).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line).await? == 0 {
            return Ok(());
        }
        if !line.ends_with(b"\n") {
            line.push(b'\n');
        }

        if to_stderr {
            platform::write_line(io::stderr(), &line)?;
        } else {
            platform::write_line(io::stdout(), &line)?;
        }
    }
}

/// Returns where the last `lines` lines of a file begin.
async fn offset_of_last_lines(
    agent: &Agent,
    request: &FileRequest,
    lines: u32,
) -> Result<i64, OperatorError> {
    let mut length = LINE_BYTES.saturating_mul(lines.into()).clamp(4096, TAIL_BYTES_MAX);
    loop {
        let mut reader =
            agent.read_file(FileRequest { offset: -length, ..request.clone() }).await?;
        let mut offset = None;
        let mut tail = Vec::new();
        while let Some(chunk) = reader.next().await? {
            offset.get_or_insert(chunk.offset);
            tail.extend_from_slice(&chunk.data);
        }

        let offset = i64::try_from(offset.unwrap_or_default()).unwrap_or(i64::MAX);
        match start_of_last_lines(&tail, lines) {
            Some(start) => return Ok(offset.saturating_add(start as i64)),
            // Too few lines were found, but the whole file or `TAIL_BYTES_MAX` bytes have been
            // read. Print all that was read.
            None if (tail.len() as i64) < length || length == TAIL_BYTES_MAX => return Ok(offset),
            None => length = length.saturating_mul(8).min(TAIL_BYTES_MAX),
        }
    }
}

/// Returns the offset at which the last `lines` lines of `text` begin, or `None` if `text` has at
/// most that many lines.
pub(super) fn start_of_last_lines(text: &[u8], lines: u32) -> Option<usize> {
    let trimmed = text.strip_suffix(b"\n").unwrap_or(text);
    let newlines = trimmed.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n');
    newlines.map(|(index, _)| index + 1).nth(lines as usize - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_last_lines() {
        for (text, lines, beginning) in [
            ("a\nb\nc\n", 1, Some(4)),
            ("a\nb\nc", 1, Some(4)),
            ("a\nb\nc\n", 2, Some(2)),
            ("a\nb\nc\n", 3, None),
            ("a\n\n", 1, Some(2)),
            ("", 1, None),
        ] {
            assert_eq!(start_of_last_lines(text.as_bytes(), lines), beginning, "{text:?} {lines}");
        }
    }
}
