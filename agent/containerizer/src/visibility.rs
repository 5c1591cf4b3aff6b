//! Files of the host that tasks must not see.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use mezzo_agent_accounting::is_bpffs;
use mezzo_agent_container::{Confinement, path_bytes};
use mezzo_types::Resources;

use crate::ContainerizerConfig;
use crate::host::proc_mounts::ProcMounts;
use crate::isolators::BoxError;
use crate::sandbox::{REMOVING, SANDBOXES};
use crate::volumes::Visibility;

/// Directories with the sockets of the D-Bus system bus and of each user's systemd instance. Over
/// the bus, any user can read the command lines of all processes, and start a systemd instance that
/// runs programs outside of the container.
const SYSTEMD_SOCKETS: [&str; 2] = ["/run/dbus", "/run/user"];

/// Returns the directories of [`SYSTEMD_SOCKETS`] that the `confinement` isolator hides.
fn hidden_sockets(work_dir: &Path) -> impl Iterator<Item = &'static str> {
    // Hiding a directory that contains the work directory would hide the container's own sandbox
    // too.
    SYSTEMD_SOCKETS.into_iter().filter(move |path| !work_dir.starts_with(path))
}

/// Returns the files and directories that the fetcher must refuse. `is_confined` is true if the
/// agent uses the `confinement` isolator. The fetcher itself recognizes procfs and bpffs, wherever
/// they are mounted.
pub(crate) fn unfetchable_paths(config: &ContainerizerConfig, is_confined: bool) -> Vec<PathBuf> {
    let mut paths = private_paths(config);
    if is_confined {
        paths.extend(hidden_sockets(&config.work_dir).map(PathBuf::from));
    }
    paths
}

/// Returns the agent's files and directories, which tasks must neither fetch nor mount.
pub(crate) fn private_paths(config: &ContainerizerConfig) -> Vec<PathBuf> {
    // Include the directory of the sandboxes although it is inside `work_dir`. It may be a separate
    // disk with a second mount point, and a path through that mount point would not pass through
    // `work_dir`.
    let agent_dirs =
        [config.work_dir.clone(), config.work_dir.join(SANDBOXES), config.runtime_dir.clone()];
    let volumes = config.volume_roots.iter().map(|root| root.path().to_owned());
    agent_dirs.into_iter().chain(volumes).chain(config.hidden.iter().cloned()).collect()
}

/// Creates a top-level directory for sandboxes or volumes. With the `confinement` isolator
/// (`is_confined`), only root may enter the directory, and tasks reach their own files through bind
/// mounts.
///
/// Covering the directory with a mount inside each container would not be enough. A task can pass a
/// directory descriptor to another task and exit. Linux 6.1 then detaches the first task's mounts,
/// so the descriptor leads to the uncovered directory.
pub(crate) fn create_top_directory(path: &Path, is_confined: bool) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, Permissions::from_mode(if is_confined { 0o700 } else { 0o755 }))
}

/// Makes `/sys` read-only for the container. Hides the agent's files, the sandboxes and volumes of
/// other containers, the host's additional mounts of procfs, and [`SYSTEMD_SOCKETS`].
pub(crate) fn restrict(
    confinement: &mut Confinement,
    config: &ContainerizerConfig,
    proc_mounts: &ProcMounts,
    resources: &Resources,
    sandbox: &Path,
) -> Result<(), BoxError> {
    let work_dir = &config.work_dir;
    let volumes = Visibility::new(work_dir, &config.volume_roots, resources)?;

    // Hide `/sys/fs/bpf`, although `/sys` is read-only: a process that can open a pinned eBPF map
    // can change the map even on a read-only mount.
    let agent_dirs = ["/sys/fs/bpf".into(), config.runtime_dir.clone(), work_dir.join(REMOVING)];
    confinement
        .hidden
        .extend(agent_dirs.iter().chain(&config.hidden).chain(&volumes.hidden).map(path_bytes));
    let proc_mounts = proc_mounts.mount_points()?;
    confinement.hidden.extend(proc_mounts.iter().map(path_bytes));
    confinement.hidden.extend(hidden_sockets(work_dir).map(path_bytes));

    confinement.read_only.push(path_bytes("/sys"));
    confinement.volumes.extend(volumes.visible.iter().map(path_bytes));
    confinement.sandboxes = path_bytes(work_dir.join(SANDBOXES));
    confinement.sandbox = path_bytes(sandbox);
    Ok(())
}

/// Hides the agent's pinned eBPF programs and maps in the directory that `--bpffs` names.
pub(crate) fn hide_pins(confinement: &mut Confinement, bpffs: &Path) {
    // Hide the directory only if it is a bpffs. Any other file system has no pinned objects, and
    // tasks may need its files.
    if is_bpffs(bpffs)
        && let Ok(path) = std::path::absolute(bpffs).map(path_bytes)
        && !confinement.hidden.contains(&path)
    {
        confinement.hidden.push(path);
    }
}

#[cfg(test)]
mod tests {
    use mezzo_agent_accounting::mount_bpffs;
    use nix::mount::umount;

    use super::*;

    #[test]
    fn fetcher_refuses_run_user_only_if_tasks_cannot_see_it() {
        let refuses = |work_dir: &str, is_confined| {
            let config = ContainerizerConfig::new(work_dir, "/run/mezzo", "mezzo-launcher");
            unfetchable_paths(&config, is_confined).contains(&PathBuf::from("/run/user"))
        };
        assert!(refuses("/var/lib/mezzo", true));
        assert!(!refuses("/var/lib/mezzo", false));
        assert!(!refuses("/run/user/1000/mezzo", true));
    }

    #[test]
    fn hides_pins_in_any_bpffs() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut confinement = Confinement::default();
        let mut hide = || {
            hide_pins(&mut confinement, directory.path());
            confinement.hidden.clone()
        };

        let before = hide();
        mount_bpffs(directory.path()).expect("a bpffs");
        let once = hide();
        let twice = hide();
        umount(directory.path()).expect("unmounts");

        assert!(before.is_empty(), "{before:?}");
        assert_eq!(once, [path_bytes(directory.path())]);
        assert_eq!(twice, once);
    }
}
