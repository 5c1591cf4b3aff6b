//! Alternates between standby and leader, as the masters' lease decides.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use mezzo_access::SchedulerLeader;
use mezzo_sdk::state::{self, Lease, Namespace};
use mezzo_sdk::{Master, Transport};
use mezzo_telemetry::chain;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::leader::Leader;
use crate::{Framework, Handle, Replica, ShellError, read_only};

/// Pause between attempts to reach the masters, and after a term, so that another copy can take the
/// lease.
const PAUSE: Duration = Duration::from_secs(1);

/// Bounds of the pause between connection attempts. The leader refuses standbys until it has loaded
/// its state.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The way in which this copy answers requests.
pub(crate) enum Role<S> {
    /// No leader is ready.
    Unknown,
    Standby(Arc<SchedulerLeader>),
    Leader(Arc<Handle<S>>),
}

impl<S> Role<S> {
    pub(crate) fn is_known(&self) -> bool {
        !matches!(self, Role::Unknown)
    }

    pub(crate) fn leader(&self) -> Option<Arc<SchedulerLeader>> {
        match self {
            Role::Unknown => None,
            Role::Standby(peer) => Some(Arc::clone(peer)),
            Role::Leader(handle) => Some(Arc::clone(&handle.peer)),
        }
    }
}

impl<S> Clone for Role<S> {
    fn clone(&self) -> Self {
        match self {
            Role::Unknown => Role::Unknown,
            Role::Standby(peer) => Role::Standby(Arc::clone(peer)),
            Role::Leader(handle) => Role::Leader(Arc::clone(handle)),
        }
    }
}

/// This copy's part in the election.
pub(crate) struct Candidate<F: Framework> {
    replica: Arc<Replica>,
    role: watch::Sender<Role<F::State>>,
    framework: F,
    lease: Option<Lease>,
    has_served: bool,
}

impl<F: Framework> Candidate<F> {
    pub(crate) fn new(
        replica: Arc<Replica>,
        role: watch::Sender<Role<F::State>>,
        framework: F,
    ) -> Self {
        Self { replica, role, framework, lease: None, has_served: false }
    }

    /// Fails only before this copy has served, when an error most likely means wrong flags. Later
    /// errors are retried, because an exit would also stop the app scheduler's router.
    pub(crate) async fn run(&mut self) -> Result<Infallible, ShellError> {
        loop {
            let outcome = self.campaign_and_lead().await;
            self.resign().await;
            match outcome {
                Ok(()) => tracing::info!("this copy of the {} no longer leads", self.replica.kind),
                Err(ShellError::Connect(error)) if error.is_temporary() => {
                    tracing::warn!(error = %chain(&error), "waiting for the masters");
                }
                Err(error) if self.has_served => {
                    tracing::warn!(error = %chain(&error), "the {} rejoins the election", self.replica.kind);
                }
                Err(error) => return Err(error),
            }
            sleep(PAUSE).await;
        }
    }

    /// Stops answering requests, and frees the lease if this copy holds it.
    pub(crate) async fn resign(&mut self) {
        self.clear_role();
        if let Some(lease) = self.lease.take() {
            // If this fails, the lease expires.
            let _ = timeout(PAUSE, lease.release()).await;
        }
    }

    /// Returns whether this copy was answering requests.
    fn clear_role(&mut self) -> bool {
        let was_known = self.role.send_replace(Role::Unknown).is_known();
        self.has_served |= was_known;
        was_known
    }

    async fn campaign_and_lead(&mut self) -> Result<(), ShellError> {
        let Replica { identity, flags, .. } = &*self.replica;
        let master = Master::connect_as(identity.clone(), Transport::Grpc, &flags.master).await?;
        let lease = self.campaign(&master).await?;
        self.lease = Some(lease.clone());

        let disk_shortage = lease.disk_shortage();
        let end_of_term = read_only::end_of_term(lease.clone(), disk_shortage.is_some());
        let leading = async {
            let (leader, handle) = Leader::start(
                &self.replica,
                master,
                lease.clone(),
                disk_shortage,
                &mut self.framework,
            )
            .await?;
            tracing::info!(
                epoch = lease.epoch(),
                "this copy of the {} now leads",
                self.replica.kind
            );
            let handle = Arc::new(handle);
            self.role.send_replace(Role::Leader(Arc::clone(&handle)));
            leader.run(handle).await
        };

        // Cancelling the leader is as safe as a crash.
        tokio::select! {
            outcome = leading => outcome,
            () = lease.lost() => Ok(()),
            () = end_of_term => Ok(()),
        }
    }

    /// Serves as a standby until this copy gets the lease.
    async fn campaign(&mut self, master: &Master) -> Result<Lease, ShellError> {
        let namespace = master.namespace(&self.replica.name);
        let mut election = namespace
            .election(self.replica.address(), self.replica.flags.lease_timeout)
            .probe_holder();

        let mut outcome = election.next().await?;
        loop {
            let leader = match outcome {
                state::Role::Leader(lease) => return Ok(lease),
                state::Role::Standby { leader } => leader,
            };

            tracing::info!(leader, "this copy of the {} is a standby", self.replica.kind);
            outcome = tokio::select! {
                outcome = election.next() => outcome?,
                never = self.follow(&namespace, &leader) => match never {},
            };
            self.clear_role();
        }
    }

    /// Keeps a connection to the leader at `address`. Requests are forwarded while that connection
    /// works.
    async fn follow(&mut self, namespace: &Namespace, address: &str) -> Infallible {
        let mut leader = None;
        let mut pause = PAUSE_MIN;
        loop {
            // Keep the known token while no master answers.
            leader = read_peer(namespace).await.filter(|peer| peer.address == address).or(leader);
            if let Some(leader) = &leader {
                let synced = || drop(self.role.send_replace(Role::Standby(Arc::clone(leader))));
                let Err(error) = self.framework.follow(leader, &synced).await;
                if self.clear_role() {
                    pause = PAUSE_MIN;
                } else if pause == PAUSE_MAX && address != self.replica.address() {
                    tracing::warn!(address, error = %chain(&error), "could not follow the leading {}", self.replica.kind);
                }
            }

            sleep(pause).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }
}

async fn read_peer(namespace: &Namespace) -> Option<Arc<SchedulerLeader>> {
    let entry = namespace.get(SchedulerLeader::KEY).await.ok()??;
    SchedulerLeader::parse(&entry.value).map(Arc::new)
}
