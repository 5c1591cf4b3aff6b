//! `mezzo logs TASK`, and the implementation behind the logs of apps, jobs and services.
//!
//! The agents filter the output. This module merges their pages in order of time.
//!
//! | module | purpose |
//! |---|---|
//! | `family`, `arrivals` | the ended, active and future tasks of an app or service |
//! | `merge` | the output of several tasks |
//! | `task_log`, `files` | the output of one task |
//! | `connections` | calls to agents that may be down |

mod arrivals;
mod connections;
mod family;
mod files;
mod merge;
mod task_log;

use mezzo_apps_model::Timestamp;

pub(crate) use self::arrivals::Arrivals;
pub(crate) use self::connections::Connections;
pub(crate) use self::family::Family;
pub(crate) use self::merge::print;
use crate::arguments::{Global, values};
use crate::client::find;
use crate::output::failure::Failure;
use crate::task::instances;
use crate::task::lookup::{Lookup, TaskFilter};

/// Maximum number of bytes to read for `--tail`. At the limit, fewer lines are printed.
const TAIL_BYTES_MAX: i64 = 64 << 20;
/// The file in a sandbox with the output of command checks.
pub(super) const CHECK_OUTPUT: &str = ".check-output";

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
    /// Keep printing new output; for an app or service, also that of later instances.
    #[arg(short, long)]
    pub(crate) follow: bool,

    /// Print only the lines of the last 2h or 7d, or since a time in UTC. Implies --all.
    #[arg(long, value_name = "WHEN", value_parser = values::since)]
    since: Option<Timestamp>,

    /// Print only the lines that match a regular expression; (?i) ignores case. Implies --all.
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
    grep: Option<String>,

    /// Include the ended tasks of an app, job or service.
    #[arg(long)]
    all: bool,

    /// Print the time before each line.
    #[arg(short, long)]
    timestamps: bool,

    /// Print only the task's stdout.
    #[arg(long)]
    stdout: bool,

    /// Print only the task's stderr (on stdout).
    #[arg(long, conflicts_with = "stdout")]
    stderr: bool,

    /// Print another file of the task's sandbox.
    #[arg(long, value_name = "PATH", conflicts_with_all = LINE_FLAGS)]
    file: Option<String>,

    /// Print the latest output of the commands of health and readiness checks.
    #[arg(long, conflicts_with_all = LINE_FLAGS, conflicts_with = "file")]
    checks: bool,

    /// Number of lines to print from the end, of all tasks together.
    #[arg(long, value_name = "LINES", value_parser = clap::value_parser!(u32).range(1..))]
    tail: Option<u32>,
}

/// The flags that apply only to stdout and stderr.
const LINE_FLAGS: [&str; 5] = ["stdout", "stderr", "since", "grep", "timestamps"];

impl LogOptions {
    pub(crate) fn includes_ended(&self) -> bool {
        self.all || self.has_filter()
    }

    fn has_filter(&self) -> bool {
        self.since.is_some() || self.grep.is_some()
    }

    fn since_unix_ms(&self) -> u64 {
        self.since.and_then(|time| time.unix_ms().try_into().ok()).unwrap_or(0)
    }

    fn other_file(&self) -> Option<&str> {
        self.file.as_deref().or(self.checks.then_some(CHECK_OUTPUT))
    }

    /// Returns the files to print, each with a flag that is true if it goes to stderr.
    fn files(&self) -> Vec<(&str, bool)> {
        match self.other_file() {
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
    let connections = Connections::new(master.clone()).await?;
    if let Some(app) = lookup.app(wanted).await? {
        return app.print_logs(&connections, *container, options).await;
    }

    find::check_one_owner(tasks, &[wanted], framework.as_deref())?;
    if container.is_none()
        && let Some(instances) = instances::named(tasks, wanted, framework.as_deref())
    {
        return print(&connections, instances.into_iter().cloned().collect(), None, &[], options)
            .await;
    }

    let (task, _) = lookup.plain_task(wanted).await?;
    print(&connections, vec![task], None, &[], options).await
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
}
