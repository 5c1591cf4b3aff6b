//! Creates, supervises and destroys the containers of an agent. [`Containerizer`] is the entry
//! point.
//!
//! ```text
//!  launch ─▶ preparing ─▶ requested ─▶ running ─▶ ended
//!                └────────────┴───────────┴─────────┴── destroy ─▶ gone
//! ```
//!
//! The containerizer carries out requests and reports
//! [events](mezzo_agent_container::ContainerEvent); the agent's core makes all decisions. In
//! particular, a container is destroyed only on request, even after an exit, a failed launch or a
//! breached limit. `mezzo-launcher` creates the processes and outlives the agent.
//!
//! | Module | Contents |
//! |---|---|
//! | `launch` | The pipeline from a specification to a request to the launcher |
//! | `lifecycle` | The async task that supervises a container until it is destroyed |
//! | `recover` | Finds containers after a restart |
//! | [`isolators`] | Limits, selected by `--isolation` |
//! | [`cgroups`], [`accounts`], [`seccomp`], [`gpus`] | The mechanisms behind the isolators: cgroups, eBPF, filters, devices |
//! | [`sandbox`], [`volumes`], [`secrets`] | The files of a container |
//! | [`disks`] | Limits on the space that those files take |
//! | [`leftovers`] | Deletes those files after the agent has left its cluster |
//! | `provisioner` | Protects the images in use from garbage collection, and creates writable layers |
//! | `image_preparer` | Resolves tags and downloads images before a launch |
//! | `networks` | Network namespaces, addresses and port mappings |
//! | `etc_mounts` | Restores a container's `/etc/resolv.conf` after the host has replaced its own |
//! | `memory_guard` | Ranks the containers for the OOM killer while the machine is short of memory |
//! | `pauses` | Freezes the writers of a volume while a task reads it |
//! | `pods` | Containers without a process, whose tasks have their own containers |
//! | `exec`, `input` | Interactive commands in containers, and the input of commands |
//! | `checks` | Health checks |
//! | [`span`] | The ids of a container in log lines |
//! | [`host`] | Memory and directories of the host |

pub mod accounts;
mod blocking;
pub mod cgroups;
mod checks;
mod config;
mod container;
mod device_guard;
pub mod disks;
mod etc_mounts;
mod event_routes;
mod exec;
mod framework_permits;
pub mod gpus;
mod handle;
pub mod host;
mod image_preparer;
mod input;
pub mod isolators;
mod launch;
mod launch_limits;
mod launcher_link;
pub mod leftovers;
mod lifecycle;
mod mailbox;
mod memory_guard;
mod networks;
mod paths;
mod pauses;
mod pods;
mod problems;
mod process;
mod provisioner;
mod recover;
mod retry;
pub mod sandbox;
pub mod seccomp;
pub mod secrets;
mod shared;
pub mod span;
mod visibility;
pub mod volumes;

#[cfg(test)]
mod kernel_tests;
#[cfg(test)]
mod test_process;

pub use checks::EnterError;
pub use config::{ContainerizerConfig, StartError};
pub use container::Container;
pub use device_guard::DeviceGuard;
pub use exec::{Exec, ExecError, ExecEvent, ExecSpec, Output, OutputStream};
pub use handle::Containerizer;
pub use image_preparer::ImagePreparer;
pub use input::Input;
pub(crate) use launch::{CommandLine, plain_value};
pub use launch::{ExecutorSettings, User, UserError, describe_pull, hard_limits};
pub use launcher_link::LAUNCHER_SOCKET;
pub use mezzo_agent_launcher::{SocketLoan, SocketStore};
pub use networks::{NETWORK_NAMESPACES, NamespaceKey, NetworkSettings};
pub use paths::ContainerPaths;
pub use process::Process;
pub use provisioner::IMAGES;
pub(crate) use retry::retry;
