//! Disks that are full, slow or damaged, and the limits that keep tasks from filling them.

mod damaged;
pub mod faults;
mod fixture;
mod growth;
mod io_limits;
mod limits;
mod project_quotas;
mod reserve;
mod resized;
mod slow;
pub mod teams;
mod volumes;
