//! The suite `upgrade`: builds the previous release once, and passes its programs to the tests.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result};

use crate::nextest::{Report, Run};
use crate::scope::Scope;
use crate::{cargo, host};

/// The commit of release 0.2.
const COMMIT: &str = "728620442cc7e40106cfe183e5dd3a9558e3ec25";

/// Builds the previous release, unless it is cached.
///
/// # Errors
/// When this clone lacks the commit, or the build fails.
pub fn prepare() -> Result<()> {
    let cache = cache_directory()?;
    // A cached program stops working when the checkout with its prebuilt RocksDB is deleted.
    if host::succeeds(&cache.join("mezzo").to_string_lossy(), &["--version"]) {
        return Ok(());
    }

    // Below the root, Cargo also reads this checkout's configuration, which names the prebuilt
    // libraries.
    let sources = cargo::root().join("target").join(COMMIT);
    extract(&sources)?;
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
    let previous = cache_directory()?.join("mezzo");
    Run::new("upgrade", scope)?.variable("MEZZO_PREVIOUS", previous).execute(filters, report)
}

fn cache_directory() -> Result<PathBuf> {
    let caches = match env::var_os("XDG_CACHE_HOME") {
        Some(directory) if !directory.is_empty() => PathBuf::from(directory),
        _ => env::home_dir().context("cannot find the home directory; set HOME")?.join(".cache"),
    };
    Ok(caches.join("mezzo/releases").join(COMMIT))
}

/// Writes the commit's files to `sources`. They get the commit's time, so an interrupted build can
/// resume.
fn extract(sources: &Path) -> Result<()> {
    let archive = tempfile::NamedTempFile::new().context("cannot create a temporary file")?;
    let mut git = cargo::in_workspace("git");
    git.args(["archive", COMMIT, "--output"]).arg(archive.path());
    cargo::read(git).context(
        "cannot read the previous release from Git; in a shallow clone, run `git fetch --unshallow`",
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
