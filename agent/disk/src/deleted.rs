//! Finds deleted files that still take space, because a process has them open or mapped.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use mezzo_agent_sys::share_descriptors;
use rustix::fs::{
    AtFlags, CWD, FsWord, MemfdFlags, StatxFlags, fstat, makedev, memfd_create, statfs, statx,
};

use crate::Usage;
use crate::file_system::XFS_SUPER_MAGIC;

/// The suffix of a deleted file's path in `/proc`.
const DELETED: &[u8] = b" (deleted)";
const OVERLAYFS_SUPER_MAGIC: FsWord = 0x794c_7630;
/// Maximum number of files that one search reports, and remembers in order to report them once.
/// Further deleted open files do not count.
const FILES_MAX: usize = 1 << 20;

/// A file without links.
#[derive(Debug)]
pub struct DeletedFile {
    /// The last path in the mount namespace of the process. Empty if it is longer than `PATH_MAX`.
    pub path: PathBuf,
    /// Id of the mount through which the file was opened, as in `/proc/PID/mountinfo`.
    pub mount_id: u64,
    pub device: u64,
    pub is_on_overlay: bool,
    pub usage: Usage,
}

/// Returns each deleted file of the processes once, and skips processes that exit. `proceed` is
/// called before each descriptor and mapping. It may sleep, or return false to end the search.
/// Files on the devices that `is_remote` accepts are skipped, because statfs(2) waits for their
/// servers. Memfds are skipped too, because they take no disk space.
///
/// Misses a file whose only descriptor is in the queue of a Unix socket, because `/proc` does not
/// show such files.
pub fn deleted_files(
    pids: &[i32],
    is_remote: impl Fn(u64) -> bool,
    mut proceed: impl FnMut() -> bool,
) -> impl Iterator<Item = DeletedFile> {
    let threads = pids.iter().copied().flat_map(threads_with_own_descriptors);
    let links = threads
        .flat_map(|thread| entries(format!("/proc/{thread}/fd")).map(Some).chain(mappings(thread)));
    let mut seen = HashSet::new();
    links
        .take_while(move |_| proceed())
        .filter_map(move |link| inspect(&link?, &is_remote, &mut seen))
        .take(FILES_MAX)
}

/// Returns a thread for each descriptor table of a process. The main thread is not enough: it may
/// have exited, and other threads may have unshared their tables.
fn threads_with_own_descriptors(pid: i32) -> Vec<i32> {
    let paths = entries(format!("/proc/{pid}/task"));
    let mut threads =
        Vec::from_iter(paths.filter_map(|path| path.file_name()?.to_str()?.parse().ok()));
    threads.dedup_by(|next, kept| share_descriptors(*kept, *next).unwrap_or(true));
    threads
}

fn entries(directory: String) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().map_while(Result::ok).map(|entry| entry.path())
}

/// Returns an item for each mapping: the link to its file, if that file may be deleted.
fn mappings(thread: i32) -> impl Iterator<Item = Option<PathBuf>> {
    let maps = File::open(format!("/proc/{thread}/maps")).into_iter();
    maps.flat_map(|maps| BufReader::new(maps).split(b'\n')).map_while(Result::ok).map(move |line| {
        let range = line.strip_suffix(DELETED)?.split(|byte| *byte == b' ').next()?;
        let (start, end) = str::from_utf8(range).ok()?.split_once('-')?;
        // Unlike `maps`, `map_files` has no leading zeros.
        let [start, end] = [start, end].map(|address| address.trim_start_matches('0'));
        Some(format!("/proc/{thread}/map_files/{start}-{end}").into())
    })
}

fn inspect(
    link: &Path,
    is_remote: impl Fn(u64) -> bool,
    seen: &mut HashSet<(u64, u64)>,
) -> Option<DeletedFile> {
    let path = match fs::read_link(link) {
        Ok(target) => {
            OsStr::from_bytes(target.as_os_str().as_bytes().strip_suffix(DELETED)?).into()
        }
        Err(error) if error.kind() == ErrorKind::InvalidFilename => PathBuf::new(),
        Err(_) => return None,
    };

    let stat =
        statx(CWD, link, AtFlags::STATX_DONT_SYNC, StatxFlags::BASIC_STATS | StatxFlags::MNT_ID)
            .ok()?;
    let device = makedev(stat.stx_dev_major, stat.stx_dev_minor);
    if stat.stx_nlink > 0 || holds_memfds(device) {
        return None;
    }
    if is_remote(device) || !seen.insert((device, stat.stx_ino)) {
        return None;
    }

    let kind = statfs(link).map(|stats| stats.f_type);
    let is_on_overlay = kind == Ok(OVERLAYFS_SUPER_MAGIC);
    let mut usage = Usage::of_file(stat.stx_blocks);
    // An overlay does not show whether its writable layer is on XFS.
    if is_on_overlay || kind == Ok(XFS_SUPER_MAGIC) {
        usage = usage.without_preallocation(stat.stx_size);
    }
    Some(DeletedFile { path, mount_id: stat.stx_mnt_id, device, is_on_overlay, usage })
}

/// Returns whether `device` is the kernel's internal file system for memfds. Their names prove
/// nothing, because a task can give such a name to a file on disk.
fn holds_memfds(device: u64) -> bool {
    static DEVICE: LazyLock<Option<u64>> = LazyLock::new(|| {
        let memfd = memfd_create("probe", MemfdFlags::CLOEXEC).ok()?;
        Some(fstat(&memfd).ok()?.st_dev)
    });
    *DEVICE == Some(device)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn skips_memfds() {
        let _memfd = memfd_create("held", MemfdFlags::CLOEXEC).unwrap();
        let pids = [std::process::id().cast_signed()];
        let mut files = deleted_files(&pids, |_| false, || true);
        assert!(!files.any(|file| file.path.ends_with("memfd:held")));
    }

    #[test]
    fn finds_open_and_mapped_files_once() {
        let directory = tempfile::tempdir().unwrap();
        let script =
            "fallocate -l 2M open; exec 3<open 4<open 5>'linked (deleted)'; cp /bin/bash mapped
                      exec ./mapped -c 'rm open mapped; echo; read'";
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .current_dir(&directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = shell.stderr(Stdio::null()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

        let files = Vec::from_iter(deleted_files(&[child.id() as i32], |_| false, || true));
        assert_eq!(deleted_files(&[child.id() as i32], |_| true, || true).count(), 0);
        child.wait().unwrap();
        let names = Vec::from_iter(files.iter().filter_map(|file| file.path.file_name()));
        assert_eq!(names, ["open", "mapped"]);
        assert_eq!(files[0].usage.bytes >> 20, 2);
    }
}
