//! Finds the cause of a failure in restic's standard error and exit code.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use mezzo_backups::{ErrorKind, StepError};
use serde::Deserialize;

/// A request that fails again this long after its first failure ends the run. restic doubles its
/// delays from one second, so the run ends after about twice this time at most.
const PATIENCE: Duration = Duration::from_secs(12);

const EXIT_INCOMPLETE: i32 = 3;
const EXIT_NO_REPOSITORY: i32 = 10;
const EXIT_LOCKED: i32 = 11;
const EXIT_WRONG_PASSWORD: i32 = 12;

/// Phrases of failures that no retry cures, in lower case. restic has no codes for these failures.
const PHRASES: [(&str, ErrorKind); 24] = [
    ("no space left on device", ErrorKind::DiskFull),
    ("disk quota exceeded", ErrorKind::DiskFull),
    ("bucket does not exist", ErrorKind::NoBucket),
    ("access denied", ErrorKind::Denied),
    ("access key id", ErrorKind::Denied),
    ("signature we calculated", ErrorKind::Denied),
    ("authorization header", ErrorKind::Denied),
    ("x509: ", ErrorKind::Unreachable),
    ("http response to https client", ErrorKind::Unreachable),
    ("no matching id found", ErrorKind::NoSnapshot),
    ("failed to find snapshot", ErrorKind::NoSnapshot),
    ("verification failed", ErrorKind::Damaged),
    ("data returned", ErrorKind::Damaged),
    ("key does not exist", ErrorKind::Damaged),
    ("too short", ErrorKind::Damaged),
    ("range is not satisfiable", ErrorKind::Damaged),
    ("not found in", ErrorKind::Damaged),
    ("missing in repo", ErrorKind::Damaged),
    ("index is not complete", ErrorKind::Damaged),
    ("unknown blob", ErrorKind::Damaged),
    ("is damaged", ErrorKind::Damaged),
    ("has zero size", ErrorKind::Damaged),
    ("already contains", ErrorKind::Damaged),
    ("repository contains errors", ErrorKind::Damaged),
];

/// Beginnings of lines that report a failure, after which restic still exits with 0.
const HIDDEN_FAILURES: [&str; 3] = ["could not load snapshots", "unable to remove", "error: "];

/// Returns a function that describes the failure to do `action` with `path`.
pub fn io_failure(action: &str, path: &Path) -> impl FnOnce(io::Error) -> StepError {
    move |error| {
        let kind = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::DiskFull,
            _ => ErrorKind::Other,
        };
        kind.because(format_args!("could not {action} {}: {error}", path.display()))
    }
}

/// A line of standard error.
#[derive(Deserialize)]
#[serde(tag = "message_type", rename_all = "snake_case")]
pub(crate) enum Message {
    /// restic could not read or write one file, and continues.
    Error {
        error: Detail,
        during: String,
    },
    ExitError {
        message: String,
    },
    #[serde(skip)]
    Text(String),
}

#[derive(Deserialize)]
pub(crate) struct Detail {
    message: String,
}

impl Message {
    pub(crate) fn parse(line: &str) -> Message {
        serde_json::from_str(line).unwrap_or_else(|_| Message::Text(line.to_owned()))
    }

    pub(crate) fn text(&self) -> &str {
        match self {
            Message::Error { error, .. } => &error.message,
            Message::ExitError { message } | Message::Text(message) => message,
        }
    }

    pub(crate) fn is_exit(&self) -> bool {
        matches!(self, Message::ExitError { .. })
    }
}

/// The problems of a run that has reached its end.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Remarks {
    /// Number of snapshots that restic could not load.
    pub(crate) ignored_snapshots: usize,
    /// The first file that a backup lacks.
    pub(crate) unreadable_file: Option<StepError>,
}

/// The evidence that a run has given so far.
#[derive(Default)]
pub(crate) struct Diagnosis {
    /// The time of the first failure of each request that restic is still retrying.
    failing_since: BTreeMap<String, Instant>,
    /// The first failure of a known kind. Later messages mostly report its consequences.
    cause: Option<StepError>,
    first_file_error: Option<String>,
    ignored_snapshots: usize,
    last_words: String,
}

impl Diagnosis {
    /// Takes the next message. Fails if the run cannot succeed anymore.
    pub(crate) fn observe(&mut self, message: Message, now: Instant) -> Result<(), StepError> {
        match message {
            Message::Error { error, during } if during == "restore" => {
                Err(self.explain(&error.message))
            }
            Message::Error { error, .. } => {
                self.first_file_error.get_or_insert(error.message);
                Ok(())
            }
            Message::ExitError { message } => {
                self.last_words = message;
                Ok(())
            }
            Message::Text(line) => self.observe_text(&line, now),
        }
    }

