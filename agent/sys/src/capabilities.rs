//! Drops Linux capabilities.

use std::io;

/// Upper bound of capability numbers.
const NUMBERS: u32 = 64;

/// The kernel's `_LINUX_CAPABILITY_VERSION_3`: sets of 64 bits, in halves.
const VERSION: u32 = 0x2008_0522;

/// `struct __user_cap_header_struct`.
#[repr(C)]
struct Header {
    version: u32,
    pid: i32,
}

/// `struct __user_cap_data_struct`, of one half.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Half {
    effective: u32,
    permitted: u32,
    inheritable: u32,
}

/// Reduces the bounding set to the bits in `kept`. This limits all programs executed from now on.
pub fn bound_capabilities(kept: u64) -> io::Result<()> {
    for number in (0..NUMBERS).filter(|number| kept >> number & 1 == 0) {
        // SAFETY: takes no pointers.
        let dropped =
            unsafe { libc::prctl(libc::PR_CAPBSET_DROP, libc::c_ulong::from(number), 0, 0, 0) };
        if dropped == -1 {
            return match io::Error::last_os_error() {
                // The number is past this kernel's last capability.
                error if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
                error => Err(error),
            };
        }
    }
    Ok(())
}

/// Drops all capabilities except `kept` from this thread and the threads that it starts. A program executed as root
/// regains the whole [bounding set](bound_capabilities).
pub fn limit_capabilities(kept: u64) -> io::Result<()> {
    let mut header = Header { version: VERSION, pid: 0 };
    let mut halves = [Half::default(); 2];
    // SAFETY: the kernel writes two halves for this version.
    if unsafe { libc::syscall(libc::SYS_capget, &raw mut header, halves.as_mut_ptr()) } == -1 {
        return Err(io::Error::last_os_error());
    }
    for (half, kept) in halves.iter_mut().zip([kept as u32, (kept >> 32) as u32]) {
        half.effective &= kept;
        half.permitted &= kept;
        half.inheritable &= kept;
    }
    // SAFETY: the kernel reads two halves for this version.
    match unsafe { libc::syscall(libc::SYS_capset, &raw const header, halves.as_ptr()) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
