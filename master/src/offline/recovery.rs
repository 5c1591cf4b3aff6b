//! `mezzo master recover-from-minority`: a master goes on alone when the majority of its group is lost for ever.
//!
//! Nobody can tell what the others confirmed after the last word of theirs that is here. That is taken for lost, and no id and no
//! term that may have been given out meanwhile is given out again. The group gets a new id, so that none of its former
//! members is listened to.

use std::fmt;
use std::path::{Path, PathBuf};

use mezzo_proto::storage::v1::Counters;
use mezzo_replicated_log::{FAMILIES, Survey, secede};
use mezzo_store::{RepairReport, SalvageError};
use prost::Message;

use crate::clock::Clock;
use crate::offline::fresh_ids::Unseen;
use crate::offline::peers::{Company, called};
use crate::offline::repair::Mended;
use crate::registry::store::{APPLIED_KEY, COUNTERS_KEY, MASTERS, META, layout};

/// Why a master does not go on alone. Nothing is changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("could not use the master's records")]
    Store(#[source] SalvageError),
    #[error(
        "this master is the only one of its cluster: nothing keeps it from leading; start it (`mezzo master --work-dir {0}`)"
    )]
    Alone(PathBuf),
    #[error(
        "this master was let into a cluster and has nothing of it yet; take one that `mezzo log inspect` shows to have more"
    )]
    Nothing,
    #[error(
        "what is left of this master's records does not say which cluster it led; take another one, or a backup (`mezzo log restore`)"
    )]
    Nameless,
}

/// What is, or would be, done. Printed as it stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    work_dir: PathBuf,
    company: Company,
    /// The last entry that is here, and its term.
    last: (u64, u64),
    report: RepairReport,
}

impl Recovery {
    /// Whether the master is alone now.
    pub fn is_done(&self) -> bool {
        self.report.replaced.is_some()
    }
}

/// Looks at the master in `work_dir`, which must not run, and has it go on alone if `accept_loss` is set.
///
/// # Errors
/// See [`RecoveryError`].
pub fn recover_from_minority(
    work_dir: &Path,
    accept_loss: bool,
) -> Result<Recovery, RecoveryError> {
    let Mended { dir, mut salvage, mut report, company } =
        Mended::read(work_dir).map_err(RecoveryError::Store)?;
    if company.is_alone() {
        return Err(RecoveryError::Alone(work_dir.to_owned()));
    }
    let [state, entries] =
        FAMILIES.map(|family| salvage.family(family).map(std::mem::take).unwrap_or_default());
    let mut meta = salvage.family(META).map(std::mem::take).unwrap_or_default();
    let applied = meta.get(APPLIED_KEY).and_then(|value| value.as_slice().try_into().ok());
    let log = Survey::of(&state, &entries, applied.map_or(0, u64::from_be_bytes));
    if applied.is_none() && log.entries.is_empty() {
        return Err(RecoveryError::Nothing);
    }
    let last = (log.last(), log.term_of(log.last()).unwrap_or_default());
    let counters = meta.get(COUNTERS_KEY).map(|value| Counters::decode(value.as_slice()));
    let Some(Ok(mut counters)) = counters else { return Err(RecoveryError::Nameless) };
    if accept_loss {
        let unseen = Unseen::at(Clock::start().now());
        unseen.skip(&mut counters);
        meta.insert(COUNTERS_KEY.to_vec(), counters.encode_to_vec());
        let mut state = state;
        secede(&mut state, &entries, company.node_id, unseen.term(log.term));
        if let Some(masters) = salvage.family(MASTERS) {
            masters.retain(|key, _| *key == company.node_id.to_be_bytes());
        }
        let families = FAMILIES.into_iter().zip([state, entries]).chain([(META, meta)]);
        for (family, records) in families {
            if let Some(place) = salvage.family(family) {
                *place = records;
            }
        }
        let kept = salvage.replace_and_keep(&dir, &layout(), "of-the-old-group");
        report.replaced = Some(kept.map_err(RecoveryError::Store)?);
    }
    Ok(Recovery { work_dir: work_dir.to_owned(), company, last, report })
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { work_dir, company, last: (index, term), report } = self;
        let own = called(&(company.node_id, company.address.clone()));
        let others: Vec<String> = company.others.iter().map(called).collect();
        let kept: Vec<_> = report.kept.iter().map(|(kind, n)| format!("{n} {kind}")).collect();
        writeln!(f, "{own} goes on without {}", others.join(" and "))?;
        writeln!(f, "  it has: {}", kept.join(", "))?;
        writeln!(f, "  lost: whatever the others confirmed after entry {index} of term {term}")?;
        for (mark, lines) in
            [("damage", &report.damage), ("lost", &report.lost), ("so", &report.consequences)]
        {
            lines.iter().try_for_each(|line| writeln!(f, "  {mark}: {line}"))?;
        }
        writeln!(
            f,
            "  so: what ran or ended since is learned from the agents, and a framework that subscribed since has to do so again"
        )?;
        writeln!(
            f,
            "  so: the others must never start again with what they have, or there are two clusters; delete their work \
             directories"
        )?;
        let Some(old) = &report.replaced else { return Ok(()) };
        let address = company.address.as_deref().unwrap_or("HOST:PORT");
        writeln!(f, "done; the records as they were are kept as {}", old.display())?;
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
