//! Access to the leader's state for request handlers.

use std::sync::Arc;
use std::time::Duration;

use mezzo_access::SchedulerLeader;
use mezzo_http_server::HeavyWork;
use mezzo_sdk::Master;
use tokio::sync::{RwLock, mpsc, oneshot};
use tokio::time::timeout;

use super::State;
use crate::api::{ApiError, Reply};

/// Maximum time for a request. Requests wait while a write waits for a leading master.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Shares the threads that build responses among the callers.
static READS: HeavyWork = HeavyWork::new();

/// A request that changes the state.
pub(super) struct Job {
    change: Box<dyn FnOnce(&mut State) -> Reply + Send>,
    sender: oneshot::Sender<Reply>,
}

impl Job {
    /// Skips a request that has timed out, so that it does not take effect long after its error.
    pub(super) fn run(self, state: &mut State) -> Option<(oneshot::Sender<Reply>, Reply)> {
        (!self.sender.is_closed()).then(|| (self.sender, (self.change)(state)))
    }
}

pub(crate) struct Handle {
    pub(crate) peer: SchedulerLeader,
    pub(crate) master: Master,
    state: Arc<RwLock<State>>,
    jobs: mpsc::Sender<Job>,
}

impl Handle {
    pub(super) fn new(
        peer: SchedulerLeader,
        master: Master,
        state: Arc<RwLock<State>>,
        jobs: mpsc::Sender<Job>,
    ) -> Self {
        Self { peer, master, state, jobs }
    }

    /// Calls `read` on a blocking thread, between two rounds.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&State) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let state = Arc::clone(&self.state);
        // Lock only after getting a thread, so that the loop never waits for queued readers.
        let reading = READS.run(move || {
            let state = state.blocking_read();
            state.is_stored.then(|| read(&state))
        });
        timeout(TIMEOUT, reading)
            .await
            .map_err(|_| ApiError::NoMaster)?
            .map_err(|_| ApiError::Internal)?
            .ok_or(ApiError::NoLeader)
    }

    /// Calls `change` in the next round, and returns its reply once that round is stored.
    pub(crate) async fn write(
        &self,
        change: impl FnOnce(&mut State) -> Reply + Send + 'static,
    ) -> Reply {
        let (sender, reply) = oneshot::channel();
        let writing = async {
            self.jobs
                .send(Job { change: Box::new(change), sender })
                .await
                .map_err(|_| ApiError::NoLeader)?;
            reply.await.map_err(|_| ApiError::Interrupted)?
        };
        timeout(TIMEOUT, writing).await.map_err(|_| ApiError::Interrupted)?
    }
}
