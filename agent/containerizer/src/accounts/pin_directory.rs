//! Keeps other local users out of the bpffs directory that has the pins of all agents.
//!
//! By default, all users may create entries in a bpffs (mode 1777). The agent opens and deletes
//! pins by path, so it uses this directory only if no other user can change or replace it.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::SystemTime;

use mezzo_access::{DirectoryError, create_and_check, create_owner_writable};
use nix::unistd::geteuid;

use super::options::{AccountsOptions, LOCK_TIMEOUT};
use crate::host::directory_lock::lock_directory;

/// Write permission for the group and for all users.
const SHARED_WRITE: u32 = 0o022;
const STICKY: u32 = 0o1000;

/// Returns whether the directory exists, and no other user can change or replace it.
pub(super) fn is_protected(options: &AccountsOptions) -> bool {
    let protects_entries = |mode: u32| mode & SHARED_WRITE == 0 || mode & STICKY != 0;
    check_bpffs(&options.bpffs, |_| Ok(())).is_ok()
        && fs::metadata(&options.bpffs).is_ok_and(|bpffs| protects_entries(bpffs.mode()))
        && is_own_directory(&options.agents_dir())
}

/// Creates the directory for the pins of all agents if it is missing. If another user could control
/// an existing entry with that name, renames the entry without following or entering it, and
/// creates a new directory.
pub(super) fn claim(options: &AccountsOptions) -> Result<(), DirectoryError> {
    let bpffs = &options.bpffs;
    let agents = options.agents_dir();
    check_bpffs(bpffs, create_owner_writable)?;
    create_if_missing(&agents)?;
    if is_protected(options) {
        return Ok(());
    }

    // First remove other users' write access to the bpffs. Otherwise another user could recreate
    // the entry right after the rename below.
    let mode = fs::metadata(bpffs)?.mode();
    fs::set_permissions(bpffs, Permissions::from_mode(mode & !SHARED_WRITE))?;
    tracing::warn!(
        bpffs = %bpffs.display(),
        "removed other users' write access to the BPF file system, because it let them change the \
         files that keep the agent's eBPF programs loaded"
    );

    // Check again: the first `check_bpffs` may have returned at the world-writable mode, without
    // checking the owner.
    check_bpffs(bpffs, |_| Ok(()))?;

    // The lock keeps this agent from renaming the directory that another agent has just created.
    let _lock = lock_directory(bpffs, LOCK_TIMEOUT)?;
    create_if_missing(&agents)?;
    if !is_own_directory(&agents) {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let renamed = bpffs.join(format!("mezzo_untrusted_{}", now.as_nanos()));
        fs::rename(&agents, &renamed)?;
        tracing::warn!(
            from = %agents.display(),
            to = %renamed.display(),
            "renamed a bpffs entry that another user controls; inspect it and delete it"
        );
        create_if_missing(&agents)?;
    }
    Ok(())
}

/// Calls `create`, and checks the owners and modes along the path of the bpffs. The rules are those
/// for the agent's work directory, except that the bpffs itself may be world-writable.
pub(super) fn check_bpffs(
    bpffs: &Path,
    create: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<(), DirectoryError> {
    match create_and_check(bpffs, create) {
        Err(DirectoryError::WorldWritable(path)) if path == bpffs => Ok(()),
        result => result.map(drop),
    }
}

/// Returns whether `path` is a directory, not a symbolic link, to which only the agent's user may
/// write.
fn is_own_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|entry| {
        entry.is_dir() && entry.uid() == geteuid().as_raw() && entry.mode() & SHARED_WRITE == 0
    })
}

fn create_if_missing(path: &Path) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{lchown, symlink};
    use std::os::unix::process::CommandExt;
    use std::process::Command;

    use mezzo_agent_accounting::{discard, mount_bpffs};
    use nix::mount::{MntFlags, umount2};

    use super::*;

    const NOBODY: u32 = 65_534;

    /// A private bpffs, next to a directory `victim`.
    struct Host {
        options: AccountsOptions,
        directory: tempfile::TempDir,
    }

    impl Host {
        fn new(mode: u32) -> Self {
            let directory = tempfile::tempdir().unwrap();
            fs::set_permissions(directory.path(), Permissions::from_mode(0o755)).unwrap();
            fs::create_dir(directory.path().join("victim")).unwrap();
            fs::write(directory.path().join("victim/file"), "").unwrap();
            let bpffs = directory.path().join("bpf");
            mount_bpffs(&bpffs).unwrap();
            fs::set_permissions(&bpffs, Permissions::from_mode(mode)).unwrap();
            Host { options: AccountsOptions { bpffs, ..AccountsOptions::default() }, directory }
        }

        /// Runs a shell script in the bpffs as the user `nobody`. In the script, `$0` is the path
        /// of the directory `victim`. Returns whether the script succeeded.
        fn attack(&self, script: &str) -> bool {
            let mut shell = Command::new("sh");
            shell.args(["-ec", script]).arg(self.directory.path().join("victim"));
            shell.current_dir(&self.options.bpffs).uid(NOBODY).gid(NOBODY);
            shell.output().unwrap().status.success()
        }
    }

    impl Drop for Host {
        fn drop(&mut self) {
            let _ = umount2(&self.options.bpffs, MntFlags::MNT_DETACH);
        }
    }

    #[test]
    fn replaces_entry_of_another_user_without_following_it() {
        for script in [
            "mkdir -p mezzo/agent; ln -s $0 mezzo/agent/v0",
            "mkdir -p own/agent; ln -s $0 own/agent/v0; ln -s own mezzo",
            "ln -s $0 mezzo",
            "ln -s missing mezzo",
        ] {
            let host = Host::new(0o1777);
            assert!(host.attack(script), "{script}");
            assert!(!is_protected(&host.options), "{script}");

            claim(&host.options).unwrap();
            assert!(is_protected(&host.options), "{script}");

            discard(&host.options.pins("agent")).unwrap();
            assert!(host.directory.path().join("victim/file").exists(), "{script}");
            assert!(!host.attack("mkdir other"), "the bpffs must be closed");
        }
    }

    #[test]
    fn keeps_own_directory_and_mode_of_sticky_bpffs() {
        let host = Host::new(0o1777);
        claim(&host.options).unwrap();
        fs::create_dir(host.options.pins("agent")).unwrap();
        claim(&host.options).unwrap();
        assert!(host.options.pins("agent").exists());
        assert!(host.attack("mkdir other"));
        assert!(!host.attack("mv mezzo taken || mkdir mezzo/other"));
    }

    #[test]
    fn closes_bpffs_without_sticky_bit() {
        let host = Host::new(0o777);
        claim(&host.options).unwrap();
        assert!(is_protected(&host.options));
        assert!(!host.attack("mv mezzo taken"));
    }

    #[test]
    fn rejects_bpffs_behind_link_of_another_user() {
        let host = Host::new(0o1777);
        let bpffs = host.options.bpffs.join("link");
        symlink("../victim", &bpffs).unwrap();
        lchown(&bpffs, Some(NOBODY), None).unwrap();
        let result = claim(&AccountsOptions { bpffs, ..AccountsOptions::default() });
        assert!(matches!(result, Err(DirectoryError::Owner { .. })), "{result:?}");
        assert!(!host.directory.path().join("victim/mezzo").exists());
    }
}
