//! Reads and prints the stdout and stderr of one task.

use std::collections::VecDeque;
use std::io::{self, Write};

use mezzo_apps_model::Timestamp;
use mezzo_apps_model::api::AppStatus;
use mezzo_sdk::v1::agent::{LogChunk, LogPage, LogPosition, LogRequest};
use mezzo_sdk::v1::{Task, TaskState};
use mezzo_sdk::{Agent, Master, OperatorError, is_terminal};

use super::connections::{CallError, Connections};
use super::{LogOptions, files};
use crate::app::{app_of, log_name};
use crate::client::find;
use crate::output::failure::{Failure, note, warn};
use crate::platform;
use crate::task::follow::RetryState;
use crate::task::gaps::Gap;
use crate::task::list::now_seconds;
use crate::task::run::{failure_message, failure_with_remedy};

pub(super) struct TaskLog<'a> {
    task: Task,
    options: &'a LogOptions,
    /// The name before each line, if the output is mixed with that of other tasks.
    name: Option<String>,
    /// The request for the next page.
    request: LogRequest,
    chunks: VecDeque<LogChunk>,
    /// The end of the output at the first page. Later output is left to [`Self::follow`].
    newest: Option<LogPosition>,
    /// The reason why the rest of the earlier output cannot be read.
    error: Option<CallError>,
    dropped_bytes: [u64; 2],
    needs_note_on_times: bool,
    /// True if the printed output does not end with a line feed.
    is_within_line: bool,
}

impl<'a> TaskLog<'a> {
    pub(super) fn new(task: Task, options: &'a LogOptions, has_prefix: bool) -> Self {
        let uses_times = has_prefix || options.timestamps || options.since.is_some();
        let request = LogRequest {
            framework_id: Some(task.framework_id.clone()),
            task_id: Some(task.task_id.clone()),
            backward: options.tail.is_some(),
            since_unix_ms: options.since_unix_ms(),
            pattern: options.grep.clone().unwrap_or_default(),
            skip_stdout: options.stderr,
            skip_stderr: options.stdout,
            whole_lines: options.follow && (uses_times || options.grep.is_some()),
            ..LogRequest::default()
        };
        TaskLog {
            name: has_prefix.then(|| log_name(&task)),
            task,
            options,
            request,
            chunks: VecDeque::new(),
            newest: None,
            error: None,
            dropped_bytes: [0; 2],
            needs_note_on_times: uses_times,
            is_within_line: false,
        }
    }

    pub(super) fn task(&self) -> &Task {
        &self.task
    }

    /// Reads pages until a chunk is available, or the earlier output has ended.
    pub(super) async fn fill(&mut self, connections: &Connections, page_bytes: u32) {
        while self.chunks.is_empty()
            && self.error.is_none()
            && (self.newest.is_none() || self.request.start != self.request.end)
        {
            let request = LogRequest { page_bytes, ..self.request.clone() };
            let read = async |agent: &Agent| agent.read_log(request.clone()).await;
            match connections.call(&self.task.agent_id, read).await {
                Ok(page) => {
                    self.newest.get_or_insert(page.newest.unwrap_or_default());
                    self.request.end = page.end;
                    self.accept(page);
                }
                Err(error) => self.error = Some(error),
            }
        }
    }

    /// Fails if the agent has found the request invalid, as all other agents would.
    pub(super) fn check_request(&self) -> Result<(), Failure> {
        match &self.error {
            Some(CallError::Refused(OperatorError::Refused { code: 400, message, .. })) => {
                Err(Failure::new(message))
            }
            _ => Ok(()),
        }
    }

    /// Returns the time of the next chunk. Output without times counts from the task's start.
    pub(super) fn next_unix_ms(&self) -> Option<u64> {
        let start_seconds = self.task.statuses.first().map_or(0.0, |status| status.timestamp());
        Some(self.chunks.front()?.unix_ms.unwrap_or((start_seconds * 1e3) as u64))
    }

    pub(super) fn pop(&mut self) -> Option<LogChunk> {
        self.chunks.pop_front()
    }

    pub(super) fn print(&mut self, chunk: &LogChunk) -> io::Result<()> {
        let mut prefix = match chunk.unix_ms {
            _ if !self.options.timestamps => String::new(),
            Some(unix_ms) => format!("{} ", Timestamp::from_unix_ms(unix_ms.cast_signed())),
            None => "- ".to_owned(),
        };
        if let Some(name) = self.name() {
            prefix.extend([name, " | "]);
        }

        let text: &[u8] =
            if prefix.is_empty() { &chunk.text } else { &prefixed(&prefix, &chunk.text) };
        self.is_within_line = !text.ends_with(b"\n");
        if chunk.is_stderr && !self.options.stderr {
            return platform::write_line(io::stderr(), text);
        }
        platform::write_line(io::stdout(), text)?;
        io::stdout().flush()
    }

    /// Returns whether [`Self::finish`] waits for the end of the task.
    pub(super) fn is_followed(&self) -> bool {
        self.options.follow && !is_terminal(self.task.state())
    }

