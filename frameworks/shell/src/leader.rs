//! The leader's loop around the core.
//!
//! A round passes a batch of inputs and requests to the core, and stores the resulting changes. The
//! state stays locked until then, and responses and calls to the master are held back, so an
//! unstored change is never visible.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use mezzo_access::SchedulerLeader;
use mezzo_sdk::state::{Batch, Lease, StateError};
use mezzo_sdk::v1::master::NetworkSettings;
use mezzo_sdk::{Event, Master};
use tokio::sync::{Notify, RwLock, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use crate::handle::{Job, Shared};
use crate::{Connection, Framework, Handle, Names, Replica, ShellError};

/// Maximum number of the master's events in one round. A large round shares a write, but delays its
/// first input.
const EVENTS_PER_ROUND: usize = 1024;

/// Capacity of the queue of requests, and their maximum number in one round.
const JOBS_PER_ROUND: usize = 64;

/// Maximum time for which a read-only term waits to publish names. A full disk accepts only a
/// limited amount.
const READ_ONLY_NAMES_TIMEOUT: Duration = Duration::from_secs(2);

/// The means to carry out a core's effects. Calls and names are sent at the end of the round.
pub struct Term {
    /// For reading. Changes go through [`write`](Self::write), which respects a read-only term.
    pub lease: Lease,
    pub master: Master,
    pub connection: Connection,
    pub names: Names,
    /// Starts a round, for a background task that has a result.
    pub wakeup: Arc<Notify>,
}

impl Term {
    /// Returns whether the masters' disk was full when this term began, so that nothing is stored.
    pub fn is_read_only(&self) -> bool {
        self.connection.filter.is_some()
    }

    /// Writes keys atomically, and deletes the keys whose value is `None`.
    pub async fn persist(
        &mut self,
        changes: Vec<(String, Option<Vec<u8>>)>,
    ) -> Result<(), StateError> {
        let mut batch = Batch::new();
        for (key, value) in changes {
            batch = match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            };
        }
        self.write(batch).await
    }

    /// Stores a batch, unless this term is read-only.
    pub async fn write(&mut self, batch: Batch) -> Result<(), StateError> {
        if self.is_read_only() {
            return Ok(());
        }
        self.lease.write(batch).await.map(drop)
    }
}

pub(crate) struct Leader<'a, F: Framework> {
    framework: &'a mut F,
    shared: Arc<RwLock<Shared<F::State>>>,
    jobs: mpsc::Receiver<Job<F::State>>,
    term: Term,
    /// The settings that the framework was last given.
    network: Option<NetworkSettings>,
}

impl<'a, F: Framework> Leader<'a, F> {
    /// Loads the state, subscribes to the master and runs the first round.
    pub(crate) async fn start(
        replica: &Replica,
        master: Master,
        lease: Lease,
        disk_shortage: Option<String>,
        framework: &'a mut F,
    ) -> Result<(Self, Handle<F::State>), ShellError> {
        let peer = SchedulerLeader::new(replica.address(), uuid::Uuid::new_v4().to_string());
        let peer_entry =
            Batch::new().essential().put(SchedulerLeader::KEY, serde_json::json!(peer).to_string());

        let entries = lease.list_including_unreadable("").await?;
        let last_leader = entries.iter().find(|entry| entry.key == SchedulerLeader::KEY);
        let is_from_backup = last_leader.is_some_and(|entry| lease.predates_restore(entry));

        if replica.flags.no_launches {
            tracing::warn!("leading with --no-launches; failed tasks are not replaced");
        }
        let is_read_only = disk_shortage.is_some();
        if is_read_only {
            tracing::warn!(
                disk_shortage,
                "refusing changes and launches, because the leading master's disk is full"
            );
        }

        let (state, info) = framework.restore(entries, is_from_backup, disk_shortage.clone())?;
        let connection = Connection::open(replica, &lease, info, is_read_only).await?;
        let names = Names::load(replica, &lease, connection.framework_id()).await?;

        let shared = Arc::new(RwLock::new(Shared { state, is_stored: true }));
        let (sender, jobs) = mpsc::channel(JOBS_PER_ROUND);
        let wakeup = Arc::new(Notify::new());
        let handle = Handle {
            peer: Arc::new(peer),
            master: master.clone(),
            shared: Arc::clone(&shared),
            jobs: sender,
            wakeup: Arc::clone(&wakeup),
            lease: lease.clone(),
            read_only_cause: disk_shortage,
        };
        let mut leader = Leader {
            framework,
            shared,
            jobs,
            network: None,
            term: Term { lease, master, connection, names, wakeup },
        };

        let subscribed = leader.term.connection.events.next().await?;
        leader.round(Some(subscribed), None).await?;
        // Written last, because its old version is the only sign of a restore until the core has
        // stored the fact.
        if !(is_read_only && is_from_backup) {
            leader.term.lease.write(peer_entry).await?;
        }
        Ok((leader, handle))
    }

