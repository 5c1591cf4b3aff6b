//! The life cycle of a container's network: attach, recover, detach.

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
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, Span};

use crate::blocking::{join, unblock};
use crate::bridge::Bridge;
use crate::cni::{self, Cni};
use crate::error::{failed_to, log_failure};
use crate::namespace::{self, Namespace};
use crate::records::{Record, Records};
use crate::services::{DnsClients, LOCAL_ADDRESS, serve_inside};
use crate::{Attachment, BRIDGE, Config, NetworkError, Request, Services, host_ports};

/// Number of retries of a failed DEL. The pauses double from one second, and add up to more than an hour. A plugin
/// that rejects its configuration never succeeds.
const DEL_RETRIES: u32 = 12;

/// The network namespaces of one agent. Dropping the last clone stops the [`Services`], but not the containers' traffic.
#[derive(Clone)]
pub struct Networks(Arc<Shared>);

struct Shared {
    bridge: Arc<Bridge>,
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
    /// Resumes the networks of the `live` containers, and removes those of all other containers. CNI plugins run in
    /// the background. `store` must have the column family [`FAMILY`](crate::FAMILY). Namespaces are mounted in
    /// `namespace_dir`, which must contain nothing else. Files named `<namespace_dir>.*` hold further state of the host.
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
        let shared = Arc::new(Shared {
            bridge: Bridge::new(&config, store.dir(), &namespace_dir, services.clone()),
            cni: Cni::new(config, namespace_dir.clone()),
            records: Records(store),
            namespace_dir,
            services,
            containers: Mutex::default(),
        });
        let live = live.clone();
        unblock(move || shared.recover(&live).map(|()| Self(shared))).await
    }

    /// Creates a network namespace for container `id`, and returns a descriptor for `setns`. Close the descriptor once
    /// a process has entered the namespace. Never use an id twice.
    ///
    /// Always call [`detach`](Self::detach) later, even after an error or after dropping this future.
    pub async fn attach(
        &self,
        id: &str,
        request: Request,
    ) -> Result<(Attachment, OwnedFd), NetworkError> {
        cni::validate_id(id)?;
        request.validate()?;
        let container = Arc::new(Container::default());
        let mut resources = container.resources.clone().lock_owned().await;
        let (shared, id) = (self.0.clone(), id.to_owned());
        match shared.containers.lock().entry(id.clone()) {
            Entry::Occupied(_) => return Err(NetworkError::AlreadyAttached(id)),
            Entry::Vacant(entry) => entry.insert(container.clone()),
        };
        let work = async move {
            let (attachment, namespace) = shared.acquire(&id, request, &mut resources).await?;
            Ok((container.attachment.get_or_init(|| attachment).clone(), namespace.into()))
        };
        join(tokio::spawn(work.in_current_span())).await
    }

    /// Returns the result of [`attach`](Self::attach), also after a restart.
    pub fn attachment(&self, id: &str) -> Option<Attachment> {
        self.0.containers.lock().get(id)?.attachment.get().cloned()
    }

    /// Frees the addresses and host ports of container `id`, if it has any. Failures are logged, and failed CNI
    /// plugins are retried in the background. The work continues if this future is dropped.
    pub async fn detach(&self, id: &str) {
        let Some(container) = self.0.containers.lock().remove(id) else { return };
        let (shared, id) = (self.0.clone(), id.to_owned());
        let work = async move {
            let resources = std::mem::take(&mut *container.resources.lock().await);
            shared.release(id, resources).await;
        };
        join(tokio::spawn(work.in_current_span())).await;
    }

    /// Returns the cause and the remedy for as long as the bridge network is broken. The checks begin with the network's
    /// first container, and continue without containers. A problem does not make [`attach`](Self::attach) fail.
    pub fn bridge_problem(&self) -> watch::Receiver<Option<String>> {
        self.0.bridge.problem()
    }

    /// Removes the bridge network from the host, unless a container uses it.
    pub async fn shut_down(&self) {
        let bridge = self.0.bridge.clone();
        log_failure(unblock(move || bridge.remove_if_unused()).await);
    }
}

impl std::fmt::Debug for Networks {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Networks").finish_non_exhaustive()
    }
}

