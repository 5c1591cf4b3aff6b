//! Locks that block the readers of an output file while rotation removes the start of that file,
//! which changes the offsets of the remaining bytes.
//!
//! Each file has its own lock, because a task can delay system calls on its output file for hours,
//! and the agent holds the lock during such calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock};

/// The locks of all open output files, by inode number. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LogLocks(Arc<Mutex<BTreeMap<u64, Weak<LogLock>>>>);

/// The lock of one output file. Dropping it removes its entry from [`LogLocks`].
#[derive(Debug)]
pub(crate) struct LogLock {
    pub(crate) offsets: RwLock<()>,
    /// Held during a rotation or a trim, and taken before `offsets`.
    pub(crate) rewriting: Mutex<()>,
    inode: u64,
    locks: LogLocks,
}

impl LogLocks {
    pub(crate) fn for_inode(&self, inode: u64) -> Arc<LogLock> {
        let mut by_inode = self.0.lock();
        by_inode.get(&inode).and_then(Weak::upgrade).unwrap_or_else(|| {
            let (offsets, rewriting) = Default::default();
            let lock = Arc::new(LogLock { offsets, rewriting, inode, locks: self.clone() });
            by_inode.insert(inode, Arc::downgrade(&lock));
            lock
        })
    }
}

impl Drop for LogLock {
    fn drop(&mut self) {
        let mut by_inode = self.locks.0.lock();
        // Another thread may already have replaced the entry with a new lock.
        if by_inode.get(&self.inode).is_some_and(|lock| lock.strong_count() == 0) {
            by_inode.remove(&self.inode);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_blocks_only_readers_of_the_same_file() {
        let locks = LogLocks::default();
        let lock = locks.for_inode(0);
        let guard = lock.offsets.write();
        let is_readable = |inode: &u64| locks.for_inode(*inode).offsets.try_read().is_some();
        assert_eq!(Vec::from_iter((0..1000).filter(|inode| !is_readable(inode))), [0]);
        drop(guard);
        drop(lock);
        assert!(locks.0.lock().is_empty());
    }
}
