//! `mezzo master recover-from-minority`: continues with one master after the majority is
//! permanently lost.
//!
//! Entries that the other masters committed without this master count as lost. Ids and terms that
//! they may have used are never reused. The raft group gets a new id, so that its former members
//! are ignored.

use std::fmt;
use std::path::{Path, PathBuf};

use mezzo_clock::Clock;
use mezzo_proto::storage::v1::Counters;
use mezzo_replicated_log::{FAMILIES, Inspection, force_new_group};
use mezzo_store::RepairReport;
use prost::Message;

use crate::offline::fresh_ids::FreshIds;
use crate::offline::peers::{StoredMembership, describe_master};
use crate::offline::repair::RepairedStore;
use crate::registry::oldest_format::StoreError;
use crate::registry::store::{APPLIED_KEY, COUNTERS_KEY, MASTERS, META, layout};

/// Reason why the recovery failed. The store is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("could not read or replace the master's store")]
    Store(#[source] StoreError),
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
}

/// Report of a recovery or its dry run, printable with `Display`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    work_dir: PathBuf,
    membership: StoredMembership,
    /// Index and term of this master's last log entry.
    last_entry: (u64, u64),
    report: RepairReport,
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

    let [state, entries] =
        FAMILIES.map(|family| salvage.family(family).map(std::mem::take).unwrap_or_default());
    let mut meta = salvage.family(META).map(std::mem::take).unwrap_or_default();
    let applied = meta.get(APPLIED_KEY).and_then(|value| value.as_slice().try_into().ok());
    let log = Inspection::of(&state, &entries, applied.map_or(0, u64::from_be_bytes));
    if applied.is_none() && log.entries.is_empty() {
        return Err(RecoveryError::NoData);
    }

    let last_entry = (log.last(), log.term_of(log.last()).unwrap_or_default());
    let counters = meta.get(COUNTERS_KEY).map(|value| Counters::decode(value.as_slice()));
    let Some(Ok(mut counters)) = counters else { return Err(RecoveryError::NoClusterId) };

    if accept_loss {
        let fresh_ids = FreshIds::at(Clock::start().now());
        fresh_ids.skip(&mut counters);
        meta.insert(COUNTERS_KEY.to_vec(), counters.encode_to_vec());

        let mut state = state;
        force_new_group(&mut state, &entries, membership.node_id, fresh_ids.term(log.term));
        if let Some(masters) = salvage.family(MASTERS) {
            masters.retain(|key, _| *key == membership.node_id.to_be_bytes());
        }

        let families = FAMILIES.into_iter().zip([state, entries]).chain([(META, meta)]);
        for (family, records) in families {
            if let Some(contents) = salvage.family(family) {
                *contents = records;
            }
        }
        let old_store_path = salvage.replace_and_keep(&dir, &layout(), "of-the-old-group");
        report.replaced = Some(old_store_path.map_err(|error| RecoveryError::Store(error.into()))?);
    }

    Ok(Recovery { work_dir: work_dir.to_owned(), membership, last_entry, report })
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { work_dir, membership, last_entry: (index, term), report } = self;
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
            "  next step: delete the other masters' work directories, with the last copies of the lost \
             changes; starting them with their old data would create two clusters"
        )?;

        let Some(old_store_path) = &report.replaced else { return Ok(()) };
        let address = membership.address.as_deref().unwrap_or("HOST:PORT");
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
