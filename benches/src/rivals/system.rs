//! The interface of a measured cluster manager, and the settings that all three share.

use std::time::Duration;

use anyhow::Result;

/// A generous timeout for every wait.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Memory that each task requests.
pub const TASK_MEMORY_MIB: u32 = 32;

/// The interpreter of the tasks' scripts.
pub const SHELL: &str = "/bin/bash";

/// A running cluster of one node. Dropping the cluster ends its processes and removes its files.
pub trait System {
    /// Submits `count` tasks in one request, without waiting for them. Each task runs `script`.
    fn submit(&mut self, script: &str, count: usize) -> Result<()>;

    /// Returns the last lines of the daemons' logs.
    fn logs(&self) -> String;
}
