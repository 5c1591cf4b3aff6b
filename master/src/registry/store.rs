//! The registry on disk, in the same store as the log.
//!
//! It reflects all entries up to the applied index. Writes are not synced, because the log is
//! synced and is replayed after a power loss.

use std::path::{Path, PathBuf};

use mezzo_master_core::{FIRST_FORMAT, NEWEST_FORMAT, Registry, is_default_weight, is_no_quota};
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{
    CommandBatch, Counters, OperationPlacement, Placement, framework_record,
};
use mezzo_store::{Batch, Layout, OpenError, ReadError, Store, WriteError};
use prost::Message;

use crate::registry::keys;
use crate::registry::writer::Writer;

/// Key: agent id. Value: `AgentRecord`.
pub(crate) const AGENTS: &str = "agents";
/// Key: framework id. Value: `FrameworkRecord`.
pub(crate) const FRAMEWORKS: &str = "frameworks";
/// Key: framework id, a zero byte, task id. Value: `Placement`. Ids have no control characters, so
/// that a framework's placements are exactly the keys that start with its id and the zero byte.
pub(crate) const PLACEMENTS: &str = "placements";
/// Key: the 16 bytes of the operation's uuid. Value: `OperationPlacement`.
pub(crate) const OPERATIONS: &str = "operations";
/// Key: role. Value: `WeightInfo`.
pub(crate) const WEIGHTS: &str = "weights";
/// Key: role. Value: `QuotaConfig`.
pub(crate) const QUOTAS: &str = "quotas";
/// Key: the master's node id, 8 bytes big-endian. Value: `MasterRecord`.
pub(crate) const MASTERS: &str = "masters";
/// Key: the record's `key`. Value: `StateRecord`.
pub(crate) const STATE: &str = "framework_state";
/// Column family for the fixed keys below.
pub(crate) const META: &str = "registry";

/// Key of the cluster id and the counters from which new ids are assigned. Value: `Counters`.
pub(crate) const COUNTERS_KEY: &[u8] = b"counters";
/// Value: index of the last applied entry of the log, 8 bytes big-endian.
pub(crate) const APPLIED_KEY: &[u8] = b"applied";
/// Key of the maintenance state. Value: `PutMaintenance`.
pub(crate) const MAINTENANCE_KEY: &[u8] = b"maintenance";
/// Key of the registry format version that the cluster uses. Value: `PutFormat`.
pub(crate) const FORMAT_KEY: &[u8] = b"format";

/// Why the registry could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error("{0} is the work directory of an agent; choose another with --work-dir")]
    AgentWorkDir(PathBuf),
    #[error("could not open the master's store")]
    Open(#[source] OpenError),
    #[error(
        "--cluster-format-max={max} is too low: the cluster already uses registry format {found} \
         and cannot be downgraded; remove the flag"
    )]
    FormatMaxTooLow { found: u32, max: u32 },
    #[error(
        "the cluster uses registry format {found}, but this master supports only formats up to \
         {supported}; upgrade this master"
    )]
    TooNew { found: u32, supported: u32 },
    #[error("could not read the store; run `mezzo master repair` to see what can be recovered")]
    Read(#[source] ReadError),
    #[error("could not write to the master's store")]
    Write(#[source] WriteError),
    #[error(
        "the record of {record_name} in the master's store is damaged; run `mezzo master repair` \
         to see what can be recovered"
    )]
    Damaged {
        record_name: String,
        #[source]
        source: prost::DecodeError,
    },
    #[error(
        "the record of the last applied log index has {0} bytes instead of 8; run `mezzo master \
         repair`"
    )]
    DamagedIndex(usize),
}

/// Marks a store as belonging to a master.
const KIND: &str = "master";

/// Returns the path of the store, which also contains the log.
pub(crate) fn store_path(work_dir: &Path) -> PathBuf {
    work_dir.join("store")
}

/// The registry's column families. To add a family, append it to this list, and make [`layout`] put
/// it after all existing families, including the log's families. Masters may write to the new
/// family only after the registry format has been raised to a version that includes the family.
pub(crate) const REGISTRY: [&str; 9] =
    [AGENTS, FRAMEWORKS, PLACEMENTS, OPERATIONS, WEIGHTS, QUOTAS, MASTERS, META, STATE];

