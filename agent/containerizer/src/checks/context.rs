//! Reconstructs the user and environment with which to run a check command. This is needed if the launcher has
//! restarted since it started the container, and so no longer knows them.
//!
//! User, groups, capabilities and seccomp filter must not be read from the container's processes, because a task can
//! change them. Instead the check runs as the sandbox's owner, which only root can change. The environment is read from
//! the container's first process. That is safe, because no variable gives the check more privileges than the task has.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mezzo_agent_launcher::RunAs;
use mezzo_agent_sys::PidFd;

use super::{Target, process};
use crate::User;
use crate::isolators::Demand;

/// Maximum number of bytes that are read from a process's environment.
const ENVIRONMENT_MAX: u64 = 1024 * 1024;

/// Returns the credentials for a command in the container, with the default capabilities and seccomp filter of tasks.
pub(super) fn run_as(target: &Target) -> io::Result<RunAs> {
    let (uid, gid, groups) = if target.has_image {
        // The users of an image are not in the host's user database, so use the numeric ids of the sandbox's owner.
        // That is safe: only the container's root can change the owner, and only to another user of the container.
        let sandbox = fs::symlink_metadata(&target.sandbox)?;
        (sandbox.uid(), sandbox.gid(), Vec::new())
    } else {
        let User { uid, gid, groups, .. } = owner(&target.sandbox)?;
        (uid, gid, groups)
    };
    let usual = target.isolators.prepare(&Demand::default()).map_err(io::Error::other)?.process;
    Ok(RunAs::User {
        uid,
        gid,
        groups,
        capabilities: usual.capabilities(),
        no_new_privileges: usual.no_new_privileges() && uid != 0,
        system_calls: usual.system_calls,
    })
}

fn owner(sandbox: &Path) -> io::Result<User> {
    let uid = fs::symlink_metadata(sandbox)?.uid();
    let user = nix::unistd::User::from_uid(uid.into())?;
    let user = user.ok_or_else(|| {
        io::Error::other(format!(
            "user id {uid}, the owner of the task's sandbox, is not in the host's user database"
        ))
    })?;
    User::find(&user.name).map_err(io::Error::other)
}

/// Returns the environment of the container's first process as `NAME=value`.
pub(super) fn environment(target: &Target, pidfd: &PidFd) -> io::Result<Vec<OsString>> {
    let (pid, _) = target.process;
    let mut bytes = Vec::new();
    process::read_of(pidfd, || {
        File::open(format!("/proc/{pid}/environ"))?.take(ENVIRONMENT_MAX).read_to_end(&mut bytes)
    })?;
    let entries = bytes.split(|&byte| byte == 0);
    // The launcher rejects entries that are not `NAME=value`.
    let valid = entries.filter(|entry| entry.iter().skip(1).any(|&byte| byte == b'='));
    Ok(valid.map(|entry| OsString::from_vec(entry.to_vec())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_user_from_sandbox_owner() {
        let sandbox = tempfile::tempdir().expect("directory");
        assert_eq!(owner(sandbox.path()).expect("root").uid, 0);
        std::os::unix::fs::chown(sandbox.path(), Some(65_534), None).expect("root can");
        assert_eq!(owner(sandbox.path()).expect("nobody").name, "nobody");
        owner(Path::new("/no/such/sandbox")).expect_err("missing");
    }
}
