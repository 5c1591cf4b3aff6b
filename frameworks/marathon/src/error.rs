//! Errors that keep the scheduler from starting.

use mezzo_scheduler_shell::ShellError;

/// Reason why the app scheduler could not start.
#[derive(Debug, thiserror::Error)]
pub enum MarathonError {
    #[error(
        "invalid --local-port-min {min}: must be between 1 and --local-port-max, which is {max}"
    )]
    ServicePorts { min: u16, max: u16 },
    #[error(transparent)]
    Shell(#[from] ShellError),
}
