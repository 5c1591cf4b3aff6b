//! Futures that both block and wait.
//!
//! Most steps of a launch block on the kernel for a moment, and a few wait for another program. Handing each blocking step to the
//! thread pool would cost two thread wake-ups per step. Instead the whole future is polled on the pool: a launch that never waits
//! changes threads once, and a launch that waits holds no thread meanwhile.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::Notify;
use tokio::task::{self, JoinError};

struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Runs `future` on threads that may block. Fails if the future panics or the runtime shuts down.
pub(crate) async fn run<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Result<T, JoinError> {
    run_limited(future, || async {}).await
}

/// Runs `future` on blocking threads like [`run`], with limited concurrency. Each poll of the future first waits for a
/// permit from `acquire`. The permit is released while the future is pending.
pub(crate) async fn run_limited<T: Send + 'static, P: Future>(
    future: impl Future<Output = T> + Send + 'static,
    acquire: impl Fn() -> P,
) -> Result<T, JoinError> {
    let wakeup = Arc::new(Wakeup(Notify::new()));
    let mut future = Box::pin(future);
    loop {
        let permit = acquire().await;
        let waker = Waker::from(Arc::clone(&wakeup));
        let poll = move || (future.as_mut().poll(&mut Context::from_waker(&waker)), future);
        future = match task::spawn_blocking(poll).await? {
            (Poll::Ready(output), _) => return Ok(output),
            (Poll::Pending, future) => future,
        };
        drop(permit);
        wakeup.0.notified().await;
    }
}
