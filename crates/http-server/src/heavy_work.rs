//! CPU-intensive requests, such as large bodies and queries about the whole cluster. They must not
//! block the runtime's threads, and one client must not starve other clients.

use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;

use mezzo_access::{ConnectionPrincipal, Principal};
use mezzo_permits::Permits;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, spawn_blocking};

/// Size from which a body is parsed on a blocking thread. The threshold is low, because a malicious
/// protobuf body can decode to a hundred times its size.
const LARGE_BODY: usize = 128 * 1024;

static LARGE_BODIES: HeavyWork = HeavyWork::new();

tokio::task_local! {
    /// The connection of the request that the current task is handling. CPU-intensive work counts
    /// against the limits of this connection.
    static CONNECTION: Connection;
}

/// Semaphores of the principals that have heavy work queued or running.
static PRINCIPALS: LazyLock<Permits<Principal>> =
    LazyLock::new(|| Permits::new(cpus_divided_by(4)));

/// The state that limits the CPU-intensive work of one connection. All requests of the connection
/// share it.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    semaphore: Arc<Semaphore>,
    principal: ConnectionPrincipal,
}

/// Limits how many jobs of one kind of CPU-intensive work run at once. There is one slot for every
/// two CPUs, and each job takes a slot. A connection may use one slot at a time. A principal may
/// use at most half of the slots, because a client could otherwise take all slots by opening more
/// connections.
#[derive(Debug)]
pub struct HeavyWork {
    slots: LazyLock<Semaphore>,
}

impl HeavyWork {
    #[expect(
        clippy::new_without_default,
        reason = "`new` initializes statics, which cannot use `Default`"
    )]
    pub const fn new() -> Self {
        Self { slots: LazyLock::new(|| Semaphore::new(cpus_divided_by(2))) }
    }

    /// Waits for a slot and runs `work` on a blocking thread. Started work finishes even if the
    /// client disconnects.
    ///
    /// # Errors
    /// The work panicked, or the process is shutting down.
    pub async fn run<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        // Wait for the per-connection and per-principal limits before waiting for a slot. Each
        // connection then has at most one job in the queue for slots, which all connections share.
        let permits = acquire_permits().await;
        // `acquire` cannot fail, because the semaphore is never closed.
        let slot = self.slots.acquire().await.ok();
        let work = move || {
            let result = work();
            drop((slot, permits));
            result
        };
        spawn_blocking(work).await
    }
}

/// Returns the number of CPUs divided by `divisor`, but at least 1.
fn cpus_divided_by(divisor: usize) -> usize {
    let processors = available_parallelism().map_or(1, usize::from);
    (processors / divisor).max(1)
}

impl Connection {
    pub(crate) fn new(principal: ConnectionPrincipal) -> Self {
        Self { semaphore: Arc::new(Semaphore::new(1)), principal }
    }

    /// Runs `handler`, the future of a request. Any [`HeavyWork`] job that the handler starts
    /// counts against the concurrency limits of this connection and its principal.
    pub(crate) async fn scope<F: Future>(self, handler: F) -> F::Output {
        CONNECTION.scope(self, handler).await
    }
}

/// Wraps `work`, a future that a request handler is about to spawn. The future's [`HeavyWork`] jobs
/// then still count against the limits of the request's connection and principal.
pub fn for_same_connection<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let connection = CONNECTION.try_with(Connection::clone).ok();
    async move {
        match connection {
            Some(connection) => connection.scope(work).await,
            None => work.await,
        }
    }
}

/// The permits that a request holds during heavy work. They limit the concurrent work of its
/// connection and of its principal.
#[derive(Debug)]
struct WorkPermits {
    _connection: Option<OwnedSemaphorePermit>,
    _principal: Option<OwnedSemaphorePermit>,
}

/// Waits until the current request's connection and principal may start another CPU-intensive job,
/// and returns their semaphore permits. Returns `None` if the current task is not handling a
/// request.
async fn acquire_permits() -> Option<WorkPermits> {
    let connection = CONNECTION.try_with(Connection::clone).ok()?;
    // Acquiring cannot fail, because the semaphores are never closed.
    let connection_permit = connection.semaphore.acquire_owned().await.ok();
    let principal_permit = match connection.principal.principal() {
        Some(principal) => Some(PRINCIPALS.acquire(principal.clone(), 1).await),
        None => None,
    };
    Some(WorkPermits { _connection: connection_permit, _principal: principal_permit })
}

/// Parses a request body. Large bodies are parsed on blocking threads, a few at a time.
/// `memory_guard` reserves the body's memory. It is dropped only when parsing ends, even if the
/// client disconnects earlier.
pub async fn parse<B, T>(
    body: B,
    memory_guard: impl Send + 'static,
    parse: impl FnOnce(B) -> T + Send + 'static,
) -> T
where
    B: AsRef<[u8]> + Send + 'static,
    T: Send + 'static,
{
    if body.as_ref().len() < LARGE_BODY {
        return parse(body);
    }

    let parse = move || {
        let parsed = parse(body);
        drop(memory_guard);
        parsed
    };
    match LARGE_BODIES.run(parse).await {
        Ok(parsed) => parsed,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, so no response is needed.
            Err(_) => std::future::pending().await,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn requests_of_one_connection_take_turns() {
        let (connection, other) =
            [(); 2].map(|()| Connection::new(ConnectionPrincipal::default())).into();
        let begin = |connection: &Connection| connection.clone().scope(acquire_permits());
        let first = begin(&connection).await;
        assert!(first.is_some() && begin(&other).await.is_some());
        let second = tokio::time::timeout(Duration::from_millis(50), begin(&connection));
        assert!(second.await.is_err(), "the first request is still running");
        drop(first);
        assert!(begin(&connection).await.is_some());
        assert!(acquire_permits().await.is_none(), "work outside a request needs no permit");
    }

    /// Regression test: 36 connections of one principal blocked all other clients for 20 seconds.
    #[tokio::test]
    async fn connections_of_one_principal_share_its_slots() {
        let begin = async |principal: &str| {
            let mut extensions = http::Extensions::new();
            let connection_principal = ConnectionPrincipal::default();
            extensions.insert(connection_principal.clone());
            ConnectionPrincipal::record(&extensions, principal);
            let permits = Connection::new(connection_principal).scope(acquire_permits());
            tokio::time::timeout(Duration::from_millis(50), permits).await
        };

        let mut held = Vec::new();
        for _ in 0..cpus_divided_by(4) {
            held.push(begin("greedy").await.expect("a slot is free"));
        }
        assert!(begin("greedy").await.is_err());
        assert!(begin("modest").await.is_ok());
    }

    #[tokio::test]
    async fn large_bodies_are_parsed_on_other_threads() {
        let test_thread = thread::current().id();
        assert_eq!(
            parse(vec![0_u8; LARGE_BODY - 1], (), |_| thread::current().id()).await,
            test_thread
        );
        let (length, thread) =
            parse(vec![0_u8; LARGE_BODY], (), |body| (body.len(), thread::current().id())).await;
        assert!(length == LARGE_BODY && thread != test_thread);
    }
}
