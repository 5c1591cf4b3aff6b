//! The agent's persistent records, which survive a restart.
//!
//! | family | key | value |
//! |---|---|---|
//! | `agent` | `identity` | `AgentIdentity` |
//! | `agent` | `last_launch` | `LastLaunch` |
//! | `agent` | `drain` | `DrainRecord`, while the agent is drained |
//! | `agent` | `completed/`, number in 20 digits | `CompletedTaskRecord` |
//! | `agent` | `log/`, container id, `/stdout` or `/stderr` | `LogStreamRecord`, written by `log_shipping` |
//! | `tasks` | framework id, a zero byte, task id | `TaskRecord` |
//! | `updates` | framework id, a zero byte, task id, a zero byte, number in 8 bytes | `UpdateRecord` |
//! | `containers` | container id | `ContainerRecord` |
//! | `agent` | `resources` | `ResourcesRecord` |
//! | `operations` | the operation's uuid, 16 bytes | `OperationRecord` |
//! | `executors` | framework id, a zero byte, executor id | `ExecutorRecord` |
//! | `descriptions` | framework id, a zero byte, task id or nothing, a zero byte, executor id or nothing | `DescriptionRecord` |
//!
//! Values are messages of `mezzo.storage.v1`. Ids contain no zero byte, because the master rejects
//! control characters. `mezzo-agent-network` keeps the addresses of containers in a further column
//! family.

pub(crate) mod marker;

use std::path::{Path, PathBuf};

use mezzo_agent_core::{Change, Checkpoint, DescriptionKey};
use mezzo_proto::storage::v1::{LastLaunch, ResourcesRecord, UpdateRecord};
use mezzo_store::{Batch, Layout, OpenError, Progress, ReadError, Store, WriteError};
use mezzo_types::{ExecutorId, FrameworkId, TaskId};
use prost::Message;

pub(crate) const AGENT: &str = "agent";
pub(crate) const TASKS: &str = "tasks";
pub(crate) const UPDATES: &str = "updates";
pub(crate) const CONTAINERS: &str = "containers";
pub(crate) const OPERATIONS: &str = "operations";
pub(crate) const EXECUTORS: &str = "executors";
pub(crate) const DESCRIPTIONS: &str = "descriptions";

pub(crate) const IDENTITY: &[u8] = b"identity";
pub(crate) const LAST_LAUNCH: &[u8] = b"last_launch";
pub(crate) const RESOURCES: &[u8] = b"resources";
pub(crate) const DRAIN: &[u8] = b"drain";
pub(crate) const COMPLETED: &[u8] = b"completed/";

/// Storage format version. Increase it when an older agent could no longer read the records.
const FORMAT: u32 = 1;

/// Failure to open or load the records.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error("could not open the agent's checkpoint store in {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: OpenError,
    },
    #[error("{0} is the work directory of a master; choose a different --work-dir for the agent")]
    MasterWorkDir(PathBuf),
    /// The store is missing, but sandboxes exist. Starting with an empty store would kill tasks
    /// that may still be running.
    #[error(
        "there are sandboxes in {work_dir}, but the agent's checkpoint records in {path} are \
         missing: restore the records from a backup, or set --work-dir to another directory to \
         join as a new agent, which kills the running tasks and leaves the volumes unused in {work_dir}"
    )]
    Missing { path: PathBuf, work_dir: PathBuf },
    #[error(
        "could not read the agent's checkpoint records; run `mezzo agent repair` to salvage them"
    )]
    Read(#[from] ReadError),
    /// The record that lists the persistent volumes is unreadable. The agent cannot start without
    /// it.
    #[error(
        "could not read the record of the agent's reservations and volumes; run `mezzo agent repair` to \
         salvage the records"
    )]
    Resources(#[source] prost::DecodeError),
}

/// Returns the directory of the store.
pub(crate) fn store_path(work_dir: &Path) -> PathBuf {
    work_dir.join("meta")
}

pub(crate) fn layout() -> Layout {
    Layout::new(
        "agent",
        FORMAT,
        [
            AGENT,
            TASKS,
            CONTAINERS,
            OPERATIONS,
            EXECUTORS,
            UPDATES,
            DESCRIPTIONS,
            mezzo_agent_network::FAMILY,
        ],
    )
}

/// Returns whether `<work_dir>/slaves` has entries, which means that an agent ran tasks here
/// before. Ignores `lost+found`, which exists if that directory is a mount point, and `.contexts`,
/// which outlasts all sandboxes.
fn holds_sandboxes(work_dir: &Path) -> bool {
    let entries = work_dir.join("slaves").read_dir().into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name()).any(|name| name != "lost+found" && name != ".contexts")
}

/// The store of an agent's records.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointStore {
    store: Store,
}

