//! Drops Linux capabilities.

use std::io;

/// Upper bound of capability numbers.
const CAPABILITY_LIMIT: u32 = 64;

/// The kernel's `_LINUX_CAPABILITY_VERSION_3`, in which each 64-bit capability set is split into
/// two 32-bit halves.
const VERSION: u32 = 0x2008_0522;

/// `struct __user_cap_header_struct`.
#[repr(C)]
struct Header {
    version: u32,
    pid: i32,
}

/// `struct __user_cap_data_struct`, which holds 32 bits of each capability set.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct CapUserData {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

/// Reduces the bounding set to the bits in `kept`. This limits all programs executed from now on.
pub fn bound_capabilities(kept: u64) -> io::Result<()> {
    for number in (0..CAPABILITY_LIMIT).filter(|number| kept >> number & 1 == 0) {
        // SAFETY: takes no pointers.
        let result =
            unsafe { libc::prctl(libc::PR_CAPBSET_DROP, libc::c_ulong::from(number), 0, 0, 0) };
        if result == -1 {
            return match io::Error::last_os_error() {
                // The number is past this kernel's last capability.
                error if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
                error => Err(error),
            };
        }
    }
    Ok(())
}

/// Drops all capabilities except `kept` from this thread and the threads that it starts. A program
/// executed as root regains the whole [bounding set](bound_capabilities).
pub fn limit_capabilities(kept: u64) -> io::Result<()> {
    change_sets(kept, |half, kept| {
        half.effective &= kept;
        half.permitted &= kept;
        half.inheritable &= kept;
    })
}

/// Sets the inheritable set. A capability in this set can be [made
/// ambient](keep_capabilities_across_exec) even after it has left the bounding set.
pub fn set_inheritable_capabilities(set: u64) -> io::Result<()> {
    change_sets(set, |half, set| half.inheritable = set)
}

/// Makes `kept` ambient, so that programs executed from now on have these capabilities even if they
/// do not run as root. This thread must have them in its permitted set.
pub fn keep_capabilities_across_exec(kept: u64) -> io::Result<()> {
    set_inheritable_capabilities(kept)?;
    for number in (0..CAPABILITY_LIMIT).filter(|number| kept >> number & 1 == 1) {
        let raise = libc::PR_CAP_AMBIENT_RAISE as libc::c_ulong;
        let number = libc::c_ulong::from(number);
        let unused: libc::c_ulong = 0;
        // SAFETY: takes no pointers.
        if unsafe { libc::prctl(libc::PR_CAP_AMBIENT, raise, number, unused, unused) } == -1 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok(())
}

/// Reads this thread's capability sets, lets `change` modify them, and writes them back. The kernel
/// splits the sets into two 32-bit halves, so `change` is called twice, each time with the matching
/// 32 bits of `set`.
fn change_sets(set: u64, change: impl Fn(&mut CapUserData, u32)) -> io::Result<()> {
    let mut header = Header { version: VERSION, pid: 0 };
    let mut halves = [CapUserData::default(); 2];
    // SAFETY: for capability version 3, the kernel writes exactly two `CapUserData` structs.
    if unsafe { libc::syscall(libc::SYS_capget, &raw mut header, halves.as_mut_ptr()) } == -1 {
        return Err(io::Error::last_os_error());
    }

    for (half, set) in halves.iter_mut().zip([set as u32, (set >> 32) as u32]) {
        change(half, set);
    }
    // SAFETY: for capability version 3, the kernel reads exactly two `CapUserData` structs.
    match unsafe { libc::syscall(libc::SYS_capset, &raw const header, halves.as_ptr()) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
