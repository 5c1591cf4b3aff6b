//! `mezzo events`.

use std::time::Duration;

use mezzo_apps_model::api::PREFIX;
use mezzo_journal::{Entry, Kind, Page, SubjectKind, Timestamp};
use serde::Serialize;
use tokio::time::sleep;

use super::client::{Client, SchedulerFlag};
use super::defaults::RelativeId;
use crate::arguments::{Global, values};
use crate::output::failure::{Failure, note, warn};
use crate::output::{self, Format, Row, terminal};

/// Pause before `--follow` looks for the next leader.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo events shop --since 7d
  mezzo events --problems --follow")]
pub(crate) struct EventsArguments {
    /// App, job, project or service [default: all that you may view]
    name: Option<RelativeId>,
    /// Omit events before this time, such as 7d or 2026-03-01T12:00:00Z. Open problems are always
    /// shown.
    #[arg(long, value_name = "WHEN", value_parser = values::since)]
    since: Option<mezzo_apps_model::Timestamp>,
    /// Show only problems and their ends.
    #[arg(long)]
    problems: bool,
    /// Keep printing new events, until Ctrl-C. JSON then has one object on each line.
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    scheduler: SchedulerFlag,
}

impl EventsArguments {
    async fn path(&self, client: &Client) -> Result<String, Failure> {
        let mut path = format!("{PREFIX}/journal?problems={}", self.problems);
        if let Some(name) = &self.name {
            path += &format!("&app={}&service={}", name.find(client).await?, name.as_str());
        }
        if let Some(since) = self.since {
            path += &format!("&since={since}");
        }
        Ok(path)
    }
}

/// A fact, the beginning of a problem, or its end.
#[derive(Clone, Copy, Serialize)]
struct EventRow<'a> {
    time: Timestamp,
    /// The beginning and the end of a problem have the same id.
    id: &'a str,
    role: Option<&'a str>,
    subject: SubjectKind,
    name: &'a str,
    kind: Kind,
    state: Option<State>,
    summary: &'a str,
    count: u64,
    author: Option<&'a str>,
    hint: Option<&'a str>,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum State {
    /// The beginning of a problem that still lasts.
    Open,
    /// The beginning of a problem that has ended.
    Problem,
    Resolved,
}

impl Row for EventRow<'_> {
    const HEADINGS: &'static [&'static str] = &["TIME", "NAME", "AUTHOR", "EVENT"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["AUTHOR"];

    fn cells(&self) -> Vec<String> {
        let label = match self.state {
            Some(State::Open) => "OPEN PROBLEM: ",
            Some(State::Problem) => "problem: ",
            Some(State::Resolved) => "resolved: ",
            None => "",
        };
        let mut event = format!("{label}{}", self.summary);
        if self.count > 1 {
            event += &format!(" ({} times)", self.count);
        }
        if let Some(hint) = self.hint {
            event += &format!("; next: {hint}");
        }

        let author = self.author.unwrap_or_default().to_owned();
        vec![format!("{:.0}", self.time), self.name.to_owned(), author, event]
    }
}

/// Returns the events in the order of time, without the beginnings up to the sequence `seen`.
fn rows(entries: &[Entry], seen: u64) -> Vec<EventRow<'_>> {
    let mut rows = Vec::new();
    for entry in entries {
        let row = EventRow {
            time: entry.last_time,
            id: &entry.id,
            role: entry.role.as_deref(),
            subject: entry.subject.kind,
            name: &entry.subject.name,
            kind: entry.kind,
            state: None,
            summary: &entry.summary,
            count: entry.count,
            author: entry.author.as_deref(),
            hint: entry.hint.as_deref(),
        };
        let Some(problem) = &entry.problem else {
            rows.push((entry.sequence, row));
            continue;
        };

        if problem.begin_sequence > seen {
            let state = Some(if entry.is_open() { State::Open } else { State::Problem });
            rows.push((problem.begin_sequence, EventRow { time: entry.first_time, state, ..row }));
        }
        if let (Some(time), Some(summary)) = (problem.end_time, &problem.resolution) {
            let state = Some(State::Resolved);
            let end = EventRow { time, state, summary, count: 1, author: None, hint: None, ..row };
            rows.push((entry.sequence, end));
        }
    }

    rows.sort_by_key(|(sequence, row)| (row.time, *sequence));
    rows.into_iter().map(|(_, row)| row).collect()
}

pub(crate) async fn events(global: &Global, arguments: EventsArguments) -> Result<(), Failure> {
    let client = &Client::for_apps(global, arguments.scheduler.clone()).await?;
    let path = arguments.path(client).await?;
    let Page { entries, cursor, .. } = read_all(client, &path).await?;

    if arguments.follow {
        print_lines(global.output, &rows(&entries, 0))?;
        return follow(client, &path, cursor).await;
    }
    if entries.is_empty() && global.output == Format::Table {
        match &arguments.name {
            Some(name) => {
                let id = name.find(client).await?;
                note(&format!("no events match {id}, or a service named {}", name.as_str()));
            }
            None => note("no events match"),
        }
        return Ok(());
    }
    output::print(global.output, &rows(&entries, 0))
}

async fn read_all(client: &Client, path: &str) -> Result<Page, Failure> {
    let mut all = Page { is_truncated: true, ..Page::default() };
    while all.is_truncated {
        let page: Page = client.get(&format!("{path}&after={}", all.cursor)).await?;
        all.entries.extend(page.entries);
        all = Page { entries: all.entries, ..page };
    }
    Ok(all)
}

async fn follow(client: &Client, path: &str, mut cursor: u64) -> Result<(), Failure> {
    let mut has_warned = false;
    loop {
        match client.get::<Page>(&format!("{path}&wait=true&after={cursor}")).await {
            Ok(page) => {
                print_lines(client.global.output, &rows(&page.entries, cursor))?;
                cursor = page.cursor;
                has_warned = false;
            }
            Err(error) if error.is_temporary() => {
                if !has_warned {
                    warn("the app scheduler does not answer; trying again");
                    has_warned = true;
                }
                sleep(RETRY_PAUSE).await;
                client.relocate().await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Prints rows whose successors are not known yet, and which therefore cannot form a table.
fn print_lines(format: Format, rows: &[EventRow]) -> Result<(), Failure> {
    for row in rows {
        match format {
            Format::Json => output::json::print_line(row)?,
            Format::Table => {
                let cells = Vec::from_iter(row.cells().into_iter().filter(|cell| !cell.is_empty()));
                output::print_raw(&format!("{}\n", terminal::escape_name(&cells.join("  "))))?;
            }
        }
    }
    Ok(())
}
