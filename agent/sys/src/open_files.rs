//! Room for open files: the descriptor table of this process, and the limit (`RLIMIT_NOFILE`) of a
//! child process.

use std::io;
use std::os::fd::{AsFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::exec::duplicate_above;

/// Size of the grown descriptor table: the kernel's default hard limit on open files. An agent with
/// 1,000 tasks exceeds the default soft limit of 1,024. The table takes 32 KiB.
const TABLE_SIZE: RawFd = 4096;

/// Grows this process's descriptor table in advance. Call it before any thread starts: once threads
/// share the table, each doubling waits for an RCU grace period, which stalls a burst of launches
/// for milliseconds.
pub fn grow_descriptor_table() {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return };
    let size = RawFd::try_from(hard).map_or(TABLE_SIZE, |hard| hard.min(TABLE_SIZE));

    // After a failure, the table grows on demand.
    let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    let _ = duplicate_above(io::stderr().as_fd(), size - 1);
    let _ = setrlimit(Resource::RLIMIT_NOFILE, soft, hard);
}

/// Configures `command` to run with these soft and hard limits on open files, instead of inheriting
/// the caller's.
pub fn limit_open_files(command: &mut Command, soft: u64, hard: u64) {
    // SAFETY: the closure runs between fork and exec, and only makes one system call with copies of
    // two integers.
    unsafe {
        command.pre_exec(move || Ok(setrlimit(Resource::RLIMIT_NOFILE, soft, hard)?));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptor_table_stays_grown() {
        grow_descriptor_table();
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:\t")).unwrap();
        assert!(size.parse::<RawFd>().unwrap() >= TABLE_SIZE, "{size}");
    }

    #[test]
    fn child_gets_the_given_open_file_limit() {
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -Sn; ulimit -Hn"]);
        limit_open_files(&mut command, 100, 200);
        let output = command.output().expect("sh runs");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "100\n200\n");
    }
}
