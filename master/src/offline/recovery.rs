//! `mezzo master recover-from-minority`: continues with one master after the majority is
//! permanently lost.
//!
//! Entries that the other masters committed without this master count as lost. Ids and terms that
//! they may have used are never reused. The raft group gets a new id, so that its former members
//! are ignored.

use std::collections::BTreeMap;
use std::fmt;
use std::mem::take;
use std::path::{Path, PathBuf};

use mezzo_master_core::{NEWEST_FORMAT, check_known};
use mezzo_proto::storage::v1::CommandBatch;
use mezzo_replicated_log::{Content, FAMILIES, Inspection};
use mezzo_store::{FamilyContents, RepairReport, SalvageError};
use prost::Message;

use crate::offline::ended_maintenance::EndedMaintenance;
use crate::offline::peers::{StoredMembership, describe_master};
use crate::offline::repair::RepairedStore;
use crate::offline::rewind::Rewind;
use crate::registry::store::{APPLIED_KEY, META, add_entry, layout};

/// Reason why the recovery failed. The store is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("could not read or replace the master's store")]
    Store(#[source] SalvageError),
    #[error(
        "this is the cluster's only master, so it needs no recovery; start it with `mezzo master \
         --work-dir {0}`"
    )]
    Alone(PathBuf),
    #[error(
        "cannot recover the cluster from this master, because it joined a cluster but has no data \
         yet; use `mezzo log inspect` to find a master that has data"
    )]
    NoData,
    #[error(
        "the cluster id is missing from this master's records; use another master, or a backup \
         (`mezzo log restore`)"
    )]
    NoClusterId,
    #[error(
        "could not read entry {0} of this master's log; use the release that the other masters \
         had, or another master"
    )]
    Entry(u64),
}

/// Report of a recovery or its dry run, printable with `Display`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    work_dir: PathBuf,
    membership: StoredMembership,
    /// Index and term of this master's last log entry.
    last_entry: (u64, u64),
    report: RepairReport,
    ended_maintenance: EndedMaintenance,
}

impl Recovery {
    /// Returns whether the recovery was performed.
    pub fn is_done(&self) -> bool {
        self.report.replaced.is_some()
    }
}

/// Examines the stopped master in `work_dir`. With `accept_loss`, makes it a single-master cluster.
///
/// # Errors
/// See [`RecoveryError`].
pub fn recover_from_minority(
    work_dir: &Path,
    accept_loss: bool,
) -> Result<Recovery, RecoveryError> {
    let RepairedStore { dir, mut salvage, mut report, membership } =
        RepairedStore::read(work_dir).map_err(RecoveryError::Store)?;
    if membership.is_alone() {
        return Err(RecoveryError::Alone(work_dir.to_owned()));
    }

    let mut records = BTreeMap::new();
    for family in layout().families {
        records.insert(family, salvage.family(family).map(take).unwrap_or_default());
    }
    let log = apply_log(&mut records)?;

    let last_entry = (log.last(), log.term_of(log.last()).unwrap_or_default());
    let rewind = Rewind { last_entry, term: log.term, node_id: Some(membership.node_id) };
    let ended_maintenance = rewind.apply(&mut records).ok_or(RecoveryError::NoClusterId)?;

    if accept_loss {
        for (family, records) in records {
            if let Some(contents) = salvage.family(family) {
                *contents = records;
            }
        }
        let old_store_path = salvage.replace_and_keep(&dir, &layout(), "of-the-old-group");
        report.replaced = Some(old_store_path.map_err(RecoveryError::Store)?);
    }

    let work_dir = work_dir.to_owned();
    Ok(Recovery { work_dir, membership, last_entry, report, ended_maintenance })
}

