//! Messages of the API for backups, restores, moves, imports and exports.
//!
//! Each of them is an [`Operation`] on a [`DataSet`]. The id of an app selects the sets of its
//! instances, and the id of a group selects all sets in the group.

use std::fmt;

pub use mezzo_backups::RoleStorage;
use mezzo_backups::{Contents, Listing, Loss, Repository, Snapshot, SnapshotId};
use mezzo_format::Format;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::api::{Volume, VolumeState};
use crate::{BackupMode, BackupPolicy, PathId, Seconds, Timestamp};

/// Volumes that are backed up and moved together: a set of a project's volumes, or the persistent
/// volumes of one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct DataSet {
    /// The project, or else the app. [`Repository::of`] this id holds the snapshots.
    pub owner: PathId,
    /// True if the volumes belong to a project.
    pub of_project: bool,
    pub role: String,
    /// Names such as `data`, or `data[1]` if each replica has its own volume.
    pub volumes: Vec<String>,
    /// The apps and jobs that mount the volumes.
    pub apps: Vec<PathId>,
}

impl DataSet {
    /// Returns whether `volume` has the current data of one of the set's names.
    pub fn contains(&self, volume: &Volume) -> bool {
        let Volume { app, of_project, name, per_replica, index, state, .. } = volume;
        // An instance's kept volume shares its name with the volume of a later instance.
        let is_current = state.is_current() && (*of_project || *state != VolumeState::Kept);
        let entry = if *per_replica { format!("{name}[{index}]") } else { name.clone() };

        is_current
            && (app, *of_project) == (&self.owner, self.of_project)
            && self.volumes.contains(&entry)
    }
}

/// Writes `data, wal of /shop`.
impl fmt::Display for DataSet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} of {}", self.volumes.join(", "), self.owner)
    }
}

/// The state of a set's backups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct SetBackups {
    pub set: DataSet,
    pub agent_id: String,
    pub host: String,
    /// The schedule of the first of the set's apps that has one, with the retention of all apps.
    pub policy: Option<BackupPolicy>,
    /// True if the role has a storage.
    pub has_storage: bool,
    /// The reason why the set can have no backups, and the alternative.
    pub refusal: Option<String>,
    /// The latest snapshot of all volumes of the set.
    pub last_backup: Option<Backup>,
    /// The latest backup, if it has failed.
    pub last_failure: Option<FailedBackup>,
    pub next_backup_at: Option<Timestamp>,
    /// True if a scheduled time has passed long ago without a good backup.
    pub overdue: bool,
    /// The operation that waits or runs.
    pub operation: Option<Operation>,
}

/// The backups that the caller may view. Has no credentials, so a browser may receive it.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct BackupOverview {
    /// The storages of the roles whose secrets the caller may manage.
    pub storages: Vec<StorageLocation>,
    pub sets: Vec<SetReport>,
    /// The apps and jobs that write to host paths, named volumes or external volumes.
    pub unmanaged_data: Vec<PathId>,
}

/// A [`RoleStorage`] without its access key and its secrets.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct StorageLocation {
    pub role: String,
    /// Has the form `s3://bucket/prefix`.
    pub url: String,
    pub endpoint: String,
}

impl From<&RoleStorage> for StorageLocation {
    fn from(RoleStorage { role, storage, .. }: &RoleStorage) -> Self {
        let endpoint = storage.endpoint_or_default().to_owned();
        StorageLocation { role: role.clone(), url: storage.to_string(), endpoint }
    }
}

/// A set in a [`BackupOverview`].
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct SetReport {
    pub backups: SetBackups,
    /// The cause and the next step, as `mezzo status` gives them. `None` if the set is up to date.
    pub remedy: Option<String>,
}

/// A snapshot that an operation has made or restored.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Backup {
    #[cfg_attr(test, ts(type = "string"))]
    pub id: SnapshotId,
    /// The time of the data.
    pub time: Timestamp,
    pub bytes: u64,
    /// Number of bytes by which the backup grew the repository.
    pub added_bytes: u64,
    /// A problem that leaves the snapshot usable, such as a failed cleanup.
    pub warning: Option<String>,
}

/// A backup that has made no snapshot.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct FailedBackup {
    pub time: Timestamp,
    /// The cause, and the next step.
    pub reason: String,
}

