//! Refusals of changes. No message quotes its input, which may be a misplaced URL.

use ipnet::IpNet;

use crate::{TargetId, TemplateError};

/// The reason why a request about targets or networks is refused.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    #[error(
        "invalid name of a target: use 1 to {max} letters, digits, '-' and '_', for example chat"
    )]
    Name { max: usize },
    #[error("invalid role of a target: must be a top-level role, which includes its sub-roles")]
    Role,
    #[error("the {field} has more than {max} bytes; shorten it")]
    TooLong { field: &'static str, max: usize },
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error("{0} already exists; --force replaces it")]
    Exists(TargetId),
    #[error("{0} does not exist")]
    Unknown(TargetId),
    #[error("there is no room for more than {0} targets; remove a target with `mezzo notify rm`")]
    TooManyTargets(usize),
    #[error("the target gets too many tests; try again in a second")]
    TooManyTests,
    #[error(
        "the target's settings are unreadable; give the masters their secrets key, or add the \
         target again with --force"
    )]
    Unreadable,
    #[error(
        "the target's author has lost the permission for it; add the target again with --force"
    )]
    AuthorDenied,
    #[error("invalid network: use an IP address or a network such as 10.0.3.0/24")]
    Network,
    #[error("{0} is not among the allowed networks; `mezzo notify allow` lists them")]
    UnknownNetwork(IpNet),
    #[error("at most {0} networks can be allowed; replace some with a larger network")]
    TooManyNetworks(usize),
}
