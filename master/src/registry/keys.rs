//! Keys and decoding of registry records.

use mezzo_master_core::Registry;
use mezzo_proto::storage::v1::{
    AgentRecord, Counters, FrameworkRecord, MasterRecord, OperationPlacement, Placement, PutFormat,
    PutMaintenance, StateRecord,
};
use mezzo_proto::v1::WeightInfo;
use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_types::{AgentId, FrameworkId, TaskId};
use prost::{DecodeError, Message};

use crate::registry::store::{
    AGENTS, COUNTERS_KEY, FORMAT_KEY, FRAMEWORKS, MAINTENANCE_KEY, MASTERS, META, OPERATIONS,
    PLACEMENTS, QUOTAS, STATE, WEIGHTS, placement_key,
};

/// Derives a record's key from its value. Returns `None` if the record is unreadable or has no id.
/// Also returns `None` for the column family `META`, whose keys are constants.
pub(crate) fn derive_key(family: &str, value: &[u8]) -> Option<Vec<u8>> {
    Some(match family {
        AGENTS => AgentRecord::decode(value).ok()?.info?.id?.value.into_bytes(),
        FRAMEWORKS => FrameworkRecord::decode(value).ok()?.info?.id?.value.into_bytes(),
        PLACEMENTS => {
            let record = Placement::decode(value).ok()?;
            placement_key(&record.framework_id, &record.task_id)
        }
        OPERATIONS => OperationPlacement::decode(value).ok()?.operation_uuid.into(),
        WEIGHTS => WeightInfo::decode(value).ok()?.role?.into_bytes(),
        QUOTAS => QuotaConfig::decode(value).ok()?.role.into_bytes(),
        MASTERS => MasterRecord::decode(value).ok()?.node_id.to_be_bytes().into(),
        STATE => StateRecord::decode(value).ok()?.key.into_bytes(),
        _ => return None,
    })
}

/// Adds a record to the registry.
///
/// # Errors
/// It cannot be decoded.
pub(crate) fn insert_record(
    registry: &mut Registry,
    family: &str,
    key: &[u8],
    value: &[u8],
) -> Result<(), DecodeError> {
    let key_text = || String::from_utf8_lossy(key);
    match family {
        AGENTS => {
            registry.agents.insert(AgentId::from(&*key_text()), AgentRecord::decode(value)?);
        }
        FRAMEWORKS => {
            let record = FrameworkRecord::decode(value)?;
            registry.frameworks.insert(FrameworkId::from(&*key_text()), record);
        }
        PLACEMENTS => {
            let record = Placement::decode(value)?;
            let framework = FrameworkId::from(record.framework_id.as_str());
            let task = TaskId::from(record.task_id.as_str());
            registry.placements.insert((framework, task), record);
        }
        OPERATIONS => {
            let record = OperationPlacement::decode(value)?;
            registry.operations.insert(record.operation_uuid.clone(), record);
        }
        WEIGHTS => {
            registry.weights.insert(key_text().into_owned(), WeightInfo::decode(value)?.weight);
        }
        QUOTAS => {
            registry.quotas.insert(key_text().into_owned(), QuotaConfig::decode(value)?);
        }
        MASTERS => {
            let record = MasterRecord::decode(value)?;
            registry.masters.insert(record.node_id, record);
        }
        STATE => {
            registry.state.insert(key_text().into_owned(), StateRecord::decode(value)?);
        }
        META if key == MAINTENANCE_KEY => registry.maintenance = PutMaintenance::decode(value)?,
        META if key == COUNTERS_KEY => registry.counters = Counters::decode(value)?,
        META if key == FORMAT_KEY => registry.format = PutFormat::decode(value)?,
        // Ignore the other keys: the applied index, and keys that a newer release has added.
        _ => {}
    }
    Ok(())
}

/// Returns a human-readable name for a registry record, for use in error messages and reports.
pub(crate) fn name(family: &str, key: &[u8]) -> String {
    let kind = match family {
        AGENTS => "agent",
        FRAMEWORKS => "framework",
        PLACEMENTS => "placed task",
        OPERATIONS => "operation",
        WEIGHTS => "weight of role",
        QUOTAS => "quota of role",
        MASTERS => "master",
        STATE => "framework state",
        _ if key == MAINTENANCE_KEY => return "the maintenance schedule".to_owned(),
        _ if key == COUNTERS_KEY => return "the counters".to_owned(),
        _ if key == FORMAT_KEY => return "the cluster's format".to_owned(),
        _ => family,
    };

    let key = match (family, <[u8; 8]>::try_from(key)) {
        (MASTERS, Ok(number)) => u64::from_be_bytes(number).to_string(),
        (OPERATIONS, _) => hex::encode(key),
        _ => String::from_utf8_lossy(key).replace('\0', "/").escape_debug().to_string(),
    };
    format!("{kind} '{key}'")
}
