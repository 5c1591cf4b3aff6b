//! Exclusive locks on directories, between processes.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

/// Pause between two attempts. The kernel has no call that waits for a lock with a time limit.
const PAUSE: Duration = Duration::from_millis(10);

/// Locks a directory for this process. Returns `None` if another process still has the lock after
/// `timeout`. Every user who can open the directory can lock it.
pub(crate) fn lock_directory(path: &Path, timeout: Duration) -> io::Result<Option<Flock<File>>> {
    let deadline = Instant::now() + timeout;
    let mut directory = File::open(path)?;
    loop {
        directory = match Flock::lock(directory, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(Some(lock)),
            Err((directory, Errno::EWOULDBLOCK)) if Instant::now() < deadline => directory,
            Err((_, Errno::EWOULDBLOCK)) => return Ok(None),
            Err((_, errno)) => return Err(errno.into()),
        };
        std::thread::sleep(PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_for_another_process_and_gives_up() {
        let directory = tempfile::tempdir().expect("a directory");
        let lock =
            |timeout| lock_directory(directory.path(), timeout).expect("the directory should open");
        let first = lock(Duration::ZERO).expect("the lock should be free");
        assert!(lock(Duration::from_millis(20)).is_none());
        std::thread::scope(|scope| {
            let second = scope.spawn(|| lock(Duration::from_secs(60)));
            drop(first);
            assert!(second.join().expect("no panic").is_some());
        });
    }
}
