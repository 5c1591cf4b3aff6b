//! Read-only access to a stopped master's store, for `mezzo log inspect` and `mezzo log verify`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use mezzo_master_core::Registry;
use mezzo_replicated_log::{Content, FAMILIES, Inspection};
use mezzo_store::{FamilyContents, Salvage, SalvageError};
use serde::Serialize;

use crate::offline::entry::{EntryLine, commands};
use crate::offline::peers::StoredMembership;
use crate::registry::keys;
use crate::registry::store::{APPLIED_KEY, MASTERS, META, REGISTRY, layout, store_path};

/// Contents of a stopped master's store.
#[derive(Debug)]
pub struct StoreContents {
    work_dir: PathBuf,
    pub(crate) records: BTreeMap<&'static str, FamilyContents>,
    pub(crate) registry: Registry,
    pub(crate) applied: u64,
    pub(crate) log: Inspection,
    membership: StoredMembership,
    faults: Vec<String>,
}

/// Identity, log position and record counts of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Summary {
    pub cluster_id: String,
    pub group_id: Option<String>,
    /// This master's node id.
    pub node_id: u64,
    /// All masters of the group.
    pub masters: Vec<MasterLine>,
    pub term: u64,
    /// Node that this master voted for in that term.
    pub vote: Option<u64>,
    pub commit_index: u64,
    pub applied_index: u64,
    /// Range of retained entries; `last_index + 1 == first_index` if the log is empty.
    pub first_index: u64,
    pub last_index: u64,
    pub log_bytes: u64,
    pub agents: usize,
    pub frameworks: usize,
    pub tasks: usize,
    pub operations: usize,
    pub weights: usize,
    pub quotas: usize,
}

/// A member of the raft group, according to this store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MasterLine {
    pub node_id: u64,
    pub address: Option<String>,
    pub votes: bool,
}

impl StoreContents {
    /// Loads all readable records.
    ///
    /// # Errors
    /// The store in `work_dir` is missing, in use, or from a newer release.
    pub fn read(work_dir: &Path) -> Result<Self, SalvageError> {
        let mut salvage = Salvage::read(&store_path(work_dir), &layout())?;
        let mut faults = salvage.damage().to_vec();
        let mut take = |family| salvage.family(family).map(std::mem::take).unwrap_or_default();
        let records = layout().families.into_iter().map(|family| (family, take(family)));
        let records: BTreeMap<&'static str, FamilyContents> = records.collect();

        let mut registry = Registry::default();
        for family in REGISTRY {
            for (key, value) in &records[family] {
                let key_matches = family == META
                    || keys::derive_key(family, value)
                        .is_none_or(|derived_key| derived_key == *key);
                let name = || keys::name(family, key);
                match keys::insert_record(&mut registry, family, key, value) {
                    Err(error) => faults.push(format!("{} cannot be decoded: {error}", name())),
                    Ok(()) if !key_matches => faults
                        .push(format!("the record of {} is stored under the wrong key", name())),
                    Ok(()) => {}
                }
            }
        }

        let applied = match records[META].get(APPLIED_KEY).map(|value| value.as_slice().try_into())
        {
            None => 0,
            Some(Ok(index)) => u64::from_be_bytes(index),
            Some(Err(_)) => {
                faults.push(
                    "the record of the last applied log index is damaged: it must have 8 bytes"
                        .to_owned(),
                );
                0
            }
        };

        let [state, entries] = FAMILIES.map(|family| &records[family]);
        let log = Inspection::of(state, entries, applied);
        let membership = StoredMembership::of(&log, &records[MASTERS]);
        let work_dir = work_dir.to_owned();
        Ok(Self { work_dir, records, registry, applied, log, membership, faults })
    }

    pub fn summary(&self) -> Summary {
        let Self { registry, log, applied, membership, .. } = self;
        let members = log.voters.iter().chain(&log.learners);
        let masters = members.map(|&node_id| MasterLine {
            node_id,
            address: registry.masters.get(&node_id).map(|master| master.address.clone()),
            votes: log.voters.contains(&node_id),
        });

        Summary {
            cluster_id: registry.counters.cluster_id.clone(),
            group_id: log.group.map(|group| group.to_string()),
            node_id: membership.node_id,
            masters: masters.collect(),
            term: log.term,
            vote: log.vote,
            commit_index: log.commit.max(*applied),
            applied_index: *applied,
            first_index: log.compacted.0 + 1,
            last_index: log.last(),
            log_bytes: log.bytes,
            agents: registry.agents.len(),
            frameworks: registry.frameworks.len(),
            tasks: registry.placements.len(),
            operations: registry.operations.len(),
            weights: registry.weights.len(),
            quotas: registry.quotas.len(),
        }
    }

    /// Returns the retained log entries, starting at index `from`.
    pub fn entries(&self, from: u64) -> impl Iterator<Item = EntryLine> + '_ {
        let entries = self.log.entries.iter().filter(move |entry| entry.index >= from);
        entries.map(|entry| EntryLine::of(entry, self.applied))
    }

    /// Returns one message per inconsistency; empty for a healthy store.
    pub fn faults(&self) -> Vec<String> {
        let mut faults = self.faults.clone();
        faults.extend(self.log.faults.iter().cloned());
        for entry in &self.log.entries {
            if let Content::Payload(payload) = &entry.content
                && let Err(error) = commands(payload)
            {
                faults.push(format!("log entry {} cannot be decoded: {error}", entry.index));
            }
        }
        faults.extend(self.registry.violations().into_iter().map(|violation| violation.detail));
        faults
    }

    /// Returns advice on how to recover from faults.
    pub fn recovery_advice(&self) -> String {
        self.membership.recovery_advice(&self.work_dir)
    }
}

#[cfg(test)]
mod tests {
    use mezzo_store::{Batch, Store};

    use super::*;
    use crate::registry::store::{AGENTS, PLACEMENTS, RegistryStore};

    #[tokio::test]
    async fn summarizes_store_and_reports_faults() {
        let work = tempfile::tempdir().expect("a directory");
        let store = RegistryStore::open(work.path()).expect("opens");
        let registry = crate::registry::replica::lead_once(store).await;

        let contents = StoreContents::read(work.path()).expect("reads");
        assert_eq!(contents.faults(), Vec::<String>::new());
        let summary = contents.summary();
        assert_eq!((summary.cluster_id, summary.node_id), (registry.counters.cluster_id, 1));
        assert_eq!(summary.masters[0].address.as_deref(), Some("127.0.0.1:5050"));
        assert_eq!((summary.applied_index, summary.last_index), (2, 2));
        let entries: Vec<EntryLine> = contents.entries(2).collect();
        assert!(entries[0].what.ends_with("put masters 1 at 127.0.0.1:5050"), "{entries:?}");

        {
            let store = Store::open(store_path(work.path()), &layout()).expect("opens");
            let batch = Batch::new()
                .put(AGENTS, "bad", &b"\xff\xff"[..])
                .put(PLACEMENTS, &b"f\0t"[..], &b""[..])
                .put(META, APPLIED_KEY, 9_u64.to_be_bytes());
            store.write_and_sync(batch).expect("writes");
        }

        let damaged = StoreContents::read(work.path()).expect("reads");
        let faults = damaged.faults().join("; ");
        for part in [
            "agent 'bad' cannot be decoded",
            "placed task 'f/t' is stored under the wrong key",
            "entry 9 is applied, but the log ends at entry 2",
        ] {
            assert!(faults.contains(part), "{part} is missing in: {faults}");
        }
        assert!(damaged.recovery_advice().contains("mezzo master repair"));
    }
}
