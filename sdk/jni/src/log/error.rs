//! Errors of the replicated log.

use std::path::PathBuf;
use std::time::Duration;

use mezzo_sdk::state::StateError;

/// Java shows only the message of an error, so each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error("Mezzo keeps the log on its masters; set MEZZO_MASTER to their addresses")]
    NoMasters,
    #[error(
        "no leading master answered within {0:?}; check MEZZO_MASTER, and set MEZZO_TLS_CA if the masters use TLS"
    )]
    NoAnswer(Duration),
    #[error(
        "a list of replicas does not identify a log; set MEZZO_LOG_NAME to the same name for all copies"
    )]
    NoName,
    #[error("could not use the log's directory {path}: {error}")]
    Directory { path: PathBuf, error: std::io::Error },
    #[error(
        "{0} contains a log of libmesos, which Mezzo cannot read; use an empty directory, and restore the framework from its own backup"
    )]
    OriginalData(PathBuf),
    #[error("{path} belongs to the log {recorded:?}, not {name:?}; use another directory")]
    OtherLog { path: PathBuf, recorded: String, name: String },
    #[error(
        "the masters do not have the log {0:?}; check MEZZO_MASTER and the principal, or empty the log's directory to start a new log"
    )]
    Missing(String),
    #[error("the key {0:?} is damaged; only this library may write the keys of a log")]
    Damaged(String),
    #[error("invalid position {position}: must be between {first} and {last}")]
    Position { position: u64, first: u64, last: u64 },
    #[error("another writer has taken over the log; create a new writer to take it back")]
    Replaced,
    #[error("this writer could not start, or an earlier write has failed; create a new writer")]
    WriterFailed,
    #[error("the masters did not complete the call within {0:?}; `mezzo status` shows their state")]
    Timeout(Duration),
    #[error(transparent)]
    State(#[from] StateError),
}
