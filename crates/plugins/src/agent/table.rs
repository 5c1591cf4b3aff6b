//! The containers that the plugins know.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_proto::plugin::v1::Container;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Limitation;
use super::store::Record;

/// All containers from before their `Prepare` until before their `Cleanup`, by id.
#[derive(Debug, Default)]
pub(super) struct Table {
    entries: Mutex<BTreeMap<String, Entry>>,
    /// Ids of the containers that have ended, but still hold resources of a plugin.
    pending_cleanups: watch::Sender<BTreeSet<String>>,
}

#[derive(Debug)]
struct Entry {
    record: Record,
    limitation: watch::Sender<Option<Limitation>>,
}

impl Table {
    pub(super) fn insert(&self, record: Record) {
        let id = record.container.id.clone();
        self.entries.lock().insert(id, Entry { record, limitation: watch::Sender::default() });
    }

    pub(super) fn remove(&self, id: &str) -> Option<Record> {
        Some(self.entries.lock().remove(id)?.record)
    }

    /// Reads or changes the record of a container. Returns `None` if the container is unknown.
    pub(super) fn with<T>(&self, id: &str, access: impl FnOnce(&mut Record) -> T) -> Option<T> {
        self.entries.lock().get_mut(id).map(|entry| access(&mut entry.record))
    }

    pub(super) fn container(&self, id: &str) -> Option<Container> {
        self.with(id, |record| record.container.clone())
    }

    /// Returns the containers for `Synchronize`, without the fields whose size a framework
    /// controls. One framework could otherwise push the request over the plugin's size limit, and
    /// so stop all launches.
    pub(super) fn list(&self) -> Vec<Container> {
        let summary = |Entry { record: Record { container, .. }, .. }: &Entry| Container {
            id: container.id.clone(),
            parent_id: container.parent_id.clone(),
            kind: container.kind,
            resources: container.resources.clone(),
            cgroups: container.cgroups.clone(),
            pid: container.pid,
            ..Container::default()
        };
        self.entries.lock().values().map(summary).collect()
    }

    /// Records a container's first limitation.
    pub(super) fn limit(&self, id: &str, limitation: Limitation) {
        if let Some(entry) = self.entries.lock().get(id) {
            entry.limitation.send_modify(|first| *first = first.take().or(Some(limitation)));
        }
    }

    pub(super) fn limitation(&self, id: &str) -> impl Future<Output = Limitation> + Send + use<> {
        let receiver = self.entries.lock().get(id).map(|entry| entry.limitation.subscribe());
        async {
            let reported = async { receiver?.wait_for(Option::is_some).await.ok()?.clone() };
            match reported.await {
                Some(limitation) => limitation,
                None => std::future::pending().await,
            }
        }
    }

    pub(super) fn begin_cleanup(&self, id: &str) {
        self.pending_cleanups.send_if_modified(|ids| ids.insert(id.to_owned()));
    }

    pub(super) fn end_cleanup(&self, id: &str) {
        self.pending_cleanups.send_if_modified(|ids| ids.remove(id));
    }

    /// Waits for the cleanups that are pending now. Gives up after `timeout`, because a container
    /// with a process that is stuck in the kernel is never cleaned up.
    pub(super) async fn wait_for_cleanups(&self, timeout: Duration) {
        let mut pending = self.pending_cleanups.subscribe();
        let earlier = pending.borrow().clone();
        let _ =
            tokio::time::timeout(timeout, pending.wait_for(|ids| ids.is_disjoint(&earlier))).await;
    }
}
