//! The agent of a Mezzo cluster: a machine's containers, and their word to the master.
//!
//! [`run`] is the whole of it: it starts in order, feeds the core (`mezzo-agent-core`) with what the master
//! and the containers say, and carries out what the core orders.
//!
//! - `flags`, `access_flags`, `start`, `machine`: what an operator sets, and the way to a running agent.
//! - `agent`: the loop; `outbox`: what waits for a record; `checkpoint`: the records; `marker`: whose containers these are; `repair`: a
//!   sound store out of a damaged one; `reset_term`: the way back from an impostor of the master.
//! - `link`: the stream to the master; `local_masters`: how tasks are kept from taking a master's place. `executors`: those to executors.
//! - `launch_times`: how long launches take, for `metrics`.
//! - `api`: HTTP and gRPC on one port, answered from `view` and `metrics`.
//! - [`cgroups`]: control groups of v1-hybrid and pure v2 machines behind one facade.
//! - [`accounts`]: what the kernel counts and guards by eBPF.
//! - [`isolators`]: what a container may use, composed by `--isolation`.
//! - [`gpus`]: which GPUs there are, and which container has which.
//! - [`fetcher`]: a task's files, fetched and unpacked into its sandbox.
//! - [`sandbox`]: a run's directory and its `stdout` and `stderr`, from its making to its removal.
//! - [`seccomp`]: filters of system calls. `privileges`: what the agent itself gives up.
//! - `checks`: looks at tasks for their checks, from inside their containers.
//! - `volumes`: directories of persistent volumes, which outlive all that.
//! - [`containerizer`]: the road of one container, from its sandbox to its removal.

mod access_flags;
pub mod accounts;
mod agent;
mod api;
pub mod cgroups;
mod checkpoint;
mod checks;
mod clock;
pub mod containerizer;
mod device_node;
mod dial;
mod directory_lock;
mod executors;
pub mod fetcher;
mod flags;
mod framework_places;
pub mod gpus;
pub mod isolators;
mod launch_times;
mod link;
mod local_masters;
mod machine;
mod marker;
mod meter;
mod metrics;
mod open_directory;
mod outbox;
mod port;
mod privileges;
mod repair;
mod reset_term;
pub mod sandbox;
pub mod seccomp;
pub mod secrets;
mod start;
mod view;
mod volumes;
mod waiting_memory;

pub use access_flags::{AccessError, AccessFlags};
pub use agent::Shutdown;
pub use api::{RoutesError, mode_text};
pub use checkpoint::CheckpointError;
pub use flags::Flags;
pub use link::MasterAddressError;
pub use machine::ResourcesError;
pub use marker::MarkerError;
pub use privileges::{PrivilegesError, give_up_privileges};
pub use repair::repair;
pub use reset_term::{ResetTermError, reset_term};
pub use start::{AgentError, run};
