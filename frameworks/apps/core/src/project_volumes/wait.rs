//! The reasons why an instance cannot get its volumes.

use mezzo_apps_model::VolumeKey;
use mezzo_apps_model::backup::OperationKind;
use mezzo_toolkit::Mismatch;

const STRAY: &str = "a task that the backup lacks may use the volumes; adopt or remove the \
                     project's held apps, which `mezzo app ls` lists";
const INVENTORY: &str =
    "the master's list of tasks must first show that no replaced task uses the volumes";
const CONTESTED: &str = "the instance's volumes are contested";
const OPERATION: &str = "a backup, restore or move has the volumes";

/// The reason why a task cannot mount a volume now, with the command that ends the wait.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeWait {
    #[error("the volume {0} does not exist yet")]
    Missing(VolumeKey),
    #[error(
        "the running {kind} has locked the volume {key}; wait until it ends, or cancel it with \
         `mezzo app cancel {}`",
        .key.project
    )]
    Standstill { key: VolumeKey, kind: OperationKind },
    #[error("the volume {key} is being created on {host}")]
    Unconfirmed { key: VolumeKey, host: String },
    #[error(
        "the external volume {key} does not exist; create it with `mezzo app volumes import {} {}`",
        .key.project, .key.name
    )]
    External { key: VolumeKey },
    #[error(
        "the records do not show which volume has the data of {key}: {candidates}; choose with \
         `mezzo app volumes keep {} ID`, which deletes nothing",
        .key.project
    )]
    Rivals { key: VolumeKey, candidates: String },
    #[error(
        "an agent that has not returned since the restore of the masters may have newer data of \
         {key}; bring back the missing agents of `mezzo agents`, give up a lost agent with \
         `mezzo mark-agent-gone`, or accept the known data with `mezzo app volumes keep {} {ids}`",
        .key.project
    )]
    Successor { key: VolumeKey, ids: String },
    #[error(
        "the record of the volume {0} is unreadable; run the version of Mezzo that wrote it, or \
         start without its data with `mezzo app replace`"
    )]
    Unreadable(VolumeKey),
    #[error("the volume {0} belongs to another role; use that role, or another name")]
    Role(VolumeKey),
    #[error(
        "the volumes {0} and {1} are on different agents; mount only one of them, or return to \
         an earlier volume with `mezzo app volumes keep`"
    )]
    Split(VolumeKey, VolumeKey),
    #[error("{STRAY}")]
    Stray,
    #[error("{INVENTORY}")]
    Inventory,
    #[error("{CONTESTED}")]
    Contested,
    #[error("{OPERATION}")]
    Operation,
}

/// Gives the reason for a declined offer, which names no volume.
impl From<VolumeWait> for Mismatch {
    fn from(wait: VolumeWait) -> Mismatch {
        Mismatch::Policy(match wait {
            VolumeWait::Successor { .. } => "a missing agent may have newer volumes",
            VolumeWait::Stray => STRAY,
            VolumeWait::Inventory => INVENTORY,
            VolumeWait::Contested => CONTESTED,
            VolumeWait::Operation => OPERATION,
            VolumeWait::Missing(_)
            | VolumeWait::Standstill { .. }
            | VolumeWait::Unconfirmed { .. }
            | VolumeWait::External { .. }
            | VolumeWait::Rivals { .. }
            | VolumeWait::Unreadable(_)
            | VolumeWait::Role(_)
            | VolumeWait::Split(..) => return Mismatch::Reservation,
        })
    }
}