    /// Prints all that the merge has left: new output, files, and the cause of the task's failure.
    pub(super) async fn finish(
        mut self,
        master: &Master,
        apps: &[AppStatus],
    ) -> Result<(), Failure> {
        let has_run = self.task.statuses.iter().any(|it| it.state() == TaskState::TaskRunning);
        let has_ended = is_terminal(self.task.state());
        let id = self.task.task_id.value.clone();
        let failure = self.failure(apps);

        let result = match self.error.take() {
            None if self.options.other_file().is_some() => self.print_files(master).await,
            None if self.is_followed() || self.newest.is_none() => self.follow(master).await,
            None => Ok(()),
            Some(CallError::Unreachable) if self.name.is_some() && self.is_followed() => {
                if self.options.tail.is_some() {
                    self.request.since_unix_ms = (now_seconds() * 1e3) as u64;
                }
                self.follow(master).await
            }
            // The warning about the agent stands for all of its tasks.
            Some(CallError::Unreachable) if self.name.is_some() => Err(Failure::new("")),
            Some(CallError::Unreachable) => {
                Err(Failure::new(format!("could not reach the agent of task {id}"))
                    .hint("`mezzo agents` shows the agent's state"))
            }
            // The task has no sandbox yet, or never got a sandbox.
            Some(CallError::Refused(_)) if !has_run && self.is_followed() => {
                self.follow(master).await
            }
            Some(CallError::Refused(error)) if self.name.is_some() && error.is_not_found() => {
                if has_run {
                    warn(&format!("the output of task {id} has been deleted"));
                }
                Ok(())
            }
            Some(CallError::Refused(_)) if self.name.is_some() && !has_run && !has_ended => Ok(()),
            Some(CallError::Refused(error)) => Err(error.into()),
        };

        match (result, failure) {
            // The task never ran, so report its failure instead of the missing file.
            (Err(_), Some(failure)) if !has_run => Err(Failure::new(failure)),
            (Ok(()), Some(failure)) if !self.options.includes_ended() => {
                if self.is_within_line {
                    note("");
                }
                note(&failure);
                Ok(())
            }
            (result, _) => result,
        }
    }

    /// Returns the cause of the task's failure, and the next step.
    fn failure(&self, apps: &[AppStatus]) -> Option<String> {
        let id = &self.task.task_id.value;
        let end = self.task.statuses.last().filter(|status| is_terminal(status.state()))?;
        let owner = app_of(&self.task).and_then(|id| apps.iter().find(|it| it.app.id == id));

        let mut message = match owner {
            Some(owner) => failure_with_remedy(id, end, |end| owner.app.memory_remedy(end))?,
            None => failure_message(id, end)?,
        };
        if end.healthy == Some(false) && !self.options.checks {
            message.push_str("; add --checks for the output of a check's command");
        }
        Some(message)
    }

    /// Prints new output until the task ends, across restarts of the agent.
    async fn follow(&mut self, master: &Master) -> Result<(), Failure> {
        if self.request.backward {
            self.request.start = self.newest;
        }
        self.request.backward = false;
        self.request.end = None;
        self.chunks.clear();

        let listed = find::agent(master, &self.task.agent_id).await?;
        let mut retry = RetryState::default();
        loop {
            let error = match master.agent(&listed).await {
                Err(error) => error,
                Ok(agent) => match self.print_stream(&agent, &mut retry).await? {
                    None => return Ok(()),
                    Some(error) if error.is_not_found() => {
                        let id = &self.task.task_id.value;
                        let hint = format!("`mezzo explain task {id}` shows why it has ended");
                        return Err(
                            Failure::new(format!("task {id} has left no output")).hint(hint)
                        );
                    }
                    Some(error) => error,
                },
            };
            if !retry.pause(&error, is_terminal(self.task.state())).await {
                return Err(error.into());
            }
        }
    }

    /// Returns the error that has ended the stream, if any.
    async fn print_stream(
        &mut self,
        agent: &Agent,
        retry: &mut RetryState,
    ) -> io::Result<Option<OperatorError>> {
        let mut pages = match agent.follow_log(self.request.clone()).await {
            Ok(pages) => pages,
            Err(error) => return Ok(Some(error)),
        };
        *retry = RetryState::default();

        loop {
            match pages.next().await {
                Ok(Some(page)) => self.accept(page),
                end => return Ok(end.err()),
            }
            while let Some(chunk) = self.pop() {
                self.print(&chunk)?;
            }
        }
    }

    async fn print_files(&self, master: &Master) -> Result<(), Failure> {
        files::print(self.options, master, &self.task, self.name()).await
    }

    fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    fn accept(&mut self, page: LogPage) {
        let id = &self.task.task_id.value;
        let losses = [("stdout", page.stdout_loss), ("stderr", page.stderr_loss)];
        for ((stream, loss), known) in losses.into_iter().zip(&mut self.dropped_bytes) {
            let loss = loss.unwrap_or_default();
            let dropped = loss.dropped_bytes.saturating_sub(*known);
            *known += dropped;
            let gaps = [
                loss.is_truncated.then_some(Gap::Truncated),
                (loss.deleted_bytes > 0).then_some(Gap::Deleted(loss.deleted_bytes)),
                (dropped > 0).then_some(Gap::Dropped(dropped)),
            ];
            for gap in gaps.into_iter().flatten() {
                warn(&format!("{stream} of task {id}: {gap}"));
            }
        }

        if self.needs_note_on_times && page.chunks.iter().any(|chunk| chunk.unix_ms.is_none()) {
            self.needs_note_on_times = false;
            note(&format!(
                "task {id} has no times, so its lines are neither sorted nor filtered by time: \
                 its file .log-times is missing"
            ));
        }

        self.request.start = page.start;
        self.chunks = page.chunks.into();
    }
}

/// Puts `prefix` before each line, and ends the last line.
fn prefixed(prefix: &str, text: &[u8]) -> Vec<u8> {
    let mut lines = Vec::new();
    for line in text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n') {
        lines.extend_from_slice(prefix.as_bytes());
        lines.extend_from_slice(line);
        lines.push(b'\n');
    }
    lines
}
