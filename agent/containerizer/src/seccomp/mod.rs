//! Filters of system calls, by profiles in the form that Docker has and Mesos takes.
//!
//! - [`Filter`]: what the kernel runs before each system call of a process and its descendants;
//! - `profile`: the form, and what of it counts on this machine.

mod profile;

use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::sync::Arc;

use libseccomp::error::SeccompError;
use nix::sys::memfd::{MFdFlags, memfd_create};

use profile::Profile;

/// Of tasks, unless the operator or the task has another one.
const TASKS: &str = include_str!("tasks.json");
/// For tasks that run as root and ask for no filter.
const ROOT: &str = include_str!("root.json");
/// Of the agent, and so of all that it starts.
const AGENT: &str = include_str!("agent.json");

/// Instructions of classic BPF, as they lie in memory. Cheap to clone.
#[derive(Clone, PartialEq, Eq)]
pub struct Filter {
    program: Arc<[u8]>,
    is_usual: bool,
}

impl fmt::Debug for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Filter({} bytes)", self.program.len())
    }
}

/// Why a text is no profile.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("the profile of system calls is not as Docker has them")]
    Json(#[from] serde_json::Error),
    #[error("the profile's rule for {names} cannot be followed")]
    Rule {
        names: String,
        #[source]
        source: SeccompError,
    },
    #[error("the profile cannot be followed")]
    Seccomp(#[from] SeccompError),
    #[error("the filter of system calls could not be made")]
    Io(#[from] io::Error),
}

impl Filter {
    /// By a profile, for processes that can have these `capabilities` (bit N for number N).
    ///
    /// # Errors
    /// It is no profile, or asks for what libseccomp does not know. System calls that it does not know are passed over.
    pub fn new(profile: &str, capabilities: u64) -> Result<Filter, ProfileError> {
        let filter = serde_json::from_str::<Profile>(profile)?.filter(capabilities)?;
        let memory = memfd_create(c"seccomp", MFdFlags::MFD_CLOEXEC).map_err(io::Error::from)?;
        let mut file = File::from(memory);
        filter.export_bpf(&file)?;
        let mut program = Vec::new();
        file.rewind()?;
        file.read_to_end(&mut program)?;
        Ok(Filter { program: program.into(), is_usual: false })
    }

    /// For tasks that can have these capabilities.
    pub fn of_tasks(capabilities: u64) -> Result<Filter, ProfileError> {
        Ok(Filter { is_usual: true, ..Filter::new(TASKS, capabilities)? })
    }

    /// For tasks that run as root with these capabilities and ask for no filter.
    pub fn of_root(capabilities: u64) -> Result<Filter, ProfileError> {
        Filter::new(ROOT, capabilities)
    }

    /// For the agent and all that it starts.
    pub fn of_agent() -> Result<Filter, ProfileError> {
        Filter::new(AGENT, 0)
    }

    pub fn program(&self) -> &[u8] {
        &self.program
    }

    /// It is tasks' usual one, which refuses nothing that the launcher does for a container. Of others that is not known.
    pub fn is_usual(&self) -> bool {
        self.is_usual
    }
}