/// Returns the store's layout: its kind, its newest supported format and its column families. The
/// store records the registry format in use, so that a master which does not support that format
/// refuses to open the store.
pub(crate) fn layout() -> Layout {
    layout_up_to(NEWEST_FORMAT)
}

fn layout_up_to(format: u32) -> Layout {
    let [original @ .., state] = REGISTRY;
    let families = original.into_iter().chain(mezzo_replicated_log::FAMILIES).chain([state]);
    Layout::new(KIND, format, families).with_initial_version(FIRST_FORMAT)
}

/// The registry's part of the master's store.
#[derive(Debug, Clone)]
pub(crate) struct RegistryStore {
    store: Store,
    /// Highest registry format version that this master supports.
    max_format: u32,
}

impl RegistryStore {
    /// Opens the store, accepting every registry format that this release supports.
    #[cfg(test)]
    pub(crate) fn open(work_dir: &Path) -> Result<Self, RegistryError> {
        Self::open_up_to(work_dir, NEWEST_FORMAT)
    }

    /// Opens the store in the work directory. `max_format` is the highest supported format.
    pub(crate) fn open_up_to(work_dir: &Path, max_format: u32) -> Result<Self, RegistryError> {
        if work_dir.join("meta/CURRENT").exists() {
            return Err(RegistryError::AgentWorkDir(work_dir.to_owned()));
        }
        let store = Store::open(store_path(work_dir), &layout_up_to(max_format));
        let store = store.map_err(|error| match error {
            OpenError::NewerFormat { found, .. } if found <= NEWEST_FORMAT => {
                RegistryError::FormatMaxTooLow { found, max: max_format }
            }
            error => RegistryError::Open(error),
        })?;
        Ok(Self::of(store, max_format))
    }

    /// Wraps an open store. `max_format` is the highest supported format.
    pub(crate) fn of(store: Store, max_format: u32) -> Self {
        Self { store, max_format }
    }

    /// Returns the highest supported format.
    pub(crate) fn max_format(&self) -> u32 {
        self.max_format
    }

    /// Returns the underlying store, which the log shares.
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Loads the registry and the applied index.
    pub(crate) fn load(&self) -> Result<(Registry, u64), RegistryError> {
        let mut registry = Registry::default();
        for family in REGISTRY {
            for item in self.store.scan(family, b"") {
                let (key, value) = item.map_err(RegistryError::Read)?;
                keys::insert_record(&mut registry, family, &key, &value).map_err(|source| {
                    RegistryError::Damaged { record_name: keys::name(family, &key), source }
                })?;
            }
        }
        self.check_format(&registry)?;

        let applied = match self.store.get(META, APPLIED_KEY).map_err(RegistryError::Read)? {
            Some(value) => u64::from_be_bytes(
                value
                    .as_slice()
                    .try_into()
                    .map_err(|_| RegistryError::DamagedIndex(value.len()))?,
            ),
            None => 0,
        };
        Ok((registry, applied))
    }

    /// Copies the registry's format version into the store's format marker, which keeps older
    /// masters from opening the store. Fails if this master does not support that version. The
    /// marker must be set here, because neither installing a snapshot nor repairing a store sets
    /// it.
    fn check_format(&self, registry: &Registry) -> Result<(), RegistryError> {
        let found = registry.format();
        if found > FIRST_FORMAT {
            let mut marker_batch = Batch::new();
            marker_batch.add_format(KIND, found);
            self.store.write_derived(marker_batch).map_err(RegistryError::Write)?;
        }

        if found > self.max_format {
            return Err(RegistryError::TooNew { found, supported: self.max_format });
        }
        Ok(())
    }

    /// Returns the total size of all keys and values in bytes. Scans the whole registry.
    pub(crate) fn size(&self) -> Result<u64, RegistryError> {
        let mut bytes = 0;
        for family in REGISTRY {
            for item in self.store.scan(family, b"") {
                let (key, value) = item.map_err(RegistryError::Read)?;
                bytes += (key.len() + value.len()) as u64;
            }
        }
        Ok(bytes)
    }

    /// Writes a committed entry's changes together with its index. Follows the rules of
    /// [`Registry::apply`] and is idempotent.
    pub(crate) fn apply(&self, index: u64, entry: &CommandBatch) -> Result<(), RegistryError> {
        let mut batch = Batch::new();
        add_entry(&mut batch, index, entry);
        self.store.write_derived(batch).map_err(RegistryError::Write)
    }
}

