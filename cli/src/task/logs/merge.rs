//! Prints the output of several tasks: earlier lines in order of time, and new lines as they come.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use futures::stream::{self, FuturesUnordered, StreamExt};
use mezzo_apps_model::api::AppStatus;
use mezzo_sdk::v1::Task;
use mezzo_sdk::v1::agent::LogChunk;
use mezzo_sdk::{Master, is_terminal};

use super::arrivals::is_in_transit;
use super::connections::{AGENTS_AT_ONCE, Connections};
use super::files::start_of_last_lines;
use super::task_log::TaskLog;
use super::{Arrivals, LogOptions, TAIL_BYTES_MAX};
use crate::output::failure::{BROKEN_PIPE, Failure, warn};

/// Memory for the pages of all tasks. A page can exceed its share by 64 KiB.
const PAGES_BYTES: usize = 32 << 20;
/// Estimate of a line's size in a page, for `--tail`.
const LINE_BYTES: u32 = 256;
/// Number of concurrent requests to one agent.
const READS_PER_AGENT: usize = 4;
/// Maximum number of instances at the start of `--follow`. Each instance needs its own connection.
/// Later, an update may double them.
const FOLLOWED_MAX: usize = 100;

/// Prints the output of `tasks`, and then that of `arrivals`. A task whose output cannot be read
/// does not keep the other tasks from being printed. `apps` give the remedies for failed tasks.
pub(crate) async fn print(
    connections: &Connections,
    mut tasks: Vec<Task>,
    arrivals: Option<Arrivals<'_>>,
    apps: &[AppStatus],
    options: &LogOptions,
) -> Result<(), Failure> {
    let active = tasks.iter().filter(|task| !is_terminal(task.state())).count();
    if options.follow && active > FOLLOWED_MAX {
        let message = format!("cannot follow {active} instances: the limit is {FOLLOWED_MAX}");
        return Err(Failure::new(message)
            .hint("leave out --follow, or follow one task with `mezzo logs ID`"));
    }
    if arrivals.is_some() {
        tasks.retain(|task| !is_in_transit(task));
    }

    let has_prefix = tasks.len() > 1 || arrivals.is_some();
    let gone = Vec::from_iter(tasks.extract_if(.., |task| connections.is_output_gone(task)));
    if !gone.is_empty() {
        let message = connections.describe_gone(&gone);
        if tasks.is_empty() && arrivals.is_none() {
            return Err(Failure::new(message));
        }
        warn(&message);
    }

    let mut logs =
        Vec::from_iter(tasks.into_iter().map(|it| TaskLog::new(it, options, has_prefix)));
    if options.other_file().is_none() {
        let merge = Merge::start(connections, &mut logs, options.tail).await?;
        match options.tail {
            Some(lines) => merge.print_last(lines).await?,
            None => merge.print_all().await?,
        }
    }

    if !has_prefix && let Some(log) = logs.pop() {
        return log.finish(&connections.master, apps).await;
    }
    finish_all(&connections.master, logs, arrivals, apps, options).await
}

async fn finish_all(
    master: &Master,
    logs: Vec<TaskLog<'_>>,
    arrivals: Option<Arrivals<'_>>,
    apps: &[AppStatus],
    options: &LogOptions,
) -> Result<(), Failure> {
    let mut failures = 0;
    let mut report = |result: Result<(), Failure>| match result {
        Err(failure) if failure.code() != BROKEN_PIPE => {
            failure.report();
            failures += 1;
            Ok(())
        }
        result => result,
    };

    let mut followers = FuturesUnordered::new();
    for log in logs {
        if log.is_followed() {
            followers.push(log.finish(master, apps));
        } else {
            report(log.finish(master, apps).await)?;
        }
    }

    let later = stream::unfold(arrivals, async |mut arrivals| {
        let task = arrivals.as_mut()?.next(master).await.transpose()?;
        Some((task, arrivals))
    });
    let mut later = pin!(later.fuse());
    loop {
        tokio::select! {
            Some(result) = followers.next() => report(result)?,
            Some(task) = later.next() => {
                let task = task?;
                if followers.len() < 2 * FOLLOWED_MAX {
                    followers.push(TaskLog::new(task, options, true).finish(master, apps));
                } else {
                    warn(&format!("not following task {}: too many instances", task.task_id.value));
                }
            }
            else => break,
        }
    }

    match failures {
        0 => Ok(()),
        _ => Err(Failure::new(format!("could not print the output of {failures} of the tasks"))),
    }
}

/// Yields the chunks of all logs in order of time, with one page of each log in memory.
struct Merge<'a, 'o> {
    connections: &'a Connections,
    logs: &'a mut [TaskLog<'o>],
    page_bytes: u32,
    /// The time of each log's next chunk, and the log's index.
    heads: BTreeSet<(u64, usize)>,
}

impl<'a, 'o> Merge<'a, 'o> {
    async fn start(
        connections: &'a Connections,
        logs: &'a mut [TaskLog<'o>],
        tail: Option<u32>,
    ) -> Result<Self, Failure> {
        let share = (PAGES_BYTES / logs.len().max(1)) as u32;
        let page_bytes = tail.map_or(share, |lines| share.min(lines.saturating_mul(LINE_BYTES)));

        let mut by_agent = BTreeMap::<_, Vec<_>>::new();
        for log in logs.iter_mut() {
            by_agent.entry(log.task().agent_id.value.clone()).or_default().push(log);
        }
        stream::iter(by_agent.into_values())
            .for_each_concurrent(AGENTS_AT_ONCE, |logs| {
                stream::iter(logs)
                    .for_each_concurrent(READS_PER_AGENT, |log| log.fill(connections, page_bytes))
            })
            .await;

        let mut heads = BTreeSet::new();
        for (index, log) in logs.iter().enumerate() {
            log.check_request()?;
            heads.extend(log.next_unix_ms().map(|time| (time, index)));
        }
        Ok(Merge { connections, logs, page_bytes, heads })
    }

    async fn print_all(mut self) -> Result<(), Failure> {
        while let Some((_, index)) = self.heads.pop_first()
            && let Some(chunk) = self.logs[index].pop()
        {
            self.logs[index].print(&chunk)?;
            self.advance(index).await;
        }
        Ok(())
    }

    /// Collects lines from logs that are read backward, and prints them oldest first.
    async fn print_last(mut self, mut lines: u32) -> Result<(), Failure> {
        let mut collected = Vec::new();
        let mut bytes = 0;
        while let Some((_, index)) = self.heads.pop_last()
            && let Some(chunk) = self.logs[index].pop()
        {
            let text = chunk.text.slice(start_of_last_lines(&chunk.text, lines).unwrap_or(0)..);
            lines -= text.split_inclusive(|byte| *byte == b'\n').count() as u32;
            bytes += (text.len() + size_of::<LogChunk>()) as i64;
            collected.push((index, LogChunk { text, ..chunk }));

            if lines == 0 {
                break;
            }
            if bytes >= TAIL_BYTES_MAX {
                warn(&format!("--tail prints at most {} MiB", TAIL_BYTES_MAX >> 20));
                break;
            }
            self.advance(index).await;
        }

        for (index, chunk) in collected.iter().rev() {
            self.logs[*index].print(chunk)?;
        }
        Ok(())
    }

    async fn advance(&mut self, index: usize) {
        let log = &mut self.logs[index];
        log.fill(self.connections, self.page_bytes).await;
        self.heads.extend(log.next_unix_ms().map(|time| (time, index)));
    }
}
