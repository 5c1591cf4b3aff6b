//! The suite `upgrade`: builds earlier releases once, and passes their programs to the tests.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result};

use crate::nextest::{Report, Run};
use crate::scope::Scope;
use crate::{cargo, host};

/// The commit of release 0.3.
const PREVIOUS: &str = "e08002e062d44b8fa278e7313b5da7a080752ef7";
/// The commit of release 0.2, whose Compose services have their own volumes.
const OLDEST: &str = "728620442cc7e40106cfe183e5dd3a9558e3ec25";

/// Builds the earlier releases, unless they are cached.
///
/// # Errors
/// When this clone lacks a commit, or a build fails.
pub fn prepare() -> Result<()> {
    prepare_release(PREVIOUS)?;
    prepare_release(OLDEST)
}

fn prepare_release(commit: &str) -> Result<()> {
    let cache = cache_directory(commit)?;
    // A cached program stops working when the checkout with its prebuilt RocksDB is deleted.
    if host::succeeds(&cache.join("mezzo").to_string_lossy(), &["--version"]) {
        return Ok(());
    }

    // Below the root, Cargo also reads this checkout's configuration, which names the prebuilt
    // libraries.
    let sources = cargo::root().join("target").join(commit);
    extract(commit, &sources)?;
    build(&sources)?;

    fs::create_dir_all(&cache).with_context(|| format!("cannot create {}", cache.display()))?;
    // `mezzo` comes last, because it marks the cache as complete.
    for program in ["mezzo-launcher", "mezzo"] {
        fs::copy(sources.join("target/debug").join(program), cache.join(program))
            .with_context(|| format!("cannot copy {program} to {}", cache.display()))?;
    }
    fs::remove_dir_all(&sources).with_context(|| format!("cannot remove {}", sources.display()))
}

/// Runs the tests whose names contain one of the `filters`, or all tests if there are no filters.
///
/// # Errors
/// When a test fails.
pub fn run(scope: &Scope, filters: &[String], report: &mut Report) -> Result<()> {
    Run::new("upgrade", scope)?
        .variable("MEZZO_PREVIOUS", cache_directory(PREVIOUS)?.join("mezzo"))
        .variable("MEZZO_OLDEST", cache_directory(OLDEST)?.join("mezzo"))
        .execute(filters, report)
}

fn cache_directory(commit: &str) -> Result<PathBuf> {
    let caches = match env::var_os("XDG_CACHE_HOME") {
        Some(directory) if !directory.is_empty() => PathBuf::from(directory),
        _ => env::home_dir().context("cannot find the home directory; set HOME")?.join(".cache"),
    };
    Ok(caches.join("mezzo/releases").join(commit))
}

/// Writes the commit's files to `sources`. They get the commit's time, so an interrupted build can
/// resume.
fn extract(commit: &str, sources: &Path) -> Result<()> {
    let archive = tempfile::NamedTempFile::new().context("cannot create a temporary file")?;
    let mut git = cargo::in_workspace("git");
    git.args(["archive", commit, "--output"]).arg(archive.path());
    cargo::read(git).context(
        "cannot read an earlier release from Git; in a shallow clone, run `git fetch --unshallow`",
    )?;
    fs::create_dir_all(sources).with_context(|| format!("cannot create {}", sources.display()))?;
    let mut tar = cargo::in_workspace("tar");
    tar.args(["--extract", "--file"]).arg(archive.path()).current_dir(sources);
    cargo::run(tar)
}

fn build(sources: &Path) -> Result<()> {
    let mut build = cargo::command(["build", "--locked", "--target-dir=target"]);
    build.args(["--package=mezzo", "--package=mezzo-agent-launcher"]);
    build.env("CARGO_INCREMENTAL", "0").current_dir(sources);
    // A newer compiler finds more in the lints that the release denies.
    build.env("CARGO_ENCODED_RUSTFLAGS", "--cap-lints=allow");
    cargo::run(build)
}
