//! Failures of calls to agent plugins.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use super::response::LABEL_BYTES_MAX;

/// The reason why plugins prevent a launch or an update.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    #[error("plugin '{plugin}' {error}")]
    Call { plugin: String, error: CallError },
    #[error("plugin '{0}' is down; `mezzo plugins list` shows why")]
    Down(String),
    #[error("plugin '{plugin}' rejected the container: {message}")]
    Rejected { plugin: String, message: String },
    #[error("plugins '{first}' and '{second}' both set the {kind} '{key}'; change one of them")]
    Conflict { first: String, second: String, kind: &'static str, key: String },
    #[error("plugin '{0}' cannot add its resources to a running container; start a new executor")]
    LateResources(String),
    #[error("could not store the plugins' settings of the container")]
    Store(#[source] io::Error),
}

/// A failed call. The message continues a sentence that begins with the plugin's name.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("did not answer {method} within {timeout:?}; check {}", socket.display())]
    Timeout { method: &'static str, timeout: Duration, socket: PathBuf },
    #[error("failed in {method}: {message}")]
    Failed { method: &'static str, message: String },
    #[error("sent an invalid response to {method}: {problem}")]
    Invalid { method: &'static str, problem: InvalidResponse },
    #[error("is not reachable at {}: {error}", socket.display())]
    Unreachable { socket: PathBuf, error: io::Error },
    #[error("closed the connection")]
    Closed,
}

/// The rule that a response breaks.
#[derive(Debug, thiserror::Error)]
pub enum InvalidResponse {
    #[error("the {kind} {value:?} {rule}")]
    Value { kind: &'static str, value: String, rule: &'static str },
    #[error("the {kind} {value:?} is not usable: {reason}")]
    Unusable { kind: &'static str, value: String, reason: String },
    #[error("the labels take {0} bytes, but the limit is {LABEL_BYTES_MAX}")]
    LargeLabels(usize),
}

impl InvalidResponse {
    /// Fails unless `is_valid`.
    pub(super) fn unless(
        is_valid: bool,
        kind: &'static str,
        value: &str,
        rule: &'static str,
    ) -> Result<(), Self> {
        if is_valid { Ok(()) } else { Err(Self::Value { kind, value: value.to_owned(), rule }) }
    }

    pub(super) fn unusable(kind: &'static str, value: &str, reason: impl ToString) -> Self {
        Self::Unusable { kind, value: value.to_owned(), reason: reason.to_string() }
    }
}
