//! The reasons for which the launcher refuses to launch a container, or to run a command in a
//! container.

use std::path::PathBuf;

use nix::errno::Errno;

use crate::protocol::EXIT_RECORD_SIZE;
use crate::wire::MAX_CGROUPS;

/// A rule that a request breaks. The client gets the message with
/// [`RefusalCode::Invalid`](crate::RefusalCode::Invalid).
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("container id {id:?} must have 1 to {limit} bytes and no control characters")]
    ContainerId { id: String, limit: usize },
    #[error("the argument vector is empty; argv[0] is required")]
    NoArguments,
    #[error("environment entry {0:?} is not NAME=value")]
    Variable(String),
    #[error("{field} {text:?} has a zero byte at {position}")]
    ZeroByte { field: &'static str, text: String, position: usize },
    #[error("{} is not a valid user or group id", u32::MAX)]
    ReservedId,
    #[error("the user has {count} supplementary groups, but the limit is {limit}")]
    TooManyGroups { count: usize, limit: usize },
    #[error("host name {name:?} must have 1 to {limit} bytes")]
    Hostname { name: String, limit: usize },

    #[error(
        "a container with a PID namespace also needs a mount namespace, to mount its own /proc"
    )]
    ProcNeedsMountNamespace,
    #[error("a container with confinement or secret files needs a mount namespace")]
    ConfinementNeedsMountNamespace,
    #[error("a container with an image or volumes needs a mount namespace")]
    MountsNeedMountNamespace,
    #[error("a container with its own host name needs a UTS namespace")]
    HostnameNeedsUtsNamespace,
    #[error("a container needs its own namespace for the kernel parameter {0:?}")]
    SysctlNeedsNamespace(String),
    #[error("a command can be process 1 only in a container with an image and a PID namespace")]
    CannotNestPidNamespace,
    #[error("only a container with an image and no PID namespace can join another")]
    CannotJoinPidNamespace,

    #[error("the working directory in an image must be absolute")]
    RelativeDirectoryInImage,
    #[error("the working directory {0:?} is not absolute")]
    RelativeDirectory(String),
    #[error("the output file {0:?} must be in the working directory; use a name without '/'")]
    OutputPath(String),
    #[error("the container has {count} mounts, but the limit is {limit}")]
    TooManyMounts { count: usize, limit: usize },
    #[error("the mount at {0:?} has no source")]
    NoMountSource(PathBuf),
    #[error("the mount at the absolute path {0:?} needs a container with an image")]
    MountNeedsImage(PathBuf),
    #[error("invalid launch request: the confinement path {0:?} is not an absolute path")]
    RelativeConfinementPath(String),
    #[error("the container's sandbox is not below the directory that holds all sandboxes")]
    MisplacedSandbox,
    #[error(
        "invalid launch request: the volume {0:?} is listed as an exception to the hidden \
         directories, but is not below any of them"
    )]
    VolumeNotHidden(String),

    #[error("{request} has {count} file descriptors, but {min} to {} are needed", .min + MAX_CGROUPS)]
    Descriptors { request: &'static str, count: usize, min: usize },
    #[error("the exit status file must be open for reading and writing")]
    ExitFileMode,
    #[error("cannot stat the exit status file")]
    ExitFileStat(#[source] Errno),
    #[error("the exit status file must be a regular file")]
    ExitFileType,
    #[error("the exit status file must have {EXIT_RECORD_SIZE} bytes or more")]
    ExitFileSize,
}
