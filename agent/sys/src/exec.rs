//! Executes an open file with an exact set of descriptors.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};

use nix::fcntl::{AtFlags, FcntlArg, fcntl};
use nix::unistd::execveat;

/// Replaces this process with the executable that the descriptor `program` refers to.
///
/// Descriptor `n` of the new program is `descriptors[n]`; all other descriptors are closed.
/// `report` is a descriptor for reporting a failure. If a step fails, this function calls
/// `on_failure` with the error and with `report` or a duplicate of it, then exits with code 255.
/// Call it only in a forked child, because it overwrites this process's descriptors.
pub fn execute(
    program: BorrowedFd<'_>,
    arguments: &[CString],
    environment: &[CString],
    descriptors: &[BorrowedFd<'_>],
    report: BorrowedFd<'_>,
    on_failure: impl FnOnce(BorrowedFd<'_>, io::Error),
) -> ! {
    let first_free = RawFd::try_from(descriptors.len()).unwrap_or(RawFd::MAX);
    let mut report_copy = None;
    let error = (|| {
        // First duplicate all needed descriptors to numbers from `first_free` up, because the
        // numbers below are about to be overwritten.
        let report = duplicate_above(report, first_free)?;
        let program = duplicate_above(program, first_free)?;
        report_copy = Some(report);
        let sources = descriptors
            .iter()
            .map(|descriptor| duplicate_above(*descriptor, first_free))
            .collect::<io::Result<Vec<_>>>()?;

        for (number, source) in (0..first_free).zip(&sources) {
            duplicate_to(source.as_fd(), number)?;
        }
        close_on_exec_from(first_free)?;

        let flags = AtFlags::AT_EMPTY_PATH;
        match execveat(program.as_fd(), c"", arguments, environment, flags) {
            Ok(never) => match never {},
            Err(errno) => Err::<std::convert::Infallible, _>(io::Error::from(errno)),
        }
    })();

    let Err(error) = error;
    on_failure(report_copy.as_ref().map_or(report, |copy| copy.as_fd()), error);
    // SAFETY: ends this forked child; its parent does the cleanup.
    unsafe { libc::_exit(255) }
}

/// Duplicates `descriptor` to the first free number that is at least `lowest`. The copy is
/// close-on-exec.
pub(crate) fn duplicate_above(descriptor: BorrowedFd<'_>, lowest: RawFd) -> io::Result<OwnedFd> {
    let number = fcntl(descriptor, FcntlArg::F_DUPFD_CLOEXEC(lowest))?;
    // SAFETY: fcntl has just created this descriptor, so it has no other owner.
    Ok(unsafe { std::os::fd::FromRawFd::from_raw_fd(number) })
}

/// Duplicates `source` to the descriptor `number`. The copy stays open across exec.
fn duplicate_to(source: BorrowedFd<'_>, number: RawFd) -> io::Result<()> {
    // SAFETY: `dup2` closes whatever descriptor had this number. The code that owns that descriptor
    // never runs again: `execute` does not return, and uses only duplicates with higher numbers.
    match unsafe { libc::dup2(source.as_raw_fd(), number) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// Sets close-on-exec on all descriptors numbered `first` or higher. They cannot be closed now,
/// because Rust values such as `OwnedFd` still own them.
fn close_on_exec_from(first: RawFd) -> io::Result<()> {
    // SAFETY: takes no pointers, and changes flags only.
    let result = unsafe {
        libc::syscall(libc::SYS_close_range, first, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
