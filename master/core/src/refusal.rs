//! The error of every rejected request: a kind for programs, and a message for people.

use std::fmt::Display;

use mezzo_authorization::AccessDenied;

use crate::size;

/// The reason why a call, a launch or a registration was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    pub kind: RefusalKind,
    /// Names the field, its value and the rule. May quote the request.
    pub message: String,
}

/// The class of a [`Refusal`]. It selects the status code of a call, and the reason in the status
/// of a rejected task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// The request breaks a rule of the API.
    Invalid,
    /// The caller lacks a permission, a subscription or quota.
    Denied,
    /// The subject of the request does not exist.
    NotFound,
    /// The cluster's current state does not allow the request.
    Conflict,
    /// The request exceeds a size limit or a budget.
    TooLarge,
    /// This release does not implement the request.
    Unsupported,
    /// The same request may succeed later.
    Unavailable,
    /// The master failed to carry out a valid request.
    Internal,
}

impl Refusal {
    /// Creates a refusal of any kind.
    pub fn new(kind: RefusalKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string() }
    }

    /// Creates a refusal of the kind [`RefusalKind::Invalid`].
    pub fn invalid(message: impl Display) -> Self {
        Self::new(RefusalKind::Invalid, message)
    }

    /// Creates a refusal of the kind [`RefusalKind::Denied`].
    pub fn denied(message: impl Display) -> Self {
        Self::new(RefusalKind::Denied, message)
    }

    /// Creates a refusal of the kind [`RefusalKind::NotFound`].
    pub fn not_found(message: impl Display) -> Self {
        Self::new(RefusalKind::NotFound, message)
    }

    /// Creates a refusal of the kind [`RefusalKind::Conflict`].
    pub fn conflict(message: impl Display) -> Self {
        Self::new(RefusalKind::Conflict, message)
    }

    /// Creates a refusal of the kind [`RefusalKind::TooLarge`].
    pub fn too_large(message: impl Display) -> Self {
        Self::new(RefusalKind::TooLarge, message)
    }

    /// Creates a refusal of the kind [`RefusalKind::Unsupported`].
    pub fn unsupported(message: impl Display) -> Self {
        Self::new(RefusalKind::Unsupported, message)
    }

    /// Creates a refusal of the kind [`RefusalKind::Unavailable`].
    pub fn unavailable(message: impl Display) -> Self {
        Self::new(RefusalKind::Unavailable, message)
    }

    /// Creates Mesos' error for a missing field.
    pub fn missing(field: &str) -> Self {
        Self::invalid(format_args!("Expecting '{field}' to be present"))
    }

    /// Returns the HTTP status code of the kind.
    pub fn http_code(&self) -> u16 {
        match self.kind {
            RefusalKind::Invalid => 400,
            RefusalKind::Denied => 403,
            RefusalKind::NotFound => 404,
            RefusalKind::Conflict => 409,
            RefusalKind::TooLarge => 413,
            RefusalKind::Internal => 500,
            RefusalKind::Unsupported => 501,
            RefusalKind::Unavailable => 503,
        }
    }

    /// Puts `context` before the message, and keeps the kind.
    pub fn context(self, context: impl Display) -> Self {
        Self::new(self.kind, format_args!("{context}: {self}"))
    }

    /// Returns a copy whose message is short enough to be stored or repeated.
    pub(crate) fn shortened(&self) -> Self {
        Self { kind: self.kind, message: size::shortened(&self.message) }
    }
}

impl From<AccessDenied> for Refusal {
    fn from(denied: AccessDenied) -> Self {
        Self::denied(denied)
    }
}

/// Formats the message of [`Refusal::invalid`].
macro_rules! invalid {
    ($($format:tt)+) => { $crate::Refusal::invalid(format_args!($($format)+)) };
}

/// Formats the message of [`Refusal::too_large`].
macro_rules! too_large {
    ($($format:tt)+) => { $crate::Refusal::too_large(format_args!($($format)+)) };
}

/// Formats the message of [`Refusal::conflict`].
macro_rules! conflict {
    ($($format:tt)+) => { $crate::Refusal::conflict(format_args!($($format)+)) };
}

pub(crate) use {conflict, invalid, too_large};

#[cfg(test)]
mod tests {
    use super::Refusal;

    #[test]
    fn context_and_shortening_keep_kind_and_rule() {
        let refusal = Refusal::conflict("é".repeat(10_000) + " is in use");
        let refusal = refusal.context("could not resize").shortened();
        assert_eq!(refusal.http_code(), 409);
        assert!(refusal.message.len() <= 4096);
        assert!(refusal.message.starts_with("could not resize: é"));
        assert!(refusal.message.ends_with("é is in use"));
    }
}
