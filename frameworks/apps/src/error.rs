//! Errors that keep the scheduler from running.

use mezzo_router_daemon::RouterError;
use mezzo_scheduler_shell::ShellError;
use tokio::task::JoinError;

/// Reason why the app scheduler could not start or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum MarathonError {
    #[error(
        "invalid --local-port-min {min}: must be between 1 and --local-port-max, which is {max}"
    )]
    ServicePorts { min: u16, max: u16 },
    #[error(transparent)]
    Shell(#[from] ShellError),
    #[error(transparent)]
    Router(#[from] RouterError),
    #[error("the router crashed")]
    RouterCrashed(#[source] JoinError),
}
