//! Disks that are full, slow or damaged.

mod damaged;
pub mod faults;
mod slow;
