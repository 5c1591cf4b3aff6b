//! The last stage of the startup: starts the API, the link to the master and the event loop, and
//! stops them again.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::join;
use mezzo_agent_accounting::Feature;
use mezzo_agent_container::ContainerEvent;
use mezzo_agent_containerizer::Containerizer;
use mezzo_agent_containerizer::volumes::Volumes;
use mezzo_agent_core::{Core, Statistics};
use mezzo_enrollment::register_expiry;
use mezzo_store::{Store, WriteError};
use mezzo_telemetry::{Heartbeat, Metrics};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::api_server::ApiServer;
use super::port_protection::PortProtection;
use super::{AgentError, PreparedAgent};
use crate::api::NamespaceServices;
use crate::checkpoint::marker;
use crate::cluster_network;
use crate::event_loop::executors::ExecutorHandle;
use crate::event_loop::volume_queue::VolumeQueue;
use crate::event_loop::{Agent, Inbox, LINK_EVENTS_MAX, LoopError, Outcome, Shutdown};
use crate::flags::Flags;
use crate::link::local_masters::LocalMasters;
use crate::link::{self, LinkEvent, Masters};
use crate::log_shipping::LogShipper;
use crate::metrics;
use crate::metrics::launch_times::LaunchTimes;
use crate::nested::NestedContainers;
use crate::shutdown::server::ShutdownServer;
use crate::store_disk::StoreDisk;
use crate::view::View;

/// Third stage: the core has recovered its state and queued the resulting effects.
pub(super) struct RecoveredAgent {
    pub(super) core: Core,
    pub(super) view: View,
    pub(super) metrics: Metrics,
    pub(super) events: mpsc::Receiver<ContainerEvent>,
    pub(super) namespaces: Arc<NamespaceServices>,
    pub(super) nested: Arc<NestedContainers>,
    pub(super) containers: Containerizer,
    pub(super) prepared: PreparedAgent,
}

impl RecoveredAgent {
    /// Runs the agent until its event loop ends.
    pub(super) async fn serve(
        self,
        flags: &Flags,
        heartbeat: Heartbeat,
        ready: impl FnOnce(SocketAddr),
        shutdown: impl Future<Output = Shutdown> + Send + 'static,
    ) -> Result<(), AgentError> {
        let (statistics, statistics_receiver) = watch::channel(self.core.statistics().clone());
        self.register_metrics(statistics_receiver);
        let launch_times = LaunchTimes::new(self.metrics.timer("containerizer/launch_ms"));
        let volumes = self.start_volumes();

        let (executors, executor_messages) = ExecutorHandle::new();
        let (host, master_hostname) = watch::channel(self.prepared.masters.first_host());
        let server = ApiServer::new(flags, &self, &volumes, executors, master_hostname)?;
        let log_shipper = self.start_log_shipper(flags)?;
        let port_load = server.port_load(&self.prepared)?;
        let audience = server.open(flags, &self).await?;

        let Self { prepared, containers, namespaces, events, view, core, .. } = self;
        let PreparedAgent { clock, access, masters, records, listener, address, .. } = prepared;
        let store = records.store().clone();
        let redacted_master = masters.redacted();

        let follower = cluster_network::start(
            &containers,
            &prepared.dns,
            &masters.directory,
            prepared.advertised_ip,
        );
        let store_disk = StoreDisk::new(store.clone(), containers.clone());
        let (link_task, links) = start_link(flags, masters, &containers, &store_disk, host);

        let agent = Agent {
            core,
            clock,
            records,
            store_disk: store_disk.clone(),
            containers: containers.clone(),
            view,
            statistics,
            launch_times,
            log_shipper,
            volumes,
            port_load,
            shutdown_server: ShutdownServer::start(containers.runtime_dir(), containers.boot_id()),
            agent_key: access.agent_key,
        };
        // Run the event loop on a runtime worker, so that messages to and from connections and
        // containers need not wake another thread.
        let inbox = Inbox { links, containers: events, executors: executor_messages };
        let event_loop = tokio::spawn(agent.run(inbox, heartbeat, shutdown));

        mezzo_fault_points::hit!("agent.start.serving");
        tracing::info!(%address, master = redacted_master, "serving");
        ready(address);
        let sampling = join(server.record_usage(), store_disk.watch()).map(|(never, _)| never);
        let serving = server.serve(flags, listener, audience, access.acceptor);
        let outcome =
            supervise(event_loop, &containers, prepared.port_protection, serving, sampling).await;

        drop(follower);
        prepared.dns.stop(containers.runtime_dir()).await;
        if let Some(link_task) = link_task {
            link_task.abort();
        }
        namespaces.close();
        stop_containerizer(flags, &containers, &store, outcome).await
    }

