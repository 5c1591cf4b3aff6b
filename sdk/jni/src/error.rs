//! Errors of the native methods.

use std::fmt::Display;
use std::io::Write;

use mezzo_sdk::{ConnectError, EnvironmentError, IdentityError, SubscriptionEnd};

use crate::log::LogError;

pub(crate) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Jni(#[from] jni::errors::Error),
    #[error("an argument is null; pass a value or an empty collection")]
    NullArgument,
    #[error("invalid protobuf message: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("could not start a thread for the driver: {0}")]
    Thread(#[from] std::io::Error),
    #[error(
        "the driver acknowledges updates itself; create it with implicitAcknowledgements=false"
    )]
    ImplicitAcknowledgements,
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Environment(#[from] EnvironmentError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Ended(#[from] SubscriptionEnd),
    #[error(transparent)]
    Log(#[from] LogError),
}

/// Writes a problem to stderr. The Java API has no way to report problems that do not abort the
/// driver.
pub(crate) fn warn(problem: impl Display) {
    _ = writeln!(std::io::stderr(), "mezzo-jni: {problem}");
}
