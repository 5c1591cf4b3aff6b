//! Errors of eBPF accounting.

use std::io;
use std::path::PathBuf;

use aya::programs::ProgramError;

/// The reason that eBPF accounting is unavailable. The agent continues with cgroup statistics only,
/// and without eBPF enforcement of ports and devices.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("eBPF needs {}, which the agent lacks; run it as root, or give it these capabilities", missing.join(", "))]
    NotPermitted { missing: Vec<&'static str> },
    #[error(
        "{path} is not in a bpffs; mount one, for instance with `mount -t bpf -o mode=0700 bpf \
         /sys/fs/bpf`"
    )]
    NoBpffs { path: PathBuf },
    #[error("could not open the agent's cgroup {path}")]
    Root {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is not in a cgroup v2 tree; mount one, for instance at /sys/fs/cgroup/unified")]
    NotUnified { path: PathBuf },
    #[error(
        "the mount at {mount} shows only a part of the cgroup tree; start the agent outside of a \
         cgroup namespace"
    )]
    PartOfTree { mount: PathBuf },
    #[error(
        "the agent's cgroup {path} is the root of the cgroup tree; give the agent a cgroup of its \
         own below the root"
    )]
    WholeTree { path: PathBuf },
    #[error("could not read this process's capabilities")]
    Capabilities(#[source] io::Error),
    #[error("could not {action} {path}")]
    Pin {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not load the maps of the eBPF object")]
    Object(#[source] aya::EbpfError),
    #[error("could not add running tasks to the eBPF maps")]
    Admit(#[source] AdmitError),
}

/// Failure to add a task to the eBPF maps or to update it. If a new task cannot be added, its
/// partial entries are removed.
#[derive(Debug, thiserror::Error)]
pub enum AdmitError {
    #[error(
        "the eBPF map '{map}' is full ({capacity} entries); raise --ebpf-capacity, which takes \
         effect after a reboot, or after you stop the agent and its tasks and delete the agent's \
         files in the BPF file system (by default under /sys/fs/bpf/mezzo)"
    )]
    Full { map: &'static str, capacity: u32 },
    #[error("could not add the task to the eBPF map '{map}'")]
    Map {
        map: &'static str,
        #[source]
        source: io::Error,
    },
}

/// Failure to update the eBPF maps of stable addresses.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error(
        "the eBPF map of stable addresses is full ({capacity} backends); raise --ebpf-capacity, \
         which takes effect after a reboot"
    )]
    Full { capacity: u32 },
    #[error("could not update the eBPF maps of stable addresses")]
    Update(#[source] io::Error),
    #[error("could not search the tasks for UDP sockets")]
    Reconnect(#[source] io::Error),
}

impl From<AdmitError> for AddressError {
    fn from(error: AdmitError) -> Self {
        match error {
            AdmitError::Full { capacity, .. } => AddressError::Full { capacity },
            AdmitError::Map { source, .. } => AddressError::Update(source),
        }
    }
}

/// Failure to load or update the fast path of the cluster network.
#[derive(Debug, thiserror::Error)]
pub enum ForwardError {
    #[error("could not load the maps of the eBPF object")]
    Object(#[from] aya::EbpfError),
    #[error("the eBPF object lacks '{0}'")]
    NotInObject(&'static str),
    #[error("could not load an eBPF program")]
    Program(#[from] ProgramError),
    #[error("could not update an eBPF map")]
    Map(#[from] aya::maps::MapError),
}

/// Failure to read counters from an eBPF map.
#[derive(Debug, thiserror::Error)]
#[error("could not read the eBPF map '{map}'")]
pub struct ReadError {
    pub map: &'static str,
    #[source]
    pub source: io::Error,
}

/// The reason that one program does not run. The features that need the program are off.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramFailure {
    #[error("this kernel provides no type information (/sys/kernel/btf/vmlinux)")]
    NoTypes,
    #[error("this kernel has no field {0}")]
    NoField(&'static str),
    #[error("this kernel's tracepoint {tracepoint} has no {structure} argument")]
    NoArgument { tracepoint: &'static str, structure: &'static str },
    #[error("the eBPF object has no program '{0}'")]
    NotInObject(&'static str),
    #[error("{}", summarize_load_error(.program, .error))]
    Load { program: &'static str, error: ProgramError },
    #[error("program '{program}' cannot be attached: {error}")]
    Attach { program: &'static str, error: io::Error },
}

/// Summarizes a load error in one sentence; the verifier log can have thousands of lines.
fn summarize_load_error(program: &str, error: &ProgramError) -> String {
    match error {
        ProgramError::LoadError { io_error, verifier_log } => {
            let log = verifier_log.to_string();
            let is_reason = |line: &&str| {
                let stats_prefixes = ["processed ", "stack depth ", "verification time "];
                !line.trim().is_empty()
                    && !stats_prefixes.iter().any(|prefix| line.starts_with(prefix))
            };
            let last = log.lines().rev().find(is_reason).unwrap_or("no reason given");
            format!("the kernel rejected program '{program}': {io_error} ({})", last.trim())
        }
        error => format!("could not load program '{program}': {error}"),
    }
}
