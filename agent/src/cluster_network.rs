//! Follows the leading master's stream `Names.Watch`, and passes its content to the tunnel, the
//! eBPF maps and DNS.
//!
//! The stream uses the connection of the agent's link and ends with the registration, so it needs
//! no failure detector. Without a stream, only the agent's own probes change the backends.
//!
//! - `topology`: settings and peers;
//! - `addresses`: stable addresses and their names;
//! - `probes`, `usage`: the results and the targets of the probes of other machines;
//! - `failures`: the pauses between failed streams;
//! - `recovery`, `reported_machines`, `kept_address`: the corrections for restored masters;
//! - `restore`, `state_files`: the data for these corrections that outlasts a restart.

mod addresses;
mod failures;
mod kept_address;
mod probes;
mod recovery;
mod reported_machines;
mod restore;
pub(crate) mod state_files;
mod topology;
mod usage;

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures::{Stream, StreamExt};
use mezzo_access::AuthChannel;
use mezzo_agent_containerizer::Containerizer;
use mezzo_agent_dns::StableNames;
use mezzo_agent_network::{Assignment, ClusterNetwork, ClusterReport, PathFault, RoleUpdate};
use mezzo_proto::internal::v1::names_client::NamesClient;
use mezzo_proto::internal::v1::{
    FailingPeer, PathReport, RoleAddresses, WatchRequest, WatchResponse,
};
use mezzo_proto::v1::master::broken_path::Fault;
use mezzo_types::REPORTED_ROUTES_MAX;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::WatchStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use self::addresses::Addresses;
use self::failures::Failures;
use self::recovery::{RETURN_TIME, Recovery};
use self::restore::Restore;
use self::topology::Topology;
use crate::dns::{AgentDns, MasterDirectory, Registration};

/// Maximum size of a response. The master splits its snapshot into much smaller parts.
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Time in which an agent that has returned applies its snapshot, and its peers withdraw their
/// reports about it.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const ROOTLESS: &str = "the agent runs without root; start it as root to use the cluster network";

/// Follows the leading master until the result is dropped. `address` is this machine's end of the
/// tunnel.
pub(crate) fn start(
    containers: &Containerizer,
    dns: &AgentDns,
    master: &MasterDirectory,
    address: IpAddr,
) -> AbortOnDropHandle<()> {
    let containers = containers.clone();
    let names = dns.stable_names.clone();
    let gateway = dns.gateway.subscribe();
    let registrations = master.registrations();
    let address = match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(address) => address.to_ipv4_mapped(),
    };

    AbortOnDropHandle::new(tokio::spawn(async move {
        let maps = containers.accounts().stable_addresses().await;
        let network = containers.cluster_network();
        let verdicts = network.as_ref().map(|network| network.verdicts().borrow().clone());
        let runtime_dir = containers.runtime_dir();
        let addresses =
            Addresses::new(maps, names.clone(), runtime_dir, verdicts.unwrap_or_default());
        let addresses = Arc::new(Mutex::new(addresses));

        let probes = probes::run(network.clone(), Arc::clone(&addresses));
        let follower = Follower {
            registrations,
            address,
            network,
            addresses,
            names,
            gateway,
            restore: state_files::load(runtime_dir, state_files::RESTORE),
            runtime_dir: runtime_dir.to_owned(),
        };
        tokio::join!(probes, follower.run());
    }))
}

struct Follower {
    registrations: watch::Receiver<Registration>,
    address: Option<Ipv4Addr>,
    /// `None` without root.
    network: Option<ClusterNetwork>,
    addresses: Arc<Mutex<Addresses>>,
    names: StableNames,
    gateway: watch::Receiver<Option<Ipv4Addr>>,
    restore: Restore,
    runtime_dir: PathBuf,
}

/// The reason why the agent has closed a stream.
enum StreamEnd {
    RegistrationEnded,
    /// The masters were restored, so the agent must follow further roles.
    Restored,
}

impl Follower {
    async fn run(mut self) {
        loop {
            let registration = self.registrations.borrow_and_update().clone();
            if let Some((channel, agent_id)) = registration {
                self.follow_master(&channel, &agent_id).await;
            }
            if self.registrations.changed().await.is_err() {
                return;
            }
        }
    }

