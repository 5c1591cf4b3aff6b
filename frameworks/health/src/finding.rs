//! The result of a check.

use serde::{Deserialize, Serialize};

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
#[derive(Debug, Serialize, Deserialize)]
pub struct Finding {
    /// The daemon whose settings were checked; null for the machine or the cluster as a whole.
    pub daemon: Option<String>,
    pub check: String,
    pub level: Level,
    pub message: String,
    /// Null unless the level is `warning` or `error`.
    pub remedy: Option<String>,
}

/// The name of a check. Its methods create the findings.
#[derive(Debug, Clone, Copy)]
pub struct Check(pub &'static str);

impl Check {
    pub fn ok(self, message: impl Into<String>) -> Finding {
        let check = self.0.to_owned();
        let message = message.into();
        Finding { daemon: None, check, level: Level::Ok, message, remedy: None }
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
