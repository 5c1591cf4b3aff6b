//! Limits the disk space of containers and volumes (`docs/operate/disks.md`). [`Disks`] is the
//! entry point.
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
//!
//! # Known risks
//! - Without a project quota, a task can overshoot between measurements, delay them with a lock,
//!   and hide files by moving them or by keeping deleted files in a socket. Three tasks in a row
//!   can add to a full volume, and an executor can write to an ended task's volume. On XFS, and in
//!   deleted files of an image, preallocation hides up to twice a file's length.
//! - Project quotas never cover logs and named volumes. A task can stop log rotation by replacing
//!   its `stdout` or `stderr`.
//! - A task without `disk` can fill the disk up to the reserve, so that the agent refuses new tasks
//!   and trims the logs of other tasks.
//! - A task can take every free block or inode, such as through `/tmp`. The agent then delays all
//!   status updates and health checks. A separate disk for sandboxes does not prevent that.
//! - The agent's copies of a task's logs, fetched files and layers are not charged to the task's
//!   I/O limits, and a small archive can unpack to gigabytes.
//! - A task can hold inode locks almost all the time, which delays listings, renames, the removal
//!   of sandboxes and operations on volumes, also for other tenants.
//! - A task can lock the output pipe or the sandbox of a second task that has passed it a
//!   descriptor. Until the first task is killed, the second task cannot end, and the agent cannot
//!   exit.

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
