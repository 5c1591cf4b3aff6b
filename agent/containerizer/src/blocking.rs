//! Runs futures that make blocking calls between their `.await` points, such as the launch of a
//! container.
//!
//! Most steps of a launch block briefly in a system call, and a few steps await another program. A
//! `spawn_blocking` for each blocking step would cost two thread wake-ups per step. So the whole
//! future is polled on tokio's blocking thread pool instead. A launch that is never pending moves
//! to the pool only once, and a pending launch occupies no thread.
//!
//! All functions run their work in the caller's tracing span.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread;

use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::{self, JoinError, JoinHandle};
use tracing::Span;

/// Number of [`run_delayable`] calls that may use tokio's blocking thread pool at the same time.
/// Further calls start a new thread, which costs more.
const DELAYABLE_IN_POOL: usize = 32;

struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Starts `work` on tokio's blocking thread pool.
pub(crate) fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let span = Span::current();
    task::spawn_blocking(move || span.in_scope(work))
}

/// Runs `future` on threads that may block. Fails if the future panics or the runtime shuts down.
pub(crate) async fn run<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Result<T, JoinError> {
    run_limited(future, || async {}).await
}

/// Runs `future` on blocking threads like [`run`], with limited concurrency. Each poll of the
/// future first waits for a permit from `acquire`. The permit is released while the future is
/// pending.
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
        future = match spawn(poll).await? {
            (Poll::Ready(output), _) => return Ok(output),
            (Poll::Pending, future) => future,
        };

        drop(permit);
        wakeup.0.notified().await;
    }
}

/// Runs `work` that a process in a container can block for hours, for example by keeping a
/// directory locked in the kernel. Many such calls would use up tokio's blocking thread pool, so
/// calls beyond [`DELAYABLE_IN_POOL`] get a new thread, if one can be started.
pub(crate) async fn run_delayable(work: impl FnOnce() + Clone + Send + 'static) {
    static IN_POOL: Semaphore = Semaphore::const_new(DELAYABLE_IN_POOL);
    let permit = IN_POOL.try_acquire().ok();
    if permit.is_none()
        && let Ok(ended) = spawn_detached("delayable", work.clone())
    {
        let _ = ended.await;
        return;
    }

    let pool_task = spawn(move || {
        let _permit = permit;
        work();
    });
    let _ = pool_task.await;
}

/// Starts `work` on a new thread. The returned channel closes when `work` has ended or panicked.
///
/// The thread is outside tokio's blocking thread pool, so `work` delays neither launches nor the
/// agent's exit.
pub(crate) fn spawn_detached(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<oneshot::Receiver<()>> {
    let (running, ended) = oneshot::channel();
    let span = Span::current();
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let _running = running;
        span.in_scope(work);
    })?;
    Ok(ended)
}
