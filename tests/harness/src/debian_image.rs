//! A stand-in for Debian's base image: [`debian_image`].

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::installed;

const BUILD_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/debian_image.sh");

/// Builds the image `debian:13`, unless it is cached. Returns a directory for an agent's
/// `--docker-registry`.
pub fn debian_image() -> Result<PathBuf> {
    installed("debian-image", Path::new(BUILD_SCRIPT))
}