    /// Returns the result of a run that has ended by itself.
    pub(crate) fn conclude(self, status: ExitStatus) -> Result<Remarks, StepError> {
        let mut remarks =
            Remarks { ignored_snapshots: self.ignored_snapshots, unreadable_file: None };
        let last_words = self.last_words.trim_start_matches("Fatal: ").trim_end();

        match status.code() {
            Some(0) => Ok(remarks),
            Some(EXIT_INCOMPLETE) => {
                let reason = self.first_file_error.as_deref().unwrap_or(last_words);
                remarks.unreadable_file = Some(ErrorKind::Unreadable.because(reason));
                Ok(remarks)
            }
            Some(EXIT_NO_REPOSITORY) => Err(ErrorKind::NoRepository.because("")),
            Some(EXIT_WRONG_PASSWORD) => Err(ErrorKind::WrongPassword.because("")),
            Some(EXIT_LOCKED) => Err(ErrorKind::Locked.because(first_line(last_words))),
            Some(_) if !last_words.is_empty() => Err(self.explain(last_words)),
            _ => Err(ErrorKind::Other.because(format_args!("restic ended with {status}"))),
        }
    }

    fn observe_text(&mut self, line: &str, now: Instant) -> Result<(), StepError> {
        if let Some((request, rest)) = line.split_once(" returned error, retrying after ") {
            let reason = rest.split_once(": ").map_or(rest, |(_delay, reason)| reason);
            if let Some(error) = recognize(reason) {
                return Err(error);
            }

            let since = *self.failing_since.entry(request.to_owned()).or_insert(now);
            if now.duration_since(since) >= PATIENCE {
                return Err(ErrorKind::Unreachable.because(reason));
            }
        } else if let Some((request, _)) = line.split_once(" operation successful after ") {
            self.failing_since.remove(request);
        } else if HIDDEN_FAILURES.iter().any(|start| line.starts_with(start)) {
            return Err(self.explain(line));
        } else if line.starts_with("Ignoring ") {
            self.ignored_snapshots += 1;
        } else if self.cause.is_none() && !line.starts_with("Load(<lock/") {
            // A lock that vanishes before restic has read it is no failure.
            self.cause = recognize(line);
        }
        Ok(())
    }

    fn explain(&self, text: &str) -> StepError {
        let known = recognize(text).or_else(|| self.cause.clone());
        known.unwrap_or_else(|| ErrorKind::Other.because(first_line(text)))
    }
}

fn recognize(text: &str) -> Option<StepError> {
    let lower_case = text.to_lowercase();
    let (_, kind) = PHRASES.iter().find(|(phrase, _)| lower_case.contains(phrase))?;
    Some(kind.because(first_line(text)))
}

/// Drops restic's advice and stack traces.
fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    const REFUSED: &str = "Save(<data/1a>) returned error, retrying after 1.26s: dial tcp \
                           127.0.0.1:1: connect: connection refused";

    /// Returns the result of a run that prints each line at its second, and exits with `code`.
    fn diagnose(lines: &[(u64, &str)], code: i32) -> Result<Remarks, ErrorKind> {
        let start = Instant::now();
        let mut diagnosis = Diagnosis::default();

        for (second, line) in lines {
            let now = start + Duration::from_secs(*second);
            diagnosis.observe(Message::parse(line), now).map_err(|error| error.kind)?;
        }
        diagnosis.conclude(ExitStatus::from_raw(code << 8)).map_err(|error| error.kind)
    }

    #[test]
    fn gives_up_on_a_request_that_keeps_failing() {
        assert_eq!(diagnose(&[(0, REFUSED), (15, REFUSED)], 0), Err(ErrorKind::Unreachable));
    }

    #[test]
    fn tolerates_short_outages() {
        let success = "Save(<data/1a>) operation successful after 2 retries";
        let lines = [(0, REFUSED), (3, REFUSED), (7, success), (60, REFUSED), (61, success)];

        assert_eq!(diagnose(&lines, 0), Ok(Remarks::default()));
    }

    #[test]
    fn does_not_wait_for_retries_with_a_wrong_key() {
        let line = "Stat(<config/>) returned error, retrying after 1.19s: Stat: The access key ID \
                    you provided does not exist in our records.";

        assert_eq!(diagnose(&[(0, line)], 0), Err(ErrorKind::Denied));
    }

    #[test]
    fn finds_failures_behind_exit_code_zero() {
        let denied = "Remove(<snapshot/1a>) failed: client.RemoveObject: Access Denied.";
        let lines = [(0, denied), (0, "unable to remove snapshot/1a from the repository")];

        assert_eq!(diagnose(&lines, 0), Err(ErrorKind::Denied));
        assert_eq!(diagnose(&[(0, "could not load snapshots: EOF")], 0), Err(ErrorKind::Other));
    }

    #[test]
    fn file_name_cannot_end_a_backup() {
        let line = r#"{"message_type":"error","during":"archival","item":"f","error":
            {"message":"open a returned error, retrying after 1s: access denied: permission denied"}}"#;

        let remarks = diagnose(&[(0, line)], EXIT_INCOMPLETE).unwrap();

        assert_eq!(remarks.unreadable_file.unwrap().kind, ErrorKind::Unreadable);
    }
}
