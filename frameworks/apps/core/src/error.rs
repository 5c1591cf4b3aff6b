//! Errors of the scheduler.

mod operation;

use mezzo_apps_model::project::{ReleaseId, Stay};
use mezzo_apps_model::{Invalid, PathId, Timestamp, VolumeKey};
use mezzo_harms::Unconfirmed;
use mezzo_limits::Excess;
use mezzo_toolkit::master_limits::{ROLE_LIST_BYTES_MAX, ROLES_MAX, SizeError};
use mezzo_types::TaskId;

pub(crate) use operation::{OPERATION_VOLUMES_MAX, SNAPSHOTS_MAX};
pub use operation::{OperationError, TransferError};

use crate::{DeploymentId, DomainError, ImageError, InstanceId, VolumeRefusal};

/// The reason why a request was refused. The request changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("App '{0}' does not exist")]
    UnknownApp(PathId),
    #[error("Group '{0}' does not exist")]
    UnknownGroup(PathId),
    #[error("'{0}' does not exist in version {1}")]
    UnknownVersion(PathId, Timestamp),
    #[error("Deployment {0} does not exist")]
    UnknownDeployment(DeploymentId),
    #[error("Task '{0}' does not exist")]
    UnknownInstance(InstanceId),
    #[error(
        "App is locked by one or more deployments; wait until they end, or use force, which cancels them"
    )]
    Locked(Vec<DeploymentId>),
    #[error(
        "App '{0}' has no earlier release that is known to work; name one of its versions with --to"
    )]
    NothingToRollBack(PathId),
    #[error(
        "App '{0}' is already being rolled back; wait until that ends, or name one of its versions with --to"
    )]
    RollingBack(PathId),
    #[error(
        "{release}{} is still running; wait until it ends, or replace it with --force",
        .author.as_ref().map(|author| format!(", by {author},")).unwrap_or_default()
    )]
    Releasing { release: ReleaseId, author: Option<String>, deployments: Vec<DeploymentId> },
    #[error(transparent)]
    Unconfirmed(#[from] Unconfirmed),
    #[error(
        "Project '{0}' has no working release before its current state; apply a file, or choose a release from `mezzo app versions {0}` with --to"
    )]
    NoEarlierRelease(PathId),
    #[error("{0} is not stored; `mezzo app versions {project}` lists the releases", project = .0.project)]
    UnknownRelease(ReleaseId),
    #[error("{0} has not succeeded; choose another release from `mezzo app versions {project}`", project = .0.project)]
    UnprovenRelease(ReleaseId),
    #[error("the project cannot return: {}; --to selects another release", join_stays(.0))]
    AllAppsStay(Vec<Stay>),
    /// An app that returns needs a port or a volume of an app that stays.
    #[error("the project cannot return: {app} needs {resource}, but {}; --to selects another release", .stay.summary)]
    ReturnConflict { app: PathId, resource: String, stay: Stay },
    #[error(
        "the project cannot return: {app} would start on data that {successor} has used since; \
         `mezzo app rollback {} --to {} --with-data` allows that",
        .target.project, .target.number
    )]
    DataTakenOver { app: PathId, successor: PathId, target: ReleaseId },
    #[error("{app} cannot get the image {image}: {cause}")]
    NoImage { app: PathId, image: String, cause: String },
    #[error("invalid --pull={name}: it matches {count} apps of the change, and must match one")]
    PullTarget { name: String, count: usize },
    #[error("the definition of '{1}' in {0} is no longer stored; apply the file of that release")]
    ReleaseIsGone(ReleaseId, PathId),
    #[error(transparent)]
    Domain(#[from] DomainError),
    #[error(transparent)]
    Volume(VolumeRefusal),
    #[error(transparent)]
    Choice(#[from] ChoiceError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error(transparent)]
    Operation(#[from] OperationError),
    #[error("App '{0}' has no kept volumes")]
    NoKeptVolumes(PathId),
    #[error("'{0}' is held; `mezzo app explain {0}` shows why, and how to end the hold")]
    Held(PathId),
    #[error("'{0}' is not held")]
    NotHeld(PathId),
    #[error(
        "'{0}' has no definition; apply its definition first, or remove it, which kills its tasks"
    )]
    Undefined(PathId),
    #[error("'{0}' has a definition; adopt its tasks, or remove it with its tasks and volumes")]
    Defined(PathId),
    #[error("'{0}' has tasks that cannot be adopted: {1}")]
    NotAdoptable(PathId, AdoptionMisfit),
    #[error("App '{0}' has no canaries and no paused deployment")]
    NothingToPromote(PathId),
    #[error("'{0}' cannot be rebalanced: {1}")]
    NotRebalanceable(PathId, Immovable),
    #[error("Instance {index} of '{app}' cannot be replaced: {reason}")]
    NotReplaceable { app: PathId, index: u32, reason: Irreplaceable },
    #[error("'{0}' is not a job")]
    NotAJob(PathId),
    #[error("Job '{0}' has too many active runs; wait until a run ends, or stop the runs")]
    TooManyRuns(PathId),
    #[error(
        "{0} has used up its restarts, so its remaining tasks would not start again after a stop; \
         first run `mezzo app restart {0}`"
    )]
    GaveUp(PathId),
    #[error("Job '{0}' has no active run {1}; `mezzo job runs {0}` lists its runs")]
    InactiveRun(PathId, u64),
    #[error("At most {0} deployments can run at once; wait until a deployment ends, or cancel it")]
    TooManyDeployments(usize),
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error(
        "App '{0}' cannot be launched: {1}; shorten its definition, or remove the app with its tasks and volumes"
    )]
    TooLarge(PathId, SizeError),
    #[error(
        "Group '{group}' cannot store more bytes: {excess}; remove apps, which deletes their volumes"
    )]
    StoreFull { group: PathId, excess: Excess },
    #[error(
        "Group '{group}' cannot have more service ports: {excess}; remove ports, free those of removed routes with `mezzo domain free`, or raise the scheduler's --local-port-max"
    )]
    TooManyPorts { group: PathId, excess: Excess },
    #[error(
        "The role '{0}' does not fit: all apps together may have {ROLES_MAX} roles, whose names have {ROLE_LIST_BYTES_MAX} bytes; use the role of an existing app"
    )]
    TooManyRoles(String),
}

