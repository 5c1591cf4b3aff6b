//! `mezzo master repair`: builds a consistent store from a damaged store.
//!
//! Records that are unreadable or do not match their key are dropped. The cluster keeps its id, and
//! no id or term is reused.
//!
//! A master with peers is only checked, not repaired. A repair could drop log entries that the
//! master has acknowledged, and its peers rely on those entries being stored.

mod registry;

use std::path::{Path, PathBuf};

use mezzo_replicated_log::Inspection;
use mezzo_store::{FamilyContents, RepairReport, Salvage, SalvageError};

use self::registry::{
    repair_framework_state, repair_masters, repair_operations_and_settings, repair_registry,
};
use crate::offline::peers::StoredMembership;
use crate::registry::store::{APPLIED_KEY, layout, store_path};

/// Checks the store of the stopped master in `work_dir`. Replaces it with the recoverable records
/// if `replace` is set, the store is damaged, and the master has no peers.
///
/// # Errors
/// The store is missing or in use, or the new store cannot be written. Nothing is changed
/// in that case.
pub fn repair(work_dir: &Path, replace: bool) -> Result<RepairReport, SalvageError> {
    let RepairedStore { dir, salvage, mut report, membership } = RepairedStore::read(work_dir)?;
    if !report.is_intact() && !membership.is_alone() {
        report.alternative = Some(membership.recovery_advice(work_dir));
    } else if replace && !report.is_intact() {
        report.replaced = Some(salvage.replace(&dir, &layout())?);
    }
    Ok(report)
}

/// The result of a repair, in memory only: the records that could be recovered from a master's
/// store.
pub(crate) struct RepairedStore {
    /// Directory of the store.
    pub(crate) dir: PathBuf,
    pub(crate) salvage: Salvage,
    pub(crate) report: RepairReport,
    /// Membership before the repair.
    pub(crate) membership: StoredMembership,
}

impl RepairedStore {
    pub(crate) fn read(work_dir: &Path) -> Result<Self, SalvageError> {
        let dir = store_path(work_dir);
        let mut salvage = Salvage::read(&dir, &layout())?;
        let mut report = RepairReport {
            damage: salvage.damage().to_vec(),
            dir: dir.clone(),
            ..RepairReport::default()
        };

        let families = layout().families;
        let mut salvaged: Vec<FamilyContents> = families
            .iter()
            .map(|family| salvage.family(family).map(std::mem::take).unwrap_or_default())
            .collect();

        let mut membership = None;
        if let [
            agents,
            frameworks,
            placements,
            operations,
            weights,
            quotas,
            masters,
            meta,
            state,
            entries,
            framework_state,
        ] = salvaged.as_mut_slice()
        {
            let stored_membership =
                StoredMembership::of(&Inspection::of(state, entries, 0), masters);
            repair_masters(masters, &mut report);
            repair_registry(agents, frameworks, placements, masters, meta, &mut report);
            repair_operations_and_settings(operations, weights, quotas, meta, &mut report);
            repair_log(meta, state, entries, stored_membership.node_id, &mut report);
            repair_framework_state(framework_state, meta, &mut report);
            report.kept = vec![
                ("agents", agents.len()),
                ("frameworks", frameworks.len()),
                ("placed tasks", placements.len()),
                ("entries of the log", entries.len()),
            ];
            membership = Some(stored_membership);
        }

        for (family, records) in families.into_iter().zip(salvaged) {
            if let Some(contents) = salvage.family(family) {
                *contents = records;
            }
        }
        let membership = membership.unwrap_or_else(|| {
            StoredMembership::of(&Inspection::default(), &FamilyContents::new())
        });
        Ok(Self { dir, salvage, report, membership })
    }
}

