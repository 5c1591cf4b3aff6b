//! The file descriptors that accompany a launch.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use mezzo_agent_container::ProcessSpec;

use crate::request_error::RequestError;
use crate::wire::MAX_CGROUPS;

/// Number of descriptors that every launch request carries: the working directory, the three
/// standard streams and the exit file.
const REQUIRED_DESCRIPTORS: usize = 5;

/// Open files of a launch, in the order in which they are sent. The agent lends them (`F` is
/// `BorrowedFd`), and the launcher owns its copies (`OwnedFd`).
#[derive(Clone, Debug)]
pub struct LaunchFiles<F> {
    /// The working directory.
    pub directory: F,
    /// Standard input, output and error.
    pub stdio: [F; 3],
    /// The file in which `mezzo-init` records the command's exit status; see
    /// [`create_exit_file`](crate::create_exit_file).
    pub exit_file: F,
    /// `cgroup.procs` (or `tasks`, for v1) of each cgroup to join, open for writing; at most 16.
    pub cgroup_procs: Vec<F>,
    /// The cgroup file for the CPU quota. The quota, [`ProcessSpec::late_limit`], is written to it
    /// just before the command starts. `None` if there is no quota to write.
    pub late_limit: Option<F>,
    /// One end of a socket pair, if [`ProcessSpec::pause`] is set. The container's first process
    /// sends a byte when its namespaces and mounts are ready, and waits until the agent sends a
    /// byte back. The launch fails if the agent closes its end instead.
    pub pause: Option<F>,
    /// The user namespace, if [`ProcessSpec::user_namespace`] is set.
    pub user_namespace: Option<F>,
    /// The network namespace, if [`ProcessSpec::join_network`] is set.
    pub network_namespace: Option<F>,
    /// The pid namespace, if [`ProcessSpec::join_pid_namespace`] is set.
    pub pid_namespace: Option<F>,
}

impl<F: AsFd> LaunchFiles<F> {
    pub(crate) fn descriptors(&self) -> Vec<BorrowedFd<'_>> {
        let required = [&self.directory].into_iter().chain(&self.stdio).chain([&self.exit_file]);
        let optional = self.cgroup_procs.iter().chain(&self.late_limit).chain(&self.pause);
        let namespaces =
            self.user_namespace.iter().chain(&self.network_namespace).chain(&self.pid_namespace);
        required.chain(optional).chain(namespaces).map(AsFd::as_fd).collect()
    }
}

impl LaunchFiles<OwnedFd> {
    /// Returns the `count` descriptors for [`cgroup_procs`](Self::cgroup_procs), without the need
    /// to decode their request.
    pub(crate) fn peek_cgroup_procs(descriptors: &[OwnedFd], count: usize) -> &[OwnedFd] {
        descriptors.get(REQUIRED_DESCRIPTORS..REQUIRED_DESCRIPTORS + count).unwrap_or_default()
    }

    /// Assigns the descriptors that came with `spec` to their fields.
    pub(crate) fn from_descriptors(
        spec: &ProcessSpec,
        mut descriptors: Vec<OwnedFd>,
    ) -> Result<Self, RequestError> {
        let pid_namespace = descriptors.pop_if(|_| spec.join_pid_namespace);
        let network_namespace = descriptors.pop_if(|_| spec.join_network);
        let user_namespace = descriptors.pop_if(|_| spec.user_namespace);
        let pause = descriptors.pop_if(|_| spec.pause);
        let late_limit = descriptors.pop_if(|_| !spec.late_limit.is_empty());

        let count = descriptors.len();
        let cgroup_procs = descriptors.split_off(REQUIRED_DESCRIPTORS.min(count));
        match <[OwnedFd; REQUIRED_DESCRIPTORS]>::try_from(descriptors) {
            Ok([directory, stdio @ .., exit_file]) if cgroup_procs.len() <= MAX_CGROUPS => {
                Ok(LaunchFiles {
                    directory,
                    stdio,
                    exit_file,
                    cgroup_procs,
                    late_limit,
                    pause,
                    user_namespace,
                    network_namespace,
                    pid_namespace,
                })
            }
            _ => Err(RequestError::Descriptors {
                request: "the launch request",
                count,
                min: REQUIRED_DESCRIPTORS,
            }),
        }
    }
}
