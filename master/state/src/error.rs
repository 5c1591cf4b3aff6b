//! The reasons for which a call is refused.

use mezzo_master_core::{Refusal, RefusalKind};
use mezzo_types::{VIP_DOMAIN, cluster_domain};

/// A refused call. It has changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    #[error("invalid {field}: {rule}")]
    Invalid { field: &'static str, rule: &'static str },
    #[error("too many {unit}: the call has {found}, and the maximum is {max}")]
    TooMany { unit: &'static str, found: usize, max: usize },
    #[error("the stored state of {owner} would exceed {} MiB; delete keys first", .max_bytes >> 20)]
    Full { owner: &'static str, max_bytes: usize },
    #[error("this principal already has {0} leases; release a lease first")]
    TooManyLeases(usize),
    #[error("write number {found} arrived after write number {last}, and was discarded")]
    OutOfOrder { found: u64, last: u64 },
    #[error("this principal has no framework with the given id; subscribe first")]
    UnknownFramework,
    #[error(
        "the domain '{0}.mesos' is reserved or belongs to another principal; give the framework \
         another name, or see the masters' --dns-owners"
    )]
    ZoneTaken(String),
    #[error(
        "invalid cluster name '{name}': must be an IPv4 address, or a DNS name in lower case below \
         {domain} or {zone}.{VIP_DOMAIN}",
        domain = cluster_domain(.zone)
    )]
    ClusterName { name: String, zone: String },
    #[error(transparent)]
    DiskFull(Refusal),
}

impl From<StateError> for Refusal {
    fn from(error: StateError) -> Self {
        let kind = match error {
            StateError::Invalid { .. } | StateError::ClusterName { .. } => RefusalKind::Invalid,
            StateError::TooMany { .. } | StateError::Full { .. } | StateError::TooManyLeases(_) => {
                RefusalKind::TooLarge
            }
            StateError::OutOfOrder { .. } => RefusalKind::Conflict,
            StateError::UnknownFramework => RefusalKind::NotFound,
            StateError::ZoneTaken(_) => RefusalKind::Denied,
            StateError::DiskFull(_) => RefusalKind::Unavailable,
        };
        Self::new(kind, error)
    }
}

pub(crate) fn require(
    is_valid: bool,
    field: &'static str,
    rule: &'static str,
) -> Result<(), StateError> {
    if is_valid { Ok(()) } else { Err(StateError::Invalid { field, rule }) }
}

/// Checks a count in a call against its limit. `unit` names the counted things, in the plural.
///
/// # Errors
/// `found` exceeds `max`.
pub fn at_most(max: usize, unit: &'static str, found: usize) -> Result<(), StateError> {
    if found <= max { Ok(()) } else { Err(StateError::TooMany { unit, found, max }) }
}