impl CheckpointStore {
    /// Opens the store in `<work_dir>/meta`. Blocks while the store replays its write-ahead log.
    pub(crate) fn open(work_dir: &Path) -> Result<Self, CheckpointError> {
        Self::open_with(work_dir, |path| Store::open(path, &layout()))
    }

    /// Like [`Self::open`], but also succeeds on a full disk. The agent must run to kill the task
    /// that fills the disk.
    pub(crate) fn open_or_wait_for_space(work_dir: &Path) -> Result<Self, CheckpointError> {
        Self::open_with(work_dir, |path| Store::open_or_wait_for_space(path, &layout()))
    }

    fn open_with(
        work_dir: &Path,
        open: impl FnOnce(&Path) -> Result<Store, OpenError>,
    ) -> Result<Self, CheckpointError> {
        let path = store_path(work_dir);
        if work_dir.join("store/CURRENT").exists() {
            return Err(CheckpointError::MasterWorkDir(work_dir.to_owned()));
        }
        if !path.exists() && holds_sandboxes(work_dir) {
            return Err(CheckpointError::Missing { path, work_dir: work_dir.to_owned() });
        }
        let store = open(&path).map_err(|source| CheckpointError::Open { path, source })?;
        Ok(CheckpointStore { store })
    }

    /// Loads all records.
    pub(crate) fn load(&self) -> Result<Checkpoint, CheckpointError> {
        let mut checkpoint = Checkpoint::default();
        let unreadable = &mut checkpoint.unreadable;

        checkpoint.identity = self.load_one(IDENTITY, unreadable)?;
        if let Some(last) = self.load_one::<LastLaunch>(LAST_LAUNCH, unreadable)? {
            checkpoint.last_launch = last.position.unwrap_or_default();
        }
        if let Some(value) = self.store.get(AGENT, RESOURCES)? {
            let record = ResourcesRecord::decode(value.as_slice());
            checkpoint.resources = Some(record.map_err(CheckpointError::Resources)?);
        }

        checkpoint.operations = self.load_all(OPERATIONS, b"", unreadable)?;
        checkpoint.drain = self.load_one(DRAIN, unreadable)?;
        checkpoint.tasks = self.load_all(TASKS, b"", unreadable)?;
        checkpoint.updates = self.load_all(UPDATES, b"", unreadable)?;
        checkpoint.containers = self.load_all(CONTAINERS, b"", unreadable)?;
        checkpoint.executors = self.load_all(EXECUTORS, b"", unreadable)?;
        checkpoint.descriptions = self.load_all(DESCRIPTIONS, b"", unreadable)?;
        checkpoint.completed_tasks = self.load_all(AGENT, COMPLETED, unreadable)?;
        Ok(checkpoint)
    }

    /// Loads the record `key` of the family `agent`, if it exists and is readable.
    fn load_one<R: Message + Default>(
        &self,
        key: &[u8],
        unreadable: &mut u64,
    ) -> Result<Option<R>, ReadError> {
        let Some(value) = self.store.get(AGENT, key)? else { return Ok(None) };
        Ok(decode_or_skip(AGENT, key, &value, unreadable))
    }

    /// Loads the readable records of `family` whose keys begin with `prefix`.
    fn load_all<R: Message + Default>(
        &self,
        family: &str,
        prefix: &[u8],
        unreadable: &mut u64,
    ) -> Result<Vec<R>, ReadError> {
        let mut records = Vec::new();
        for entry in self.store.scan(family, prefix) {
            let (key, value) = entry?;
            records.extend(decode_or_skip(family, &key, &value, unreadable));
        }
        Ok(records)
    }

    /// Writes `batch` so that it survives a crash of this process. If the disk is full or slow, the
    /// store queues the batch in memory instead, and calls `on_written` once the batch is written.
    pub(crate) fn write(
        &self,
        batch: Batch,
        on_written: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<Progress, WriteError> {
        self.store.write_or_hold(batch, on_written)
    }

    /// Writes `batch` so that it survives a power loss, then calls `done` on another thread.
    pub(crate) fn write_synced(
        &self,
        batch: Batch,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) -> Result<(), WriteError> {
        self.store.write_synced_then(batch, done)
    }

    /// The store itself, for its metrics.
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }
}

pub(crate) fn record_name(family: &str, key: &[u8]) -> String {
    format!("{family}/{}", String::from_utf8_lossy(key).replace('\0', "/"))
}

/// Decodes a record. If that fails, logs the loss and counts it in `unreadable`.
fn decode_or_skip<R: Message + Default>(
    family: &str,
    key: &[u8],
    value: &[u8],
    unreadable: &mut u64,
) -> Option<R> {
    match R::decode(value) {
        Ok(record) => Some(record),
        Err(error) => {
            tracing::error!(
                record = record_name(family, key),
                %error,
                "skipping an unreadable checkpoint record; its contents are lost"
            );
            *unreadable += 1;
            None
        }
    }
}

