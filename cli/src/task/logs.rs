//! `mezzo logs TASK`.

use std::io;
use std::time::Duration;

use futures::{StreamExt, stream};
use mezzo_sdk::v1::master::response::get_agents;
use mezzo_sdk::v1::{Task, TaskState};
use mezzo_sdk::{Agent, FileRequest, Master, OperatorError, is_terminal};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, DuplexStream};
use tokio::sync::watch;

use crate::app::short_task_id;
use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{BROKEN_PIPE, Failure, note};
use crate::platform;
use crate::task::follow::{self, CopyError, Source};
use crate::task::instances;
use crate::task::lookup::{Lookup, TaskFilter};
use crate::task::run::failure_message;

/// Initial estimate of a line's length in bytes, for `--tail`.
const LINE_BYTES: i64 = 128;
/// Maximum number of bytes to read for `--tail`.
const TAIL_BYTES_MAX: i64 = 64 << 20;
/// Length at which a line of an instance is split, so that output without line breaks needs little
/// memory.
const LINE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of instances for `--follow`. Each instance needs its own connections.
const FOLLOWED_MAX: usize = 100;

#[derive(Debug, clap::Args)]
pub(crate) struct LogsArguments {
    /// An app such as web, one of its instances such as web.2, or a task's id, name or id prefix. A
    /// name selects all instances.
    task: String,

    #[command(flatten)]
    options: LogOptions,

    #[command(flatten)]
    filter: TaskFilter,
}

/// The part of a task's output to print.
#[derive(Debug, clap::Args)]
pub(crate) struct LogOptions {
    /// Keep printing new output until the task ends.
    #[arg(short, long)]
    pub(crate) follow: bool,

    /// Print only the task's stdout.
    #[arg(long)]
    stdout: bool,

    /// Print only the task's stderr (on stdout).
    #[arg(long, conflicts_with = "stdout")]
    stderr: bool,

    /// Print another file of the task's sandbox.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["stdout", "stderr"])]
    file: Option<String>,

    /// Number of lines to print from the end.
    #[arg(long, value_name = "LINES", value_parser = clap::value_parser!(u32).range(1..))]
    tail: Option<u32>,
}

impl LogOptions {
    /// Returns the files to print, each with a flag that is true if it goes to stderr.
    fn files(&self) -> Vec<(&str, bool)> {
        match &self.file {
            Some(path) => vec![(path, false)],
            None if self.stderr => vec![("stderr", false)],
            None if self.stdout => vec![("stdout", false)],
            None => vec![("stdout", false), ("stderr", true)],
        }
    }
}

/// Prints the output of a task, or of all instances with a name.
pub(crate) async fn logs(global: &Global, arguments: &LogsArguments) -> Result<(), Failure> {
    let LogsArguments { task: wanted, options, filter } = arguments;
    let lookup = Lookup::new(global, filter).await?;
    let Lookup { master, tasks, framework, container, .. } = &lookup;
    if let Some(app) = lookup.app(wanted).await? {
        if options.follow && app.wait_if_sleeping().await? {
            return Box::pin(logs(global, arguments)).await;
        }
        return print_instances(master, &app.all().await?, options, short_task_id).await;
    }

    find::check_one_owner(tasks, &[wanted], framework.as_deref())?;
    if container.is_none()
        && let Some(instances) = instances::named(tasks, wanted, framework.as_deref())
    {
        return print_instances(master, &instances, options, |id| id).await;
    }

    let (task, agent) = lookup.plain_task(wanted).await?;
    print_task(master, &task, agent, options, None).await
}

