//! Seccomp filters, built from profiles in Docker's format, which Mesos also uses.
//!
//! - [`Filter`]: the program that the kernel runs before each system call of a process and its
//!   descendants;
//! - `profile`: parses a profile and selects the rules that apply on this machine.

mod profile;

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::sync::Arc;

use libseccomp::error::SeccompError;
use nix::sys::memfd::{MFdFlags, memfd_create};

use profile::Profile;

/// Default profile of tasks.
const TASK_PROFILE: &str = include_str!("seccomp/tasks.json");
/// Minimal profile that a root task gets if it asks to run without seccomp. It only blocks the
/// creation of user namespaces.
const ROOT_PROFILE: &str = include_str!("seccomp/root.json");
/// Rules for tasks that run as an unprivileged user of the host. The kernel lets a user join every
/// user namespace that this user has created, so a task could otherwise enter another task that
/// runs `bwrap` or a web browser.
const HOST_USER_PROFILE: &str = include_str!("seccomp/host_user.json");
/// Profile of the agent, inherited by all its children.
const AGENT_PROFILE: &str = include_str!("seccomp/agent.json");

/// A compiled classic BPF program, in the kernel's memory layout. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Filter {
    program: Arc<[u8]>,
    is_default: bool,
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Filter({} bytes)", self.program.len())
    }
}

/// Failure to compile a seccomp profile.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("the seccomp profile is not in Docker's JSON format")]
    Json(#[from] serde_json::Error),
    #[error("invalid seccomp rule for {names}")]
    Rule {
        names: String,
        #[source]
        source: SeccompError,
    },
    #[error("libseccomp rejected the seccomp profile")]
    Seccomp(#[from] SeccompError),
    #[error("could not export the seccomp filter")]
    Io(#[from] io::Error),
}

impl Filter {
    /// Compiles a profile for tasks that may have `capabilities` (bit N is capability N).
    ///
    /// The filter denies pidfd_getfd(2), whatever the profile says. `SO_PEERPIDFD` gives a task a
    /// pidfd for the peer of a Unix socket, even in another PID namespace. With that call, the task
    /// could then take the descriptors of another task of the same user, and reach its sandbox,
    /// volumes and secrets.
    ///
    /// # Errors
    /// Fails if the profile is malformed or libseccomp rejects it. Unknown system calls are
    /// skipped.
    pub fn new(profile: &str, capabilities: u64) -> Result<Filter, ProfileError> {
        Filter::compile_for_task(serde_json::from_str(profile)?, capabilities)
    }

    fn compile_for_task(mut profile: Profile, capabilities: u64) -> Result<Filter, ProfileError> {
        profile.deny("pidfd_getfd");
        Filter::compile(&profile, capabilities)
    }

    fn compile(profile: &Profile, capabilities: u64) -> Result<Filter, ProfileError> {
        let filter = profile.filter(capabilities)?;
        let memfd = memfd_create(c"seccomp", MFdFlags::MFD_CLOEXEC).map_err(io::Error::from)?;
        let mut file = File::from(memfd);
        filter.export_bpf(&file)?;
        let mut program = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut program)?;
        Ok(Filter { program: program.into(), is_default: false })
    }

    /// Compiles the default filter for tasks that may have these capabilities.
    pub fn for_tasks(capabilities: u64) -> Result<Filter, ProfileError> {
        Ok(Filter { is_default: true, ..Filter::new(TASK_PROFILE, capabilities)? })
    }

    /// Like [`Filter::for_tasks`], but the filter also blocks joining user namespaces.
    pub fn for_host_users(capabilities: u64) -> Result<Filter, ProfileError> {
        let mut profile: Profile = serde_json::from_str(TASK_PROFILE)?;
        profile.add_rules_of(serde_json::from_str(HOST_USER_PROFILE)?);
        Ok(Filter { is_default: true, ..Filter::compile_for_task(profile, capabilities)? })
    }

    /// Compiles the minimal filter that a root task gets if it asks to run without seccomp. The
    /// filter blocks the creation of user namespaces, in which the task could lift its own cgroup
    /// limits.
    pub fn for_root(capabilities: u64) -> Result<Filter, ProfileError> {
        Filter::new(ROOT_PROFILE, capabilities)
    }

    /// Compiles a filter that only keeps an unprivileged user of the host out of other tasks.
    pub fn minimal() -> Result<Filter, ProfileError> {
        Filter::new(HOST_USER_PROFILE, 0)
    }

    /// Compiles the filter for the agent and its children.
    pub fn for_agent() -> Result<Filter, ProfileError> {
        Filter::compile(&serde_json::from_str(AGENT_PROFILE)?, 0)
    }

    pub fn program(&self) -> &[u8] {
        &self.program
    }

    /// Returns whether this is a built-in default filter for tasks. Only such a filter is known to
    /// allow every system call that the launcher needs to set up a container, so no other filter
    /// may be installed before that setup.
    pub fn is_default(&self) -> bool {
        self.is_default
    }
}
