//! Limits the number of threads that read sandbox files for one principal.
//!
//! A task can make such a read wait for hours. For example, lseek(2) needs the file's inode lock,
//! which the task keeps busy with large writes. Without a limit, these reads would occupy all
//! blocking threads of the runtime, and the agent could neither launch nor destroy containers.

use std::sync::Arc;

use mezzo_access::{Caller, Principal};
use mezzo_permits::Permits;
use tokio::task::{JoinError, spawn_blocking};

/// Maximum number of threads that read files for one principal: a small part of the runtime's 512
/// blocking threads.
const THREADS_PER_PRINCIPAL: usize = 16;

/// The limits of all principals. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct ReadThreads(Arc<Permits<Option<Principal>>>);

/// The limit of one principal. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct PrincipalThreads(ReadThreads, Option<Principal>);

impl ReadThreads {
    pub(super) fn new() -> Self {
        ReadThreads(Arc::new(Permits::new(THREADS_PER_PRINCIPAL)))
    }

    pub(super) fn of(&self, caller: &Caller) -> PrincipalThreads {
        PrincipalThreads(self.clone(), caller.name().map(Principal::new))
    }
}

impl PrincipalThreads {
    /// Waits for a permit, and runs `read` on a blocking thread. The thread keeps the permit even
    /// if the caller disconnects.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let PrincipalThreads(ReadThreads(permits), principal) = self;
        let permit = permits.acquire(principal.clone(), 1).await;
        spawn_blocking(move || {
            let _permit = permit;
            read()
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn blocked_reads_leave_threads_for_other_principals() {
        let mut runtime = Builder::new_current_thread();
        runtime.max_blocking_threads(THREADS_PER_PRINCIPAL + 1).enable_time();
        runtime.build().unwrap().block_on(async {
            let threads = ReadThreads::new();
            let threads_of =
                |name: &str| threads.of(&Caller::new(Some(Principal(name.into())), Arc::default()));

            let mut releases = Vec::new();
            for _ in 0..2 * THREADS_PER_PRINCIPAL {
                let (release, released) = mpsc::channel::<()>();
                releases.push(release);
                // Start the read and abandon it, like a caller that disconnects.
                let read =
                    threads_of("blocked").run(move || released.recv().is_ok()).now_or_never();
                assert!(read.is_none());
            }

            let read =
                tokio::time::timeout(Duration::from_secs(60), threads_of("other").run(|| ())).await;
            read.expect("a thread should be free").unwrap();
        });
    }
}
