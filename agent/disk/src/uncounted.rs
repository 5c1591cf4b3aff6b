//! Files that are in the directory of a project, but not in the project.
//!
//! The kernel creates each file in its directory's project, and refuses with EXDEV to link or
//! rename a file of another project, even within the directory. So these functions keep the file in
//! the project for a moment, with a raised limit. In a directory without an open [`Project`], they
//! are plain system calls.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use mezzo_agent_sys::set_project_id;
use rustix::fs::{AtFlags, Mode, OFlags, open, openat, renameat, statat};
use rustix::io::Errno;

use crate::{Project, Usage};

/// Room for one more directory entry. XFS reserves blocks for the worst case.
const ENTRY: Usage = Usage { bytes: 512 << 10, inodes: 1 };

/// Creates an uncounted file with mode 0644, and opens it for reading and writing.
///
/// # Errors
/// Fails if the name exists.
pub fn create_uncounted(directory: BorrowedFd<'_>, name: &str) -> io::Result<File> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let create = || Ok(File::from(openat(directory, name, flags, Mode::from_raw_mode(0o644))?));
    let Some(project) = project_of(directory) else { return create() };
    project.with_room(ENTRY, || {
        let file = create()?;
        leave(&project, &file, directory, name)?;
        Ok(file)
    })
}

/// Renames a file within `directory`. An uncounted file stays uncounted, unless this process is
/// killed meanwhile.
///
/// # Errors
/// Fails as rename(2) does.
pub fn rename_uncounted(directory: BorrowedFd<'_>, from: &str, to: &str) -> io::Result<()> {
    let rename = || renameat(directory, from, directory, to);
    let Some(project) = project_of(directory) else { return Ok(rename()?) };
    match project.with_room(ENTRY, || Ok(rename()))? {
        Err(Errno::XDEV) => {}
        result => return Ok(result?),
    }

    let file = open_regular(directory, from)?;
    project.with_room(Usage::of_file(file.metadata()?.blocks()) + ENTRY, || {
        set_project_id(&file, project.id, false)?;
        let renamed = rename();
        leave(&project, &file, directory, if renamed.is_ok() { to } else { from })?;
        Ok(renamed?)
    })
}

/// Takes a file out of its project, for example after an interrupted [`rename_uncounted`].
///
/// # Errors
/// Fails if `name` is not a regular file.
pub fn stop_counting(directory: BorrowedFd<'_>, name: &str) -> io::Result<()> {
    let file = open_regular(directory, name)?;
    let Some(project) = Project::of(&file) else { return Ok(()) };
    leave(&project, &file, directory, name)
}

/// Takes `file` out of the project, if `name` is its only name. The file's owner may have renamed
/// or linked it while it was in the project, to get an uncounted file that the caller does not
/// know.
fn leave(project: &Project, file: &File, directory: BorrowedFd<'_>, name: &str) -> io::Result<()> {
    let inode = file.metadata()?.ino();
    // Check afterwards, when the kernel refuses further names.
    set_project_id(file, 0, false)?;
    match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
        Ok(stat) if stat.st_ino == inode && stat.st_nlink == 1 => Ok(()),
        _ => set_project_id(file, project.id, false),
    }
}

/// Returns the project of a directory, whose descriptor may have `O_PATH`.
fn project_of(directory: BorrowedFd<'_>) -> Option<Arc<Project>> {
    Project::of(openat(directory, ".", OFlags::CLOEXEC, Mode::empty()).ok()?)
}

/// Checks the type of a file before opening it, because opening a pipe or a device can block or
/// have effects.
fn open_regular(directory: BorrowedFd<'_>, name: &str) -> io::Result<File> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = File::from(openat(directory, name, flags, Mode::empty())?);
    if !file.metadata()?.is_file() {
        return Err(Errno::INVAL.into());
    }
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    Ok(open(path, OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?.into())
}
