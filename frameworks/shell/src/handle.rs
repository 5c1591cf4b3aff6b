//! Access to the leader's state for request handlers.

use std::sync::Arc;
use std::time::Duration;

use mezzo_access::SchedulerLeader;
use mezzo_http_server::HeavyWork;
use mezzo_sdk::Master;
use mezzo_sdk::state::Lease;
use tokio::sync::{Notify, RwLock, mpsc, oneshot};
use tokio::time::timeout;

use crate::DispatchError;

/// Maximum time for a request. Requests wait while a write waits for a leading master.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Shares the threads that build responses among the callers.
static READS: HeavyWork = HeavyWork::new();

/// A request that changes the state. It returns the function that sends its reply.
pub(crate) type Job<S> = Box<dyn FnOnce(&mut S) -> Option<Box<dyn FnOnce() + Send>> + Send>;

pub(crate) struct Shared<S> {
    pub(crate) state: S,
    /// False during a round, and therefore after a round that failed or was cancelled.
    pub(crate) is_stored: bool,
}

/// Access to the leader's state `S`.
pub struct Handle<S> {
    pub master: Master,
    pub(crate) peer: Arc<SchedulerLeader>,
    pub(crate) shared: Arc<RwLock<Shared<S>>>,
    pub(crate) jobs: mpsc::Sender<Job<S>>,
    pub(crate) wakeup: Arc<Notify>,
    pub(crate) lease: Lease,
    /// The master's description of its full disk, in a read-only term.
    pub(crate) read_only_cause: Option<String>,
}

impl<S: Send + Sync + 'static> Handle<S> {
    /// Calls `read` on a blocking thread, between two rounds.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> T + Send + 'static,
    ) -> Result<T, DispatchError> {
        let shared = Arc::clone(&self.shared);
        // Lock only after getting a thread, so that the loop never waits for queued readers.
        let reading = READS.run(move || {
            let shared = shared.blocking_read();
            if shared.is_stored { Some(read(&shared.state)) } else { None }
        });
        timeout(TIMEOUT, reading)
            .await
            .map_err(|_| self.explain(DispatchError::NoMaster))?
            .map_err(|_| DispatchError::Internal)?
            .ok_or_else(|| self.explain(DispatchError::NoLeader))
    }

    /// Calls `change` in the next round, and returns its reply once that round is stored.
    pub async fn write<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> Result<T, DispatchError> {
        self.check_writable()?;
        self.in_round(change).await
    }

    /// Fails in a read-only term.
    pub fn check_writable(&self) -> Result<(), DispatchError> {
        match &self.read_only_cause {
            Some(shortage) => Err(DispatchError::DiskFull(shortage.clone())),
            None => Ok(()),
        }
    }

    /// Like [`write`](Self::write), for a change that needs no record, such as a new subscriber.
    /// Also works while the masters' disks are full.
    pub async fn in_round<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> Result<T, DispatchError> {
        let (sender, reply) = oneshot::channel();
        let job: Job<S> = Box::new(move |state| {
            // Skip a request that has timed out, so that it does not take effect long after its
            // error.
            if sender.is_closed() {
                return None;
            }
            let reply = change(state);
            // The client may have disconnected.
            Some(Box::new(move || drop(sender.send(reply))))
        });

        let writing = async {
            self.jobs.send(job).await.map_err(|_| DispatchError::NoLeader)?;
            reply.await.map_err(|_| DispatchError::Interrupted)
        };
        let reply = timeout(TIMEOUT, writing).await.unwrap_or(Err(DispatchError::Interrupted));
        reply.map_err(|error| self.explain(error))
    }

    /// Starts a round without waiting for it.
    pub fn start_round(&self) {
        self.wakeup.notify_one();
    }

    /// Waits until this leader's term has ended.
    pub async fn ended(&self) {
        self.jobs.closed().await;
    }

    /// Names the full disk, if that is why a round has not finished.
    fn explain(&self, error: DispatchError) -> DispatchError {
        match self.lease.disk_shortage() {
            Some(shortage) if error.is_interruption() => {
                DispatchError::InterruptedByFullDisk(shortage)
            }
            Some(shortage) => DispatchError::DiskFull(shortage),
            None => error,
        }
    }
}