    /// Registers the metrics of the parts that the earlier stages have started.
    fn register_metrics(&self, statistics: watch::Receiver<Statistics>) {
        let Self { prepared, containers, view, metrics, .. } = self;
        prepared.plugin_monitor.register(metrics);
        register_expiry(metrics, &prepared.identity);

        let recovery_time = prepared.clock.now().since(0);
        let sandboxes = containers.sandboxes().clone();
        metrics::register(
            metrics,
            view.clone(),
            statistics,
            sandboxes,
            prepared.clock,
            recovery_time,
        );
        metrics::register_store(metrics, prepared.records.store());

        metrics::register_device_guard(metrics, containers.clone());
        let images = containers.images().clone();
        metrics::register_containers(
            metrics,
            containers.destroy_errors().clone(),
            containers.fetches().clone(),
            move || images.cached_file_bytes(),
        );
    }

    fn start_volumes(&self) -> VolumeQueue {
        let volumes = VolumeQueue::new(Volumes::start(&self.prepared.work_dir, self.core.total()));
        for (container, info, viewed) in self.core.viewers() {
            self.containers.disks().recover_views(container, info, &viewed);
        }
        self.containers.disks().set_volumes(self.core.total());
        metrics::register_disks(&self.metrics, Arc::clone(self.containers.disks()));
        volumes
    }

    fn start_log_shipper(&self, flags: &Flags) -> Result<Option<LogShipper>, AgentError> {
        let Self { prepared, containers, view, metrics, .. } = self;
        let store = prepared.records.store();
        Ok(LogShipper::start(flags, &prepared.info.hostname, store, containers, view, metrics)?)
    }
}

/// Starts the task that keeps the agent connected to the leading master, and returns it with its
/// events. An agent that is being reset gets no task, and a closed channel.
fn start_link(
    flags: &Flags,
    masters: Masters,
    containers: &Containerizer,
    store_disk: &StoreDisk,
    host: watch::Sender<String>,
) -> (Option<JoinHandle<()>>, mpsc::Receiver<LinkEvent>) {
    let (sender, events) = mpsc::channel(LINK_EVENTS_MAX);
    if flags.is_resetting {
        return (None, events);
    }

    let master_user = flags.master_user.as_ref().map(|user| user.uid);
    let local_masters = LocalMasters::new(Some(containers.accounts().clone()), master_user);
    let images = link::image_requests::responder(containers.clone(), store_disk.clone());
    let task = tokio::spawn(link::keep_connected(masters, local_masters, images, sender, host));
    (Some(task), events)
}

/// Runs `serving` and `sampling` until the event loop ends or the ports cannot be enforced.
async fn supervise(
    event_loop: JoinHandle<Result<Outcome, LoopError>>,
    containers: &Containerizer,
    port_protection: PortProtection,
    serving: impl Future<Output = Infallible>,
    sampling: impl Future<Output = Infallible>,
) -> Result<Outcome, AgentError> {
    // Cancel safety does not matter here: this `select!` runs once, so the cancelled branches
    // are never resumed.
    tokio::select! {
        outcome = event_loop => match outcome {
            Ok(outcome) => outcome.map_err(AgentError::from),
            Err(error) => Err(AgentError::Loop(Box::new(error))),
        },
        Err(error) = port_protection.verify(containers) => Err(error),
        never = serving => match never {},
        never = release_memory_of_ebpf_loader(containers) => match never {},
        never = sampling => match never {},
    }
}

/// Stops the containerizer in the way that `outcome` requires, and returns the agent's result.
async fn stop_containerizer(
    flags: &Flags,
    containers: &Containerizer,
    store: &Store,
    outcome: Result<Outcome, AgentError>,
) -> Result<(), AgentError> {
    match outcome {
        Ok(Outcome::Stopped) => {
            containers.stop().await;
            Ok(())
        }
        Ok(Outcome::Left(reason)) => {
            marker::clear(&flags.runtime_dir);
            containers.stop_and_clean_up().await;
            tracing::info!("the agent has left the cluster");
            match reason {
                Some(reason) => Err(AgentError::Banned(reason)),
                None => Ok(()),
            }
        }
        Err(error) => {
            containers.stop().await;
            match store.failure() {
                Some(failure @ WriteError::Reopen { .. }) => Err(AgentError::ReopenStore(failure)),
                _ => Err(error),
            }
        }
    }
}

/// Releases the pages that held the kernel's type information. The eBPF programs are still loading
/// when the agent is ready.
async fn release_memory_of_ebpf_loader(containers: &Containerizer) -> Infallible {
    containers.feature_status(Feature::Ports).await;
    if let Err(error) = mezzo_agent_sys::release_free_memory() {
        tracing::warn!(%error, "could not make the allocator release free memory");
    }
    std::future::pending().await
}