    /// Waits until the registration ends or is replaced, and leaves that change for `run` to see.
    async fn registration_ended(&self) {
        self.registrations.clone().changed().await.ok();
    }

    /// Keeps a stream open for the time of one registration.
    async fn follow_master(&mut self, channel: &AuthChannel, agent_id: &str) {
        let mut failures = Failures::new([RandomState::new().hash_one(agent_id), 0]);
        loop {
            let opened = Instant::now();
            self.names.set_syncing(true);
            let outcome = self.follow_stream(channel.clone(), agent_id.to_owned()).await;
            self.names.set_syncing(false);

            let status = match outcome {
                Ok(StreamEnd::RegistrationEnded) => return,
                Ok(StreamEnd::Restored) => continue,
                Err(status) => status,
            };
            let reason = status.message();
            tracing::debug!(reason, "the stream of the cluster network broke");
            let pause = failures.add(opened.elapsed());
            if failures.are_lasting() {
                // The network reports this as its problem until the next snapshot, and keeps its
                // routes.
                let problem = format!("the agent gets no updates from the master: {reason}");
                self.assign(Assignment::Refused(problem)).await;
            }

            if timeout(pause, self.registration_ended()).await.is_ok() {
                return;
            }
        }
    }

    async fn assign(&self, assignment: Assignment) {
        if let Some(network) = &self.network {
            network.assign(assignment).await;
        }
    }

    /// Applies the responses of one stream.
    async fn follow_stream(
        &mut self,
        channel: AuthChannel,
        agent_id: String,
    ) -> Result<StreamEnd, Status> {
        let mut reports = self.reports().await;
        let mut recovery = self.recovery().await;
        let extra_roles = recovery.as_ref().map(Recovery::extra_roles).cloned().unwrap_or_default();
        let requests = requests(agent_id, self.address, reports.clone(), extra_roles);

        let mut client = NamesClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let mut responses = tokio::select! {
            opened = client.watch(requests) => opened?.into_inner(),
            () = self.registration_ended() => return Ok(StreamEnd::RegistrationEnded),
        };

        self.addresses.lock().begin_snapshot();
        let mut topology = Topology::default();
        let mut gateway = self.gateway.clone();
        let mut return_time = pin!(sleep(RETURN_TIME));
        let mut is_overdue = false;
        loop {
            // All arms are cancel-safe. A response is applied outside of them, so it is never
            // applied in part.
            let mut response = tokio::select! {
                biased;
                () = self.registration_ended() => return Ok(StreamEnd::RegistrationEnded),
                response = responses.message() => {
                    response?.ok_or_else(|| Status::unavailable("the master ended the stream"))?
                }
                // These changes affect only the conditions under which addresses are translated.
                Ok(()) = reports.changed() => WatchResponse::default(),
                Ok(()) = gateway.changed() => WatchResponse::default(),
                () = &mut return_time, if recovery.is_some() && !is_overdue => {
                    is_overdue = true;
                    WatchResponse::default()
                }
            };

            if self.note_restore(&response).await {
                return Ok(StreamEnd::Restored);
            }
            if let Some(recovery) = &mut recovery {
                recovery.correct(&mut response, &reports.borrow().roles, is_overdue);
                if let Some(restore) = recovery.take_record() {
                    self.save(restore).await;
                }
            }
            self.apply(&mut topology, &reports, response).await;
        }
    }

    /// Returns the corrections for a new stream, if the masters still lack knowledge.
    async fn recovery(&self) -> Option<Recovery> {
        if !self.restore.is_recovering {
            return None;
        }
        let roles = match &self.network {
            Some(network) => network.roles().await,
            None => Vec::new(),
        };
        Some(Recovery::new(self.restore.clone(), roles))
    }

    /// Returns whether the response reveals a restore that the stream is not prepared for.
    async fn note_restore(&mut self, response: &WatchResponse) -> bool {
        let revision = response.membership.as_ref().map(|membership| membership.restored_revision);
        let Some(revision) = revision.filter(|revision| self.restore.predates(*revision)) else {
            return false;
        };

        let next = self.restore.next(revision, SystemTime::now(), self.addresses.lock().entries());
        if next.is_recovering {
            tracing::info!(
                addresses = next.kept.len(),
                "the masters were restored; keeping the stable addresses that they may lack"
            );
        }
        self.save(next).await;
        self.restore.is_recovering
    }

