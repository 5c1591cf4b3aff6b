//! Failures between the fork and the command's exec.

use std::fmt;

use nix::errno::Errno;

use crate::protocol;

/// The step at which a launch failed. The numbers are part of the launcher's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Step {
    /// A step that only a newer launcher knows.
    Unknown = 0,
    /// Forking the process and creating its namespaces.
    Fork = 1,
    /// Creating a session.
    Session = 2,
    /// Joining a cgroup.
    Cgroup = 3,
    /// Stopping mount propagation to the host.
    Mounts = 4,
    /// Mounting the namespace's own `/proc`.
    Proc = 5,
    Hostname = 6,
    /// Changing the working directory to the sandbox.
    Directory = 7,
    /// Setting resource limits.
    Limits = 8,
    /// Setting the supplementary groups.
    Groups = 9,
    Gid = 10,
    Uid = 11,
    /// Executing `mezzo-init`, or the setup that `mezzo-init` does before it runs the command.
    Init = protocol::STEP_INIT,
    /// Setting the OOM score adjustment.
    OomScore = 13,
    /// Entering the namespaces of another process and forking there.
    Enter = 15,
    /// Writing the secret files.
    Secrets = 16,
    /// Restricting capabilities and visible files.
    Confinement = 17,
    /// Installing the seccomp filter.
    SystemCalls = 18,
    /// Mounting the container's own `/dev/shm`.
    SharedMemory = 19,
    /// Pausing before the exec, while the agent's isolators do their setup inside the container.
    Pause = 20,
    /// Mounting the layers of the image.
    Image = 21,
    /// Entering the image, and mounting `/dev`, `/sys` and the sandbox in it.
    Rootfs = 22,
    /// Mounting a volume.
    Volume = 23,
    /// Creating the network namespace.
    Network = 24,
    /// Entering the user namespace.
    UserNamespace = 25,
    /// Setting a kernel parameter.
    Sysctl = 26,
    /// Executing the command.
    Exec = protocol::STEP_EXEC,
}

impl Step {
    const ALL: [Step; 26] = [
        Step::Fork,
        Step::Session,
        Step::Cgroup,
        Step::Mounts,
        Step::Proc,
        Step::Hostname,
        Step::Directory,
        Step::Limits,
        Step::Groups,
        Step::Gid,
        Step::Uid,
        Step::Init,
        Step::OomScore,
        Step::Enter,
        Step::Secrets,
        Step::Confinement,
        Step::SystemCalls,
        Step::SharedMemory,
        Step::Pause,
        Step::Image,
        Step::Rootfs,
        Step::Volume,
        Step::Network,
        Step::UserNamespace,
        Step::Sysctl,
        Step::Exec,
    ];

    pub(crate) fn from_number(number: u32) -> Step {
        Step::ALL.into_iter().find(|step| u32::from(*step as u8) == number).unwrap_or(Step::Unknown)
    }
}

/// Cause of a failed launch. Displayed as "cannot execute the command: No such file or directory".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failure {
    pub step: Step,
    /// Index into the request's `cgroup_procs`, for [`Step::Cgroup`].
    pub index: u8,
    /// The errno, or 0 if the process died without a report.
    pub errno: i32,
    /// The raw wait status of a process that died without a report.
    pub status: Option<i32>,
}