/// Work on volumes or on a storage, while it runs and for a while afterwards.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    pub id: String,
    pub kind: OperationKind,
    /// Has neither volumes nor apps if the operation concerns only the storage.
    pub set: DataSet,
    pub phase: OperationPhase,
    pub started_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    /// The host that had the volumes at the start.
    pub from: Option<String>,
    /// The host of the new volumes, once it is chosen.
    pub to: Option<String>,
    /// The task of the latest step, whose log has the details.
    pub task: Option<StepTask>,
    /// The reason why the phase does not advance.
    pub waiting: Option<String>,
    /// The work of the client in [`OperationPhase::Copying`].
    pub copy: Option<ClientCopy>,
    /// The cause of a failure, and the next step.
    pub error: Option<String>,
    /// The snapshot that was made or restored.
    pub backup: Option<Backup>,
    /// The apps that an import or an export has stopped.
    #[serde(default)]
    pub stopped: Vec<PathId>,
    /// Time for which the set's tasks were paused or stopped, without their start.
    pub downtime: Option<Seconds>,
}

/// The purpose of an [`Operation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum OperationKind {
    /// Tests a [`RoleStorage`], which takes effect only if the test succeeds.
    Check,
    /// Leaves its answer in the standard output of [`Operation::task`].
    Inspect,
    /// Removes snapshots.
    Forget,
    Backup,
    Restore,
    Move,
    Import,
    Export,
}

impl OperationKind {
    pub fn is_transfer(self) -> bool {
        matches!(self, OperationKind::Import | OperationKind::Export)
    }
}

impl fmt::Display for OperationKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            OperationKind::Check => "storage test",
            OperationKind::Inspect => "listing of backups",
            OperationKind::Forget => "removal of snapshots",
            OperationKind::Backup => "backup",
            OperationKind::Restore => "restore",
            OperationKind::Move => "move",
            OperationKind::Import => "import",
            OperationKind::Export => "export",
        })
    }
}

/// The progress of an [`Operation`]. Each kind passes through some of the phases, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "Phase"))]
#[serde(rename_all = "camelCase")]
pub enum OperationPhase {
    /// An earlier operation uses the set or the repository.
    Queued,
    /// The only step of an operation that has no volumes.
    Accessing,
    /// The new volumes are being created.
    Reserving,
    /// The bulk of the data is sent while the apps run.
    Uploading,
    /// The bulk of the data is written to the new volumes while the apps run.
    Prefilling,
    /// The set's tasks are being stopped. A restore does this after [`OperationPhase::Restoring`].
    Stopping,
    /// The remaining changes are sent while the apps are paused or stopped.
    Snapshotting,
    Committing,
    Restoring,
    /// The client copies the data of an import, an export, or a move without a storage.
    Copying,
    /// The apps start again: on the new volumes, or on the old volumes after a failure.
    Starting,
    Succeeded,
    Failed,
}

impl OperationPhase {
    /// Returns whether the operation has succeeded or failed.
    pub fn has_ended(self) -> bool {
        matches!(self, OperationPhase::Succeeded | OperationPhase::Failed)
    }
}

impl fmt::Display for OperationPhase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            OperationPhase::Queued => "waiting for another operation",
            OperationPhase::Accessing => "accessing the storage",
            OperationPhase::Reserving => "creating the new volumes",
            OperationPhase::Uploading => "uploading",
            OperationPhase::Prefilling => "filling the new volumes",
            OperationPhase::Stopping => "stopping the apps",
            OperationPhase::Snapshotting => "uploading the last changes",
            OperationPhase::Committing => "completing the snapshot",
            OperationPhase::Restoring => "restoring",
            OperationPhase::Copying => "copying",
            OperationPhase::Starting => "starting the apps",
            OperationPhase::Succeeded => "succeeded",
            OperationPhase::Failed => "failed",
        })
    }
}

/// A task that runs one step of an [`Operation`]. It belongs to no app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct StepTask {
    pub task_id: String,
    pub agent_id: String,
}

/// The running tasks in which the client runs tar. The client reports at intervals that it still
/// copies, runs `sync` in the target, and then confirms the copy.
///
/// A move stops its set only after the first such report, which must come in
/// [`OperationPhase::Stopping`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ClientCopy {
    /// Null for an import.
    pub source: Option<StepTask>,
    /// Null for an export.
    pub target: Option<StepTask>,
    /// The path of each volume, which is the same in both tasks.
    pub paths: Vec<String>,
    /// The hard limit of the volume that an import fills.
    pub fixed_mb: Option<u64>,
}

