//! The reasons why an operation is refused, or fails.

use std::time::Duration;

use mezzo_apps_model::backup::OperationKind;
use mezzo_apps_model::{PathId, VolumeKey, role_flag};
use mezzo_backups::{Doubt, StepError, StorageError};
use mezzo_toolkit::mark_gone_advice;
use mezzo_types::RoleError;

/// Maximum number of volumes in an operation. A container can have 128 mounts.
pub(crate) const OPERATION_VOLUMES_MAX: usize = 100;
/// Maximum number of snapshots that one request restores or removes. The ids of a removal must fit
/// into a variable.
pub(crate) const SNAPSHOTS_MAX: usize = 1000;

/// The reason why an operation cannot begin or continue. No current volume has changed.
#[derive(Debug, thiserror::Error)]
pub enum OperationError {
    #[error(
        "the operation {0:.64} does not exist; operations are kept for an hour after their end"
    )]
    Unknown(String),
    #[error("the operation {0} has ended")]
    Ended(String),
    #[error("the operation {0} is not waiting for a copy; repeat the command")]
    NotCopying(String),
    #[error("too many operations are running; wait until some of them have ended")]
    TooMany,
    #[error("launches are off, so no task can run the operation; see `mezzo status`")]
    LaunchesOff,

    #[error(transparent)]
    InvalidRole(#[from] RoleError),
    #[error(transparent)]
    InvalidStorage(#[from] StorageError),
    #[error(
        "the role '{0}' has no backup storage; set it with `mezzo backup storage set URL {flag}`",
        flag = role_flag(.0)
    )]
    NoStorage(String),

    #[error("found no matching volumes of {0}; check the names with `mezzo app volumes ls`")]
    NoVolumes(PathId),
    #[error("the {kind} {id} already works on these volumes; wait until it ends, or cancel it")]
    Busy { kind: OperationKind, id: String },
    /// The new agent cannot start tasks.
    #[error("{0}")]
    Unavailable(String),
    #[error(
        "{0} is privileged or has no image, so the files in its volumes belong to users of the \
         agent's machine; copy them with tar and `mezzo app exec {0}` instead"
    )]
    HostOwners(PathId),
    #[error(
        "{0} still runs a task of Mezzo 0.2, which may keep files outside its volumes; first run \
         `mezzo app restart {0}`"
    )]
    OldTask(PathId),
    #[error(
        "{0} is a service of Mezzo 0.2; first apply its Compose file, which passes its volumes to \
         the project"
    )]
    NotCarriedOver(PathId),
    #[error(
        "the set has {0} volumes, but a task can copy at most {OPERATION_VOLUMES_MAX}; let fewer apps share \
         volumes"
    )]
    TooManyVolumes(usize),
    #[error(
        "the volume {key} is on {host}, and must be on one agent with the other volumes of its \
         set; choose that agent, or give the set new volumes with `mezzo app replace`"
    )]
    Split { key: VolumeKey, host: String },
    #[error(
        "{0}, which has the volumes, does not answer; start its agent again, or if that machine is \
         lost, get the last backup with `mezzo app restore`"
    )]
    SilentSource(String),
    #[error("the volumes are already on {0}; choose another agent")]
    AlreadyThere(String),
    #[error("{app} cannot run on {host}, where the {cause}; choose another agent")]
    Excluded { app: PathId, host: String, cause: String },

    #[error(
        "{app} may still be writing on {host}, which does not answer; if that machine is lost, {}",
        mark_gone_advice(.host)
    )]
    MayStillWrite { app: PathId, host: String },
    #[error("{owner}: {doubt}")]
    Doubt { owner: PathId, doubt: Box<Doubt> },
    #[error("the snapshot is invalid; choose an entry of `mezzo app backups`")]
    InvalidSnapshot,
    #[error("the request has {0} snapshots, but must have 1 to {SNAPSHOTS_MAX}")]
    SnapshotCount(usize),
    #[error("two snapshots would replace volumes among {0}; give one snapshot for each set")]
    RestoredTwice(String),
    #[error(
        "{count} replicas of {app} would be restored one by one, and could copy the newer data \
         from each other; first run `mezzo app scale {app} 0`, or choose one replica with \
         --snapshot; for replicas that do not exchange data, confirm with --force"
    )]
    RunningReplicas { app: PathId, count: usize },
    #[error(
        "the snapshot has the persistent volumes {0} of one instance; restore it to an app that \
         defines exactly these persistent volumes"
    )]
    NeedsPersistentVolumes(String),
    #[error(
        "the snapshot has volumes of a project, but {0} has persistent volumes; name a project"
    )]
    NeedsProject(PathId),
    #[error(
        "the snapshot and {project} disagree on whether each replica has its own volume {name}; \
         change the mounts, or restore into another project"
    )]
    PerReplica { project: PathId, name: String },
    #[error("the volume {0} belongs to another role; restore into another project")]
    OtherRole(VolumeKey),
    #[error(
        "the volume {key} has {size_mb} MiB, but the snapshot needs {needed_mb}; raise its size"
    )]
    TooSmall { key: VolumeKey, size_mb: u64, needed_mb: u64 },
    #[error("{0} has too many volumes; delete unused volumes with `mezzo app volumes rm`")]
    ProjectFull(PathId),

    #[error(transparent)]
    Transfer(#[from] TransferError),

    #[error(transparent)]
    Step(StepError),
    #[error("the task {task} ended without a result: {message}")]
    NoResult { task: String, message: String },
    #[error(
        "the last changes took longer to upload than the longest pause; raise --backup-max-pause, or use \
         --backup-mode stop"
    )]
    PauseTooShort,
    #[error("the apps did not stay paused; try again, or use --backup-mode stop")]
    PauseBroken,
    #[error("{0} has become unreachable; try again when it has returned")]
    Unreachable(String),
    #[error("{app} keeps running, because {host} would not start it again: {reason}")]
    WouldNotRestart { app: PathId, host: String, reason: String },
    #[error("gave up after {} s: {wait}", .limit.as_secs())]
    TimedOut { limit: Duration, wait: String },
    #[error("the volumes or the apps that use them have changed meanwhile; try again")]
    Changed,
    #[error("the masters were restored from a backup; check the volumes, and try again")]
    MastersRestored,
    #[error(
        "the operation {0} has left an instance down, so no further instance is stopped; repair \
         that instance, and try again"
    )]
    EarlierFailure(String),
    #[error("a user has cancelled it")]
    Cancelled,
    #[error("{0}")]
    ClientFailed(String),
}

