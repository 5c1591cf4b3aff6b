//! The asynchronous interface of the cluster network.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ipnet::Ipv4Net;
use tokio::sync::watch;
use tokio::time::timeout;

use super::prober::ProberChannels;
use super::{Cluster, replace_if_different};
use crate::blocking::unblock;
use crate::bridge::pool::Pool;
use crate::bridge::{Bridge, Lease};
use crate::error::log_failure;
use crate::{Assignment, ClusterReport, PeerVerdicts, RoleUpdate};

/// Time that a launch waits for the first assignment after the agent's start.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// Time that a launch waits for a subnet after any other assignment. A launch can overtake the news
/// of a subnet.
const GRANT_TIMEOUT: Duration = Duration::from_secs(2);

/// The network [`CLUSTER`](crate::CLUSTER) of one agent. A change that fails is retried, and
/// becomes the network's [problem](crate::Networks::cluster_problem) if the failure lasts.
#[derive(Clone)]
pub struct ClusterNetwork {
    pub(crate) bridge: Arc<Bridge>,
    report: watch::Sender<ClusterReport>,
    prober: ProberChannels,
    /// `None` until the first assignment has been applied.
    is_granted: watch::Sender<Option<bool>>,
    /// Signals that the filters have received addresses of roles.
    pub(crate) role_updates: watch::Sender<()>,
}

impl ClusterNetwork {
    pub(crate) fn new(bridge: Arc<Bridge>) -> Self {
        Self {
            bridge,
            report: watch::Sender::default(),
            prober: ProberChannels::default(),
            is_granted: watch::Sender::default(),
            role_updates: watch::Sender::default(),
        }
    }

    /// Begins a conversation with a master, and returns the information for that master. `address`
    /// is this machine's end of the tunnel.
    pub async fn report(&self, address: Option<Ipv4Addr>) -> watch::Receiver<ClusterReport> {
        self.change(move |cluster, pool| {
            cluster.address = address;
            cluster.forget_unused_roles(pool);
        })
        .await;
        let bridge = self.bridge.clone();
        unblock(move || bridge.inspect_underlay()).await;
        self.report.subscribe()
    }

    /// Replaces the settings and all peers.
    pub async fn assign(&self, assignment: Assignment) {
        let is_granted = matches!(assignment, Assignment::Granted(_));
        self.change(move |cluster, _| cluster.assign(assignment)).await;
        self.is_granted.send_replace(Some(is_granted));
        self.bridge.probe_request.notify_one();
    }

    /// Replaces the subnets of the peers whose filters get no updates. New containers avoid the
    /// addresses that these filters may admit, or else cannot send to these subnets. Call it before
    /// the first assignment, for which launches wait.
    pub async fn set_absent_peers(&self, subnets: BTreeSet<Ipv4Net>) {
        let bridge = self.bridge.clone();
        unblock(move || {
            let state = &mut *bridge.state.lock();
            if let Some(cluster) = &mut state.cluster
                && cluster.set_absent_peers(&subnets, &state.pool)
            {
                log_failure(bridge.reconcile(state));
            }
        })
        .await;
    }

    /// Rejects the packets for `subnets`, whose machines the master has removed. Call it after the
    /// assignment that lacks these peers, which by itself only drops their packets.
    pub async fn confirm_removal(&self, subnets: Vec<Ipv4Net>) {
        if subnets.is_empty() {
            return;
        }
        self.change(move |cluster, _| {
            for subnet in &subnets {
                cluster.missing_subnets.remove(subnet);
            }
        })
        .await;
    }

    /// Changes the addresses that filters allow. Ignores roles that are not in
    /// [`ClusterReport::roles`].
    pub async fn update_roles(&self, updates: Vec<RoleUpdate>) {
        if updates.is_empty() {
            return;
        }

        let bridge = self.bridge.clone();
        unblock(move || {
            for update in &updates {
                log_failure(bridge.update_role(update));
            }
        })
        .await;
        self.role_updates.send_replace(());
    }

