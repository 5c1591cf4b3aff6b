//! Paths of a container's parts.

use std::path::PathBuf;

/// Paths of a container's parts, as its record keeps them. They follow from its ids alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerPaths {
    /// Absolute.
    pub sandbox: PathBuf,
    /// Below each hierarchy's mount point, with a leading '/'.
    pub cgroup: String,
    /// Name of the exit file, in the agent's runtime directory.
    pub exit_file: String,
}
