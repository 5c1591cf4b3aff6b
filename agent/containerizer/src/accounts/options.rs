//! Accounting options, and the bpffs directory in which programs and maps are pinned.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_access::create_owner_writable;
use mezzo_agent_accounting::{CAPACITY, PortPolicy, is_bpffs, mount_bpffs};

use super::pin_directory::check_bpffs;
use crate::host::directory_lock::lock_directory;

/// Settings of [`Accounts`](super::Accounts).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountsOptions {
    /// Enables eBPF accounting and enforcement.
    pub enabled: bool,
    /// Mount point of the bpffs; mounted if necessary.
    pub bpffs: PathBuf,
    /// Also record histograms of run-queue delays (the time that a runnable process waits for a
    /// CPU).
    pub delays: bool,
    /// Maximum number of containers that the eBPF maps can hold. Maps that a previous run of the
    /// agent created keep their old capacity.
    pub capacity: u32,
    /// The agent's own port, which no task may bind.
    pub agent_port: Option<u16>,
    /// Ports that only the container that holds the port may use. Must be empty without the
    /// isolator `ports`, which grants the ports.
    pub offered_ports: Vec<u16>,
    /// The value of `--ports-policy`.
    pub port_policy: PortPolicy,
}

impl Default for AccountsOptions {
    fn default() -> Self {
        AccountsOptions {
            enabled: true,
            bpffs: "/sys/fs/bpf".into(),
            delays: true,
            capacity: CAPACITY,
            agent_port: None,
            offered_ports: Vec::new(),
            port_policy: PortPolicy::Protect,
        }
    }
}

impl AccountsOptions {
    /// Returns the bpffs directory that has one subdirectory of pinned programs and maps per agent.
    pub(super) fn agents_dir(&self) -> PathBuf {
        self.bpffs.join("mezzo")
    }

    /// Returns the bpffs directory in which an agent pins its eBPF maps and links. The directory is
    /// named after the agent's root cgroup `cgroups_root`, which only one agent at a time may use.
    pub fn pins(&self, cgroups_root: &str) -> PathBuf {
        // File names in a bpffs cannot contain dots or slashes, so escape them. Escape `_` too, so
        // that different roots never get the same name.
        let name = cgroups_root.trim_matches('/').replace('_', "__").replace('.', "_d");
        self.agents_dir().join(name.replace('/', "_s"))
    }
}

/// Maximum time to wait for the lock on the bpffs mount point, which an agent holds while it mounts
/// the bpffs or replaces an entry. The wait is limited because any local user can take that lock
/// and keep it.
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Mounts a bpffs on an empty directory unless it is mounted already. Takes a lock, because two
/// agents that mount concurrently would hide each other's pins.
pub(super) fn ensure_bpffs(bpffs: &Path) -> io::Result<()> {
    if is_bpffs(bpffs) {
        return Ok(());
    }

    check_bpffs(bpffs, create_owner_writable).map_err(io::Error::other)?;
    let _lock = lock_directory(bpffs, LOCK_TIMEOUT)?;
    if is_bpffs(bpffs) {
        return Ok(());
    }
    if std::fs::read_dir(bpffs)?.next().is_some() {
        // The mount would hide the directory's contents from the whole machine.
        return Err(io::ErrorKind::DirectoryNotEmpty.into());
    }

    mount_bpffs(bpffs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn does_not_mount_over_non_empty_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join("file"), "").expect("writes");
        let error = ensure_bpffs(directory.path()).expect_err("must not mount");
        assert_eq!(error.kind(), io::ErrorKind::DirectoryNotEmpty);
        assert!(directory.path().join("file").exists());
    }

    #[test]
    fn escapes_cgroup_root_in_pin_path() {
        let options = AccountsOptions::default();
        assert_eq!(options.pins("/mezzo/a.b_c/"), Path::new("/sys/fs/bpf/mezzo/mezzo_sa_db__c"));
    }
}
