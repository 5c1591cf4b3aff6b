//! Descriptors inherited across exec.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};

/// The first number that is not a standard stream.
const FIRST_NON_STDIO_FD: RawFd = 3;

static TAKEN: AtomicBool = AtomicBool::new(false);

/// Takes ownership of all inherited descriptors except the standard streams, keyed by number, and
/// sets close-on-exec on them. A second call fails.
///
/// Descriptors that this process opened are recognized by their close-on-exec flag, which the
/// standard library and this project always set.
pub fn inherited_descriptors() -> io::Result<BTreeMap<RawFd, OwnedFd>> {
    if TAKEN.swap(true, Ordering::AcqRel) {
        return Err(io::Error::other(
            "the inherited file descriptors can be taken only once, and were taken already",
        ));
    }

    let mut found = BTreeMap::new();
    for entry in fs::read_dir("/proc/self/fd")? {
        let name = entry?.file_name();
        let Some(number) = name.to_str().and_then(|name| name.parse::<RawFd>().ok()) else {
            continue;
        };
        // SAFETY: only reads a descriptor's flags.
        let flags = unsafe { libc::fcntl(number, libc::F_GETFD) };
        if number < FIRST_NON_STDIO_FD || flags == -1 || flags & libc::FD_CLOEXEC != 0 {
            continue;
        }

        // SAFETY: the descriptor predates this program, so it has no owner; `TAKEN` ensures that it
        // is taken only once.
        let descriptor = unsafe { OwnedFd::from_raw_fd(number) };
        // SAFETY: changes a flag of a descriptor that is ours.
        if unsafe { libc::fcntl(number, libc::F_SETFD, libc::FD_CLOEXEC) } == -1 {
            return Err(io::Error::last_os_error());
        }
        found.insert(number, descriptor);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn takes_only_inherited_descriptors_once() {
        let owned_file = File::open("/dev/null").expect("file");
        // Simulate a descriptor inherited across exec: no Rust value owns it, and it is not
        // close-on-exec.
        // SAFETY: makes a new descriptor.
        let inherited = unsafe { libc::dup(owned_file.as_raw_fd()) };
        assert!(inherited >= FIRST_NON_STDIO_FD);

        let taken = inherited_descriptors().expect("take");
        assert!(taken.contains_key(&inherited));
        assert!(
            !taken.contains_key(&owned_file.as_raw_fd()),
            "an owned descriptor should not be taken"
        );
        // SAFETY: reads a flag.
        let flags = unsafe { libc::fcntl(inherited, libc::F_GETFD) };
        assert_eq!(flags, libc::FD_CLOEXEC);

        inherited_descriptors().expect_err("a second call should fail");
    }
}
