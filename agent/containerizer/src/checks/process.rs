//! The first process of a container, which lives as long as the container.

use std::io;
use std::time::Duration;

use mezzo_agent_sys::PidFd;

/// Opens a pidfd for the container's first process. Fails if the process has ended.
pub(super) fn open((pid, start_time_ticks): (i32, u64)) -> io::Result<PidFd> {
    PidFd::open_started(pid, start_time_ticks)?.ok_or_else(task_ended_error)
}

fn task_ended_error() -> io::Error {
    io::Error::other("the task has ended")
}

/// Runs `read`, which accesses a process by its pid, and then fails if the process of `pidfd` has
/// exited. If that process is still alive, its pid cannot have been reused, so `read` accessed the
/// right process.
pub(super) fn read_if_alive<T>(
    pidfd: &PidFd,
    read: impl FnOnce() -> io::Result<T>,
) -> io::Result<T> {
    let result = read();
    if pidfd.wait(Some(Duration::ZERO))? {
        return Err(task_ended_error());
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_nothing_of_a_process_that_has_ended() {
        let mut child = std::process::Command::new("sleep").arg("1000").spawn().expect("sleep");
        let pid = i32::try_from(child.id()).expect("pid");
        let ticks = mezzo_agent_sys::start_time(pid).expect("start time");
        let pidfd = open((pid, ticks)).expect("the process should be running");
        assert_eq!(read_if_alive(&pidfd, || Ok(1)).expect("the process should be running"), 1);
        child.kill().expect("kill");
        child.wait().expect("reap");
        assert!(read_if_alive(&pidfd, || Ok(1)).is_err());
        assert!(open((pid, ticks)).is_err());
    }
}
