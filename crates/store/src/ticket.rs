//! Waiting for a sync, from a thread or from a future.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::{Condvar, Mutex};

use crate::error::WriteError;

/// The pending outcome of one [`Store::write_synced`](crate::Store::write_synced). Await the
/// ticket, with any executor, or block with [`Ticket::wait`]. Dropping the ticket does not undo the
/// write.
#[derive(Debug)]
#[must_use = "the write is durable only after this ticket has resolved to `Ok`"]
pub struct Ticket {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    slot: Mutex<Slot>,
    filled: Condvar,
}

#[derive(Debug, Default)]
struct Slot {
    outcome: Option<Result<(), WriteError>>,
    waker: Option<Waker>,
}

/// Returns a ticket and the callback that completes it.
pub(crate) fn ticket() -> (Ticket, impl FnOnce(Result<(), WriteError>) + Send + 'static) {
    let shared = Arc::new(Shared::default());
    let ticket = Ticket { shared: Arc::clone(&shared) };
    let complete = move |outcome| {
        let mut slot = shared.slot.lock();
        slot.outcome = Some(outcome);
        let waker = slot.waker.take();
        drop(slot);

        shared.filled.notify_all();
        if let Some(waker) = waker {
            waker.wake();
        }
    };
    (ticket, complete)
}

impl Ticket {
    /// Blocks the calling thread until the sync has happened or failed.
    pub fn wait(self) -> Result<(), WriteError> {
        let mut slot = self.shared.slot.lock();
        loop {
            if let Some(outcome) = slot.outcome.take() {
                return outcome;
            }
            self.shared.filled.wait(&mut slot);
        }
    }
}

impl Future for Ticket {
    type Output = Result<(), WriteError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut slot = self.shared.slot.lock();
        match slot.outcome.take() {
            Some(outcome) => Poll::Ready(outcome),
            None => {
                slot.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}
