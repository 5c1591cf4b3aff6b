//! The report that `mezzo status` and `mezzo doctor` print.

use std::time::Duration;

use mezzo_health::{Check, Finding, Level};

use crate::output::failure::Failure;
use crate::output::terminal::escape_name;
use crate::output::{self, Format};

/// Time limit for one server. It exceeds the master's timeout for connecting to an agent.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) trait ReportFailure {
    /// Reports a failure. Mezzo's messages give the next step after a semicolon; other messages get
    /// `default_remedy`.
    fn failed(self, level: Level, failure: &Failure, default_remedy: &str) -> Finding;
}

impl ReportFailure for Check {
    fn failed(self, level: Level, failure: &Failure, default_remedy: &str) -> Finding {
        let text = failure.to_string();
        let (problem, remedy) = text.split_once("; ").unwrap_or((&text, default_remedy));
        let message = [&[problem.to_owned()], failure.causes()].concat().join(": ");
        let mut finding = self.warning(message, remedy);
        finding.level = level;
        finding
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
    match format {
        Format::Json => output::json::print(&findings)?,
        Format::Table => {
            let sections = findings.chunk_by(|a, b| a.daemon == b.daemon);
            output::print_text(&Vec::from_iter(sections.map(section)).join("\n"))?;
        }
    }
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
        text += &line(level, &**check, message);
        if let Some(remedy) = remedy {
            text += &line("", "  remedy:", remedy);
        }
    }
    text
}
