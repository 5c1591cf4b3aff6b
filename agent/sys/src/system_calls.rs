//! Installs seccomp filters.

use std::io;

/// Size of one BPF instruction in bytes.
const INSTRUCTION_BYTES: usize = size_of::<libc::sock_filter>();

/// Permanently installs `program`, classic BPF in the kernel's memory layout, as a seccomp filter
/// for this thread and its descendants. Needs `CAP_SYS_ADMIN`.
pub fn filter_system_calls(program: &[u8]) -> io::Result<()> {
    let instruction = |bytes: &[u8]| {
        let [code0, code1, jt, jf, k0, k1, k2, k3] =
            *<&[u8; INSTRUCTION_BYTES]>::try_from(bytes).ok()?;
        let code = u16::from_ne_bytes([code0, code1]);
        let k = u32::from_ne_bytes([k0, k1, k2, k3]);
        Some(libc::sock_filter { code, jt, jf, k })
    };

    let instructions =
        program.chunks(INSTRUCTION_BYTES).map(instruction).collect::<Option<Vec<_>>>();
    let invalid_program = || io::Error::from_raw_os_error(libc::EINVAL);
    let mut instructions = instructions.ok_or_else(invalid_program)?;
    let len = instructions.len().try_into().map_err(|_| invalid_program())?;
    let program = libc::sock_fprog { len, filter: instructions.as_mut_ptr() };

    // Without this flag, older kernels enable a Spectre mitigation (SSBD) that slows down every
    // filtered process.
    let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
    // SAFETY: the kernel reads `len` instructions, and checks them.
    let result = unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program)
    };
    match result {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns whether this thread already has any seccomp filter.
pub fn filters_system_calls() -> bool {
    // SAFETY: takes no pointers.
    unsafe { libc::prctl(libc::PR_GET_SECCOMP, 0, 0, 0, 0) > 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_programs() {
        for program in [&[][..], &[6, 0, 0], &[0xff; 8], &[0; (1 << 16) * INSTRUCTION_BYTES]] {
            filter_system_calls(program).expect_err("no program");
        }
    }
}
