//! Resource limits of a container's processes; see setrlimit(2).

use mezzo_proto::v1::r_limit_info::RLimit;
use mezzo_proto::v1::r_limit_info::r_limit::Type;

use super::{ContainerError, ContainerRequest};

/// A soft and a hard limit, in the units of setrlimit(2). `u64::MAX` means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rlimit {
    /// The resource; never `Unknown`.
    pub kind: Type,
    pub soft: u64,
    pub hard: u64,
}

impl Rlimit {
    /// Converts an `RLimit` message. As in Mesos, a limit without values is unlimited.
    pub(super) fn parse(limit: &RLimit) -> Result<Self, ContainerError> {
        let kind = limit.r#type();
        let invalid = |rule| {
            ContainerError::new(format!("{} in container.rlimit_info", kind.as_str_name()), rule)
        };
        match (kind, limit.soft, limit.hard) {
            (Type::Unknown, ..) => Err(invalid("set a type such as RLMT_NOFILE")),
            (_, None, None) => Ok(Rlimit { kind, soft: u64::MAX, hard: u64::MAX }),
            (_, Some(soft), Some(hard)) => Ok(Rlimit { kind, soft, hard }),
            _ => Err(invalid("set both soft and hard, or neither for no limit")),
        }
    }

    /// Parses the value of Docker's `ulimit`: `NAME=SOFT[:HARD]`, where -1 means unlimited.
    pub(super) fn parse_ulimit(text: &str) -> Option<Self> {
        let (name, values) = text.split_once('=')?;
        let kind = Type::from_str_name(&format!("RLMT_{}", name.to_ascii_uppercase()))?;
        let number = |text: &str| if text == "-1" { Some(u64::MAX) } else { text.parse().ok() };
        let (soft, hard) = values.split_once(':').unwrap_or((values, values));
        Some(Rlimit { kind, soft: number(soft)?, hard: number(hard)? })
    }
}

impl ContainerRequest {
    pub(super) fn add_rlimit(&mut self, limit: Rlimit) -> Result<(), ContainerError> {
        let Rlimit { kind, soft, hard } = limit;
        let rule = if soft > hard {
            format!("the soft limit {soft} must not exceed the hard limit {hard}")
        } else if self.rlimits.iter().any(|other| other.kind == kind) {
            "it may be set only once".to_owned()
        } else {
            self.rlimits.push(limit);
            return Ok(());
        };
        Err(ContainerError::new(format!("the resource limit {}", kind.as_str_name()), rule))
    }
}
