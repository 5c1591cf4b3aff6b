//! The web interface: built by `cargo xtask build-web`, committed in `web/dist`, embedded by every
//! ordinary build.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::digest::{digest, list_digests};
use crate::{cargo, prebuilt};

/// Inputs of the build, relative to `web`.
const SOURCES: &[&str] =
    &["index.html", "package-lock.json", "src", "tsconfig.json", "vite.config.ts"];
/// File with the digests of the sources and of the built files.
const MANIFEST: &str = "dist.sha256";

/// Builds `web/dist` and writes its manifest.
///
/// # Errors
/// When the tools cannot be installed, or the build fails.
pub fn build() -> Result<()> {
    run_script("build", &[])?;
    let web = directory();
    std::fs::write(web.join(MANIFEST), manifest(&web)?)
        .with_context(|| format!("cannot write web/{MANIFEST}"))
}

/// Checks that the committed files and their sources match the manifest. Needs no Node.js.
///
/// # Errors
/// When a digest differs.
pub fn verify() -> Result<()> {
    let web = directory();
    let committed = std::fs::read_to_string(web.join(MANIFEST))
        .with_context(|| format!("cannot read web/{MANIFEST}"))?;
    ensure!(
        committed == manifest(&web)?,
        "web/dist does not match its sources; run `cargo xtask build-web` and commit the result"
    );
    Ok(())
}

/// Runs a script of `web/package.json`.
///
/// # Errors
/// When the tools cannot be installed, or the script fails.
pub fn run_script(name: &str, arguments: &[&str]) -> Result<()> {
    prepare()?;
    npm(&[&["run", name, "--"], arguments].concat())
}

/// Installs Node.js and the locked packages, unless they are installed already.
///
/// # Errors
/// When an installation fails.
pub fn prepare() -> Result<()> {
    prebuilt::install_node()?;
    let locked = list_digests(&directory(), &["package-lock.json"])?;
    let stamp = directory().join("node_modules/.installed");
    if std::fs::read_to_string(&stamp).is_ok_and(|installed| installed == locked) {
        return Ok(());
    }
    npm(&["ci"])?;
    std::fs::write(&stamp, locked).with_context(|| format!("cannot write {stamp:?}"))
}

fn npm(arguments: &[&str]) -> Result<()> {
    let mut command = cargo::in_workspace("npm");
    command.args(arguments).current_dir(directory());
    cargo::run(command)
}

fn manifest(web: &Path) -> Result<String> {
    let sources = digest(list_digests(web, SOURCES)?.as_bytes());
    let built = digest(list_digests(web, &["dist"])?.as_bytes());
    Ok(format!("sources {sources}\ndist {built}\n"))
}

fn directory() -> PathBuf {
    cargo::root().join("web")
}
