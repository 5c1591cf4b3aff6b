//! The turns of gangs: jobs whose ranks start together or not at all.
//!
//! The [queue](run_queue) gives each role's gangs their turns, a [`reservation`] keeps resources
//! for the gang that has waited longest, and a [`trial`] finds out whether and where a gang would
//! fit. The attempts of one gang belong to its [workload](crate::workload::gang).

pub(crate) mod app_usage;
pub(crate) mod misfit;
pub(crate) mod reservation;
pub(crate) mod run_queue;
pub(crate) mod trial;
mod waiter_trial;
