//! Container types shared by the agent's core, the containerizer and the launcher.
//!
//! ```text
//!  core ──ContainerSpec──▶ containerizer ──ProcessSpec──▶ launcher
//!       ◀─ContainerEvent──
//! ```
//!
//! - [`ContainerSpec`], [`Workload`]: the container that a framework asked for;
//! - [`ProcessSpec`], [`Namespaces`], [`Confinement`]: the same container in the kernel's terms;
//! - [`ContainerEvent`], [`Ending`], [`Limitation`], [`LaunchStage`]: the outcome;
//! - [`Check`], [`Probe`], [`CheckOutcome`]: health checks;
//! - [`Observed`]: the state of a container after a restart of the agent.

mod check;
mod confinement;
mod ending;
mod event;
mod observed;
mod process;
mod signal;
mod spec;

pub use check::{Check, CheckKind, CheckOutcome, Probe};
pub use confinement::{Confinement, path_bytes};
pub use ending::{Ending, Limitation};
pub use event::{ContainerEvent, LaunchStage};
pub use observed::Observed;
pub use process::{Namespaces, ProcessSpec};
pub use signal::signal_name;
pub use spec::{ContainerSpec, Workload};
