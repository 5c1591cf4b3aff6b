//! The reasons for which a Dockerfile is refused.

use mezzo_builds::{BuildFailure, FailureKind};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("unknown instruction {0}")]
    UnknownInstruction(String),
    #[error("{keyword} has no flag --{flag}; {remedy}")]
    UnknownFlag { keyword: String, flag: String, remedy: String },
    #[error("write this instruction as {0}")]
    Usage(&'static str),
    #[error("invalid {what} {value:?}: {rule}")]
    Invalid { what: &'static str, value: String, rule: &'static str },
    #[error("{what} is not supported; {remedy}")]
    Unsupported { what: &'static str, remedy: &'static str },
    #[error("a closing {0} is missing")]
    Unclosed(String),
    #[error("{name}: {message}")]
    RequiredVariable { name: String, message: String },
    #[error("the limit is {limit} {what}")]
    Limit { what: &'static str, limit: usize },
    /// A failure that already has its explanation.
    #[error(transparent)]
    Failed(#[from] BuildFailure),
}

impl Error {
    pub fn invalid(what: &'static str, value: &str, rule: &'static str) -> Error {
        Error::Invalid { what, value: value.to_owned(), rule }
    }

    /// Returns the failure of the build, for an instruction that begins at `line`.
    pub fn at(self, line: usize) -> BuildFailure {
        match self {
            Error::Failed(failure) => failure,
            error => FailureKind::Dockerfile.because(format_args!("line {line}: {error}")),
        }
    }
}
