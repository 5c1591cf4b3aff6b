//! An image registry on loopback with a busybox image, for the demo and for the samples of the
//! documentation.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo;

/// Returns the command for a registry that listens on `address` and keeps its files in `directory`.
///
/// # Errors
/// When the configuration cannot be written.
pub fn command(directory: &Path, address: &str) -> Result<Command> {
    let config = directory.join("registry.yml");
    let storage = format!("{{filesystem: {{rootdirectory: {}/registry}}}}", directory.display());
    let log = "{level: error, accesslog: {disabled: true}}";
    std::fs::write(
        &config,
        format!("version: 0.1\nlog: {log}\nstorage: {storage}\nhttp: {{addr: '{address}'}}\n"),
    )
    .with_context(|| format!("cannot write {}", config.display()))?;
    let mut serve = Command::new("docker-registry");
    serve.arg("serve").arg(config);
    Ok(serve)
}

/// Builds an image from Debian's busybox in `directory`, and pushes it as `image`. Retries the
/// push, because the registry may still be starting.
///
/// # Errors
/// When the image cannot be built or pushed.
pub fn push_busybox(directory: &Path, image: &str) -> Result<()> {
    let layout = format!("{}/layout:busybox", directory.display());
    let mut build = Command::new(cargo::root().join("tests/harness/src/busybox_image.sh"));
    build.args([&layout, "echo hello >greeting", "--config.cmd=sh"]);
    cargo::read(build)?;

    let mut copy = Command::new("skopeo");
    copy.args([
        "--insecure-policy",
        "copy",
        "--quiet",
        "--retry-times=5",
        "--dest-tls-verify=false",
    ]);
    copy.args([format!("oci:{layout}"), format!("docker://{image}")]);
    cargo::read(copy).map(drop)
}
