//! fork(2) into new namespaces, and into a cgroup.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};

use nix::errno::Errno;
use nix::sched::CloneFlags;

use crate::process::threads;

/// Flags that [`fork`] accepts. Other flags, such as `CLONE_VM`, would make it unsound.
const NAMESPACE_FLAGS: CloneFlags = CloneFlags::CLONE_NEWPID
    .union(CloneFlags::CLONE_NEWNS)
    .union(CloneFlags::CLONE_NEWIPC)
    .union(CloneFlags::CLONE_NEWUTS);

/// A flag of clone3(2). The constant of the crate `libc` overflows its type.
const CLONE_INTO_CGROUP: u64 = 1 << 33;

/// `struct clone_args` of Linux 5.7.
#[repr(C)]
#[derive(Default)]
struct CloneArguments {
    flags: u64,
    pidfd: u64,
    child_tid: u64,
    parent_tid: u64,
    exit_signal: u64,
    stack: u64,
    stack_size: u64,
    tls: u64,
    set_tid: u64,
    set_tid_size: u64,
    cgroup: u64,
}

/// The descriptors that a child keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptFds {
    /// The ranges of numbers to close, both ends included.
    closed: Vec<(libc::c_uint, libc::c_uint)>,
}

impl KeptFds {
    pub fn all() -> KeptFds {
        KeptFds { closed: Vec::new() }
    }

    /// Keeps only the standard streams and `kept`. The child closes all other descriptors right
    /// after the fork, so that a stalled child cannot keep the locks and sockets of a dead parent
    /// alive.
    pub fn only(kept: &[BorrowedFd<'_>]) -> KeptFds {
        let numbers = kept.iter().filter_map(|fd| libc::c_uint::try_from(fd.as_raw_fd()).ok());
        let mut numbers: Vec<libc::c_uint> = (0..3).chain(numbers).collect();
        numbers.sort_unstable();
        let ends = numbers.iter().skip(1).map(|number| number.saturating_sub(1));
        let gaps = numbers.iter().map(|number| number + 1).zip(ends.chain([libc::c_uint::MAX]));
        KeptFds { closed: gaps.filter(|(first, last)| first <= last).collect() }
    }
}

/// Selects the parent of the new process. The parent gets SIGCHLD when that process exits, and must
/// reap it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parent {
    Caller,
    /// The parent of the calling process (`CLONE_PARENT`), so the new process becomes the caller's
    /// sibling.
    CallersParent,
}

/// Forks and runs `child` in the new process. The return value of `child` is the exit code (255 on
/// panic).
///
/// Returns the child's pid as seen from the caller's pid namespace. The child shares no memory with
/// the caller.
///
/// `child` must use only the descriptors in `keep`.
///
/// Fails if this process has more than one thread, because the child could inherit held locks, such
/// as the allocator's.
pub fn fork(
    parent: Parent,
    namespaces: CloneFlags,
    keep: KeptFds,
    child: impl FnOnce() -> i32,
) -> io::Result<i32> {
    fork_into_cgroup(parent, namespaces, None, keep, |_| child())
}

/// Forks like [`fork`], but creates the child in `cgroup`, a directory of cgroup v2.
///
/// If that is refused, for example by a seccomp filter or by the cgroup's process limit, the child
/// starts in the caller's cgroup. The argument of `child` is true if the child is in `cgroup`.
pub fn fork_into_cgroup(
    parent: Parent,
    namespaces: CloneFlags,
    cgroup: Option<BorrowedFd<'_>>,
    keep: KeptFds,
    child: impl FnOnce(bool) -> i32,
) -> io::Result<i32> {
    check_threads()?;
    copy_process(parent, namespaces, cgroup, keep, child)
}

/// Returns whether clone3(2) fails with `ENOSYS`, as it does under most seccomp filters.
pub fn lacks_clone3() -> bool {
    // SAFETY: the kernel rejects the size 0 before it reads the arguments or creates a process.
    let result = unsafe { libc::syscall(libc::SYS_clone3, 0_usize, 0_usize) };
    Errno::result(result) == Err(Errno::ENOSYS)
}