fn repair_log(
    meta: &mut FamilyContents,
    state: &mut FamilyContents,
    entries: &mut FamilyContents,
    node_id: u64,
    report: &mut RepairReport,
) {
    let is_empty = meta.is_empty() && state.is_empty() && entries.is_empty();
    if is_empty && report.damage.is_empty() {
        return;
    }

    let applied = meta.get(APPLIED_KEY).and_then(|value| value.as_slice().try_into().ok());
    // A store that has not applied any log entry yet has an empty `meta`, so use 0 as its applied
    // index. If `meta` has other records but no applied index, the index is lost and stays `None`.
    let applied = applied.map(u64::from_be_bytes).or(meta.is_empty().then_some(0));
    let (applied, lost) = mezzo_replicated_log::repair(state, entries, node_id, applied);
    if applied > 0 {
        meta.insert(APPLIED_KEY.to_vec(), applied.to_be_bytes().to_vec());
    }
    report.lost.extend(lost);
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::AgentRecord;
    use mezzo_proto::v1;
    use mezzo_store::{Batch, Store};
    use prost::Message;

    use super::*;
    use crate::registry::store::{
        AGENTS, COUNTERS_KEY, MAINTENANCE_KEY, META, OPERATIONS, PLACEMENTS, QUOTAS, RegistryStore,
        WEIGHTS,
    };

    fn agent(id: &str) -> Vec<u8> {
        let info = v1::AgentInfo {
            id: Some(v1::AgentId { value: id.to_owned() }),
            ..v1::AgentInfo::default()
        };
        AgentRecord { info: Some(info), ..AgentRecord::default() }.encode_to_vec()
    }

    async fn lead_and_get_cluster_id(work_dir: &Path) -> String {
        let store = RegistryStore::open(work_dir).expect("opens");
        crate::registry::replica::lead_once(store).await.counters.cluster_id
    }

    #[tokio::test]
    async fn leaves_undamaged_store_unchanged() {
        let work = tempfile::tempdir().expect("a directory");
        let cluster = lead_and_get_cluster_id(work.path()).await;
        let report = repair(work.path(), true).expect("the dry run should succeed");
        assert!(report.is_intact() && report.replaced.is_none(), "{report}");
        assert_eq!(lead_and_get_cluster_id(work.path()).await, cluster);
    }

    #[tokio::test]
    async fn repaired_master_keeps_cluster_id_and_leads() {
        let work = tempfile::tempdir().expect("a directory");
        let cluster = lead_and_get_cluster_id(work.path()).await;
        {
            let store = Store::open(store_path(work.path()), &layout()).expect("opens");
            let id = format!("{cluster}-S3");
            let batch = Batch::new()
                .put(AGENTS, id.as_str(), agent(&id))
                .put(AGENTS, "bad", &b"\xff\xff"[..])
                .put(PLACEMENTS, &b"f\0t"[..], &b"\xff\xff"[..])
                .put(OPERATIONS, &[7; 16][..], &b"\xff\xff"[..])
                .put(WEIGHTS, "eng", &b"\xff\xff"[..])
                .put(QUOTAS, "eng", &b"\xff\xff"[..])
                .put(META, MAINTENANCE_KEY, &b"\xff\xff"[..])
                .delete(META, COUNTERS_KEY)
                .delete("log_state", "hard_state");
            store.write_and_sync(batch).expect("writes");
        }

        let report = repair(work.path(), true).expect("repairs");
        let text = report.to_string();
        for part in [
            "agent 'bad'",
            "placed task 'f/t'",
            "counters",
            "the record of the raft term",
            "operation '",
            "weight of role 'eng'",
            "quota of role 'eng'",
            "the maintenance schedule",
        ] {
            assert!(text.contains(part), "{part} is missing in: {text}");
        }

        assert_eq!(lead_and_get_cluster_id(work.path()).await, cluster);
        let (registry, _) = RegistryStore::open(work.path()).expect("opens").load().expect("reads");
        assert!(registry.counters.next_agent > 1000);
        assert_eq!(registry.agents.len(), 1);
    }
}