/// Applies all entries that the master has received, and returns its log. A later replay of these
/// entries would undo the changes of [`Rewind`].
fn apply_log(
    records: &mut BTreeMap<&'static str, FamilyContents>,
) -> Result<Inspection, RecoveryError> {
    let applied = records[META].get(APPLIED_KEY).and_then(|value| value.as_slice().try_into().ok());
    let applied = applied.map(u64::from_be_bytes);
    let [state, entries] = FAMILIES.map(|family| &records[family]);
    let log = Inspection::of(state, entries, applied.unwrap_or_default());
    if applied.is_none() && log.entries.is_empty() {
        return Err(RecoveryError::NoData);
    }

    for entry in log.entries.iter().filter(|entry| Some(entry.index) > applied) {
        let batch = match &entry.content {
            Content::Payload(payload) => CommandBatch::decode(payload.as_slice()).ok(),
            _ => Some(CommandBatch::default()),
        };
        let batch = batch.filter(|batch| check_known(batch, NEWEST_FORMAT).is_ok());
        add_entry(records, entry.index, &batch.ok_or(RecoveryError::Entry(entry.index))?);
    }
    Ok(log)
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { work_dir, membership, last_entry: (index, term), report, ended_maintenance } =
            self;
        let this_master = describe_master(&(membership.node_id, membership.address.clone()));
        let peers: Vec<String> = membership.peers.iter().map(describe_master).collect();
        let kept: Vec<_> = report.kept.iter().map(|(kind, n)| format!("{n} {kind}")).collect();
        writeln!(f, "{this_master} continues without {}", peers.join(" and "))?;
        writeln!(f, "  it has: {}", kept.join(", "))?;
        writeln!(f, "  lost: all changes committed after entry {index} of term {term}")?;

        for (label, lines) in [
            ("damage", &report.damage),
            ("lost", &report.lost),
            ("consequence", &report.consequences),
        ] {
            for line in lines {
                writeln!(f, "  {label}: {line}")?;
            }
        }
        writeln!(
            f,
            "  consequence: agents will report the tasks that started or ended since then; newer \
             frameworks must subscribe again"
        )?;
        writeln!(
            f,
            "  consequence: drains and begun maintenance end. In a cluster from `mezzo cluster \
             init`, all tokens end, and users wait for the report of another machine, or for \
             `mezzo users admit`"
        )?;
        writeln!(
            f,
            "  next step: delete the other masters' work directories, with the last copies of the lost \
             changes; starting them with their old data would create two clusters"
        )?;

        let Some(old_store_path) = &report.replaced else { return Ok(()) };
        let address = membership.address.as_deref().unwrap_or("HOST:PORT");
        write!(f, "{ended_maintenance}")?;
        writeln!(f, "done; the old store is kept as {}", old_store_path.display())?;
        writeln!(
            f,
            "  next: `mezzo master --work-dir {}`, without --initial-cluster",
            work_dir.display()
        )?;
        writeln!(
            f,
            "  then, on each other host, with an empty work directory: `mezzo master join {address}`"
        )
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::{AgentRecord, MasterRecord};
    use mezzo_proto::v1::{AgentId, AgentInfo, DrainInfo};
    use mezzo_store::{Batch, Store};

    use super::*;
    use crate::offline::store_contents::StoreContents;
    use crate::registry::replica::lead_once;
    use crate::registry::store::{AGENTS, MASTERS, RegistryStore, store_path};

    /// Gives the master in `work_dir` a peer, a drained agent, and a log that it has not applied.
    fn make_lagging_member(work_dir: &Path) {
        let id = Some(AgentId { value: "a".to_owned() });
        let info = Some(AgentInfo { id, hostname: "m1".to_owned(), ..AgentInfo::default() });
        let agent =
            AgentRecord { info, drain_info: Some(DrainInfo::default()), ..AgentRecord::default() };
        let peer = MasterRecord { node_id: 2, ..MasterRecord::default() };

        // Without the raft configuration, the registry names the members.
        let batch = Batch::new()
            .put(AGENTS, "a", agent.encode_to_vec())
            .put(MASTERS, 2_u64.to_be_bytes(), peer.encode_to_vec())
            .put(META, APPLIED_KEY, 1_u64.to_be_bytes())
            .delete(FAMILIES[0], "conf_state");
        Store::open(store_path(work_dir), &layout()).unwrap().write_and_sync(batch).unwrap();
    }

    #[tokio::test]
    async fn lagging_master_repeats_no_drain_and_reuses_no_id() {
        let work = tempfile::tempdir().unwrap();
        let before = lead_once(RegistryStore::open(work.path()).unwrap()).await;
        make_lagging_member(work.path());

        let report = recover_from_minority(work.path(), true).unwrap().to_string();
        assert_eq!(StoreContents::read(work.path()).unwrap().faults(), Vec::<String>::new());
        let after = lead_once(RegistryStore::open(work.path()).unwrap()).await;

        assert_eq!(after.counters.cluster_id, before.counters.cluster_id);
        assert!(after.counters.restored_revision > 0 && after.counters.next_agent > 1000);
        assert_eq!(Vec::from_iter(after.masters.keys().copied()), [1]);
        assert_eq!(
            Vec::from_iter(after.agents.values().map(|it| it.drain_info.is_some())),
            [false]
        );
        assert!(report.contains("mezzo reactivate m1"), "{report}");
    }
}