/// Returns the store's cluster id, or an empty string if it is not set.
pub(crate) fn cluster_id(store: &Store) -> String {
    stored_counters(store).cluster_id
}

/// Returns whether the registry comes from a restore, a recovery or a repair, and lists at most one
/// master.
pub(crate) fn is_restored_alone(store: &Store) -> bool {
    stored_counters(store).restored_revision > 0 && store.scan(MASTERS, b"").count() <= 1
}

pub(crate) fn stored_counters(store: &Store) -> Counters {
    let counters = store.get(META, COUNTERS_KEY).ok().flatten().unwrap_or_default();
    Counters::decode(counters.as_slice()).unwrap_or_default()
}

/// Adds the changes of the log entry with this `index`, and marks that entry as applied.
pub(crate) fn add_entry(batch: &mut impl Writer, index: u64, entry: &CommandBatch) {
    for kind in entry.commands.iter().filter_map(|command| command.command.as_ref()) {
        add_command(batch, kind);
    }
    batch.add_put(META, APPLIED_KEY, index.to_be_bytes().to_vec());
}

fn add_placement(batch: &mut impl Writer, placement: &Placement) {
    let key = placement_key(&placement.framework_id, &placement.task_id);
    batch.add_put(PLACEMENTS, key, placement.encode_to_vec());
}

fn add_operation(batch: &mut impl Writer, operation: &OperationPlacement) {
    batch.add_put(OPERATIONS, operation.operation_uuid.clone(), operation.encode_to_vec());
}

fn add_command(batch: &mut impl Writer, kind: &Kind) {
    match kind {
        Kind::PutAgent(put) => {
            let Some(agent) = &put.agent else { return };
            let Some(id) = agent.info.as_ref().and_then(|info| info.id.as_ref()) else { return };
            batch.add_put(AGENTS, id.value.as_str(), agent.encode_to_vec());
        }
        Kind::RemoveAgent(remove) => batch.add_delete(AGENTS, remove.agent_id.as_str()),
        Kind::PutFramework(put) => {
            let Some(framework) = &put.framework else { return };
            let Some(id) = framework.info.as_ref().and_then(|info| info.id.as_ref()) else {
                return;
            };
            if framework.state() == framework_record::State::Completed {
                batch.add_delete_prefix(PLACEMENTS, placement_key(&id.value, ""));
            }
            batch.add_put(FRAMEWORKS, id.value.as_str(), framework.encode_to_vec());
        }
        Kind::RemoveFramework(remove) => {
            batch.add_delete_prefix(PLACEMENTS, placement_key(&remove.framework_id, ""));
            batch.add_delete(FRAMEWORKS, remove.framework_id.as_str());
        }
        Kind::PlaceTasks(place) => {
            for placement in &place.placements {
                add_placement(batch, placement);
            }
        }
        Kind::ForgetTasks(forget) => {
            for task in &forget.tasks {
                batch.add_delete(PLACEMENTS, placement_key(&task.framework_id, &task.task_id));
            }
        }
        Kind::PutOperations(put) => {
            for operation in &put.operations {
                add_operation(batch, operation);
            }
        }
        Kind::EndResize(end) => {
            if let Some(operation) = &end.operation {
                add_operation(batch, operation);
            }
            if let Some(placement) = &end.placement {
                add_placement(batch, placement);
            }
        }
        Kind::ForgetOperations(forget) => {
            for uuid in &forget.operation_uuids {
                batch.add_delete(OPERATIONS, uuid.clone());
            }
        }
        Kind::PutWeights(put) => {
            for weight in &put.weights {
                let role = weight.role.clone().unwrap_or_default();
                if is_default_weight(weight) {
                    batch.add_delete(WEIGHTS, role);
                } else {
                    batch.add_put(WEIGHTS, role, weight.encode_to_vec());
                }
            }
        }
        Kind::PutQuotas(put) => {
            for quota in &put.quotas {
                if is_no_quota(quota) {
                    batch.add_delete(QUOTAS, quota.role.as_str());
                } else {
                    batch.add_put(QUOTAS, quota.role.as_str(), quota.encode_to_vec());
                }
            }
        }
        Kind::PutMaintenance(put) => batch.add_put(META, MAINTENANCE_KEY, put.encode_to_vec()),
        Kind::PutMasters(put) => {
            for master in &put.masters {
                batch.add_put(MASTERS, master.node_id.to_be_bytes(), master.encode_to_vec());
            }
        }
        Kind::RemoveMaster(remove) => {
            batch.add_delete(MASTERS, remove.node_id.to_be_bytes());
        }
        Kind::PutState(put) => {
            for record in &put.records {
                match record.value {
                    Some(_) => batch.add_put(STATE, record.key.as_str(), record.encode_to_vec()),
                    None => batch.add_delete(STATE, record.key.as_str()),
                }
            }
        }
        Kind::PutFormat(put) => {
            batch.add_put(META, FORMAT_KEY, put.encode_to_vec());
            batch.add_format(KIND, put.format);
        }
        Kind::PutCounters(put) => {
            if let Some(counters) = &put.counters {
                batch.add_put(META, COUNTERS_KEY, counters.encode_to_vec());
            }
        }
    }
}