/// Adds a checkpoint change from the core to a write batch.
pub(crate) fn add_change(batch: &mut Batch, change: Change) {
    match change {
        Change::PutIdentity(identity) => batch.add_put(AGENT, IDENTITY, identity.encode_to_vec()),
        Change::DeleteIdentity => batch.add_delete(AGENT, IDENTITY),
        Change::PutLastLaunch(position) => {
            let record = LastLaunch { position: Some(position) };
            batch.add_put(AGENT, LAST_LAUNCH, record.encode_to_vec());
        }
        Change::PutDrain(Some(record)) => batch.add_put(AGENT, DRAIN, record.encode_to_vec()),
        Change::PutDrain(None) => batch.add_delete(AGENT, DRAIN),
        Change::PutTask(framework, task, record) => {
            batch.add_put(TASKS, task_key(&framework, &task), record.encode_to_vec());
        }
        Change::DeleteTask(framework, task) => {
            batch.add_delete(TASKS, task_key(&framework, &task));
        }
        Change::PutCompletedTask(record) => {
            batch.add_put(AGENT, completed_key(record.number), record.encode_to_vec());
        }
        Change::DeleteCompletedTask(number) => batch.add_delete(AGENT, completed_key(number)),
        Change::PutUpdate(record) => {
            batch.add_put(UPDATES, key_of_update(&record), record.encode_to_vec());
        }
        Change::DeleteUpdate(framework, task, number) => {
            batch.add_delete(UPDATES, update_key(&framework, &task, number));
        }
        Change::PutContainer(record) => {
            let key = record.container_id.clone().into_bytes();
            batch.add_put(CONTAINERS, key, record.encode_to_vec());
        }
        Change::DeleteContainer(id) => batch.add_delete(CONTAINERS, id.as_str().as_bytes()),
        Change::PutExecutor(framework, executor, record) => {
            batch.add_put(EXECUTORS, executor_key(&framework, &executor), record.encode_to_vec());
        }
        Change::DeleteExecutor(framework, executor) => {
            batch.add_delete(EXECUTORS, executor_key(&framework, &executor));
        }
        Change::PutDescription(record) => {
            let key = description_key(&DescriptionKey::of(&record));
            batch.add_put(DESCRIPTIONS, key, record.encode_to_vec());
        }
        Change::DeleteDescription(key) => batch.add_delete(DESCRIPTIONS, description_key(&key)),
        Change::PutResources(record) => batch.add_put(AGENT, RESOURCES, record.encode_to_vec()),
        Change::PutOperation(uuid, record) => {
            batch.add_put(OPERATIONS, uuid.as_bytes().to_vec(), record.encode_to_vec());
        }
        Change::DeleteOperation(uuid) => batch.add_delete(OPERATIONS, uuid.as_bytes()),
    }
}

pub(crate) fn task_key(framework: &FrameworkId, task: &TaskId) -> Vec<u8> {
    [framework.as_str().as_bytes(), b"\0", task.as_str().as_bytes()].concat()
}

pub(crate) fn completed_key(number: u64) -> Vec<u8> {
    [COMPLETED, format!("{number:020}").as_bytes()].concat()
}

pub(crate) fn update_key(framework: &FrameworkId, task: &TaskId, number: u64) -> Vec<u8> {
    [&task_key(framework, task)[..], b"\0", &number.to_be_bytes()].concat()
}

pub(crate) fn key_of_update(record: &UpdateRecord) -> Vec<u8> {
    let task = record.status.as_ref().map_or("", |status| &status.task_id.value);
    update_key(&record.framework_id.as_str().into(), &task.into(), record.number)
}

pub(crate) fn executor_key(framework: &FrameworkId, executor: &ExecutorId) -> Vec<u8> {
    [framework.as_str().as_bytes(), b"\0", executor.as_str().as_bytes()].concat()
}

pub(crate) fn description_key(key: &DescriptionKey) -> Vec<u8> {
    let ids = match key {
        DescriptionKey::Framework(framework) => [framework.as_str(), "", ""],
        DescriptionKey::Task(framework, task) => [framework.as_str(), task.as_str(), ""],
        DescriptionKey::Executor(framework, id) => [framework.as_str(), "", id.as_str()],
    };
    ids.join("\0").into_bytes()
}

#[cfg(test)]
mod tests {
    use mezzo_proto::internal::v1::LaunchPosition;
    use mezzo_proto::storage::v1::{
        AgentIdentity, ContainerRecord, DrainRecord, ExecutorRecord, OperationRecord, TaskRecord,
    };
    use mezzo_proto::v1;

    use super::*;

