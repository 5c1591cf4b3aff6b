//! Alternates between standby and leader, as the masters' lease decides.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use mezzo_access::SchedulerLeader;
use mezzo_sdk::state::{self, Lease};
use mezzo_sdk::{Master, Transport};
use mezzo_telemetry::chain;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::leader::{Handle, Leader};
use crate::routes::Routes;
use crate::server::Node;
use crate::{MarathonError, standby};

/// Pause between attempts to reach the masters, and after a term, so that another copy can take the lease.
const PAUSE: Duration = Duration::from_secs(1);

/// The way in which this copy answers requests.
#[derive(Clone)]
pub(crate) enum Role {
    /// No leader is ready.
    Unknown,
    Standby(Arc<SchedulerLeader>),
    Leader(Arc<Handle>),
}

impl Role {
    pub(crate) fn is_known(&self) -> bool {
        !matches!(self, Role::Unknown)
    }
}

/// This copy's part in the election.
pub(crate) struct Candidate {
    node: Arc<Node>,
    role: watch::Sender<Role>,
    /// Outlives leaders, so that the router keeps serving between them.
    routes: Routes,
    lease: Option<Lease>,
    has_served: bool,
}

impl Candidate {
    pub(crate) fn new(node: Arc<Node>, role: watch::Sender<Role>, routes: Routes) -> Self {
        Self { node, role, routes, lease: None, has_served: false }
    }

    /// Fails only before this copy has served, when an error most likely means wrong flags. Later errors are retried,
    /// because an exit would also stop the router.
    pub(crate) async fn run(&mut self) -> Result<Infallible, MarathonError> {
        loop {
            let outcome = self.campaign_and_lead().await;
            self.resign().await;
            match outcome {
                Ok(()) => tracing::info!("this copy of the app scheduler no longer leads"),
                Err(MarathonError::Connect(error)) if error.is_temporary() => {
                    tracing::warn!(error = %chain(&error), "waiting for the masters");
                }
                Err(error) if self.has_served => {
                    tracing::warn!(error = %chain(&error), "the app scheduler rejoins the election");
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

    fn clear_role(&mut self) {
        self.has_served |=
            self.role.send_replace(Role::Unknown).is_known() || !self.routes.is_empty();
    }

    async fn campaign_and_lead(&mut self) -> Result<(), MarathonError> {
        let Node { identity, flags, .. } = &*self.node;
        let master = Master::connect_as(identity.clone(), Transport::Grpc, &flags.master).await?;
        let lease = self.campaign(&master).await?;
        self.lease = Some(lease.clone());
        let leading = async {
            let (leader, handle) =
                Leader::start(&self.node, master, lease.clone(), &mut self.routes).await?;
            tracing::info!(epoch = lease.epoch(), "this copy of the app scheduler now leads");
            self.role.send_replace(Role::Leader(Arc::new(handle)));
            leader.run().await
        };
        // Cancelling the leader is as safe as a crash.
        tokio::select! {
            outcome = leading => outcome,
            () = lease.lost() => Ok(()),
        }
    }

    /// Serves as a standby until this copy gets the lease.
    async fn campaign(&mut self, master: &Master) -> Result<Lease, MarathonError> {
        let namespace = master.namespace(&self.node.flags.framework_name);
        let mut election = namespace.election(self.node.address(), self.node.flags.lease_timeout);
        let mut outcome = election.next().await?;
        loop {
            let leader = match outcome {
                state::Role::Leader(lease) => return Ok(lease),
                state::Role::Standby { leader } => leader,
            };
            tracing::info!(leader, "this copy of the app scheduler is a standby");
            let following =
                standby::follow(&self.node, &namespace, &leader, &self.role, &mut self.routes);
            outcome = tokio::select! {
                outcome = election.next() => outcome?,
                never = following => match never {},
            };
            self.clear_role();
        }
    }
}
