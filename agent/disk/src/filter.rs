//! A seccomp filter that keeps files in their project.
//!
//! The owner of a file may change its project, and may stop a directory from passing its project
//! on. The filter is written in classic BPF, because libseccomp can neither deny one ioctl request
//! in a profile that allows `ioctl`, nor name a system call that is newer than the library.

use mezzo_agent_sys::FS_IOC_FSSETXATTR;

/// The denied ioctl requests. The last two are `FS_IOC_SETFLAGS` for 64-bit and for 32-bit
/// programs.
const REQUESTS: [u32; 3] = [FS_IOC_FSSETXATTR, 0x4008_6602, 0x4004_6602];
/// The `AUDIT_ARCH_…` value and the number of `ioctl` on x86-64, x32, x86, AArch64 and ARM.
const IOCTLS: [(u32, u32); 5] = [
    (0xc000_003e, 16),
    (0xc000_003e, X32 | 514),
    (0x4000_0003, 54),
    (0xc000_00b7, 29),
    (0x4000_0028, 54),
];
/// The numbers of file_setattr(2), which came with Linux 6.17.
const FILE_SETATTR: [u32; 2] = [469, X32 | 469];
const X32: u32 = 0x4000_0000;

// Offsets in `struct seccomp_data`. The kernel ignores the upper half of an ioctl request.
const NUMBER: u32 = 0;
const ARCHITECTURE: u32 = 4;
const REQUEST: u32 = 24;

const FAIL_WITH_EPERM: u32 = 0x0005_0001;
const ALLOW: u32 = 0x7fff_0000;

/// A `struct sock_filter`.
type Instruction = [u8; 8];

/// Returns a filter that fails all changes of projects and of `chattr` flags with EPERM, and passes
/// other system calls on to `filter`. Both are in the kernel's memory layout. An empty `filter`
/// allows everything.
pub fn forbid_project_changes(filter: &[u8]) -> Vec<u8> {
    let deny = |offset, value| when(offset, value, &[finish(FAIL_WITH_EPERM)]);
    let requests = REQUESTS.map(|request| deny(REQUEST, request)).concat();
    let mut program = FILE_SETATTR.map(|number| deny(NUMBER, number)).concat();
    for (architecture, number) in IOCTLS {
        program.extend(when(ARCHITECTURE, architecture, &when(NUMBER, number, &requests)));
    }
    if filter.is_empty() {
        program.push(finish(ALLOW));
    }
    [program.as_flattened(), filter].concat()
}

/// Runs `body`, which must be shorter than 256 instructions, if the word at `offset` equals
/// `value`.
fn when(offset: u32, value: u32, body: &[Instruction]) -> Vec<Instruction> {
    const LOAD: u16 = 0x20;
    const JUMP_IF_EQUAL: u16 = 0x15;
    [&[instruction(LOAD, 0, offset), instruction(JUMP_IF_EQUAL, body.len() as u8, value)], body]
        .concat()
}

fn finish(action: u32) -> Instruction {
    const RETURN: u16 = 0x06;
    instruction(RETURN, 0, action)
}

fn instruction(code: u16, skip_if_false: u8, operand: u32) -> Instruction {
    (u64::from(code) | u64::from(skip_if_false) << 24 | u64::from(operand) << 32).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use mezzo_agent_sys::{filter_system_calls, set_project_id};
    use rustix::fs::{ioctl_getflags, ioctl_setflags};
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn denies_changes_of_projects_and_flags_but_not_reads() {
        let file = tempfile::tempfile().unwrap();
        set_project_id(&file, 0, false).unwrap();
        let filtered = std::thread::spawn(move || {
            filter_system_calls(&forbid_project_changes(&[])).unwrap();
            assert_eq!(
                set_project_id(&file, 0, false).unwrap_err().kind(),
                ErrorKind::PermissionDenied
            );
            assert_eq!(ioctl_setflags(&file, ioctl_getflags(&file).unwrap()), Err(Errno::PERM));
        });
        filtered.join().unwrap();
    }
}
