//! The road of one container: sandbox, URIs, control groups with their limits, launch, watch, destruction.
//!
//! ```text
//!            launch                 destroy (in any state)
//!  (nothing) ──────▶ staging ─────────────┐
//!                      │ Prepared         │
//!                      ▼                  ▼
//!                   starting ─────▶ destroying ──▶ (nothing)
//!                      │ Started     ▲    Exited? Destroyed
//!                      ▼             │
//!                   running ──▶ ended┘
//!                     Limited? Exited
//! ```
//!
//! The containerizer carries out orders and reports what happens; it decides nothing. In particular it destroys only when told to,
//! also after an ending, a failed launch or a breach: [`ContainerEvent`](mezzo_agent_container::ContainerEvent) says what to expect. Containers are made by
//! `mezzo-launcher`, which outlives the agent; endings are told by it, or, for containers whose launcher died, by the
//! kernel (a pidfd) and the exit file that the container's init leaves.
//!
//! - [`Containerizer`]: the handle.
//! - [`ContainerizerConfig`]: where things are.
//! - [`ContainerSpec`](mezzo_agent_container::ContainerSpec), [`ContainerEvent`](mezzo_agent_container::ContainerEvent), [`Observed`](mezzo_agent_container::Observed): what goes in and out.

mod blocking;
mod config;
mod container;
mod device_guard;
mod handle;
mod launch;
mod launcher_link;
mod lifecycle;
mod paths;
mod process;
mod recover;
mod report;
mod retry;
mod shared;

#[cfg(test)]
mod tests;

pub use config::{ContainerizerConfig, StartError};
pub use container::Container;
pub use device_guard::DeviceGuard;
pub use handle::Containerizer;
pub(crate) use launch::{CommandLine, value_of};
pub use launch::{ExecutorSettings, User, UserError};
pub use paths::ContainerPaths;
pub use process::Process;
pub use report::chain;
pub(crate) use retry::retry;
