//! Requests for specific resources, which a COMMIT or a resize makes without an offer.

use mezzo_types::{AgentId, FrameworkId, OfferId, Resources, Value};

use crate::Obstacle;

/// The part of a request that concerns one agent. All resources are without an allocation role.
#[derive(Clone, Debug)]
pub struct AgentRequest<'a> {
    pub agent: &'a AgentId,
    pub resources: Resources,
    /// The agent's outstanding offers. The allocator cannot tell them from the resources of tasks.
    pub offers: Vec<OutstandingOffer<'a>>,
}

/// An offer that may be rescinded for a request.
#[derive(Clone, Debug)]
pub struct OutstandingOffer<'a> {
    pub id: &'a OfferId,
    pub framework: &'a FrameworkId,
    pub role: &'a str,
    pub resources: Resources,
}

/// The reason why an [`AgentRequest`] cannot be granted now.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Conflict {
    #[error("the agent is unknown, disconnected or deactivated")]
    Unavailable,
    #[error("{}", describe_shortage(wanted, unused))]
    Insufficient { wanted: Resources, unused: Resources },
    #[error("the resources are offered to a framework that comes earlier in the allocation order")]
    FairShare,
    /// A rule that also prevents offers.
    #[error("{0}")]
    Obstacle(Obstacle),
}

/// Describes the first resource in `wanted` that `unused` lacks.
fn describe_shortage(wanted: &Resources, unused: &Resources) -> String {
    let missing = wanted.without(unused);
    let shortage = missing.iter().next().and_then(|resource| {
        let Value::Scalar(lacking) = resource.value else { return None };
        let Value::Scalar(needed) = wanted.find_alike(resource)?.value else { return None };
        let name = &resource.name;
        let left = needed.saturating_sub(lacking);
        Some(match resource.reservation_role() {
            Some(role) => format!(
                "needs {needed} more {name} reserved for '{role}', but the agent has {left}"
            ),
            None => format!("needs {needed} more {name}, but the agent has {left}"),
        })
    });
    shortage.unwrap_or_else(|| format!("needs {missing}, which the agent lacks"))
}