    /// Runs until a caller asks this leader to abdicate.
    pub(crate) async fn run(mut self, handle: Arc<Handle<F::State>>) -> Result<(), ShellError> {
        let mut companions = JoinSet::new();
        self.framework.spawn_companions(&mut companions, &handle);

        loop {
            let deadline = match &self.shared.read().await.state {
                state if F::abdicates(state) => return Ok(()),
                state => F::deadline(state),
            };
            let deadlines = [deadline, self.term.connection.deadline(), self.term.names.deadline()];
            let deadline = deadlines.into_iter().flatten().min();

            // All arms are cancel-safe.
            let (event, job) = tokio::select! {
                event = self.term.connection.events.next() => (Some(event?), None),
                Some(call) = self.term.connection.offer_requests.next_refused() => {
                    self.term.connection.send_now(call).await;
                    continue;
                }
                Some(job) = self.jobs.recv() => (None, Some(job)),
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    (None, None)
                }
                () = self.term.wakeup.notified() => (None, None),
                () = self.term.lease.renewed() => {
                    self.framework.lease_renewed(&self.shared.read().await.state);
                    if self.term.lease.cluster_network() == self.network {
                        continue;
                    }
                    (None, None)
                }
            };
            self.round(event, job).await?;
        }
    }

    async fn round(
        &mut self,
        event: Option<Event>,
        job: Option<Job<F::State>>,
    ) -> Result<(), ShellError> {
        let mut shared = self.shared.write().await;
        let term = &mut self.term;
        shared.is_stored = false;
        let state = &mut shared.state;

        let network = term.lease.cluster_network();
        if network != self.network {
            self.network.clone_from(&network);
            F::set_cluster_network(state, network);
        }

        // The next call of `next` repeats an error.
        let more_events = std::iter::from_fn(|| term.connection.events.next().now_or_never()?.ok());
        for event in event.into_iter().chain(more_events).take(EVENTS_PER_ROUND) {
            if let Some(filter) = &mut term.connection.filter {
                filter.observe(&event);
            }
            F::handle(state, event);
        }

        let jobs = job.into_iter().chain(std::iter::from_fn(|| self.jobs.try_recv().ok()));
        let mut replies = Vec::new();
        for job in jobs.take(JOBS_PER_ROUND) {
            if let Some(reply) = job(state) {
                replies.push(reply);
            }
        }

        self.framework.finish_round(state, term).await?;
        shared.is_stored = true;
        drop(shared);

        for send in replies {
            send();
        }

        // A task leaves DNS before it is killed.
        if !term.is_read_only() {
            term.names.flush(&term.lease).await;
        } else if timeout(READ_ONLY_NAMES_TIMEOUT, term.names.flush(&term.lease)).await.is_err() {
            tracing::warn!(
                "could not publish DNS names, because the leading master's disk is full"
            );
        }
        term.connection.flush().await;
        Ok(())
    }
}