/// A request to import or export a volume of a project.
///
/// tar is the GNU tar of the agent's machine, so a transfer needs no registry. It runs without
/// privileges and without a network. Numeric owners, modes, modification times, links and named
/// pipes survive. An export has times in whole seconds, and no sockets, extended attributes or
/// holes. A device or a path with `..` fails an import. Without an entry `./`, the volume belongs
/// to root.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StartTransfer {
    pub direction: Direction,
    pub name: String,
    /// Needed if several replicas have a volume of this name.
    pub index: Option<u32>,
    /// The role of a new volume that no definition mounts.
    pub role: Option<String>,
    /// True to stop the tasks that are in the way, instead of refusing.
    pub stop: bool,
}

/// The way that an archive takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Direction {
    Import,
    #[default]
    Export,
}

impl From<Direction> for OperationKind {
    fn from(direction: Direction) -> OperationKind {
        match direction {
            Direction::Import => OperationKind::Import,
            Direction::Export => OperationKind::Export,
        }
    }
}

/// A request to back sets up now.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct StartBackup {
    /// Selects only the set that has this entry in [`DataSet::volumes`].
    pub volume: Option<String>,
    /// The default is the mode of the set's schedule, or else `pause`.
    pub mode: Option<BackupMode>,
    /// Continues the repository as it is, although another cluster has written it, or this
    /// cluster's last backup is missing.
    pub take_over: bool,
}

/// A question for the backup that a restore should take. It changes nothing.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ChooseBackup {
    /// The role whose storage has the backups.
    pub role: String,
    /// The project or app whose repository is listed.
    pub owner: PathId,
    pub listing: Listing,
    /// The default is the backup that the scheduler has recorded, or else the end of the chain.
    #[serde(default)]
    pub number: Option<u64>,
    /// Takes the only readable end of the chain in spite of doubts.
    #[serde(default)]
    pub force: bool,
}

/// The answer to [`ChooseBackup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChosenBackup {
    /// The snapshot that has the definitions.
    pub id: SnapshotId,
    /// Null for a backup of Mezzo 0.3.
    pub number: Option<u64>,
    pub sets: Vec<ChosenSet>,
    /// The volumes whose snapshots have expired, or were deleted.
    pub missing: Contents,
    /// True if this cluster must take the repository over before it can back up.
    pub needs_take_over: bool,
}

/// One snapshot of a [`ChosenBackup`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ChosenSet {
    /// Has only the volumes that the backup takes from this snapshot.
    pub snapshot: Snapshot,
    /// A sign that the snapshot was made after a loss.
    pub loss: Option<Loss>,
    /// True if the owner still has the data of all these volumes, on an agent that answers.
    pub is_intact: bool,
}

/// A request to give the volumes of snapshots to a project or app. Each snapshot gets an operation.
///
/// A project needs no apps for that. An app with persistent volumes must exist, but needs no
/// instances.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct StartRestore {
    pub repository: Repository,
    /// Entries of the repository's [`Listing`] that have no common volume.
    pub snapshots: Vec<Snapshot>,
    /// The role of volumes that do not exist, and that no definition mounts.
    #[serde(default)]
    pub role: Option<String>,
    /// The host name or id of the agent for the new volumes. The default is the agent of the
    /// current volumes, or any suitable agent if that agent is gone.
    #[serde(default)]
    pub to: Option<String>,
    /// Allows the restore of several replicas of a running app.
    #[serde(default)]
    pub force: bool,
}

/// A request to move sets to other agents.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct StartMove {
    /// Selects only the set that has this entry in [`DataSet::volumes`].
    pub volume: Option<String>,
    /// Selects only the sets on the agent with this host name or id. That may be no set.
    pub from: Option<String>,
    /// The host name or id of the new agent. The default is any suitable agent.
    pub to: Option<String>,
}

/// A request for a task that prints a repository's [`Listing`], or the
/// definitions of a snapshot as a JSON list of apps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct InspectBackups {
    /// The role whose storage is read.
    pub role: String,
    pub repository: Repository,
    /// The snapshot whose definitions are printed instead of the listing.
    #[serde(default)]
    pub definitions_of: Option<SnapshotId>,
}

/// A request to remove snapshots, and to free their space.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct ForgetBackups {
    /// The role whose storage is changed.
    pub role: String,
    pub repository: Repository,
    pub ids: Vec<SnapshotId>,
}

/// The file of a snapshot with the definitions of its apps. Buckets outlive every cluster.
#[derive(Serialize, Deserialize)]
pub struct SnapshotDefinitions<App> {
    pub apps: Vec<App>,
}

/// Format 1 is a plain list, or `null`.
pub const DEFINITIONS_FORMAT: Format = Format::new(&[|file| {
    *file = json!({"apps": file.as_array().cloned().unwrap_or_default()});
}]);
