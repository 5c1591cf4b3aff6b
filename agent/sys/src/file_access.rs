//! Lets a privileged daemon open files with a user's permissions.

use std::io;
use std::thread;

use nix::unistd::{Gid, Uid, setfsgid, setfsuid};

use crate::limit_capabilities;

/// `CAP_DAC_OVERRIDE` and `CAP_DAC_READ_SEARCH`, the capabilities that let root open every file.
const FILE_CAPABILITIES: u64 = 1 << 1 | 1 << 2;

/// The user and the groups that the kernel checks file permissions against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileAccess<'a> {
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups.
    pub groups: &'a [u32],
}

/// Runs `work` on a new thread that has exactly this user's access to files, and returns its
/// result.
///
/// The thread drops all capabilities, but keeps `CAP_DAC_OVERRIDE` and `CAP_DAC_READ_SEARCH` if
/// `user` is root. Credentials belong to a thread, so the rest of the process is not affected. The
/// thread ends after `work`, so no other code runs with these credentials. The thread keeps the
/// caller's real user id, so the user's own processes cannot send signals to it.
///
/// The caller must be root, or this fails with `EPERM`.
pub fn with_file_access<T: Send>(
    user: FileAccess<'_>,
    work: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    thread::scope(|scope| {
        let as_user = || {
            switch_to_user(user)?;
            Ok(work())
        };
        let thread = thread::Builder::new().spawn_scoped(scope, as_user)?;
        thread.join().unwrap_or_else(|_| {
            Err(io::Error::other(
                "the thread that accesses files with a user's permissions panicked",
            ))
        })
    })
}

/// Permanently switches this thread to the user's file permissions.
fn switch_to_user(user: FileAccess<'_>) -> io::Result<()> {
    let FileAccess { uid, gid, groups } = user;
    // JUSTIFICATION: libc's setgroups() changes all threads.
    // SAFETY: the kernel reads `groups.len()` numbers of 32 bits.
    if unsafe { libc::syscall(libc::SYS_setgroups, groups.len(), groups.as_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }

    let uid = Uid::from_raw(uid);
    let gid = Gid::from_raw(gid);
    setfsgid(gid);
    setfsuid(uid);
    // `setfsgid` and `setfsuid` report no errors; they only return the previous id. So call them
    // again to check that the ids have changed.
    if setfsgid(gid) != gid || setfsuid(uid) != uid {
        return Err(io::Error::from_raw_os_error(libc::EPERM));
    }

    limit_capabilities(if uid.is_root() { FILE_CAPABILITIES } else { 0 })
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::{PermissionsExt, chown};

    use super::*;

    /// Needs root.
    #[test]
    fn opens_files_with_the_permissions_of_the_user_only() {
        let path = std::env::temp_dir().join(format!("mezzo-file-access-{}", std::process::id()));
        fs::write(&path, "x").expect("writes");
        let can_open = |mode, owner, group, user| {
            chown(&path, Some(owner), Some(group)).expect("root");
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("root");
            with_file_access(user, || File::open(&path).is_ok()).expect("root")
        };

        let user = FileAccess { uid: 4001, gid: 4002, groups: &[4003] };
        let cases = [
            (0o400, 4001, 0, true),
            (0o040, 0, 4002, true),
            (0o040, 0, 4003, true),
            (0o004, 0, 0, true),
            (0o660, 0, 0, false),
            (0o040, 4001, 4002, false),
        ];
        for (mode, owner, group, expected) in cases {
            assert_eq!(can_open(mode, owner, group, user), expected, "{mode:o} {owner} {group}");
        }

        assert!(can_open(0, 4001, 4002, FileAccess { uid: 0, gid: 0, groups: &[] }));
        File::open(&path).expect("the thread should be root again");
        fs::remove_file(path).expect("removes");
    }

    #[test]
    fn leaves_no_capabilities_to_the_thread() {
        let effective = |uid| {
            let user = FileAccess { uid, gid: uid, groups: &[] };
            let status = || fs::read_to_string("/proc/thread-self/status").expect("reads");
            let status = with_file_access(user, status).expect("root");
            let line = status.lines().find_map(|line| line.strip_prefix("CapEff:\t"));
            u64::from_str_radix(line.expect("a line"), 16).expect("a number")
        };
        assert_eq!(effective(4001), 0);
        assert_eq!(effective(0), FILE_CAPABILITIES);
    }
}
