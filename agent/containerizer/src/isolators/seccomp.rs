//! `seccomp`: blocks rarely needed system calls that have been used in exploits.
//!
//! The default profile blocks new user namespaces, `io_uring`, `userfaultfd`, `bpf`,
//! `perf_event_open`, the kernel keyring and `AF_VSOCK`. It also blocks all sockets through
//! `socketcall`, which some 32-bit x86 programs use.
//!
//! An operator's profile must allow `close_range` and `execveat`. If a task can change its user but
//! lacks `CAP_KILL`, `mezzo-init` also needs `capget` and `capset`. If tasks may run as root, the
//! profile should have the rules of `root.json`.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use super::{BoxError, ContainerDemand, IsolationPlan, Isolator};
use crate::seccomp::{Filter, ProfileError};

/// The system calls that a container may make.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum SystemCalls {
    /// The agent's default profile.
    #[default]
    Default,
    /// The agent's default profile for a task that has no image and does not run as root.
    DefaultForHostUser,
    /// All system calls: the isolator installs no seccomp filter.
    All,
    /// All system calls, except for taking the descriptors of another process and joining user
    /// namespaces. Tasks without an image share the host's users, so a task could otherwise enter
    /// other tasks of its user.
    AllButEnteringTasks,
    /// All system calls, except for taking descriptors and creating user namespaces. In a new user
    /// namespace, a root task could mount the cgroup file system and raise its own resource limits.
    AllButUserNamespaces,
    /// The named profile.
    Profile(String),
}

/// Configuration of seccomp profiles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profiles {
    /// Directory with one file per profile. The file name is the profile name.
    pub directory: Option<PathBuf>,
    /// Name of the default profile. `None` selects the built-in profile.
    pub default: Option<String>,
}

/// Failure to load a seccomp profile.
#[derive(Debug, thiserror::Error)]
pub enum SeccompError {
    #[error("seccomp profile '{0}' was requested, but the agent has no --seccomp-config-dir")]
    NoDirectory(String),
    #[error(
        "invalid seccomp profile name '{0}': must be the name of a file in --seccomp-config-dir"
    )]
    Name(String),
    #[error("could not read the seccomp profile {}", path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Profile(#[from] ProfileError),
}

impl Profiles {
    fn filter(&self, name: &str, capabilities: u64) -> Result<Filter, SeccompError> {
        let directory = self.directory.as_ref();
        let directory = directory.ok_or_else(|| SeccompError::NoDirectory(name.to_owned()))?;
        let mut parts = Path::new(name).components();
        if !matches!((parts.next(), parts.next()), (Some(Component::Normal(_)), None)) {
            return Err(SeccompError::Name(name.to_owned()));
        }
        let path = directory.join(name);
        let text = fs::read_to_string(&path);
        let text = text.map_err(|source| SeccompError::Read { path, source })?;
        Ok(Filter::new(&text, capabilities)?)
    }
}

/// Selects the seccomp filter of each container.
#[derive(Debug)]
pub struct SeccompIsolator {
    profiles: Profiles,
    capabilities: u64,
    default_filter: Filter,
    host_user_filter: Filter,
    root_filter: Filter,
    minimal_filter: Filter,
}

impl SeccompIsolator {
    /// Creates the isolator for containers with these `capabilities`. Reads the default profile if
    /// it is a file.
    pub fn new(profiles: Profiles, capabilities: u64) -> Result<SeccompIsolator, SeccompError> {
        let default_filter = match &profiles.default {
            Some(name) => profiles.filter(name, capabilities)?,
            None => Filter::for_tasks(capabilities)?,
        };
        let host_user_filter = match &profiles.default {
            Some(_) => default_filter.clone(),
            None => Filter::for_host_users(capabilities)?,
        };
        let root_filter = Filter::for_root(capabilities)?;
        Ok(SeccompIsolator {
            profiles,
            capabilities,
            default_filter,
            host_user_filter,
            root_filter,
            minimal_filter: Filter::minimal()?,
        })
    }
}

impl Isolator for SeccompIsolator {
    fn name(&self) -> &'static str {
        "seccomp"
    }

    fn prepare(&self, demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        let filter = match &demand.system_calls {
            SystemCalls::All => return Ok(()),
            SystemCalls::Default => &self.default_filter,
            SystemCalls::DefaultForHostUser => &self.host_user_filter,
            SystemCalls::AllButEnteringTasks => &self.minimal_filter,
            SystemCalls::AllButUserNamespaces => &self.root_filter,
            SystemCalls::Profile(name) => &self.profiles.filter(name, self.capabilities)?,
        };
        plan.process.system_calls = filter.program().to_vec();
        plan.process.use_zygote = filter.is_default();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_gets_the_filter_that_it_asks_for() {
        let directory = tempfile::tempdir().expect("a directory");
        let profile = r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir"], "action": "SCMP_ACT_ERRNO"}]}"#;
        fs::write(directory.path().join("own.json"), profile).expect("written");
        let profiles = Profiles { directory: Some(directory.path().to_owned()), default: None };
        let isolator = SeccompIsolator::new(profiles.clone(), 0).expect("valid");

        let plan_filter = |system_calls| {
            let mut plan = IsolationPlan::default();
            let demand = ContainerDemand { system_calls, ..ContainerDemand::default() };
            isolator
                .prepare(&demand, &mut plan)
                .map(|()| (plan.process.system_calls, plan.process.use_zygote))
        };
        let profile_named = |name: &str| SystemCalls::Profile(name.to_owned());

        assert_eq!(
            plan_filter(SystemCalls::Default).expect("the default profile"),
            (Filter::for_tasks(0).expect("valid").program().to_vec(), true)
        );
        assert_eq!(plan_filter(SystemCalls::All).expect("none"), (Vec::new(), false));

        let custom_filter = Filter::new(profile, 0).expect("valid");
        assert_eq!(
            plan_filter(profile_named("own.json")).expect("the named profile should load"),
            (custom_filter.program().to_vec(), false)
        );
        for name in ["none.json", "../own.json", "/etc/passwd", ""] {
            plan_filter(profile_named(name)).expect_err(name);
        }

        let with_default = Profiles { default: Some("own.json".to_owned()), ..profiles };
        let with_default = SeccompIsolator::new(with_default, 0).expect("valid");
        assert_eq!(with_default.default_filter, custom_filter);
        assert_eq!(with_default.host_user_filter, custom_filter);

        let without_directory = Profiles { directory: None, default: Some("own.json".to_owned()) };
        let error = SeccompIsolator::new(without_directory, 0).expect_err("no directory is set");
        assert!(error.to_string().contains("--seccomp-config-dir"), "{error}");
    }
}
