//! Waiting for work on other threads.

use tokio::task::JoinHandle;
use tracing::Span;

/// Runs `work` outside of the runtime's threads. Changes to links wait for a lock that the whole
/// kernel shares.
pub(crate) async fn unblock<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let span = Span::current();
    join(tokio::task::spawn_blocking(move || span.in_scope(work))).await
}

/// Returns the output of a task that is never aborted, and passes on its panic.
pub(crate) async fn join<T>(task: JoinHandle<T>) -> T {
    match task.await {
        Ok(output) => output,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down, and drops the caller next.
        Err(_) => std::future::pending().await,
    }
}
