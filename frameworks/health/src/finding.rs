//! The result of a check.

use mezzo_journal::{Kind, Note, Subject};
use serde::{Deserialize, Serialize};

use crate::survey::Verdict;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    Ok,
    /// The check does not apply, or the caller lacks a permission.
    Skipped,
    Warning,
    /// Makes the command exit with 1.
    Error,
}

/// The result of one check, and its JSON form.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// The daemon whose settings were checked; null for the machine or the cluster as a whole.
    pub daemon: Option<String>,
    pub check: Box<str>,
    pub level: Level,
    pub message: String,
    /// Null unless the level is `warning` or `error`.
    pub remedy: Option<String>,
    /// The keys of the problems that this finding stands for; see [`Survey`](crate::Survey).
    #[serde(skip)]
    pub(crate) verdicts: Vec<(String, Verdict)>,
}

impl Finding {
    /// Makes a warning or an error a problem. A warning that becomes an error is a second problem,
    /// and both last until the check passes.
    pub(crate) fn into_problem(mut self, key: &str, subject: Subject, command: &str) -> Finding {
        if self.level != Level::Ok {
            self.skip(key);
        }
        let level = match self.level {
            Level::Ok | Level::Skipped => return self,
            Level::Warning => "warning",
            Level::Error => "error",
        };

        self.fail(format!("{key}/{level}"), self.note(subject).hint(command));
        self
    }

    /// Takes the problems of the findings that this finding sums up.
    pub(crate) fn standing_for(mut self, parts: impl IntoIterator<Item = Finding>) -> Finding {
        self.verdicts.extend(parts.into_iter().flat_map(|part| part.verdicts));
        self
    }

    /// Returns the message and the remedy as the text of a problem.
    pub(crate) fn note(&self, subject: Subject) -> Note {
        let remedy = self.remedy.as_deref().unwrap_or_default();
        Note::new(subject, Kind::Finding, format!("{}; {remedy}", self.message))
    }

    pub(crate) fn fail(&mut self, key: impl Into<String>, note: Note) {
        self.verdicts.push((key.into(), Verdict::Faulty { note, has_lasted: false }));
    }

    /// Adds a fault that needs no delay, because the check has measured its duration.
    pub(crate) fn fail_at_once(&mut self, key: String, note: Note) {
        self.verdicts.push((key, Verdict::Faulty { note, has_lasted: true }));
    }

    pub(crate) fn pass(&mut self, key: impl Into<String>, resolution: &'static str) {
        self.verdicts.push((key.into(), Verdict::Healthy(resolution)));
    }

    /// Makes a key unknown, unless the key has another verdict.
    pub(crate) fn skip(&mut self, key: impl Into<String>) {
        self.verdicts.push((key.into(), Verdict::Unknown));
    }
}

/// The name of a check. Its methods create the findings.
#[derive(Debug, Clone, Copy)]
pub struct Check(pub &'static str);

impl Check {
    pub fn ok(self, message: impl Into<String>) -> Finding {
        let check = self.0.into();
        let message = message.into();
        Finding {
            daemon: None,
            check,
            level: Level::Ok,
            message,
            remedy: None,
            verdicts: Vec::new(),
        }
    }

    pub fn skipped(self, reason: impl Into<String>) -> Finding {
        Finding { level: Level::Skipped, ..self.ok(reason) }
    }

    pub fn warning(self, message: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { level: Level::Warning, remedy: Some(remedy.into()), ..self.ok(message) }
    }

    pub fn error(self, message: impl Into<String>, remedy: impl Into<String>) -> Finding {
        Finding { level: Level::Error, ..self.warning(message, remedy) }
    }
}
