//! Room for open files: the descriptor table of this process, and the limit (`RLIMIT_NOFILE`) of a
//! child process.

use std::io;
use std::os::fd::{AsFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::resource::{Resource, setrlimit};

use crate::exec::duplicate_above;

/// Size of the grown descriptor table: the usual soft limit on open files. The table takes 8 KiB.
const TABLE_SIZE: RawFd = 1024;

/// Grows this process's descriptor table in advance. Call it before any thread starts: once threads
/// share the table, each doubling waits for an RCU grace period, which stalls a burst of launches
/// for milliseconds.
pub fn grow_descriptor_table() {
    // With a lower limit this fails, and the table grows on demand.
    let _ = duplicate_above(io::stderr().as_fd(), TABLE_SIZE - 1);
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
