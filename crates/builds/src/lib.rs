//! The contract between the command line, the app scheduler, the agents and the tasks that build
//! images. This crate does no I/O.
//!
//! A [`BuildTask`] reads a [`BuildRequest`], leaves an OCI layout in its sandbox, and ends with an
//! [`Outcome`]. Agents keep that layout as a [`BuiltImage`], which belongs to the build's role.

mod build;
mod built_image;
mod disk;
mod ignore_file;
mod outcome;
mod request;
mod settings;
mod task;

pub use build::{Build, Dockerfile, NamedContext, SecretSource};
pub use built_image::{BuiltImage, BuiltImageError};
pub use disk::{
    EXPENDABLE_IMAGES_MAX, EXPENDABLE_LEASE, NEEDED_IMAGES_MAX, cache_share, image_share,
    working_room,
};
pub use ignore_file::{Glob, IgnoreFile, PatternError, Verdict};
pub use outcome::{BuildFailure, FailureKind, Outcome};
pub use request::{BuildRequest, BuildSecret};
pub use settings::{BuilderSettings, RegistryServer, RegistrySettings};
pub use task::BuildTask;
