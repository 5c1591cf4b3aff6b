//! Registry formats ensure that masters replicate only commands and fields that all of them
//! support.
//!
//! A master that applied a partly unknown command would end up with a different state, and would
//! notice only after becoming the leader. Every new command or field therefore belongs to a format,
//! a cluster-wide version number. Masters report the newest format that they support. Once all of
//! them support a format, the leader raises the cluster's format through the log. The format is
//! never lowered. A master that does not support the cluster's format refuses to open the store and
//! cannot join the cluster.
//!
//! | format | what came with it |
//! |---|---|
//! | 2 | the format itself, and the releases of masters |
//! | 3 | the state of frameworks, graceful drains |
//! | 4 | resizes, nested and preemptible quotas |
//! | 5 | the contacts of agents, the cluster network, secrets |
//! | 6 | the keys and tokens of routers |
//! | 7 | unconfirmed agents, and the segments of tasks and names |
//!
//! # Add a command or field
//! A new field of an existing command needs these steps too, because older masters would drop it.
//!
//! 1. Extend `proto/mezzo/storage/v1/registry.proto`. Never renumber or reuse a field. A record
//!    without the new field must keep its old meaning.
//! 2. Raise `NEWEST_FORMAT`, unless it was raised since the last release, and extend the table
//!    above. Add a method to `Master` that compares `self.masters.format` with the new number.
//! 3. Write the new data only if that method returns true. Until then, keep the old behaviour, or
//!    refuse the call with an error that says what to upgrade. Outside the core, `Masters::format`
//!    returns the committed format. Tell agents about the feature only after that commit, because
//!    the next leader might otherwise lack the feature.
//! 4. Apply the command to the core's `Registry` and to the store (`master/src/registry`). Both
//!    must give the same state, because a restarted master loads the state that a follower has in
//!    memory.
//! 5. Limit the size of the new data in `master/core/src/size`, and explain the limit on its
//!    constant.
//! 6. Check that backup, restore and repair in `master/src/offline` keep the new data.
//! 7. Record sample bytes with `MEZZO_RECORD=1 cargo xtask test conformance::records`. Never edit
//!    existing cases, which prove that older data stays readable.
//! 8. Test the old and the new format in the core. Then run `cargo xtask sim --tier 2 --count 2000`
//!    and `cargo xtask test --suite upgrade`.
//!
//! # Drop an old release
//! Raise `OLDEST_RELEASE` and `OLDEST_FORMAT`, and delete the guards of all formats up to
//! `OLDEST_FORMAT`. Older data still opens: its first leader commits `OLDEST_FORMAT`, unless an
//! older master runs.

use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{CommandBatch, MasterRecord, PutFormat, PutMasters};

use crate::master::Master;
use crate::operator::Outcome;
use crate::refusal::{Refusal, conflict};
use crate::registry::Registry;

/// The newest format that this release understands.
pub const NEWEST_FORMAT: u32 = 7;

/// The oldest release whose masters and agents can run beside this release. The data of all earlier
/// releases opens too.
pub const OLDEST_RELEASE: &str = "0.3";

/// The newest format of [`OLDEST_RELEASE`]. A leader commits this format before it serves requests.
pub const OLDEST_FORMAT: u32 = 7;

/// The format of a cluster whose log has not set a format yet.
pub const FIRST_FORMAT: u32 = 1;

/// The reason why this master cannot apply a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TooNew {
    #[error(
        "the log entry upgrades the cluster's replicated data to format {found}, but this master \
         supports only formats up to {known}"
    )]
    Format { found: u32, known: u32 },
    #[error("the log entry contains a command that this release of Mezzo does not know")]
    Command,
}

/// Checks that a master that supports formats up to `supported` can apply `batch`. Skipping unknown
/// content would make its state diverge.
///
/// # Errors
/// Fails if the batch contains an unknown command or a newer format.
pub fn check_known(batch: &CommandBatch, supported: u32) -> Result<(), TooNew> {
    for command in &batch.commands {
        match &command.command {
            None => return Err(TooNew::Command),
            Some(Kind::PutFormat(put)) if put.format > supported => {
                return Err(TooNew::Format { found: put.format, known: supported });
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// A running cluster has a format that only releases before [`OLDEST_RELEASE`] keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the registry has format {found}, but this release needs at least format {OLDEST_FORMAT}; \
     first run Mezzo {OLDEST_RELEASE} on all masters, without --cluster-format-max"
)]
pub struct TooOld {
    pub found: u32,
}

/// Checks that a master of this release can join a running cluster of the given format.
///
/// [`FIRST_FORMAT`] passes, because every log begins without a format.
///
/// # Errors
/// Fails if the cluster has agreed on a format below [`OLDEST_FORMAT`].
pub fn check_supported(format: u32) -> Result<(), TooOld> {
    if format > FIRST_FORMAT && format < OLDEST_FORMAT {
        return Err(TooOld { found: format });
    }
    Ok(())
}

impl Registry {
    /// Returns the cluster's registry format.
    pub fn format(&self) -> u32 {
        self.format.format.max(FIRST_FORMAT)
    }
}

impl Master {
    /// Checks whether a master that supports formats up to `format` may join.
    pub(super) fn check_joining_master(&self, format: u32) -> Result<(), Refusal> {
        let format = format.max(FIRST_FORMAT);
        if format >= self.masters.format {
            return Ok(());
        }
        Err(conflict!(
            "the cluster uses registry format {}, but the joining master supports only formats up \
             to {format}: install the same release as on the other masters, and start the joining \
             master without --cluster-format-max",
            self.masters.format
        ))
    }

    /// Records the software release of each master in `versions`, and the newest registry format
    /// that it supports. Masters that are not listed stay unchanged.
    pub(crate) fn record_master_versions(&mut self, versions: Vec<MasterRecord>) -> Outcome {
        let mut changed = Vec::new();
        for MasterRecord { node_id, release, format, .. } in versions {
            let Some(master) = self.masters.by_node.get_mut(&node_id) else { continue };
            if (&master.release, master.format) != (&release, format) {
                master.release = release;
                master.format = format;
                changed.push(master.clone());
            }
        }

        self.raise_format();
        if !changed.is_empty() {
            self.output.persist(Kind::PutMasters(PutMasters { masters: changed }));
        }
        Ok(self.output.last_position())
    }

    /// Raises the cluster's format to the newest format that all masters support.
    fn raise_format(&mut self) {
        let common =
            self.masters.by_node.values().map(|master| master.format).min().unwrap_or_default();
        // `common` covers only the listed masters, and this master may already have been removed
        // from the list. So also cap it at the newest format that this master supports.
        let common = common.min(NEWEST_FORMAT);
        if common > self.masters.format {
            self.masters.format = common;
            self.output.persist(Kind::PutFormat(PutFormat { format: common }));
        }
    }
}
