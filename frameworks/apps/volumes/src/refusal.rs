//! The reasons why a volume cannot be used, replaced or deleted.

use mezzo_apps_model::backup::OperationKind;
use mezzo_apps_model::{PathId, VolumeKey};
use mezzo_toolkit::Mismatch;

use crate::VolumeId;

const STRAY: &str = "a task that the backup lacks may use the volumes; adopt or remove the \
                     project's held apps, which `mezzo app ls` lists";
const INVENTORY: &str =
    "the master's list of tasks must first show that no replaced task uses the volumes";

/// The reason why there is no [`Grant`](crate::Grant), with the command that changes that.
#[derive(Debug, thiserror::Error)]
pub enum VolumeRefusal {
    #[error("'{0}' is held; `mezzo app explain {0}` shows why, and how to end the hold")]
    Held(PathId),
    #[error("the volume {0} does not exist yet")]
    Missing(VolumeKey),
    #[error(
        "the running {kind} has locked the volume {key}; wait until it ends, or cancel it with \
         `mezzo app cancel {}`",
        .key.project
    )]
    Locked { key: VolumeKey, kind: OperationKind },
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
    Contested { key: VolumeKey, candidates: String },
    #[error(
        "an agent that has not returned since the restore of the masters may have newer data of \
         {key}; bring back the missing agents of `mezzo agents`, give up a lost agent with \
         `mezzo mark-agent-gone`, or accept the known data with `mezzo app volumes keep {} {ids}`",
        .key.project
    )]
    MayBeOutdated { key: VolumeKey, ids: String },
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

    #[error("the volume {} does not exist; `mezzo app volumes ls` lists the volumes", .0.short())]
    Unknown(VolumeId),
    #[error(
        "the volume {key} cannot be deleted while {user} mounts it; remove the mount or the app first"
    )]
    Mounted { key: VolumeKey, user: PathId },
    #[error(
        "the volume {key} cannot be deleted while an adopted task of {user} may mount it; \
         `mezzo app explain {user}` shows what its replacement waits for"
    )]
    MayBeMounted { key: VolumeKey, user: PathId },
    #[error(
        "that volume of {0} is neither replaced nor contested; `mezzo app volumes ls` lists the states"
    )]
    NoCandidate(VolumeKey),
    #[error("the current volume {0} belongs to another role; only that role can give it up")]
    OtherRole(VolumeKey),
    #[error("the name {0} can have only one volume; give only one of its IDs")]
    ChosenTwice(VolumeKey),
}

/// Gives the reason for a declined offer, which names no volume.
impl From<VolumeRefusal> for Mismatch {
    fn from(refusal: VolumeRefusal) -> Mismatch {
        Mismatch::Policy(match refusal {
            VolumeRefusal::MayBeOutdated { .. } => "a missing agent may have newer volumes",
            VolumeRefusal::Stray => STRAY,
            VolumeRefusal::Inventory => INVENTORY,
            VolumeRefusal::Contested { .. } => "the instance's volumes are contested",
            VolumeRefusal::Locked { .. } => "an operation has locked the volumes",
            VolumeRefusal::Held(_)
            | VolumeRefusal::Missing(_)
            | VolumeRefusal::Unconfirmed { .. }
            | VolumeRefusal::External { .. }
            | VolumeRefusal::Unreadable(_)
            | VolumeRefusal::Role(_)
            | VolumeRefusal::Split(..)
            | VolumeRefusal::Unknown(_)
            | VolumeRefusal::Mounted { .. }
            | VolumeRefusal::MayBeMounted { .. }
            | VolumeRefusal::NoCandidate(_)
            | VolumeRefusal::OtherRole(_)
            | VolumeRefusal::ChosenTwice(_) => return Mismatch::Reservation,
        })
    }
}
