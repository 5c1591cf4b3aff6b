//! A waker for a future that runs inside the task that currently needs it.
//!
//! hyper expects a connection to have its own task, and talks to it through channels. With the
//! waker of the request's task, each message would schedule that task again. This waker only sets a
//! flag, unless the task is waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

pub(crate) struct Subtask {
    signal: Arc<Signal>,
    waker: Waker,
}

struct Signal {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Subtask {
    pub(crate) fn new() -> Self {
        let signal = Arc::new(Signal { is_woken: AtomicBool::new(true), task: AtomicWaker::new() });
        Subtask { waker: Waker::from(Arc::clone(&signal)), signal }
    }

    pub(crate) fn context(&self) -> Context<'_> {
        Context::from_waker(&self.waker)
    }

    /// Returns whether the waker was used since the last call.
    pub(crate) fn take_wake(&self) -> bool {
        self.is_woken() && self.signal.is_woken.swap(false, Ordering::AcqRel)
    }

    /// Returns `Ready` if the waker was used. Otherwise, its next use wakes the caller's task.
    pub(crate) fn poll_woken(&self, context: &Context<'_>) -> Poll<()> {
        if !self.is_woken() {
            self.signal.task.register(context.waker());
        }
        if self.is_woken() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn is_woken(&self) -> bool {
        self.signal.is_woken.load(Ordering::Acquire)
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            self.task.wake();
        }
    }
}
