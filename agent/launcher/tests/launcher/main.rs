//! The real launcher with real containers: needs root and a Linux with namespaces and cgroups.
//!
//! - `endings`: exits, signals, failed launches, orphans;
//! - `isolation`: namespaces, ids, descriptors, cgroups, limits;
//! - `mounts`: mount points of volumes;
//! - `enter`: commands that join a container;
//! - `survival`: agent and launcher die;
//! - `garbage`: malformed, oversized, idle and slow clients;
//! - `upgrade`: other builds take over in place;
//! - `tracing`: tasks attack `mezzo-init` and `mezzo-check`;
//! - `zygote`: containers inherit the default restrictions;
//! - `footprint`: many launches, leaks, memory.

mod endings;
mod enter;
mod fixture;
mod footprint;
mod garbage;
mod isolation;
mod mounts;
mod survival;
mod tracing;
mod upgrade;
mod zygote;
