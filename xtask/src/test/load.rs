//! Keeps all processors busy, so that races in a repeated test show.

use std::num::NonZero;
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

/// Runs `work` beside one busy thread for each processor.
pub fn beside_busy_threads<T>(work: impl FnOnce() -> T) -> T {
    let processors = thread::available_parallelism().map_or(1, NonZero::get);
    thread::scope(|scope| {
        // Dropping the senders stops the threads, also if `work` panics.
        let mut senders = Vec::new();
        for _ in 0..processors {
            let (sender, receiver) = mpsc::channel::<()>();
            scope.spawn(move || while receiver.try_recv() == Err(TryRecvError::Empty) {});
            senders.push(sender);
        }

        work()
    })
}
