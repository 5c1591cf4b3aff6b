//! Resumes the networks of running containers after a restart, and removes all other networks.
//!
//! The agent builds its table from the records of the running containers, and replaces the old
//! table atomically. If no bridged container runs, it removes the bridge network; only then does a
//! changed `--bridge-subnet` take effect. On the cluster network, new containers wait until the
//! master has confirmed the subnet, and another subnet takes effect when the last container has
//! left the old subnet.

use std::collections::HashSet;
use std::sync::Arc;

use tracing::{Instrument, Span};

use super::{Container, Resources, Shared};
use crate::error::log_failure;
use crate::records::Record;
use crate::{NetworkError, host_ports};

impl Shared {
    pub(super) fn recover(self: &Arc<Self>, live: &HashSet<String>) -> Result<(), NetworkError> {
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

        // The queries that have waited during the restart are read as soon as a network is back.
        for (_, record) in &running {
            self.add_dns_client(record);
        }
        self.bridge.recover(
            running.iter().filter_map(|(_, record)| record.lease.clone()),
            ended.iter_mut().filter_map(|(_, record)| record.lease.take()),
        );

        let on_cni = running.iter().filter(|(_, record)| !record.cni.is_empty());
        self.cluster.recover(
            &self.namespace_dir,
            self.records.0.dir(),
            running.iter().filter_map(|(_, record)| record.cluster_lease.clone()),
            ended.iter_mut().filter_map(|(_, record)| record.cluster_lease.take()).collect(),
            on_cni.filter_map(|(id, record)| {
                Some((id.clone(), record.attachment.as_ref()?.addresses_v4().collect()))
            }),
        );

        for (id, record) in running {
            span(&id).in_scope(|| self.resume(id, record));
        }
        for (id, record) in ended {
            let span = span(&id);
            let resources = Resources { record, ..Resources::default() };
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

/// Names a container in the log lines of the recovery. All other work runs in the caller's span.
fn span(id: &str) -> Span {
    tracing::error_span!("container", container = %id)
}
