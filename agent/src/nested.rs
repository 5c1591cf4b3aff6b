//! The containers that API callers launch: nested containers, sessions and standalone containers.
//!
//! They are no tasks, so neither the core nor the master knows them. The id that a caller chooses
//! is only the container's *name*. The containerizer gets a new id, so a reused name never meets
//! the remains of an old container.
//!
//! - `entry`: the state of one container, which callers wait for;
//! - `record`: the file with which a container survives a restart of the agent;
//! - `supervisor`: destroys a container when its command or its parent has ended.

mod entry;
mod record;
mod supervisor;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_container::{ContainerSpec, ObservedState, subcontainer_id};
use mezzo_agent_containerizer::Containerizer;
use mezzo_limits::Budget;
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_types::{ContainerId, IdSource, Principal};
use parking_lot::Mutex;

pub(crate) use self::entry::{Entry, Termination, exited, killed};
pub use self::record::ReadRecordsError;
use self::record::Records;
pub(crate) use self::record::{Owner, Record};
use self::supervisor::Supervisor;
use crate::AgentError;

/// Maximum number of nested containers, standalone containers and sessions with an id, of all
/// callers and of one principal. Ended containers count until they are removed. A further launch
/// gets 503.
const CONTAINERS_MAX: usize = 4096;
const CONTAINERS_PER_PRINCIPAL: usize = 1024;

/// Time for which an ended session stays known. Mesos' clients ask for the exit status with a
/// separate call.
const SESSION_RETENTION: Duration = Duration::from_secs(30);

/// Failure to add a container.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddError {
    #[error("container '{0}' already exists")]
    Exists(String),
    #[error(
        "your principal has too many containers on this agent ({0}); remove the containers that have ended"
    )]
    TooMany(usize),
    #[error("could not store the record of the container")]
    Store(#[from] io::Error),
}

#[derive(Debug)]
pub(crate) struct NestedContainers {
    pub(crate) containerizer: Containerizer,
    records: Records,
    table: Mutex<Table>,
}

#[derive(Debug)]
struct Table {
    by_name: BTreeMap<String, Arc<Entry>>,
    budget: Budget<Option<Principal>>,
    ids: IdSource,
}

impl NestedContainers {
    pub(crate) fn new(containerizer: Containerizer, ids: IdSource) -> Arc<Self> {
        let budget = Budget::shared(CONTAINERS_MAX, CONTAINERS_PER_PRINCIPAL);
        Arc::new(NestedContainers {
            records: Records::new(containerizer.runtime_dir()),
            table: Mutex::new(Table { by_name: BTreeMap::new(), budget, ids }),
            containerizer,
        })
    }

    /// Recovers the containerizer with the core's `records` and the records of this table. Returns
    /// the states of the containers that are the core's concern.
    pub(crate) async fn recover(
        self: &Arc<Self>,
        mut records: Vec<ContainerRecord>,
    ) -> Result<BTreeMap<ContainerId, ObservedState>, AgentError> {
        let mut supervisors = Vec::new();
        let stored = self.records.load(self.containerizer.boot_id());
        for record in stored.map_err(AgentError::NestedRecords)? {
            if record.termination.is_none() {
                records.push(record.container.clone());
            }
            let entry = self.table.lock().insert(record);
            supervisors.push((Supervisor::new(self, &entry), entry));
        }

        let mut observed =
            self.containerizer.recover(records).await.map_err(AgentError::Containers)?;
        for (supervisor, entry) in supervisors {
            supervisor.spawn(observed.remove(&entry.id()).unwrap_or(ObservedState::NotStarted));
            if entry.record.is_session {
                self.close_session(entry);
            }
        }
        Ok(observed)
    }

