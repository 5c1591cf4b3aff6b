//! The attempts of one gang to start all its ranks together. The turns of the gangs are decided in
//! [`gangs`](crate::gangs).

pub(super) mod attempt;
mod declined_offers;
pub(crate) mod placement;
pub(super) mod wait;

use std::time::Duration;

/// Maximum launch delay, and maximum time for the end of an attempt, through which a run keeps its
/// turn. A later gang would otherwise take the agents of each retry, and a longer time would leave
/// them idle.
pub(crate) const SHORT_DELAY: Duration = Duration::from_secs(60);
