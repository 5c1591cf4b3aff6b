//! Creates user namespaces without keeping a process in them.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;

use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

/// `SECBIT_NO_SETUID_FIXUP`: a process keeps its capabilities when its user changes.
const KEEP_CAPABILITIES: libc::c_ulong = 1 << 2;

/// Stack for the temporary child process that creates the user namespace. The child makes only
/// three system calls, so a small stack is enough.
#[repr(C, align(16))]
struct Stack([u8; 16 << 10]);

/// Creates a user namespace that belongs to the user `owner`. It maps `count` user and group ids,
/// starting at 0, to the caller's ids starting at `first_id`. Returns a descriptor for setns(2) and
/// mount_setattr(2).
///
/// A process that creates a user namespace also enters it, so a temporary child creates the
/// namespace. The child exits at once; its namespace can be configured and opened until the child
/// is reaped. The child shares the caller's memory, so the cost does not depend on how much memory
/// the caller uses.
pub fn create_user_namespace(owner: u32, first_id: u32, count: u32) -> io::Result<OwnedFd> {
    let child = create_namespace_in_child(owner)?;
    let namespace = configure(child, &format!("0 {first_id} {count}"));
    loop {
        match waitpid(child, Some(WaitPidFlag::__WCLONE)) {
            Err(Errno::EINTR) => {}
            Ok(WaitStatus::Exited(_, errno @ 1..)) => {
                return Err(io::Error::from_raw_os_error(errno));
            }
            _ => return namespace,
        }
    }
}

fn configure(child: Pid, map: &str) -> io::Result<OwnedFd> {
    fs::write(format!("/proc/{child}/uid_map"), map)?;
    fs::write(format!("/proc/{child}/gid_map"), map)?;
    Ok(File::open(format!("/proc/{child}/ns/user"))?.into())
}

/// Starts a child that creates a user namespace of the user `owner`, and returns its pid after it
/// has exited. The caller must reap it. The child sends no SIGCHLD, so other code that waits for
/// children neither notices nor reaps it.
fn create_namespace_in_child(owner: u32) -> io::Result<Pid> {
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::CLONE_FILES;
    let argument = std::ptr::without_provenance_mut(owner as usize);
    let mut stack = Stack([0; _]);
    let top = stack.0.as_mut_ptr_range().end;

    let old_mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
    // SAFETY: the child runs only `enter_new_namespace`, on its own aligned stack. It runs no
    // signal handler, because all signals are blocked. This thread sleeps until the child has
    // exited, so the stack outlives the child.
    let pid =
        Errno::result(unsafe { libc::clone(enter_new_namespace, top.cast(), flags, argument) });
    old_mask.thread_set_mask()?;
    Ok(Pid::from_raw(pid?))
}

/// Creates a user namespace that belongs to the user `owner`. Runs in the temporary child, and
/// returns 0 or an errno.
///
/// The kernel makes the effective user the owner of a new namespace, so the child first switches to
/// `owner`. It keeps its capabilities during that switch, because many hosts let only privileged
/// processes create user namespaces.
extern "C" fn enter_new_namespace(owner: *mut libc::c_void) -> libc::c_int {
    let unchanged = libc::uid_t::MAX;
    // SAFETY: no call takes a pointer. The raw setresuid system call changes only this process,
    // whereas libc's wrapper would signal the parent's threads. The child shares `errno` with the
    // parent thread that cloned it, but that thread sleeps until the child exits.
    let failed = unsafe {
        libc::prctl(libc::PR_SET_SECUREBITS, KEEP_CAPABILITIES) == -1
            || libc::syscall(libc::SYS_setresuid, unchanged, owner.addr(), unchanged) == -1
            || libc::unshare(libc::CLONE_NEWUSER) == -1
    };
    if failed { Errno::last_raw() } else { 0 }
}
