//! Container types shared by the agent's core, the containerizer and the launcher.
//!
//! ```text
//!  core ──ContainerSpec──▶ containerizer ──ProcessSpec──▶ launcher
//!       ◀─ContainerEvent──
//! ```
//!
//! - [`ContainerSpec`], [`Workload`]: the container that a framework asked for;
//! - [`Tenant`]: the key of caches and limits;
//! - [`ProcessSpec`], [`Namespaces`], [`Confinement`], [`Rootfs`], [`Mount`]: the same container in
//!   the kernel's terms;
//! - [`ContainerEvent`], [`CommandExit`], [`Limitation`], [`LaunchStage`]: the outcome;
//! - [`Check`], [`Probe`], [`CheckOutcome`]: health checks;
//! - [`subcontainer_id`], [`limit_owner`]: nested containers within the limits of their parent;
//! - [`Resize`], [`Size`]: a change of a running task's resources;
//! - [`ObservedState`]: the state of a container after a restart of the agent.

mod check;
mod confinement;
mod event;
mod exit;
mod id_map;
mod observed;
mod process;
mod resize;
mod rootfs;
mod signal;
mod spec;
mod subcontainer;
mod tenant;

pub use check::{Check, CheckFailure, CheckKind, CheckOutcome, Probe};
pub use confinement::{Confinement, path_bytes};
pub use event::{ContainerEvent, LaunchStage};
pub use exit::{CommandExit, Limitation};
pub use id_map::{
    HOST_ID_OF_ROOT, MAPPED_IDS, UNMAPPED_ID, host_id, id_in_container, namespace_owner,
};
pub use observed::ObservedState;
pub use process::{Namespaces, ProcessSpec, ResourceLimit, SecretOwner};
pub use resize::{Resize, Size};
pub use rootfs::{
    Link, Mount, MountSource, OVERLAY_UPPER, OVERLAY_WORK, Overlay, Rootfs, SANDBOX_IN_IMAGE,
};
pub use signal::signal_name;
pub use spec::{ContainerSpec, Workload, short_principal, wants_termination_message};
pub use subcontainer::{limit_owner, subcontainer_id};
pub use tenant::Tenant;
