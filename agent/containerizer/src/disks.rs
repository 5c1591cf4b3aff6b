//! Limits the disk space of containers and volumes (`docs/tasks/disk.md`). [`Disks`] is the entry
//! point.
//!
//! - `account`, `volume`: the usage and the limit of one container, and of one volume;
//! - `overdraft`: the space that growing volumes may use beyond their sizes;
//! - `tree`: a directory that either has a project quota or is walked;
//! - `logs`, `deleted`: the files that do not count, and the files that a walk cannot see;
//! - `marker`: the data about a container that survives a restart of the agent;
//! - `monitor`, `pace`: when to measure, and how fast;
//! - `breach`, `overfill`: the end of a container that exceeds a limit, and the next starts on a
//!   full volume;
//! - `eviction`, `cleanup`: keep the agent's reserve free;
//! - `occupancy`, `lack_of_room`: tell users who takes the space;
//! - `isolator`: the connection to the life cycle of containers.
//!
//! A task can delay system calls on its files for hours, so no lock is held while such files are
//! measured.

mod account;
mod breach;
mod cleanup;
mod deleted;
mod eviction;
mod handle;
mod isolator;
mod lack_of_room;
mod logs;
mod marker;
mod monitor;
mod occupancy;
mod options;
mod overdraft;
mod overfill;
mod pace;
mod tree;
mod volume;
mod volume_table;

pub(crate) use eviction::keep_reserve;
pub use handle::{DiskUsage, Disks};
pub(crate) use lack_of_room::report_lack_of_room;
pub use mezzo_agent_disk::Reserve;
pub(crate) use monitor::monitor;
pub use options::DiskOptions;
pub use tree::FileSystems;
pub use volume::VolumeUsage;
pub use volume_table::NamedVolumeError;
