//! The suite `builds`: a developer deploys from source, on clusters with default settings.
//!
//! A test registry stands in for Docker Hub, and has only the base images. Tests that need no
//! real program build the *site*, one page that busybox serves.
//!
//! - `fixture`: the machines, the base images, and the developer's commands
//! - `running_build`: a build that never ends, into which a test injects a fault
//! - `sources`: the directories that the tests build

mod buildkit;
mod cache;
mod copies;
mod deployments;
mod dockerfiles;
mod fixture;
mod interruptions;
mod limits;
mod running_build;
mod small_disk;
mod tenants;
