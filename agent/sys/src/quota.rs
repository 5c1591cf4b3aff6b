//! Project quotas (quotactl(2)) and the project ids of files (ioctl_xfs_fsgetxattr(2)), on ext4 and
//! XFS.
//!
//! The quota calls take any descriptor of the file system, and need Linux 5.14.

use std::io;
use std::os::fd::{AsFd, AsRawFd};

use nix::errno::Errno;

/// The ioctl request that changes a file's project.
pub const FS_IOC_FSSETXATTR: u32 = 0x401c_5820;
const FS_IOC_FSGETXATTR: u32 = 0x801c_581f;
const FS_XFLAG_PROJINHERIT: u32 = 0x200;

// From `linux/quota.h` and `linux/dqblk_xfs.h`.
const PRJQUOTA: u32 = 2;
const Q_GETQUOTA: u32 = 0x80_0007;
const Q_SETQUOTA: u32 = 0x80_0008;
const Q_GETNEXTQUOTA: u32 = 0x80_0009;
const Q_XGETQSTATV: u32 = 0x5808;
const FS_QUOTA_PDQ_ENFD: u16 = 0x20;

/// The usage and limits of a project: `struct if_nextdqblk`. A limit of 0 means no limit.
///
/// `struct if_dqblk` has the same layout, with padding in place of `id`.
#[derive(Clone, Copy, Debug, Default)]
#[repr(C)]
pub struct ProjectQuota {
    pub limit_kib: u64,
    soft_limit_kib: u64,
    pub bytes: u64,
    pub limit_inodes: u64,
    soft_limit_inodes: u64,
    pub inodes: u64,
    grace_ends: [u64; 2],
    valid: u32,
    pub id: u32,
}

/// `struct fs_quota_statv`.
#[derive(Default)]
#[repr(C)]
struct QuotaState {
    version: i8,
    padding: u8,
    flags: u16,
    cached_quotas: u32,
    rest: [u64; 19],
}

/// `struct fsxattr`.
#[derive(Default)]
#[repr(C)]
struct FileAttributes {
    flags: u32,
    extents: [u32; 2],
    project: u32,
    rest: [u32; 3],
}

/// Returns whether the file system enforces project quotas.
pub fn enforces_project_quotas(file_system: impl AsFd) -> bool {
    let mut state = QuotaState { version: 1, ..QuotaState::default() };
    // SAFETY: the command takes a `struct fs_quota_statv`.
    let result = unsafe { quotactl(file_system, Q_XGETQSTATV, 0, &mut state) };
    result.is_ok() && state.flags & FS_QUOTA_PDQ_ENFD != 0
}

/// Returns the quota of project `id`. All amounts of an unused project are 0.
pub fn project_quota(file_system: impl AsFd, id: u32) -> io::Result<ProjectQuota> {
    let mut quota = ProjectQuota::default();
    // SAFETY: the command takes a `struct if_dqblk`.
    match unsafe { quotactl(file_system, Q_GETQUOTA, id, &mut quota) } {
        Ok(()) | Err(Errno::ENOENT) => Ok(ProjectQuota { id, ..quota }),
        Err(errno) => Err(errno.into()),
    }
}

/// Returns the first project that has files or limits, and whose id is at least `id`.
pub fn next_project_quota(file_system: impl AsFd, id: u32) -> io::Result<Option<ProjectQuota>> {
    let mut quota = ProjectQuota::default();
    // SAFETY: the command takes a `struct if_nextdqblk`.
    match unsafe { quotactl(file_system, Q_GETNEXTQUOTA, id, &mut quota) } {
        Ok(()) => Ok(Some(quota)),
        Err(Errno::ENOENT) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// Sets the hard limits of project `id`. A limit of 0 means no limit.
pub fn limit_project(
    file_system: impl AsFd,
    id: u32,
    limit_kib: u64,
    limit_inodes: u64,
) -> io::Result<()> {
    let mut quota = ProjectQuota {
        limit_kib,
        limit_inodes,
        valid: libc::QIF_LIMITS,
        ..ProjectQuota::default()
    };
    // SAFETY: the command takes a `struct if_dqblk`.
    Ok(unsafe { quotactl(file_system, Q_SETQUOTA, id, &mut quota) }?)
}

/// Returns the project id of a file or directory; 0 if it has no project.
pub fn project_id(file: impl AsFd) -> io::Result<u32> {
    Ok(attributes(file)?.project)
}

/// Moves a file or directory into project `id`. With `inherit`, new files in the directory get that
/// project too.
pub fn set_project_id(file: impl AsFd, id: u32, inherit: bool) -> io::Result<()> {
    let mut attributes = FileAttributes { project: id, ..attributes(&file)? };
    if inherit {
        attributes.flags |= FS_XFLAG_PROJINHERIT;
    }
    let fd = file.as_fd().as_raw_fd();
    // SAFETY: the descriptor is open, and the kernel reads one `struct fsxattr`.
    Errno::result(unsafe { libc::ioctl(fd, FS_IOC_FSSETXATTR as _, &raw const attributes) })?;
    Ok(())
}

fn attributes(file: impl AsFd) -> io::Result<FileAttributes> {
    let fd = file.as_fd().as_raw_fd();
    let mut attributes = FileAttributes::default();
    // SAFETY: the descriptor is open, and the kernel writes one `struct fsxattr`.
    Errno::result(unsafe { libc::ioctl(fd, FS_IOC_FSGETXATTR as _, &raw mut attributes) })?;
    Ok(attributes)
}

/// # Safety
/// `T` must have the layout of the structure that `command` takes.
unsafe fn quotactl<T>(
    file_system: impl AsFd,
    command: u32,
    id: u32,
    data: &mut T,
) -> Result<(), Errno> {
    let fd = file_system.as_fd().as_raw_fd();
    let command = command << 8 | PRJQUOTA;
    // SAFETY: the descriptor is open, and the kernel accesses only one `T`, as the caller
    // guarantees.
    let result =
        unsafe { libc::syscall(libc::SYS_quotactl_fd, fd, command, id, std::ptr::from_mut(data)) };
    Errno::result(result).map(drop)
}
