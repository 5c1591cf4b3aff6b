//! Audit log: one line per operator request with its principal and outcome, under the target
//! `mezzo::audit`.
//!
//! The master also logs subscriptions and teardowns of frameworks, operations, denied launches and
//! denied registrations; at the level `debug`, every launch. An agent logs denied access to a
//! sandbox, and changes of the log level. A framework's calls about its own tasks are omitted. A
//! request that was carried out is always logged.

use std::fmt::Display;

use crate::{Caller, may_log_refusal};

/// Maximum logged length of a request, reason or principal. Callers control these texts.
const CHARACTERS_MAX: usize = 1000;

/// Maximum number of changed objects that a line names. An import may change thousands.
const NAMES_MAX: usize = 100;

/// Truncates a text to [`CHARACTERS_MAX`] characters.
pub(crate) fn truncated(text: &str) -> &str {
    let end = text.char_indices().nth(CHARACTERS_MAX).map_or(text.len(), |(index, _)| index);
    &text[..end]
}

/// An audited request in progress. If dropped early (the caller disconnects or leadership is lost),
/// logs that the outcome is unknown.
#[derive(Debug)]
#[must_use = "dropping this logs the request with an unknown outcome"]
pub struct AuditGuard {
    principal: String,
    request: String,
    changed: Option<String>,
    is_logged: bool,
}

impl AuditGuard {
    /// Starts auditing a request. `request` is its description for the log, and is truncated if too
    /// long.
    pub fn new(caller: &Caller, request: String) -> Self {
        Self::for_principal(caller.name(), request)
    }

    /// Like [`new`](Self::new), but takes the principal's name, for code that has no `Caller`.
    pub fn for_principal(principal: Option<&str>, mut request: String) -> Self {
        request.truncate(truncated(&request).len());
        request.shrink_to_fit();
        let principal = truncated(principal.unwrap_or("-")).to_owned();
        Self { principal, request, changed: None, is_logged: false }
    }

    /// Names the objects that the request has changed, if its description cannot show them.
    pub fn set_changed(&mut self, names: impl IntoIterator<Item: Display>) {
        let mut names = names.into_iter();
        let mut list = Vec::from_iter(names.by_ref().take(NAMES_MAX).map(|name| name.to_string()));
        let omitted = names.count();
        if omitted > 0 {
            list.push(format!("and {omitted} more"));
        }
        self.changed = if list.is_empty() { None } else { Some(list.join(" ")) };
    }

    /// Logs the outcome of the request. Log lines about refused requests are rate-limited by
    /// [`may_log_refusal`].
    pub fn log_outcome<T, E: Display>(mut self, outcome: &Result<T, E>) {
        self.is_logged = true;
        let Self { principal, request, changed, .. } = &self;
        match outcome {
            Ok(_) => {
                tracing::info!(
                    target: "mezzo::audit", principal, request = request, changed,
                    "request carried out"
                );
            }
            Err(reason) => {
                // The reason may contain text from the client. Convert it to a string, because the
                // logger quotes and escapes strings. A newline in the reason then cannot forge a
                // log line.
                let reason = reason.to_string();
                let reason = truncated(&reason).to_owned();
                if may_log_refusal(Some(principal), principal.len() + request.len() + reason.len())
                {
                    tracing::warn!(
                        target: "mezzo::audit", principal, request = request, reason,
                        "request refused"
                    );
                }
            }
        }
    }
}

impl Drop for AuditGuard {
    fn drop(&mut self) {
        let Self { principal, request, is_logged, .. } = self;
        if !*is_logged {
            tracing::info!(
                target: "mezzo::audit", principal, request = request,
                "request interrupted; its outcome is unknown"
            );
        }
    }
}