    async fn save(&mut self, restore: Restore) {
        self.restore = restore.clone();
        let runtime_dir = self.runtime_dir.clone();
        let save = move || state_files::save(&runtime_dir, state_files::RESTORE, &restore);
        task::spawn_blocking(save).await.ok();
    }

    async fn reports(&self) -> watch::Receiver<ClusterReport> {
        if let Some(network) = &self.network {
            return network.report(self.address).await;
        }
        let problem = Some(ROOTLESS.to_owned());
        watch::Sender::new(ClusterReport { problem, ..ClusterReport::default() }).subscribe()
    }

    /// Changes routes and filters first, so that a new backend is reachable when clients get it.
    async fn apply(
        &self,
        topology: &mut Topology,
        reports: &watch::Receiver<ClusterReport>,
        response: WatchResponse,
    ) {
        let assignment = topology.apply(&response, self.address);
        if let Some(network) = &self.network
            && let Some(absent) = topology.absent_peers(&response)
        {
            network.set_absent_peers(absent).await;
        }
        if let Some(assignment) = assignment {
            self.assign(assignment).await;
        }
        if let Some(network) = &self.network {
            let removed = response.removed_peers.iter().filter_map(|subnet| subnet.parse().ok());
            network.confirm_removal(removed.collect()).await;
            network.update_roles(response.roles.iter().map(role_update).collect()).await;
        }

        let ends_snapshot = response.synced;
        let conditions = topology.conditions(&reports.borrow(), *self.gateway.borrow());
        let addresses = Arc::clone(&self.addresses);
        task::spawn_blocking(move || addresses.lock().apply(conditions, response)).await.ok();
        if ends_snapshot {
            self.names.set_syncing(false);
        }
    }
}

/// Returns a request for each report. The stream never ends.
fn requests(
    agent_id: String,
    address: Option<Ipv4Addr>,
    reports: watch::Receiver<ClusterReport>,
    extra_roles: BTreeSet<String>,
) -> impl Stream<Item = WatchRequest> {
    let settled = WatchStream::new(reports.clone()).map(|report| (Some(paths(&report)), report));
    WatchStream::new(reports)
        .map(|report| (None, report))
        .take_until(sleep(SETTLE_TIME))
        .chain(settled)
        .map(move |(paths, mut report)| {
            report.roles.extend(extra_roles.iter().cloned());
            request(&agent_id, address, report, paths)
        })
        .chain(futures::stream::pending())
}

fn paths(report: &ClusterReport) -> PathReport {
    let failing = report.failing_peers.iter().map(|(subnet, fault)| {
        let fault = match fault {
            PathFault::Silent => Fault::Silent,
            PathFault::OneWay => Fault::OneWay,
            PathFault::Mtu => Fault::Mtu,
        };
        FailingPeer { subnet: subnet.to_string(), fault: fault.into() }
    });
    PathReport { failing: failing.collect() }
}

/// `paths` is `None` while the agent settles.
fn request(
    agent_id: &str,
    address: Option<Ipv4Addr>,
    report: ClusterReport,
    paths: Option<PathReport>,
) -> WatchRequest {
    WatchRequest {
        agent_id: agent_id.to_owned(),
        address: address.map_or(0, Ipv4Addr::to_bits),
        mtu: report.mtu,
        subnet: report.subnet.map(|subnet| subnet.to_string()).unwrap_or_default(),
        roles: report.roles.into_iter().collect(),
        routes: report.routes.iter().take(REPORTED_ROUTES_MAX).map(ToString::to_string).collect(),
        problem: report.problem.unwrap_or_default(),
        settling: paths.is_none(),
        paths,
        keeps_isolation: report.keeps_isolation,
    }
}

fn role_update(role: &RoleAddresses) -> RoleUpdate {
    let addresses = |numbers: &[u32]| numbers.iter().copied().map(Ipv4Addr::from_bits).collect();
    RoleUpdate {
        role: role.role.clone(),
        replace: role.replace,
        added: addresses(&role.added),
        removed: addresses(&role.removed),
    }
}
