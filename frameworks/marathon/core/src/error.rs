//! Errors of the scheduler.

use mezzo_marathon_model::{Invalid, PathId, Timestamp};

use crate::{DeploymentId, InstanceId};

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
    #[error("App is locked by one or more deployments; wait until they end, or use force")]
    Locked(Vec<DeploymentId>),
    #[error("App '{0}' has no earlier configuration that is known to work; name a version")]
    NothingToRollBack(PathId),
    #[error("App '{0}' has no kept volumes")]
    NoKeptVolumes(PathId),
    #[error("App '{0}' has no canaries and no paused deployment")]
    NothingToPromote(PathId),
    #[error("'{0}' is not a job, or its deployment has not reached it yet")]
    NotAJob(PathId),
    #[error("Job '{0}' has too many active runs; wait until a run ends, or stop the runs")]
    TooManyRuns(PathId),
    #[error("At most {0} deployments can run at once; wait until a deployment ends, or cancel it")]
    TooManyDeployments(usize),
    #[error(transparent)]
    Invalid(#[from] Invalid),
    #[error("The apps would take {bytes} bytes of storage, and the limit is {max}; remove apps")]
    StoreFull { bytes: usize, max: usize },
}

/// The reason why the stored records cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("could not read the record '{key}'; a newer version of Mezzo may have written it")]
    Unreadable { key: String, source: serde_json::Error },
    #[error("version {1} of '{0}' is in use but not stored; restore the masters from a backup")]
    MissingVersion(PathId, Timestamp),
}

/// A broken invariant, which is a bug in the scheduler.
#[derive(Debug, thiserror::Error)]
#[error("{app}: {rule}")]
pub struct Violation {
    pub app: PathId,
    pub rule: &'static str,
}
