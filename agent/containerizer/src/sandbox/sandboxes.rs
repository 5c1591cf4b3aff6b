//! The life cycle of an agent's sandboxes: creation, log rotation and garbage collection.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_container::Tenant;
use mezzo_agent_disk::Reserve;
use mezzo_types::ContainerId;
use tokio::task::AbortHandle;

use super::collector::{Collector, Removals};
use super::log::{LogLimits, LogLocks};
use super::retention::Retention;
use super::rotation::{LogOwner, Rotation};
use super::{FileOwner, Sandbox, SandboxError, SandboxId};
use crate::blocking::run_delayable;

/// Retention and log rotation settings.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SandboxOptions {
    pub retention: Retention,
    /// Interval between disk usage checks.
    pub disk_watch_interval: Duration,
    pub logs: LogLimits,
}

impl Default for SandboxOptions {
    /// Mesos' defaults for garbage collection; output rotates at 100 MiB and keeps four rotated
    /// files.
    fn default() -> Self {
        SandboxOptions {
            retention: Retention { delay: Duration::from_secs(7 * 24 * 3600), headroom: 0.1 },
            disk_watch_interval: Duration::from_secs(60),
            logs: LogLimits { max_bytes: 100 << 20, pieces: 4 },
        }
    }
}

/// Handle to all sandboxes of the agent. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Sandboxes {
    work_dir: PathBuf,
    pub(super) collector: Arc<Collector>,
    collector_task: Arc<CollectorGuard>,
    rotation: Rotation,
    locks: LogLocks,
}

#[derive(Debug)]
struct CollectorGuard(AbortHandle);

impl Drop for CollectorGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Sandboxes {
    /// Starts log rotation and garbage collection. Must be called within a tokio runtime.
    pub(crate) fn start(work_dir: &Path, options: SandboxOptions) -> io::Result<Sandboxes> {
        let locks = LogLocks::default();
        let collector = Collector::new(work_dir, options.retention, options.disk_watch_interval);
        let collector_task = tokio::spawn(Arc::clone(&collector).collect()).abort_handle();
        Ok(Sandboxes {
            work_dir: work_dir.to_owned(),
            rotation: Rotation::start(work_dir, options.logs, locks.clone())?,
            collector,
            collector_task: Arc::new(CollectorGuard(collector_task)),
            locks,
        })
    }

    /// Creates the sandbox of a new run. Its retention period starts with
    /// [`mark_ended`](Self::mark_ended).
    pub(crate) fn create(
        &self,
        ids: &SandboxId,
        tenant: Tenant,
        owner: Option<FileOwner>,
    ) -> Result<Sandbox, SandboxError> {
        self.collector.mark_live(&ids.container, Some(ids.clone()));
        let sandbox = {
            let _guard = self.collector.layout_lock.read();
            Sandbox::create(&self.work_dir, ids, owner)?
        };
        let log_owner = LogOwner { framework: ids.framework.clone(), tenant };
        let outputs = [&sandbox.stdout, &sandbox.stderr];
        self.rotation.watch(&ids.container, &log_owner, &sandbox.path, outputs);
        Ok(sandbox)
    }

    /// Resumes log rotation in the sandbox of a recovered container, and protects the sandbox from
    /// garbage collection. `sandbox` is empty if the path is unknown.
    pub(crate) fn adopt(&self, container: &ContainerId, tenant: Tenant, sandbox: &Path) {
        let ids = SandboxId::from_path(&self.work_dir, sandbox);
        if let Some(ids) = &ids {
            let owner = LogOwner { framework: ids.framework.clone(), tenant };
            self.rotation.resume(container, &owner, sandbox);
        }
        self.collector.mark_live(container, ids);
    }

    /// Schedules garbage collection for all sandboxes on disk that belong to no live container.
    /// Call [`adopt`](Self::adopt) for each live container first. `recorded` lists the containers
    /// that were running when the machine went down; the retention period of their sandboxes starts
    /// now. Blocks.
    pub(crate) fn scan(&self, recorded: &BTreeSet<ContainerId>) {
        self.collector.scan(recorded);
    }

    /// Stops rotation and starts the retention period, once the container has no processes left.
    pub(crate) async fn mark_ended(&self, container: &ContainerId) {
        self.rotation.forget(container);
        let collector = Arc::clone(&self.collector);
        let container = container.clone();
        run_delayable(move || collector.mark_ended(&container)).await;
    }

    /// Ends the retention period of an ended container's sandbox.
    pub(crate) fn expire(&self, sandbox: &Path) {
        if let Some(id) = SandboxId::from_path(&self.work_dir, sandbox) {
            self.collector.expire(id);
        }
    }

    /// Starts removing the sandboxes of ended containers, oldest first, until their disk has
    /// `reserve` free.
    pub(crate) fn free_reserve(&self, reserve: Reserve) {
        self.collector.free_reserve(reserve);
    }

    /// See [`Rotation::trim`].
    pub(crate) async fn trim_logs(&self, container: &ContainerId, tail_bytes: u64) -> u64 {
        self.rotation.trim(container, tail_bytes).await
    }

    pub fn removals(&self) -> Removals {
        self.collector.removals()
    }

    /// Returns the maximum sandbox age for the current disk usage.
    pub fn allowed_age(&self) -> Duration {
        self.collector.allowed_age()
    }

    pub fn locks(&self) -> LogLocks {
        self.locks.clone()
    }

    /// Stops garbage collection and aborts the removals in progress. The agent finishes those
    /// removals at its next start.
    pub(crate) fn stop(&self) {
        self.collector_task.0.abort();
        self.collector.stop();
    }
}
