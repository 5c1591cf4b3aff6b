//! Synchronization primitives that the standard library and tokio lack.

use std::collections::HashMap;
use std::future::pending;
use std::hash::Hash;
use std::panic::resume_unwind;
use std::sync::{Arc, Weak};

use mezzo_permits::NestedPermit;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

tokio::task_local! {
    /// The permit of the enclosing call of `with_permit`.
    static PERMIT: Arc<NestedPermit>;
}

/// Runs `future`, and keeps `permit` until the future and all of its [`blocking`] work have ended.
/// Cancelling the future therefore does not free the permit while a thread still works for that
/// future.
pub(crate) fn with_permit<F: Future>(
    permit: NestedPermit,
    future: F,
) -> impl Future<Output = F::Output> {
    PERMIT.scope(Arc::new(permit), future)
}

/// Starts `work` on a blocking thread immediately. Dropping the future does not stop the work.
pub(crate) fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = T> {
    let permit = PERMIT.try_with(Arc::clone).ok();
    let task = spawn_blocking(move || {
        let value = work();
        drop(permit);
        value
    });

    async {
        match task.await.map_err(|error| error.try_into_panic()) {
            Ok(value) => value,
            Err(Ok(panic)) => resume_unwind(panic),
            // Tokio cancelled the blocking task because the runtime is shutting down. There is no
            // result to return, so stay pending until the runtime drops this future too.
            Err(Err(_)) => pending().await,
        }
    }
}

/// A map of weak references: a value is dropped when the last caller drops its `Arc`.
pub(crate) struct WeakMap<K, V>(Mutex<HashMap<K, Weak<V>>>);

impl<K, V> Default for WeakMap<K, V> {
    fn default() -> Self {
        WeakMap(Mutex::default())
    }
}

impl<K: Eq + Hash, V> WeakMap<K, V> {
    /// Returns the value of `key` if it exists and `is_current` returns true for it. Otherwise
    /// creates a new value.
    pub(crate) fn share(
        &self,
        key: K,
        is_current: impl FnOnce(&V) -> bool,
        create: impl FnOnce() -> V,
    ) -> Arc<V> {
        let mut values = self.0.lock();
        if let Some(value) = values.get(&key).and_then(Weak::upgrade)
            && is_current(&value)
        {
            return value;
        }
        values.retain(|_, value| value.strong_count() > 0);
        let value = Arc::new(create());
        values.insert(key, Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt;
    use mezzo_permits::NestedPermits;

    use super::*;

    /// Regression test: a tenant could occupy all blocking threads by starting and cancelling slow
    /// pulls.
    #[tokio::test]
    async fn cancelled_future_keeps_its_permit_until_its_blocking_work_ends() {
        let permits = NestedPermits::new(1, 1);
        let permit = permits.acquire((), ()).await;
        let (release, released) = mpsc::channel::<()>();
        let work = async move { blocking(move || released.recv().is_ok()).await };
        assert!(with_permit(permit, work).now_or_never().is_none());
        assert!(permits.acquire((), ()).now_or_never().is_none());
        drop(release);
        drop(permits.acquire((), ()).await);
    }
}
