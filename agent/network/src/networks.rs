//! The life cycle of a container's network: attach, recover, detach.

mod recovery;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use mezzo_store::Store;
use parking_lot::Mutex;
use socket2::Socket;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use crate::blocking::{join, unblock};
use crate::bridge::{Bridge, Kind, Lease};
use crate::cni::{self, Cni};
use crate::error::{failed_to, log_failure};
use crate::namespace::{self, Namespace};
use crate::records::{Record, Records};
use crate::services::{DnsClients, LOCAL_ADDRESS, serve_inside};
use crate::{
    Attachment, BRIDGE, Clients, ClusterNetwork, Config, NetworkError, Request, Services,
    host_ports,
};

/// Number of retries of a failed DEL. The pauses double from one second, and add up to more than an
/// hour. A plugin that rejects its configuration never succeeds.
const DEL_RETRIES: u32 = 12;

/// Minimum time between two lookups of a container's peers, whose addresses arrive in bursts.
const PEERS_PAUSE_MIN: Duration = Duration::from_millis(10);
/// Maximum time between those lookups.
const PEERS_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The network namespaces of one agent. Dropping the last clone stops the [`Services`], but not the
/// containers' traffic.
#[derive(Clone)]
pub struct Networks(Arc<Shared>);

struct Shared {
    bridge: Arc<Bridge>,
    cluster: ClusterNetwork,
    cni: Cni,
    records: Records,
    namespace_dir: PathBuf,
    services: Arc<dyn Services>,
    containers: Mutex<HashMap<String, Arc<Container>>>,
}

#[derive(Default)]
struct Container {
    attachment: OnceLock<Attachment>,
    /// Locked during a whole operation, because CNI forbids concurrent operations on one container.
    resources: Arc<tokio::sync::Mutex<Resources>>,
}

/// Everything that a container has acquired so far.
#[derive(Default)]
struct Resources {
    record: Record,
    host_ports: Vec<Socket>,
    servers: Vec<AbortOnDropHandle<()>>,
}

impl Networks {
    /// Resumes the networks of the `live` containers, and removes those of all other containers.
    /// CNI plugins run in the background. `store` must have the column family
    /// [`FAMILY`](crate::FAMILY). Namespaces are mounted in `namespace_dir`, which must contain
    /// nothing else. Files named `<namespace_dir>.*` hold further state of the host.
    ///
    /// # Errors
    /// The store is unreadable. All other failures are logged.
    pub async fn recover(
        config: Config,
        store: Store,
        namespace_dir: PathBuf,
        services: Arc<dyn Services>,
        live: &HashSet<String>,
    ) -> Result<Self, NetworkError> {
        let [bridge, cluster] = Bridge::pair(&config, store.dir(), &namespace_dir, &services);
        let shared = Arc::new(Shared {
            bridge,
            cluster: ClusterNetwork::new(cluster),
            cni: Cni::new(config, namespace_dir.clone()),
            records: Records(store),
            namespace_dir,
            services,
            containers: Mutex::default(),
        });
        let live = live.clone();
        unblock(move || shared.recover(&live).map(|()| Self(shared))).await
    }

    /// Creates a network namespace for container `id`, and returns a descriptor for `setns`. Close
    /// the descriptor once a process has entered the namespace. Never use an id twice.
    ///
    /// Always call [`detach`](Self::detach) later, even after an error or after dropping this
    /// future.
    pub async fn attach(
        &self,
        id: &str,
        request: Request,
    ) -> Result<(Attachment, OwnedFd), NetworkError> {
        cni::validate_id(id)?;
        request.validate()?;

        let kind = self.0.built_in_network(&request).await?;
        if kind == Some(Kind::Cluster) {
            self.0.cluster.wait_for_subnet().await;
        }

        let container = Arc::new(Container::default());
        let mut resources = container.resources.clone().lock_owned().await;
        let shared = self.0.clone();
        let id = id.to_owned();
        match shared.containers.lock().entry(id.clone()) {
            Entry::Occupied(_) => return Err(NetworkError::AlreadyAttached(id)),
            Entry::Vacant(entry) => entry.insert(container.clone()),
        };

        let work = async move {
            let (attachment, namespace) =
                shared.acquire(&id, kind, request, &mut resources).await?;
            Ok((container.attachment.get_or_init(|| attachment).clone(), namespace.into()))
        };
        join(tokio::spawn(work.in_current_span())).await
    }

    /// Checks that `name` is the bridge, or a CNI network of this machine.
    pub async fn check_name(&self, name: &str) -> Result<(), NetworkError> {
        if name == BRIDGE { Ok(()) } else { self.0.cni.check_defined(name).await }
    }

