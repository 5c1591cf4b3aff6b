//! The table of pods. A pod is a container without a process: its tasks share its network, host
//! name and sandbox.
//!
//! A file marks each pod that is ready, so that a restarted agent can tell it from an interrupted
//! launch. The file contains the host name and a line feed.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mezzo_types::ContainerId;
use parking_lot::Mutex;
use tokio::sync::watch;

/// A pod that is ready for tasks.
#[derive(Clone, Debug)]
pub(crate) struct Pod {
    pub(crate) hostname: Option<String>,
}

/// The pods by id; `None` while a pod is being prepared.
type Table = HashMap<ContainerId, watch::Sender<Option<Pod>>>;

#[derive(Debug)]
pub(crate) struct Pods {
    pub(crate) directory: PathBuf,
    table: Mutex<Table>,
}

impl Pods {
    pub(crate) fn new(runtime_dir: &Path) -> Self {
        Pods { directory: runtime_dir.join("pods"), table: Mutex::default() }
    }

    /// Adds a pod whose launch begins, so that its tasks can wait for it.
    pub(crate) fn add(&self, id: ContainerId) {
        self.table.lock().entry(id).or_default();
    }

    /// Stores that a pod is ready, and wakes its tasks. Blocks briefly.
    pub(crate) fn set_ready(&self, id: &ContainerId, pod: Pod) -> io::Result<()> {
        fs::create_dir_all(&self.directory)?;
        fs::write(self.path(id), format!("{}\n", pod.hostname.as_deref().unwrap_or_default()))?;
        self.insert(id, pod);
        Ok(())
    }

    /// Adds the container if an earlier run of the agent has left it as a ready pod. Otherwise
    /// returns false.
    pub(crate) fn recover(&self, id: &ContainerId) -> bool {
        let text = fs::read_to_string(self.path(id)).unwrap_or_default();
        let Some(name) = text.strip_suffix('\n') else { return false };
        self.insert(id, Pod { hostname: (!name.is_empty()).then(|| name.to_owned()) });
        true
    }

    /// Waits until a pod is ready. Returns `None` if the pod is unknown, fails or is destroyed.
    pub(crate) async fn wait(&self, id: &ContainerId) -> Option<Pod> {
        let mut pod = self.table.lock().get(id)?.subscribe();
        pod.wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Refuses further tasks. The pod's file stays until the container is forgotten.
    pub(crate) fn remove(&self, id: &ContainerId) {
        self.table.lock().remove(id);
    }

    pub(crate) fn path(&self, id: &ContainerId) -> PathBuf {
        self.directory.join(id.as_str())
    }

    fn insert(&self, id: &ContainerId, pod: Pod) {
        self.table.lock().entry(id.clone()).or_default().send_replace(Some(pod));
    }
}
