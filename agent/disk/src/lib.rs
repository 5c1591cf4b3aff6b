//! Measures and limits the disk space of directory trees. Knows nothing about tasks.
//!
//! - [`FileSystem`], [`Project`]: project quotas, with which the kernel counts and limits a tree on
//!   ext4 and XFS;
//! - [`create_uncounted`], [`rename_uncounted`], [`stop_counting`]: files in such a tree that its
//!   quota ignores;
//! - [`forbid_project_changes`]: the seccomp filter that keeps files in their project;
//! - [`walk`](fn@walk), [`deleted_files`]: measuring without quotas;
//! - [`Reserve`], [`Shortage`]: the free space to keep;
//! - [`Cleanup`], [`Growth`]: the choice of victims when that space is missing.
//!
//! Hostile processes may change the trees at any time. They can also delay each call that accesses
//! their files.

mod deleted;
mod file_system;
mod filter;
mod pressure;
mod project;
mod reserve;
mod uncounted;
mod usage;
mod walk;

pub use deleted::{DeletedFile, deleted_files};
pub use file_system::{FileSystem, NoQuotas};
pub use filter::forbid_project_changes;
pub use pressure::{Cleanup, Ending, Footprint, Growth, RELEASE_TIME};
pub use project::Project;
pub use reserve::{Reserve, Shortage, Space};
pub use uncounted::{create_uncounted, rename_uncounted, stop_counting};
pub use usage::Usage;
pub use walk::walk;
