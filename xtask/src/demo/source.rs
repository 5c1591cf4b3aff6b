//! The scenario with a Dockerfile: builds and deploys a web server, and then a changed page.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use nix::sched::{CloneFlags, unshare};

use super::app;
use super::cluster::Cluster;
use crate::{cargo, host};

const HOST: &str = "site.localhost";
/// The image starts from the machine's busybox, so the build needs no registry.
const DOCKERFILE: &str = r#"FROM scratch
COPY busybox /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
COPY index.html /site/
CMD ["httpd", "-f", "-p", "8000", "-h", "/site"]
"#;

/// Downloads the packages of Buildah, unless they are cached, and returns their directory.
pub fn download_packages() -> Result<PathBuf> {
    let directory = cargo::target()?.join("build-tools");
    let mut download = Command::new(cargo::root().join("tests/harness/src/build_tools.sh"));
    download.arg(&directory);
    cargo::read(download)?;
    Ok(directory)
}

/// Moves this thread and its later children into a new network namespace. A build runs on the
/// bridge network, for which the agent would otherwise turn on the machine's forwarding for good.
pub fn leave_host_network() -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNET).context("cannot create a network namespace")?;
    let mut loopback = Command::new("busybox");
    loopback.args(["ip", "link", "set", "lo", "up"]);
    cargo::read(loopback).map(drop)
}

/// Checks that the router serves the page of each build, and then removes the app.
pub fn run(cluster: &mut Cluster) -> Result<String> {
    let directory = cluster.directory().join("site");
    let busybox = host::find("busybox").context("busybox is not on the PATH")?;
    fs::create_dir(&directory)?;
    fs::copy(busybox, directory.join("busybox"))?;
    fs::write(directory.join("Dockerfile"), DOCKERFILE)?;

    let create = format!("create site -p 8000 --min-healthy-time 1s --route {HOST}");
    let first_s = deploy(cluster, &directory, &create, "one")?;
    let second_s = deploy(cluster, &directory, "update site", "two")?;
    app::run(cluster, ["app", "rm", "site", "--wait"])?;

    Ok(format!("{first_s:.1} s from source to URL, then {second_s:.1} s for a changed line"))
}

/// Writes `text` into the page, and runs `mezzo app COMMAND`. Returns the time in seconds.
fn deploy(cluster: &mut Cluster, directory: &Path, command: &str, text: &str) -> Result<f64> {
    fs::write(directory.join("index.html"), text)?;
    let directory = directory.to_string_lossy();
    println!("  $ mezzo app {command} --build {directory} --wait");

    let start = Instant::now();
    let arguments = ["app"].into_iter().chain(command.split(' '));
    app::run(cluster, arguments.chain(["--build", &directory, "--wait"]))?;

    let page = app::get(cluster, HOST)?;
    ensure!(page == text, "the app answers {page:?}");
    Ok(start.elapsed().as_secs_f64())
}
