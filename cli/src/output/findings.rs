//! The report that `mezzo status` and `mezzo doctor` print.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::output::failure::Failure;
use crate::output::terminal::escape_name;
use crate::output::{self, Format};

/// Time limit for one server. It exceeds the master's timeout for connecting to an agent.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Level {
    Ok,
    /// The check does not apply, or the caller lacks a permission.
    Skipped,
    Warning,
    /// Makes the command exit with 1.
    Error,
}

/// The result of one check, and its JSON form.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// The daemon whose settings were checked; null for the machine or the cluster as a whole.
    pub(crate) daemon: Option<String>,
    check: String,
    pub(crate) level: Level,
    message: String,
    /// Null unless the level is `warning` or `error`.
    remedy: Option<String>,
}

/// The name of a check. Its methods create the findings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Check(pub(crate) &'static str);

impl Check {
    pub(crate) fn ok(self, message: impl Into<String>) -> Finding {
        let check = self.0.to_owned();
        let message = message.into();
        Finding { daemon: None, check, level: Level::Ok, message, remedy: None }
    }

    pub(crate) fn skipped(self, reason: impl Into<String>) -> Finding {
        Finding { level: Level::Skipped, ..self.ok(reason) }
    }

    pub(crate) fn warning(self, message: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { level: Level::Warning, remedy: Some(remedy.into()), ..self.ok(message) }
    }

    pub(crate) fn error(self, message: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { level: Level::Error, ..self.warning(message, remedy) }
    }

    /// Reports a failure. Mezzo's messages give the next step after a semicolon; other messages get
    /// `default_remedy`.
    pub(crate) fn failed(self, level: Level, failure: &Failure, default_remedy: &str) -> Finding {
        let text = failure.to_string();
        let (problem, remedy) = text.split_once("; ").unwrap_or((&text, default_remedy));
        let message = [&[problem.to_owned()], failure.causes()].concat().join(": ");
        Finding { level, ..self.warning(message, remedy) }
    }
}

/// Limits the time of a request to `server`, so that a hung server does not hide the other
/// findings.
pub(crate) async fn in_time<T>(
    server: &str,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let late =
        |_| Err(Failure::new(format!("{server} did not answer within {} s", TIMEOUT.as_secs())));
    tokio::time::timeout(TIMEOUT, request).await.unwrap_or_else(late)
}

/// Prints the findings, and returns the exit code.
pub(crate) fn print(format: Format, findings: &[Finding]) -> Result<u8, Failure> {
    output::print_text(&match format {
        Format::Json => output::json(findings)?,
        Format::Table => {
            let sections = findings.chunk_by(|a, b| a.daemon == b.daemon);
            Vec::from_iter(sections.map(section)).join("\n")
        }
    })?;
    Ok(findings.iter().any(|finding| finding.level == Level::Error).into())
}

/// Formats the findings of one daemon.
fn section(findings: &[Finding]) -> String {
    let daemon = findings.first().and_then(|finding| finding.daemon.as_ref());
    let mut text = daemon.map(|daemon| format!("{daemon}:\n")).unwrap_or_default();

    let width = findings.iter().map(|finding| finding.check.len()).max().unwrap_or_default();
    let line = |level, check, text| format!("{level:7}  {check:width$}  {}\n", escape_name(text));
    for Finding { check, level, message, remedy, .. } in findings {
        let level = match level {
            Level::Ok => "ok",
            Level::Skipped => "skipped",
            Level::Warning => "WARNING",
            Level::Error => "ERROR",
        };
        text += &line(level, check.as_str(), message);
        if let Some(remedy) = remedy {
            text += &line("", "  remedy:", remedy);
        }
    }
    text
}
