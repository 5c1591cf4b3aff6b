//! Creates volumes outside the event loop.
//!
//! Creating a volume lists its directory, which can block. If the directory is left over from an
//! earlier volume, a task can keep the directory locked for hours.
//!
//! A creation that has timed out cannot be cancelled, so all later creations fail until it ends.
//! Although it keeps running, it cannot race with the removal of its volumes: only a successfully
//! created volume can be destroyed.

use std::future::pending;
use std::time::Duration;

use mezzo_agent_containerizer::volumes::VolumeError;
use mezzo_types::Uuid16;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tokio::time::{Instant, timeout_at};

/// Maximum time that the core waits for a creation. It is long enough for the syncs of a slow disk.
/// Without a limit, a task could block a CREATE forever, and the request to kill that task would
/// wait behind the CREATE.
pub(super) const CREATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Failure to create the volumes of an operation. The framework gets the message, which therefore
/// includes the cause.
#[derive(Debug, thiserror::Error)]
pub(super) enum CreationError {
    #[error(
        "could not create the volume: an earlier creation on this agent is still blocked; try again later"
    )]
    Blocked,
    #[error(
        "could not create the volume: the agent is still removing a destroyed volume of the same \
         role; try again later"
    )]
    Removing,
    #[error("could not create the volume: the agent's disk is full or too slow; try again later")]
    DiskFull,
    #[error(
        "could not create the volume in time: a task may be keeping its directory locked, or the \
         disk is slow; try again later"
    )]
    Timeout,
    #[error("could not create the volume: {0}")]
    Thread(JoinError),
    #[error(transparent)]
    Volume(#[from] VolumeError),
}

/// Runs one creation at a time on a blocking thread.
#[derive(Debug, Default)]
pub(super) struct VolumeCreator {
    task: Option<JoinHandle<Result<(), CreationError>>>,
    /// The operation that waits for `task`, and its deadline. `None` after the result has been
    /// reported.
    waiting: Option<(Uuid16, Instant)>,
}

impl VolumeCreator {
    /// Starts creating a volume, by running the closure `make` on a blocking thread. Fails if the
    /// previous creation has not ended.
    pub(super) fn start(
        &mut self,
        operation: Uuid16,
        timeout: Duration,
        make: impl FnOnce() -> Result<(), CreationError> + Send + 'static,
    ) -> Result<(), CreationError> {
        if self.task.as_ref().is_some_and(|task| !task.is_finished()) {
            return Err(CreationError::Blocked);
        }
        self.task = Some(spawn_blocking(make));
        self.waiting = Some((operation, Instant::now() + timeout));
        Ok(())
    }

    /// Waits until the creation ends or times out, and returns its operation and result exactly
    /// once. Cancel-safe.
    pub(super) async fn finished(&mut self) -> (Uuid16, Result<(), CreationError>) {
        let (Some(task), Some((operation, deadline))) = (&mut self.task, self.waiting) else {
            return pending().await;
        };

        let outcome = match timeout_at(deadline, task).await {
            Ok(joined) => {
                self.task = None;
                joined.unwrap_or_else(|error| Err(CreationError::Thread(error)))
            }
            Err(_) => Err(CreationError::Timeout),
        };
        self.waiting = None;
        (operation, outcome)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const FIRST: Uuid16 = Uuid16([1; 16]);
    const SECOND: Uuid16 = Uuid16([2; 16]);

    #[tokio::test]
    async fn reports_each_result_once() {
        let mut creator = VolumeCreator::default();
        for (operation, outcome) in [(FIRST, Err(CreationError::DiskFull)), (SECOND, Ok(()))] {
            let expected = (operation, outcome.is_ok());
            creator.start(operation, CREATION_TIMEOUT, move || outcome).unwrap();
            let (operation, outcome) = creator.finished().await;
            assert_eq!((operation, outcome.is_ok()), expected);
            assert!(timeout_at(Instant::now(), creator.finished()).await.is_err());
        }
    }

    #[tokio::test]
    async fn blocked_creation_times_out_and_fails_later_creations_until_it_ends() {
        let mut creator = VolumeCreator::default();
        let (unblock, unblocked) = mpsc::channel::<()>();
        let blocked = move || unblocked.recv().map_err(|_| CreationError::DiskFull);
        creator.start(FIRST, Duration::ZERO, blocked).unwrap();
        let (operation, outcome) = creator.finished().await;
        assert_eq!(operation, FIRST);
        assert!(matches!(outcome, Err(CreationError::Timeout)));
        let error = creator.start(SECOND, CREATION_TIMEOUT, || Ok(())).unwrap_err();
        assert!(matches!(error, CreationError::Blocked));
        assert!(timeout_at(Instant::now(), creator.finished()).await.is_err());

        // The blocked creation now fails, and its late result must be discarded.
        drop(unblock);
        while creator.start(SECOND, CREATION_TIMEOUT, || Ok(())).is_err() {
            tokio::task::yield_now().await;
        }
        assert!(matches!(creator.finished().await, (SECOND, Ok(()))));
    }
}