    /// Returns all addresses of each followed role.
    pub async fn roles(&self) -> Vec<RoleUpdate> {
        let bridge = self.bridge.clone();
        unblock(move || {
            let state = bridge.state.lock();
            state.cluster.as_ref().map(|cluster| cluster.roles.snapshot()).unwrap_or_default()
        })
        .await
    }

    /// Returns whether a filter that allows `role` still lacks any of these addresses of the role.
    pub(crate) async fn lacks_addresses(&self, role: &str, addresses: Vec<Ipv4Addr>) -> bool {
        let bridge = self.bridge.clone();
        let role = role.to_owned();
        unblock(move || {
            let state = bridge.state.lock();
            state.cluster.as_ref().is_some_and(|cluster| cluster.roles.lacks(&role, &addresses))
        })
        .await
    }

    /// Returns the results of this agent's probes of other machines. They need no master.
    pub fn verdicts(&self) -> watch::Receiver<PeerVerdicts> {
        self.prober.verdicts.subscribe()
    }

    /// Waits until the cluster has more peers than the neighbours that are always probed.
    pub async fn needs_used_backends(&self) {
        self.prober.needs_used_backends.subscribe().wait_for(|needs| *needs).await.ok();
    }

    /// Replaces the addresses of tasks and hosts whose machines are probed. If these machines are
    /// too many, the first addresses count.
    pub fn set_used_backends(&self, backends: Vec<Ipv4Addr>) {
        replace_if_different(&self.prober.used_backends, backends);
    }

    /// Resumes the network with the stored settings. `guests` are the running containers on CNI
    /// networks. Blocks.
    pub(crate) fn recover(
        &self,
        namespace_dir: &Path,
        store_dir: &Path,
        running: impl Iterator<Item = Lease>,
        ended: Vec<Lease>,
        guests: impl Iterator<Item = (String, Vec<Ipv4Addr>)>,
    ) {
        let mut cluster =
            Cluster::load(namespace_dir, store_dir, self.report.clone(), self.prober.clone());
        cluster.guests.extend(guests);
        for lease in &ended {
            cluster.release(lease);
        }
        self.bridge.state.lock().cluster = Some(cluster);
        self.bridge.recover(running, ended.into_iter());
    }

    /// Checks that the master has not refused this agent a subnet. Blocks.
    ///
    /// # Errors
    /// No container can join the network.
    pub fn check_subnet(&self) -> Result<(), crate::NetworkError> {
        let state = self.bridge.state.lock();
        match state.cluster.as_ref().map(|cluster| cluster.check_assignment(&state.pool)) {
            Some(Err(error @ crate::NetworkError::NoSubnet(_))) => Err(error),
            _ => Ok(()),
        }
    }

    /// Waits for a subnet, as long as the master may be about to send it. The launch then names the
    /// reason for a lack.
    pub(crate) async fn wait_for_subnet(&self) {
        let mut is_granted = self.is_granted.subscribe();
        timeout(ASSIGNMENT_TIMEOUT, is_granted.wait_for(Option::is_some)).await.ok();
        timeout(GRANT_TIMEOUT, is_granted.wait_for(|granted| *granted == Some(true))).await.ok();
    }

    /// Lets a container on CNI networks connect to the cluster network.
    pub(crate) async fn add_guest(&self, id: &str, addresses: Vec<Ipv4Addr>) {
        let id = id.to_owned();
        self.change(move |cluster, _| drop(cluster.guests.insert(id, addresses))).await;
    }

    pub(crate) async fn remove_guest(&self, id: &str) {
        let id = id.to_owned();
        self.change(move |cluster, _| drop(cluster.guests.remove(&id))).await;
    }

    async fn change(&self, change: impl FnOnce(&mut Cluster, &Pool) + Send + 'static) {
        let bridge = self.bridge.clone();
        unblock(move || {
            let state = &mut *bridge.state.lock();
            if let Some(cluster) = &mut state.cluster {
                change(cluster, &state.pool);
                log_failure(bridge.reconcile(state));
            }
        })
        .await;
    }
}

impl std::fmt::Debug for ClusterNetwork {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("ClusterNetwork").finish_non_exhaustive()
    }
}