    /// Waits until the cluster name `name` leads to the container's address and to those of all
    /// other live tasks that it lists, and until the filters know these addresses of `role`. The
    /// names beside `name` then resolve to these tasks, and not to their predecessors. Cancel-safe.
    pub async fn wait_for_peers(&self, attachment: &Attachment, role: &str, name: &str) {
        let Shared { cluster, services, .. } = &*self.0;
        let mut role_updates = cluster.role_updates.subscribe();
        let start = Instant::now();

        loop {
            // A name without the own address may still list the predecessors.
            if let Some(peers) = services.look_up_peers(name).await
                && attachment.addresses_v4().any(|own| peers.contains(&own))
                && !cluster.lacks_addresses(role, peers).await
            {
                return services.forget_dns_siblings(name);
            }

            sleep(PEERS_PAUSE_MIN).await;
            timeout(peers_pause(start.elapsed()), role_updates.changed()).await.ok();
        }
    }

    /// Returns the result of [`attach`](Self::attach), also after a restart.
    pub fn attachment(&self, id: &str) -> Option<Attachment> {
        self.0.containers.lock().get(id)?.attachment.get().cloned()
    }

    /// Frees the addresses and host ports of container `id`, if it has any. Failures are logged,
    /// and failed CNI plugins are retried in the background. The work continues if this future is
    /// dropped.
    pub async fn detach(&self, id: &str) {
        let Some(container) = self.0.containers.lock().remove(id) else { return };
        let shared = self.0.clone();
        let id = id.to_owned();
        let work = async move {
            let resources = std::mem::take(&mut *container.resources.lock().await);
            shared.release(id, resources).await;
        };
        join(tokio::spawn(work.in_current_span())).await;
    }

    /// Returns the cause and the remedy for as long as the bridge network is broken. The checks
    /// begin with the network's first container, and continue without containers. A problem does
    /// not make [`attach`](Self::attach) fail.
    pub fn bridge_problem(&self) -> watch::Receiver<Option<String>> {
        self.0.bridge.problem()
    }

    /// Returns the cause and the remedy for as long as the cluster network is enabled, but broken
    /// on this machine.
    pub fn cluster_problem(&self) -> watch::Receiver<Option<String>> {
        self.0.cluster.bridge.problem()
    }

    /// Returns the receiver of the master's messages about the cluster network.
    pub fn cluster(&self) -> ClusterNetwork {
        self.0.cluster.clone()
    }

    /// Returns the number of denied attempts to connect to container `id`, or `None` if it allows
    /// all clients. The number restarts at zero with the agent, and may do so when a firewall
    /// reloads. Blocks.
    pub fn denied_connections(&self, id: &str) -> Option<u64> {
        let attachment = self.attachment(id)?;
        if !attachment.interfaces.first()?.is_cluster {
            return None;
        }
        let address = attachment.addresses_v4().next()?;
        self.0.cluster.bridge.denied_connections(address)
    }

    /// Removes the built-in networks from the host, unless a container uses them. The cluster
    /// network stays if the agent `has_containers` on any network, because they may be its clients.
    pub async fn shut_down(&self, has_containers: bool) {
        let shared = self.0.clone();
        unblock(move || {
            log_failure(shared.bridge.remove_if_unused());
            if !has_containers {
                log_failure(shared.cluster.bridge.remove_if_unused());
            }
        })
        .await;
    }
}

impl std::fmt::Debug for Networks {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Networks").finish_non_exhaustive()
    }
}

impl Shared {
    /// Returns the built-in network that `request` selects, if any, and checks that the networks
    /// support the request.
    async fn built_in_network(&self, request: &Request) -> Result<Option<Kind>, NetworkError> {
        for network in &request.networks {
            let name = network.name.clone();
            let mut host_ips = network.ports.iter().filter_map(|mapping| mapping.host_ip);
            let has_loopback_port = host_ips.any(|address| address.is_loopback());
            let kind = match &network.cluster {
                None if name == BRIDGE => Kind::Bridge,
                Some(_) if !self.cni.defines(&name).await => Kind::Cluster,
                Some(access)
                    if has_loopback_port
                        || access.is_internal
                        || matches!(access.clients, Clients::Roles(_)) =>
                {
                    return Err(NetworkError::ShadowedByCni(name));
                }
                _ => continue,
            };

            if request.networks.len() > 1 {
                return Err(NetworkError::NotAlone(name));
            }
            if !network.addresses.is_empty() {
                return Err(NetworkError::FixedAddress(name));
            }
            return Ok(Some(kind));
        }
        Ok(None)
    }