    /// Returns an unused id for the containerizer.
    pub(crate) fn new_id(&self, parent: Option<&ContainerId>) -> ContainerId {
        let ids = &mut self.table.lock().ids;
        match parent {
            Some(parent) => subcontainer_id(parent, ids.next_u64()),
            None => ids.next_uuid().to_string().into(),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<Entry>> {
        self.table.lock().by_name.get(name).cloned()
    }

    pub(crate) fn list(&self) -> Vec<Arc<Entry>> {
        self.table.lock().by_name.values().cloned().collect()
    }

    /// Reserves the name of a container or of a session's command.
    pub(crate) fn add(&self, record: Record) -> Result<Arc<Entry>, AddError> {
        let mut table = self.table.lock();
        if table.by_name.contains_key(&record.name) {
            return Err(AddError::Exists(record.name));
        }
        if !table.budget.fits(&record.creator(), 1) {
            return Err(AddError::TooMany(table.budget.usage(&record.creator())));
        }
        Ok(table.insert(record))
    }

    /// Stores a container and begins its launch. Completes `record` from `spec`.
    pub(crate) fn launch(
        self: &Arc<Self>,
        mut record: Record,
        spec: ContainerSpec,
        output: Option<OwnedFd>,
    ) -> Result<Arc<Entry>, AddError> {
        let paths = self.containerizer.paths(
            &spec.agent_id,
            &spec.framework_id,
            &spec.executor_id,
            &spec.container_id,
        );
        record.container = ContainerRecord {
            container_id: spec.container_id.to_string(),
            framework_id: spec.framework_id.to_string(),
            executor_id: spec.executor_id.to_string(),
            boot_id: self.containerizer.boot_id().to_owned(),
            sandbox: paths.map_err(io::Error::other)?.sandbox.to_string_lossy().into_owned(),
            resources: spec.task().map(|task| task.resources.clone()).unwrap_or_default(),
            principal: record.owner.principal.clone(),
            ..ContainerRecord::default()
        };

        let entry = self.add(record)?;
        self.records.put(&entry.record).inspect_err(|_| self.forget(&entry))?;
        mezzo_fault_points::hit!("agent.nested.recorded");

        let supervisor = Supervisor::new(self, &entry);
        self.containerizer.launch_with_output(spec, output);
        supervisor.spawn(ObservedState::Launching);
        Ok(entry)
    }

    /// Deletes the sandbox and the record of an ended container, and frees its name.
    pub(crate) fn remove(&self, entry: &Entry) {
        self.remove_files(entry);
        self.forget(entry);
    }

    /// Kills a session whose client has gone, and removes it.
    pub(crate) fn close_session(self: &Arc<Self>, entry: Arc<Entry>) {
        entry.kill();
        let containers = Arc::clone(self);
        tokio::spawn(async move {
            entry.termination().await;
            containers.remove_files(&entry);
            entry.forgotten.run_until_cancelled(tokio::time::sleep(SESSION_RETENTION)).await;
            containers.forget(&entry);
        });
    }

    /// Kills the standalone containers, and removes them.
    pub(crate) async fn kill_standalone(&self) {
        for entry in self.list().iter().filter(|entry| entry.record.owner.is_standalone) {
            entry.kill();
            entry.termination().await;
            self.remove(entry);
        }
    }

    fn remove_files(&self, entry: &Entry) {
        self.records.delete(&entry.record);
        mezzo_fault_points::hit!("agent.nested.removed");
        self.containerizer.remove_sandbox(&entry.id(), Path::new(&entry.record.container.sandbox));
    }

    fn forget(&self, entry: &Entry) {
        let mut table = self.table.lock();
        // After the first call, the name may belong to another container.
        if !entry.forgotten.is_cancelled() {
            entry.forgotten.cancel();
            table.by_name.remove(&entry.record.name);
            table.budget.release(&entry.record.creator(), 1);
        }
    }
}

impl Table {
    fn insert(&mut self, record: Record) -> Arc<Entry> {
        self.budget.take(&record.creator(), 1);
        let entry = Arc::new(Entry::new(record));
        self.by_name.insert(entry.record.name.clone(), Arc::clone(&entry));
        entry
    }
}
