//! Fetches single files from packages of conda-forge, and verifies their checksums.
//!
//! Mezzo gets restic and Buildah in this way, so that its tests run the same programs as its users.
//! [`Package::install`] takes a package from a [`Location`].

mod location;
mod package;

pub use location::{Location, LocationError};
pub use package::{Package, PackageError};