impl Failure {
    pub(crate) fn new(step: Step, errno: Errno) -> Failure {
        Failure { step, index: 0, errno: errno as i32, status: None }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot ")?;
        match self.step {
            Step::Unknown => f.write_str("prepare the container"),
            Step::Fork => f.write_str("create the process and its namespaces"),
            Step::Session => f.write_str("create a session"),
            Step::Cgroup => write!(f, "join cgroup number {}", self.index),
            Step::Mounts => f.write_str("make mounts private"),
            Step::Proc => f.write_str("mount /proc"),
            Step::Hostname => f.write_str("set the host name"),
            Step::Directory => f.write_str("enter the working directory"),
            Step::Limits => f.write_str("set the resource limits"),
            Step::Groups => f.write_str("set supplementary groups"),
            Step::Gid => f.write_str("set the group id"),
            Step::Uid => f.write_str("set the user id"),
            Step::Init => f.write_str("start mezzo-init"),
            Step::OomScore => f.write_str("set oom_score_adj"),
            Step::Enter => f.write_str("enter the container"),
            Step::Secrets => f.write_str("create the secret files"),
            Step::Confinement => f.write_str("confine the container"),
            Step::SystemCalls => f.write_str("install the seccomp filter"),
            Step::SharedMemory => f.write_str("mount /dev/shm"),
            Step::Pause => f.write_str("wait for the agent to isolate the container"),
            Step::Image => f.write_str(
                "mount the image (this needs Linux 5.19 or later, and a work directory on ext4, \
                 XFS or Btrfs)",
            ),
            Step::Rootfs => f.write_str("set up the root file system"),
            Step::Volume => f.write_str("mount a volume (see the task's stderr)"),
            Step::Network => f.write_str("enter the network namespace"),
            Step::UserNamespace => f.write_str("enter the user namespace"),
            Step::Sysctl => f.write_str("set a kernel parameter (see the task's stderr)"),
            Step::Exec => f.write_str("execute the command"),
        }?;

        match self.status {
            Some(status) if status & 0x7f != 0 => write!(f, ": killed by signal {}", status & 0x7f),
            Some(status) => write!(f, ": ended with code {}", status >> 8 & 0xff),
            None => write!(f, ": {}", Errno::from_raw(self.errno).desc()),
        }
    }
}

/// A message on the status pipe, through which a container's first process tells the launcher the
/// outcome of the launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Report {
    Started,
    Failed(Failure),
    /// The command ended with this raw wait(2) status. Sent only for a command that entered a
    /// container, such as a health check.
    Ended(i32),
}

/// Parses a record of the status pipe. Returns `None` if it is invalid.
pub(crate) fn parse_report(bytes: &[u8]) -> Option<Report> {
    let [kind, step, index, 0, errno @ ..] = <[u8; protocol::RECORD_SIZE]>::try_from(bytes).ok()?
    else {
        return None;
    };
    match kind {
        protocol::KIND_STARTED => Some(Report::Started),
        protocol::KIND_FAILED => Some(Report::Failed(Failure {
            step: Step::from_number(u32::from(step)),
            index,
            errno: i32::from_le_bytes(errno),
            status: None,
        })),
        protocol::KIND_ENDED => Some(Report::Ended(i32::from_le_bytes(errno))),
        _ => None,
    }
}

/// Encodes a failure as the record that [`parse_report`] reads.
pub(crate) fn failure_record(failure: &Failure) -> [u8; protocol::RECORD_SIZE] {
    protocol::record(protocol::KIND_FAILED, failure.step as u8, failure.index, failure.errno)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip() {
        for step in Step::ALL {
            let failure = Failure { step, index: 3, errno: 13, status: None };
            let parsed = parse_report(&failure_record(&failure));
            assert_eq!(parsed, Some(Report::Failed(failure)));
        }
        let started = protocol::record(protocol::KIND_STARTED, 0, 0, 0);
        assert_eq!(parse_report(&started), Some(Report::Started));
        assert_eq!(parse_report(&started[..7]), None);
        assert_eq!(parse_report(&[9; 8]), None);
    }

    #[test]
    fn failures_read_as_sentences() {
        let exec = Failure::new(Step::Exec, Errno::ENOENT);
        assert_eq!(exec.to_string(), "cannot execute the command: No such file or directory");
        let killed = Failure { step: Step::Init, index: 0, errno: 0, status: Some(9) };
        assert_eq!(killed.to_string(), "cannot start mezzo-init: killed by signal 9");
        let cgroup = Failure { index: 2, ..Failure::new(Step::Cgroup, Errno::ENODEV) };
        assert_eq!(cgroup.to_string(), "cannot join cgroup number 2: No such device");
    }
}