/// Prints the output of several tasks, with the task's id before each line. A task whose output
/// cannot be read does not keep the other tasks from being printed.
pub(crate) async fn print_instances(
    master: &Master,
    tasks: &[&Task],
    options: &LogOptions,
    shorten: fn(&str) -> &str,
) -> Result<(), Failure> {
    if options.follow && tasks.len() > FOLLOWED_MAX {
        let message =
            format!("cannot follow {} instances: the limit is {FOLLOWED_MAX}", tasks.len());
        return Err(Failure::new(message)
            .hint("leave out --follow, or follow one task with `mezzo logs ID`"));
    }

    let agents = master.agents().await?.agents;
    let prints = tasks.iter().map(|task| {
        let agent =
            agents.iter().find(|agent| agent.agent_info.id.as_ref() == Some(&task.agent_id));
        let prefix = (tasks.len() > 1).then(|| shorten(&task.task_id.value));
        print_task(master, task, agent.cloned(), options, prefix)
    });
    let mut results =
        stream::iter(prints).buffer_unordered(if options.follow { FOLLOWED_MAX } else { 1 });

    let mut failures = 0;
    while let Some(result) = results.next().await {
        match result {
            Ok(()) => {}
            Err(failure) if failure.code() == BROKEN_PIPE => return Err(failure),
            Err(failure) => {
                failure.report();
                failures += 1;
            }
        }
    }

    match failures {
        0 => Ok(()),
        _ => Err(Failure::new(format!(
            "could not print the output of {failures} of {} instances",
            tasks.len()
        ))),
    }
}

/// Prints the task's output and, if the task failed, the cause. Looks up the task's agent unless it
/// is given.
async fn print_task(
    master: &Master,
    task: &Task,
    agent: Option<get_agents::Agent>,
    options: &LogOptions,
    prefix: Option<&str>,
) -> Result<(), Failure> {
    let agent = match agent {
        Some(agent) => agent,
        None => find::agent(master, &task.agent_id).await?,
    };
    let terminal_status = task.statuses.last().filter(|status| is_terminal(status.state()));
    let failure_message =
        terminal_status.and_then(|status| failure_message(&task.task_id.value, status));

    let printed = print(options, master, &agent, task, prefix).await;
    let has_run = task.statuses.iter().any(|status| status.state() == TaskState::TaskRunning);
    match (printed, failure_message) {
        // The task never ran, so report its failure instead of the missing file.
        (Err(_), Some(failure_message)) if !has_run => Err(Failure::new(failure_message)),
        (Ok(()), Some(failure_message)) => {
            note(&failure_message);
            Ok(())
        }
        (printed, _) => printed,
    }
}

/// Prints the requested files concurrently.
async fn print(
    options: &LogOptions,
    master: &Master,
    agent: &get_agents::Agent,
    task: &Task,
    prefix: Option<&str>,
) -> Result<(), Failure> {
    // Check that all files exist before copying any of them. If the agent is down, this check fails
    // immediately, whereas `copy` would wait for the agent to come back.
    let agent_client = master.agent(agent).await?;
    let mut copies = Vec::new();
    for (path, to_stderr) in options.files() {
        let request = request(&agent_client, task, path, options).await?;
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
fn start_of_last_lines(text: &[u8], lines: u32) -> Option<usize> {
    let trimmed = text.strip_suffix(b"\n").unwrap_or(text);
    let newlines = trimmed.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n');
    newlines.map(|(index, _)| index + 1).nth(lines as usize - 1)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        logs: LogsArguments,
    }

    fn check(line: &[&str], files: &[(&str, bool)]) {
        let line = std::iter::once("logs").chain(line.iter().copied());
        let arguments = CommandLine::try_parse_from(line).expect("valid").logs;
        assert_eq!(arguments.options.files(), files);
    }

    #[test]
    fn prints_both_streams_unless_told_otherwise() {
        check(&["t"], &[("stdout", false), ("stderr", true)]);
        check(&["-f", "--stderr", "t"], &[("stderr", false)]);
        check(&["--stdout", "t"], &[("stdout", false)]);
        check(&["--file", "a/b", "--tail", "10", "t"], &[("a/b", false)]);
        assert!(CommandLine::try_parse_from(["logs", "--tail", "0", "t"]).is_err());
        assert!(CommandLine::try_parse_from(["logs"]).is_err());
    }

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