    #[test]
    fn records_survive_reopening() {
        let work = tempfile::tempdir().unwrap();
        let identity = AgentIdentity { boot_id: "b".into(), highest_term: 3, ..Default::default() };
        let position = LaunchPosition { term: 3, sequence: 9 };
        let task = TaskRecord { container_id: "c".into(), ..Default::default() };
        let container = ContainerRecord { container_id: "c".into(), pid: 7, ..Default::default() };
        let executor = ExecutorRecord { container_id: "c".into(), ..Default::default() };
        let total = mezzo_types::Resources::parse("disk(web):64", "*").unwrap().to_proto();
        let resources = ResourcesRecord { configured: total.clone(), total };
        let uuid = mezzo_types::Uuid16([1; 16]);
        let other = mezzo_types::Uuid16([2; 16]);

        {
            let store = CheckpointStore::open(work.path()).unwrap();
            let mut batch = Batch::new();
            add_change(&mut batch, Change::PutIdentity(Box::new(identity.clone())));
            add_change(&mut batch, Change::PutLastLaunch(position));

            add_change(&mut batch, Change::PutTask("f".into(), "t".into(), Box::new(task.clone())));
            add_change(&mut batch, Change::PutTask("f".into(), "u".into(), Box::new(task.clone())));
            for number in [1, 2] {
                let status = Some(v1::TaskStatus {
                    task_id: v1::TaskId { value: "t".into() },
                    ..Default::default()
                });
                let record = UpdateRecord { framework_id: "f".into(), number, status };
                add_change(&mut batch, Change::PutUpdate(Box::new(record)));
            }
            add_change(&mut batch, Change::DeleteUpdate("f".into(), "t".into(), 1));

            add_change(&mut batch, Change::PutContainer(Box::new(container.clone())));
            add_change(&mut batch, Change::PutDrain(Some(DrainRecord::default())));
            add_change(&mut batch, Change::DeleteTask("f".into(), "u".into()));

            add_change(
                &mut batch,
                Change::PutExecutor("f".into(), "e".into(), Box::new(executor.clone())),
            );
            add_change(
                &mut batch,
                Change::PutExecutor("f".into(), "g".into(), Box::new(executor.clone())),
            );
            add_change(&mut batch, Change::DeleteExecutor("f".into(), "g".into()));

            add_change(&mut batch, Change::PutResources(Box::new(resources.clone())));
            for uuid in [uuid, other] {
                let record = OperationRecord { framework_id: "f".into(), ..Default::default() };
                add_change(&mut batch, Change::PutOperation(uuid, Box::new(record)));
            }
            add_change(&mut batch, Change::DeleteOperation(other));
            store.write(batch, |_| {}).unwrap();
        }

        let found = CheckpointStore::open(work.path()).unwrap().load().unwrap();
        assert_eq!(found.identity, Some(identity));
        assert_eq!(found.last_launch, position);
        assert_eq!(found.tasks, [task]);
        let updates: Vec<u64> = found.updates.iter().map(|update| update.number).collect();
        assert_eq!(updates, [2]);
        assert_eq!(found.containers, [container]);
        assert_eq!(found.executors, [executor]);
        assert_eq!(found.resources, Some(resources));
        assert_eq!(found.operations.len(), 1);
        assert_eq!(found.drain, Some(DrainRecord::default()));
        assert_eq!(found.unreadable, 0);
    }

    #[test]
    fn rejects_sandboxes_without_records() {
        let work = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(work.path().join("slaves/lost+found")).unwrap();
        std::fs::create_dir(work.path().join("slaves/.contexts")).unwrap();
        drop(CheckpointStore::open(work.path()).unwrap());
        std::fs::remove_dir_all(store_path(work.path())).unwrap();
        std::fs::create_dir(work.path().join("slaves/S0")).unwrap();
        let error = CheckpointStore::open(work.path()).unwrap_err();
        assert!(matches!(error, CheckpointError::Missing { .. }), "{error}");
    }

    #[test]
    fn corrupt_resources_record_is_fatal() {
        let work = tempfile::tempdir().unwrap();
        let store = CheckpointStore::open(work.path()).unwrap();
        let damaged = Batch::new().put(AGENT, RESOURCES, vec![0xff; 3]);
        store.write(damaged, |_| {}).unwrap();
        assert!(matches!(store.load(), Err(CheckpointError::Resources(_))));
    }

    #[test]
    fn damaged_records_are_counted() {
        let work = tempfile::tempdir().unwrap();
        let store = CheckpointStore::open(work.path()).unwrap();
        let damaged = Batch::new().put(TASKS, b"f\0t".to_vec(), vec![0xff; 3]);
        store.write(damaged, |_| {}).unwrap();
        assert_eq!(store.load().unwrap().unreadable, 1);
    }
}