pub(crate) fn check_threads() -> io::Result<()> {
    match threads()? {
        1 => Ok(()),
        count => Err(io::Error::other(format!("cannot fork a process that has {count} threads"))),
    }
}

/// Forks like [`fork_into_cgroup`], but does not count the threads. The caller must have
/// [checked](check_threads) that this process has only one thread.
pub(crate) fn copy_process(
    parent: Parent,
    namespaces: CloneFlags,
    cgroup: Option<BorrowedFd<'_>>,
    keep: KeptFds,
    child: impl FnOnce(bool) -> i32,
) -> io::Result<i32> {
    if !NAMESPACE_FLAGS.contains(namespaces) {
        return Err(io::Error::other(format!(
            "cannot fork with the flags {namespaces:?}: only the supported namespace flags are \
             allowed"
        )));
    }

    let mut flags = namespaces;
    flags.set(CloneFlags::CLONE_PARENT, parent == Parent::CallersParent);

    let pid_in_cgroup = cgroup.and_then(|cgroup| {
        let arguments = CloneArguments {
            flags: u64::from(flags.bits().cast_unsigned()) | CLONE_INTO_CGROUP,
            exit_signal: match parent {
                Parent::Caller => libc::SIGCHLD.cast_unsigned().into(),
                // A sibling inherits the caller's exit signal, and must not name its own.
                Parent::CallersParent => 0,
            },
            cgroup: cgroup.as_raw_fd().cast_unsigned().into(),
            ..CloneArguments::default()
        };
        let size = size_of::<CloneArguments>();
        // SAFETY: as for clone below. The kernel reads `size` bytes, which contain no pointers.
        Errno::result(unsafe { libc::syscall(libc::SYS_clone3, &raw const arguments, size) }).ok()
    });

    let pid = pid_in_cgroup.unwrap_or_else(|| {
        let flags = libc::c_long::from(flags.bits() | libc::SIGCHLD);
        // JUSTIFICATION: libc's fork() cannot create the child in new namespaces, and
        // unshare(CLONE_NEWPID) would cost a second fork.
        // SAFETY: clone without CLONE_VM and without a stack behaves like fork. The process has one
        // thread (checked), so the child inherits no lock that another thread holds. glibc's fork
        // handlers do not run, but this program registers none.
        unsafe { libc::syscall(libc::SYS_clone, flags, 0, 0, 0, 0) }
    });

    match pid {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            for (first, last) in keep.closed {
                // SAFETY: takes no pointers. The owners of these descriptors are copies in this
                // child, which exits without running destructors. The parent's descriptors are
                // unaffected.
                unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) };
            }
            let child = || child(pid_in_cgroup.is_some());
            let code = catch_unwind(AssertUnwindSafe(child)).unwrap_or(255);
            // SAFETY: ends the child without running the exit handlers that it inherited from the
            // parent.
            unsafe { libc::_exit(code) }
        }
        pid => i32::try_from(pid).map_err(io::Error::other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_to_fork_multithreaded_process() {
        // The process has several threads already, because the test harness runs each test on its
        // own thread.
        let error = fork(Parent::Caller, CloneFlags::empty(), KeptFds::all(), || 0)
            .expect_err("must not fork");
        assert!(error.to_string().contains("threads"), "{error}");
    }

    #[test]
    fn computes_descriptor_ranges_to_close() {
        // SAFETY: the descriptor numbers are only compared, and never passed to a system call.
        let fd = |number| unsafe { BorrowedFd::borrow_raw(number) };
        assert_eq!(KeptFds::all().closed, []);
        assert_eq!(KeptFds::only(&[]).closed, [(3, libc::c_uint::MAX)]);
        let kept = [fd(9), fd(4), fd(3), fd(2), fd(9)];
        assert_eq!(KeptFds::only(&kept).closed, [(5, 8), (10, libc::c_uint::MAX)]);
    }
}