impl From<VolumeRefusal> for Error {
    fn from(refusal: VolumeRefusal) -> Error {
        match refusal {
            VolumeRefusal::Held(app) => Error::Held(app),
            other => Error::Volume(other),
        }
    }
}

/// The reason why the apps could not start on a volume that a user has chosen.
#[derive(Debug, thiserror::Error)]
pub enum ChoiceError {
    #[error(
        "no definition of {project} can use that volume of {0}; first apply a definition with the role \
         and the names of its volumes",
        project = .0.project
    )]
    Unusable(VolumeKey),
    #[error(
        "the users of {key} could not start, because {host} is drained; first run \
         `mezzo reactivate {host}`"
    )]
    Drained { key: VolumeKey, host: String },
    #[error(
        "the users of {key} could not start, because {host} has left the cluster; let that machine \
         join again with its disk, or get the data with `mezzo app restore`"
    )]
    Departed { key: VolumeKey, host: String },
    #[error(
        "the users of {key} could not start, because they also need {others} on {host}; add the \
         IDs of the volumes there, which `mezzo app volumes ls` shows"
    )]
    Split { key: VolumeKey, host: String, others: String },
}

/// The reason why an app's instances cannot be spread again.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub enum Immovable {
    #[error("a job's tasks would start again from the beginning")]
    Job,
    #[error("it already has one instance on each agent")]
    PerAgent,
    #[error("its instances write to volumes, so only `mezzo app move` takes them to other agents")]
    Volumes,
    #[error("a deployment is changing it; wait until the deployment ends")]
    Deploying,
    #[error(
        "some instances are starting, stopping or failing, or launches are off; see `mezzo app explain`"
    )]
    Unsettled,
}

/// The reason why an instance cannot start with new volumes.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub enum Irreplaceable {
    #[error("the app has no persistent volumes; use `mezzo app restart` or `mezzo kill`")]
    NoVolumes,
    #[error("it does not exist, or was scaled down; `mezzo app volumes ls` lists the indexes")]
    Missing,
    #[error("it already waits for new volumes; see `mezzo app explain`")]
    InProgress,
}

/// The reason why a running task cannot become an instance of its app.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AdoptionMisfit {
    #[error(
        "the master has not listed them; check that the scheduler has the permission view_tasks"
    )]
    Unlisted,
    #[error("they belong to an unknown run of a job; wait until they end")]
    Job,
    #[error(
        "they have other containers than the definition; apply their definition, or remove the app with its tasks and volumes"
    )]
    Containers,
    #[error(
        "they have other volumes than the definition; remove the app, which kills its tasks but keeps these volumes, and create it again"
    )]
    Volumes,
    /// The tasks, with their hosts.
    #[error(
        "{} on {} and {} on {} have the same index but different volumes; stop the wrong task with `mezzo kill`, which keeps its volumes",
        .0[0].0, .0[0].1, .0[1].0, .0[1].1
    )]
    SameIndex(Box<[(TaskId, String); 2]>),
}

/// A broken invariant, which is a bug in the scheduler.
#[derive(Debug, thiserror::Error)]
#[error("{app}: {rule}")]
pub struct Violation {
    pub app: PathId,
    pub rule: &'static str,
}

fn join_stays(stays: &[Stay]) -> String {
    Vec::from_iter(stays.iter().map(|stay| stay.summary.as_str())).join("; ")
}