/// The reason why a transfer cannot begin.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error("{project} has no volume {0}; `mezzo app volumes ls` lists the volumes", project = .0.project)]
    NoVolume(VolumeKey),
    #[error("the names of the project and of the volume {0} are too long together; shorten a name")]
    LongName(VolumeKey),
    #[error("each replica has its own volume {0}; choose a replica with --index")]
    NoIndex(String),
    #[error("all replicas share the volume {0}; leave out --index")]
    Shared(String),
    #[error("{app} is using the volume {key}; --stop stops it until the {kind} ends")]
    InUse { key: VolumeKey, app: PathId, kind: OperationKind },
    #[error(
        "{app} is privileged or has no image, so the files of its volume {key} belong to users \
         of the agent's machine; run tar with `mezzo app exec {app}` instead"
    )]
    HostOwners { key: VolumeKey, app: PathId },
    #[error(
        "the volume {key} still belongs to {app}, a service of Mezzo 0.2; first apply its Compose \
         file, which passes the volume to the project"
    )]
    NotCarriedOver { key: VolumeKey, app: PathId },
    #[error(
        "{name} is a persistent volume of {app}, and only the volumes of a project can be imported \
         or exported; use `mezzo app backup {app}`, or run tar with `mezzo exec {app}`"
    )]
    Persistent { name: String, app: PathId },
    #[error(
        "the export must stop {app}, whose task is from Mezzo 0.2 and has the only copy of the \
         files in {path}; run tar with `mezzo app exec {app}` instead, or give up these files \
         with `mezzo app restart {app}`"
    )]
    OnlyCopy { app: PathId, path: String },
    #[error(
        "the job {job} is writing to the volume {key}, and must not be interrupted; wait for its \
         end, or run `mezzo job stop {job}`"
    )]
    JobRunning { key: VolumeKey, job: PathId },
    #[error(
        "{host}, which has the volumes, does not answer; start its agent again, or if that machine \
         is lost, give up their data with `mezzo app replace {app}.{index}`"
    )]
    SilentVolumeAgent { host: String, app: PathId, index: u32 },
}
