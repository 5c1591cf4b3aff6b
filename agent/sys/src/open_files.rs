//! Sets the open file limit (`RLIMIT_NOFILE`) of a child process.

use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::resource::{Resource, setrlimit};

/// Configures `command` to run with these soft and hard limits on open files, instead of inheriting the caller's.
pub fn limit_open_files(command: &mut Command, soft: u64, hard: u64) {
    // SAFETY: the closure runs between fork and exec, and only makes one system call with copies of two integers.
    unsafe {
        command.pre_exec(move || Ok(setrlimit(Resource::RLIMIT_NOFILE, soft, hard)?));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn child_gets_the_given_open_file_limit() {
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -Sn; ulimit -Hn"]);
        limit_open_files(&mut command, 100, 200);
        let output = command.output().expect("sh runs");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "100\n200\n");
    }
}