    /// Builds a namespace. `resources` lists the completed steps, also after a failure.
    async fn acquire(
        &self,
        id: &str,
        kind: Option<Kind>,
        request: Request,
        resources: &mut Resources,
    ) -> Result<(Attachment, Namespace), NetworkError> {
        resources.host_ports = host_ports::reserve_all(&request).await?;

        let record = &mut resources.record;
        let uses_cni = kind.is_none() && !request.networks.is_empty();
        let needs_pin = request.pin || uses_cni || request.api_port.is_some();
        let namespace = create_namespace(needs_pin.then(|| self.namespace_dir.join(id))).await?;

        let (mut attachment, namespace) = if uses_cni {
            record.cni = self.cni.plan(&request).await?;
            // Plugins keep state on disk, so they need their DEL even after a power loss.
            self.records.put_synced(id, record).await?;
            let attachment = self.cni.add(id, &request, &mut record.cni).await?;
            self.cluster.add_guest(id, attachment.addresses_v4().collect()).await;
            (attachment, namespace)
        } else if let Some((kind, network)) = kind.zip(request.networks.into_iter().next()) {
            let (bridge, stored) = match kind {
                Kind::Bridge => (self.bridge.clone(), &mut record.lease),
                Kind::Cluster => (self.cluster.bridge.clone(), &mut record.cluster_lease),
            };
            let attach = move || (bridge.attach(&namespace, network, request.bandwidth), namespace);
            let (lease, namespace) = unblock(attach).await;
            (stored.insert(lease?).attachment(), namespace)
        } else {
            (Attachment::default(), namespace)
        };

        for interface in &attachment.interfaces {
            interface.check_address_families()?;
        }
        attachment.dns.search = [request.search_domains, attachment.dns.search].concat();
        attachment.links = request.links;
        attachment.api = request.api_port.map(|port| (LOCAL_ADDRESS, port).into());

        resources.servers = self.serve(id, &attachment)?;
        record.attachment = Some(attachment.clone());
        self.add_dns_client(record);
        self.records.put(id, record).await?;
        Ok((attachment, namespace))
    }

    fn add_dns_client(&self, record: &Record) {
        if let Some(role) = record.cluster_lease.as_ref().and_then(Lease::role)
            && let Some(attachment) = &record.attachment
        {
            self.services.add_dns_client(role, attachment);
        }
    }

    fn serve(
        &self,
        id: &str,
        attachment: &Attachment,
    ) -> Result<Vec<AbortOnDropHandle<()>>, NetworkError> {
        serve_inside(&*self.services, id, &self.namespace_dir.join(id), attachment)
            .map_err(failed_to("listen inside the container's network namespace"))
    }

    async fn release(self: Arc<Self>, id: String, resources: Resources) {
        let Resources {
            record: Record { lease, cluster_lease, cni: mut endpoints, attachment },
            host_ports,
            servers,
        } = resources;

        drop(servers);
        self.services.close_dns(DnsClients::Container(&id));
        if cluster_lease.is_some()
            && let Some(attachment) = &attachment
        {
            self.services.remove_dns_client(attachment);
        }

        if !endpoints.is_empty() {
            self.cluster.remove_guest(&id).await;
        }
        self.cni.delete(&id, &mut endpoints).await;

        let shared = self.clone();
        let pin = self.namespace_dir.join(&id);
        unblock(move || {
            if let Some(lease) = lease {
                shared.bridge.detach(&lease);
            }
            if let Some(lease) = cluster_lease {
                shared.cluster.bridge.detach(&lease);
            }
            log_failure(namespace::unpin(&pin).map_err(failed_to("unmount a network namespace")));
        })
        .await;
        drop(host_ports);

        if endpoints.is_empty() {
            log_failure(self.records.delete(&id));
        } else {
            tokio::spawn(retry_delete(Arc::downgrade(&self), id, endpoints).in_current_span());
        }
    }
}

/// Returns the time until the next lookup of peers, if no event comes first. No event tells of a
/// peer that ends without an address, or of the addresses of a role that no filter allows. Those
/// cases lengthen a wait by only a quarter.
fn peers_pause(waited: Duration) -> Duration {
    (waited / 4).min(PEERS_PAUSE_MAX)
}

async fn create_namespace(pin: Option<PathBuf>) -> Result<Namespace, NetworkError> {
    unblock(move || {
        let namespace = Namespace::create().map_err(failed_to("create a network namespace"))?;
        if let Some(path) = pin {
            namespace.pin(&path).map_err(failed_to("mount the network namespace"))?;
        }
        Ok(namespace)
    })
    .await
}

/// Repeats a failed DEL. The record stays meanwhile, so that a restarted agent continues.
async fn retry_delete(shared: Weak<Shared>, id: String, mut endpoints: Vec<cni::Endpoint>) {
    for retry in 0..DEL_RETRIES {
        tokio::time::sleep(Duration::from_secs(1 << retry)).await;
        let Some(shared) = shared.upgrade() else { return };
        shared.cni.delete(&id, &mut endpoints).await;
        if endpoints.is_empty() {
            break;
        }
    }

    if !endpoints.is_empty() {
        tracing::error!(
            "giving up on the CNI plugins' DEL; they may still hold resources of this container"
        );
    }
    if let Some(shared) = shared.upgrade() {
        log_failure(shared.records.delete(&id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookups_without_events_find_early_peers_soon_and_become_rare() {
        let next = |waited: &Duration| Some(*waited + PEERS_PAUSE_MIN + peers_pause(*waited));
        let lookups = std::iter::successors(Some(Duration::ZERO), next);

        let found = lookups.clone().find(|time| time.as_millis() >= 100).unwrap();
        assert!(found.as_millis() <= 135, "{found:?}");
        assert!(lookups.take_while(|time| time.as_secs() < 60).count() < 80);
    }
}
