//! Gangs: jobs whose ranks start together or not at all.
//!
//! The [queue](run_queue) gives each role's gangs their turns, a [`reservation`] keeps resources
//! for the gang that has waited longest, and a [`placement`] spreads the ranks over a set of
//! offers. The attempts of one gang belong to its [workload](crate::workload).

pub(crate) mod placement;
pub(crate) mod reservation;
pub(crate) mod run_queue;
