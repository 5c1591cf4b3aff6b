//! Handles the wake-ups that a connection causes itself without the runtime.
//!
//! A stream that sends a message wakes itself and its connection, and `FuturesUnordered` returns
//! after two streams that woke themselves. If the runtime handled these wake-ups, each message
//! would cost another poll of the task and often wake another thread, and only a few messages would
//! share a write to the socket.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Wake, Waker};

use futures::task::AtomicWaker;

/// Maximum number of passes in [`Wakeups::absorb`], so that a busy connection still yields to other
/// tasks.
pub(super) const PASSES_MAX: usize = 16;

/// A waker that wakes its task, except during [`Wakeups::absorb`].
#[derive(Default)]
pub(super) struct Wakeups {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wakeups {
    /// Repeats `pass` until no wake-up arrives during it. Later wake-ups go to `task`.
    ///
    /// Afterwards the caller must poll every future that has this waker, because their wake-ups may
    /// have been dropped.
    pub(super) fn absorb(&self, task: &Waker, mut pass: impl FnMut()) {
        self.task.take();
        for _ in 0..PASSES_MAX {
            self.is_woken.store(false, Ordering::Relaxed);
            pass();
            if !self.is_woken.load(Ordering::Relaxed) {
                break;
            }
        }
        self.task.register(task);
    }
}

impl Wake for Wakeups {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
        self.task.wake();
    }
}