pub(crate) fn placement_key(framework: &str, task: &str) -> Vec<u8> {
    [framework.as_bytes(), b"\0", task.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::{
        AgentRecord, Command, Counters, ForgetOperations, ForgetTasks, FrameworkRecord,
        MasterRecord, PlaceTasks, PutAgent, PutCounters, PutFormat, PutFramework, PutMaintenance,
        PutMasters, PutOperations, PutQuotas, PutWeights, TaskKey,
    };
    use mezzo_proto::v1::quota::QuotaConfig;
    use mezzo_proto::v1::{self, WeightInfo};

    use super::*;

    fn entry(kinds: Vec<Kind>) -> CommandBatch {
        let commands = kinds.into_iter().map(|kind| Command { command: Some(kind) }).collect();
        CommandBatch { commands }
    }

    fn framework(id: &str, state: framework_record::State) -> Kind {
        let info = v1::FrameworkInfo {
            id: Some(v1::FrameworkId { value: id.to_owned() }),
            ..v1::FrameworkInfo::default()
        };
        Kind::PutFramework(PutFramework {
            framework: Some(FrameworkRecord {
                info: Some(info),
                state: state as i32,
                ..FrameworkRecord::default()
            }),
        })
    }

    fn place(framework: &str, task: &str) -> Kind {
        Kind::PlaceTasks(PlaceTasks {
            placements: vec![Placement {
                framework_id: framework.to_owned(),
                task_id: task.to_owned(),
                ..Placement::default()
            }],
        })
    }

    fn operation(uuid: u8) -> OperationPlacement {
        OperationPlacement {
            operation_uuid: vec![uuid; 16].into(),
            agent_id: "a".to_owned(),
            ..OperationPlacement::default()
        }
    }

    fn weights(weights: &[(&str, f64)]) -> Kind {
        let info = |&(role, weight): &(&str, f64)| WeightInfo { role: Some(role.into()), weight };
        Kind::PutWeights(PutWeights { weights: weights.iter().map(info).collect() })
    }

    fn quotas(quotas: &[(&str, Option<f64>)]) -> Kind {
        let config = |&(role, cpus): &(&str, Option<f64>)| QuotaConfig {
            role: role.to_owned(),
            limits: cpus
                .map(|value| ("cpus".to_owned(), v1::value::Scalar { value }))
                .into_iter()
                .collect(),
            ..QuotaConfig::default()
        };
        Kind::PutQuotas(PutQuotas { quotas: quotas.iter().map(config).collect() })
    }

    /// Returns log entries that add and remove records of many kinds.
    fn sample_entries() -> Vec<CommandBatch> {
        use framework_record::State::{Active, Completed};

        let agent = AgentRecord {
            info: Some(v1::AgentInfo {
                id: Some(v1::AgentId { value: "a".to_owned() }),
                hostname: "h".to_owned(),
                ..v1::AgentInfo::default()
            }),
            ..AgentRecord::default()
        };

        vec![
            entry(vec![Kind::PutCounters(PutCounters {
                counters: Some(Counters {
                    cluster_id: "c".to_owned(),
                    next_agent: 3,
                    ..Counters::default()
                }),
            })]),
            entry(vec![Kind::PutAgent(PutAgent { agent: Some(agent) })]),
            entry(vec![framework("f", Active), framework("f2", Active)]),
            entry(vec![place("f", "1"), place("f", "2"), place("f2", "1")]),
            entry(vec![Kind::ForgetTasks(ForgetTasks {
                tasks: vec![TaskKey { framework_id: "f2".into(), task_id: "1".into() }],
            })]),
            entry(vec![place("f2", "9"), framework("f", Completed)]),
            entry(vec![Kind::PutOperations(PutOperations {
                operations: vec![operation(0), operation(1)],
            })]),
            entry(vec![Kind::ForgetOperations(ForgetOperations {
                operation_uuids: vec![operation(0).operation_uuid],
            })]),
            entry(vec![weights(&[("eng", 2.0), ("ops", 0.5)]), weights(&[("eng", 1.0)])]),
            entry(vec![
                quotas(&[("eng", Some(4.0)), ("ops", Some(1.0))]),
                quotas(&[("ops", None)]),
            ]),
            entry(vec![Kind::PutMaintenance(PutMaintenance {
                machines: vec![v1::MachineInfo {
                    id: v1::MachineId { hostname: Some("h".to_owned()), ip: None },
                    ..v1::MachineInfo::default()
                }],
                ..PutMaintenance::default()
            })]),
            entry(vec![Kind::PutMasters(PutMasters {
                masters: vec![MasterRecord { node_id: 1, ..MasterRecord::default() }],
            })]),
            entry(vec![Kind::PutFormat(PutFormat { format: NEWEST_FORMAT })]),
        ]
    }

    /// The store must agree with the core's registry after every entry, after reopening, and when
    /// an entry is applied twice.
    #[test]
    fn store_matches_core_registry() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let entries = sample_entries();

        let mut expected = Registry::default();
        {
            let store = RegistryStore::open(dir.path()).expect("opens");
            for (index, entry) in (1..).zip(&entries) {
                for command in &entry.commands {
                    expected.apply(command);
                }
                store.apply(index, entry).expect("writes");
                store.apply(index, entry).expect("applying the entry again should succeed");
                assert_eq!(store.load().expect("reads"), (expected.clone(), index));
            }
        }

        let store = RegistryStore::open(dir.path()).expect("the store should reopen");
        assert_eq!(store.load().expect("reads"), (expected.clone(), entries.len() as u64));
        assert_eq!(
            expected.placements.len(),
            1,
            "removing framework f should remove its placements"
        );
        let remaining = (expected.operations.len(), expected.weights.len(), expected.quotas.len());
        assert_eq!(remaining, (1, 1, 1), "{expected:?}");

        // These keys must never change: they are on disk, and masters of different releases
        // exchange them.
        let keys = REGISTRY.into_iter().flat_map(|family| {
            store.store().scan(family, b"").map(move |item| {
                let (key, _) = item.expect("reads");
                format!("{family} {}", key.escape_ascii())
            })
        });
        let uuid = r"\x01".repeat(16);
        let node_id = r"\x00".repeat(7) + r"\x01";
        let expected = [
            "agents a",
            "frameworks f",
            "frameworks f2",
            r"placements f2\x009",
            &format!("operations {uuid}"),
            "weights ops",
            "quotas eng",
            &format!("masters {node_id}"),
            "registry applied",
            "registry counters",
            "registry format",
            "registry maintenance",
        ];
        assert_eq!(keys.collect::<Vec<_>>(), expected);
    }

    /// A master must reject a newer registry format even if the store's format marker is still old.
    /// That is the case after the store has installed a snapshot from another master.
    #[test]
    fn older_master_rejects_newer_format() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let open = |max_format| RegistryStore::open_up_to(dir.path(), max_format);
        let older_layout = Layout::new(KIND, 1, layout().families);
        let open_raw = || Store::open(store_path(dir.path()), &older_layout);

        {
            open(2).expect("a new store").load().expect("reads");
            let store = open_raw().expect("a store begins with the first format");
            let format = PutFormat { format: 2 }.encode_to_vec();
            store.write_and_sync(Batch::new().put(META, FORMAT_KEY, format)).expect("writes");
        }

        let error = open(1).expect("the store should open").load().expect_err("refused");
        assert!(matches!(error, RegistryError::TooNew { found: 2, supported: 1 }), "{error}");
        let error = open_raw().expect_err("marked").to_string();
        assert!(error.contains("has format 2, written by a newer Mezzo"), "{error}");
        let error = open(1).expect_err("refused").to_string();
        assert!(error.contains("--cluster-format-max=1 is too low"), "{error}");

        assert_eq!(open(2).expect("opens").load().expect("reads").0.format(), 2);
    }
}