impl Shared {
    /// Builds a namespace. `resources` lists the completed steps, also after a failure.
    async fn acquire(
        &self,
        id: &str,
        request: Request,
        resources: &mut Resources,
    ) -> Result<(Attachment, Namespace), NetworkError> {
        resources.host_ports = host_ports::reserve_all(&request).await?;
        let record = &mut resources.record;
        let uses_cni = request.networks.iter().any(|network| network.name != BRIDGE);
        let needs_pin = request.pin || uses_cni || request.api_port.is_some();
        let namespace = create_namespace(needs_pin.then(|| self.namespace_dir.join(id))).await?;
        let (mut attachment, namespace) = if uses_cni {
            record.cni = self.cni.plan(&request).await?;
            // Plugins keep state on disk, so they need their DEL even after a power loss.
            self.records.put_synced(id, record).await?;
            (self.cni.add(id, &request, &mut record.cni).await?, namespace)
        } else if request.networks.is_empty() {
            (Attachment::default(), namespace)
        } else {
            let (bridge, ports) = (self.bridge.clone(), request.ports().copied().collect());
            let attach = move || (bridge.attach(&namespace, ports, request.bandwidth), namespace);
            let (lease, namespace) = unblock(attach).await;
            (record.lease.insert(lease?).attachment(), namespace)
        };
        attachment
            .interfaces
            .iter()
            .try_for_each(|interface| interface.check_address_families())?;
        attachment.api = request.api_port.map(|port| (LOCAL_ADDRESS, port).into());
        resources.servers = self.serve(id, &attachment)?;
        record.attachment = Some(attachment.clone());
        self.records.put(id, record).await?;
        Ok((attachment, namespace))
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
        let Resources { record: Record { lease, cni: mut endpoints, .. }, host_ports, servers } =
            resources;
        drop(servers);
        self.services.close_dns(DnsClients::Container(&id));
        self.cni.delete(&id, &mut endpoints).await;
        let (bridge, pin) = (self.bridge.clone(), self.namespace_dir.join(&id));
        unblock(move || {
            if let Some(lease) = lease {
                bridge.detach(&lease);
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

    fn recover(self: &Arc<Self>, live: &HashSet<String>) -> Result<(), NetworkError> {
        let mut records = self.records.load()?;
        // A crash can leave a pin without a record.
        for pin in self.namespace_dir.read_dir().into_iter().flatten().flatten() {
            records.entry(pin.file_name().to_string_lossy().into_owned()).or_default();
        }
        if records.values().any(|record| !record.cni.is_empty()) {
            self.cni.kill_orphaned_plugins();
        }
        let (running, mut ended): (Vec<_>, Vec<_>) = records
            .into_iter()
            .partition(|(id, record)| live.contains(id) && record.attachment.is_some());
        self.bridge.recover(
            running.iter().filter_map(|(_, record)| record.lease.clone()),
            ended.iter_mut().filter_map(|(_, record)| record.lease.take()),
        );
        for (id, record) in running {
            span(&id).in_scope(|| self.resume(id, record));
        }
        for (id, record) in ended {
            let (span, resources) = (span(&id), Resources { record, ..Resources::default() });
            tokio::spawn(self.clone().release(id, resources).instrument(span));
        }
        Ok(())
    }

    /// Opens the sockets of a running container again, and has its CNI plugins check its networks.
    fn resume(&self, id: String, record: Record) {
        let attachment = record.attachment.clone().unwrap_or_default();
        let host_ports =
            attachment.ports().map(host_ports::reserve).filter_map(log_failure).collect();
        let servers = log_failure(self.serve(&id, &attachment)).unwrap_or_default();
        let resources =
            Arc::new(tokio::sync::Mutex::new(Resources { record, host_ports, servers }));
        let container = Container { attachment: attachment.into(), resources: resources.clone() };
        self.containers.lock().insert(id.clone(), Arc::new(container));
        let cni = self.cni.clone();
        let check =
            async move { log_failure(cni.check(&id, &resources.lock().await.record.cni).await) };
        tokio::spawn(check.in_current_span());
    }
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

/// Names a container in the log lines of the recovery. All other work runs in the caller's span.
fn span(id: &str) -> Span {
    tracing::error_span!("container", container = %id)
}
