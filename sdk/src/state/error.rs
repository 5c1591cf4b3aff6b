//! The errors of calls on a scheduler's state.

use crate::error::OperatorError;

/// A failed call on a scheduler's state.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The call needs the namespace's lease, and the caller does not hold it.
    #[error("this scheduler does not hold the lease of namespace '{namespace}'; acquire it first")]
    Fenced {
        /// The namespace's name.
        namespace: String,
    },
    /// A key does not have the expected version, so the write has changed nothing.
    #[error("key '{key}' has changed, and now has version {version}; read it again")]
    Conflict {
        /// The key.
        key: String,
        /// Its current version; 0 if it does not exist.
        version: u64,
    },
    /// The call exceeds a size limit, and has changed nothing.
    #[error("the master refused to store the state: {0}")]
    TooLarge(String),
    /// The leading master lacks the key for an encrypted value. The call has changed nothing.
    #[error("{0}")]
    Key(String),
    /// The master refused the call for another reason, or did not answer.
    #[error(transparent)]
    Call(#[from] OperatorError),
}

impl StateError {
    /// Returns whether the call exceeds a size limit.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::TooLarge(_))
    }

    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::Call(OperatorError::Refused { code, .. }) => *code == 503,
            Self::Call(error) => error.is_lost(),
            _ => false,
        }
    }
}
