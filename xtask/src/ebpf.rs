//! The eBPF objects: built by `cargo xtask build-ebpf`, committed, embedded by every other build.
//!
//! The build is reproducible: local paths are remapped, and only the debug information that the
//! kernel reads is kept. The same sources and tool versions produce the same bytes.

mod manifest;
mod toolchain;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use self::manifest::Manifest;
use self::toolchain::Toolchain;
use crate::cargo;
use crate::digest::{digest, list_digests};
use crate::nextest::{Report, Run};
use crate::scope::Scope;

/// Source directory of the programs, relative to the repository's root.
const SOURCES: &str = "agent-ebpf";
const OBJECT_DIR: &str = "agent-ebpf/object";
/// Names of the objects. The manifest has the digest of their concatenation.
const OBJECTS: [&str; 2] = ["mezzo-agent-ebpf", "mezzo-agent-fast-path"];
const TARGET: &str = "bpfel-unknown-none";

/// Compiler flags, except those that contain local paths. They are hashed with the sources into the
/// manifest's source digest, so changing a flag requires rebuilding the object.
const FLAGS: &[&str] = &[
    // Set a fixed target architecture, so that every host builds the same object. The setting only
    // affects access to CPU registers, which the eBPF programs do not read.
    "--cfg=bpf_target_arch=\"x86_64\"",
    "-Cdebuginfo=2",
    "-Clink-arg=--btf",
];

/// Builds the objects and writes them with their manifest.
///
/// # Errors
/// When tools are missing and cannot be installed, or the programs do not compile.
pub fn build() -> Result<()> {
    let toolchain = Toolchain::prepare()?;
    let objects = compile(&toolchain, &cargo::root().join(OBJECT_DIR))?;
    let manifest = Manifest::new(&objects, &sources_digest()?, &toolchain);
    manifest.write()?;
    println!("{OBJECT_DIR}: {} bytes, sha256 {}", objects.len(), manifest.object);
    Ok(())
}

/// Rebuilds the eBPF object and checks it. If the installed tools have the versions in the
/// manifest, the new object must equal the committed object. Otherwise the new object must pass the
/// tests that load it into the kernel.
///
/// # Errors
/// When the check fails, or for the same reasons as [`build`].
pub fn check(report: &mut Report) -> Result<()> {
    verify()?;
    let committed = Manifest::read()?;
    let toolchain = Toolchain::prepare()?;
    let directory = cargo::target()?.join("ebpf");
    let objects = compile(&toolchain, &directory)?;
    let built = Manifest::new(&objects, &sources_digest()?, &toolchain);

    if built.same_tools(&committed) {
        if built.object != committed.object {
            bail!(
                "the rebuilt eBPF object file (sha256 {}) differs from the committed one (sha256 {}), \
                 although both were built with the same tool versions; run `cargo xtask build-ebpf` \
                 and commit the result",
                built.object,
                committed.object
            );
        }
        println!("the committed object matches a fresh build");
        return Ok(());
    }

    println!(
        "this build used {}, the committed object used {}; the tools differ, so the object is tested instead of \
         compared",
        built.tools(),
        committed.tools()
    );
    let path = object_path(&directory, OBJECTS[0]);
    let tests = Run::new("default", &Scope::test_program("kernel")?)?;
    tests.variable("MEZZO_EBPF_OBJECT", &path).execute(&[], report)
}

/// Checks that the committed object and its sources match the manifest. Needs no eBPF tools.
///
/// # Errors
/// When a digest differs.
pub fn verify() -> Result<()> {
    let manifest = Manifest::read()?;
    let objects = read_objects(&cargo::root().join(OBJECT_DIR))?;
    if digest(&objects) != manifest.object {
        bail!("{OBJECT_DIR} does not match its manifest; run `cargo xtask build-ebpf`");
    }
    if sources_digest()? != manifest.sources {
        bail!("{SOURCES} changed after its object file was built; run `cargo xtask build-ebpf`");
    }
    Ok(())
}

/// Returns the digest of all build inputs: file names, file contents and [`FLAGS`].
fn sources_digest() -> Result<String> {
    let paths = ["Cargo.toml", "Cargo.lock", "src", "common/Cargo.toml", "common/src"];
    let listing = list_digests(&cargo::root().join(SOURCES), &paths)? + &FLAGS.join(" ");
    Ok(digest(listing.as_bytes()))
}

/// Compiles the programs into stripped objects in `directory`, and returns their concatenation.
fn compile(toolchain: &Toolchain, directory: &Path) -> Result<Vec<u8>> {
    let sources = cargo::root().join(SOURCES);
    let target = cargo::target()?.join("ebpf/build");
    // Fetch the dependencies before calling `flags`. That function remaps the paths of cargo's
    // registry directories, which may not exist until the fetch.
    let mut fetch = cargo::command(["fetch", "--locked"]);
    fetch.current_dir(&sources);
    cargo::run(fetch)?;

    let mut build =
        cargo::command(["build", "--locked", "--release", "-Zbuild-std=core", "--target"]);
    build.arg(TARGET).arg("--target-dir").arg(&target).current_dir(&sources);
    // RUSTC_BOOTSTRAP enables the nightly feature build-std for this command only.
    build.env("RUSTC_BOOTSTRAP", "1").env("RUSTC", &toolchain.rustc);
    build.env("CARGO_ENCODED_RUSTFLAGS", flags(toolchain)?).env("PATH", toolchain.path()?);
    // Remove the environment variables that would change the bytes of the compiled object.
    // `CARGO_INCREMENTAL` is among them because an incremental build uses smaller codegen units.
    for name in [
        "RUSTFLAGS",
        "RUSTC_WRAPPER",
        "RUSTC_WORKSPACE_WRAPPER",
        "CARGO_BUILD_TARGET",
        "CARGO_INCREMENTAL",
    ] {
        build.env_remove(name);
    }
    cargo::run(build)?;

    for name in OBJECTS {
        let built = target.join(TARGET).join("release").join(name);
        let mut strip = Command::new(toolchain.strip_program());
        strip.arg("-g").arg("-o").arg(object_path(directory, name)).arg(built);
        cargo::run(strip)?;
    }
    read_objects(directory)
}

/// Returns the concatenation of the objects in `directory`.
fn read_objects(directory: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for name in OBJECTS {
        let path = object_path(directory, name);
        bytes.extend(std::fs::read(&path).with_context(|| format!("cannot read {path:?}"))?);
    }
    Ok(bytes)
}

fn object_path(directory: &Path, name: &str) -> PathBuf {
    directory.join(name).with_extension("o")
}

/// Returns [`FLAGS`] plus the flags that remap local paths.
fn flags(toolchain: &Toolchain) -> Result<OsString> {
    let mut flags = Vec::from_iter(FLAGS.iter().map(OsString::from));
    let mut remap = |from: &Path, to: &str| {
        let mut flag = OsString::from("--remap-path-prefix=");
        flag.push(from);
        flag.push("=");
        flag.push(to);
        flags.push(flag);
    };

    remap(&toolchain.library, "/rust");
    if let Ok(canonical_path) = toolchain.library.canonicalize() {
        remap(&canonical_path, "/rust");
    }
    for registry in registries()? {
        remap(&registry, "/registry");
    }
    remap(cargo::root(), "/mezzo");
    // Remap the target directory separately, because `CARGO_TARGET_DIR` may be outside the
    // repository.
    remap(&cargo::target()?, "/mezzo/target");

    Ok(flags.join(&OsString::from("\u{1f}")))
}

/// Returns cargo's directories of unpacked crates, one per registry.
fn registries() -> Result<Vec<PathBuf>> {
    let home = match std::env::var_os("CARGO_HOME") {
        Some(home) => PathBuf::from(home),
        None => {
            PathBuf::from(std::env::var_os("HOME").context("neither CARGO_HOME nor HOME is set")?)
                .join(".cargo")
        }
    };

    let sources = home.join("registry/src");
    let entries =
        std::fs::read_dir(&sources).with_context(|| format!("cannot list {sources:?}"))?;
    let mut directories = Vec::from_iter(entries.flatten().map(|entry| entry.path()));
    directories.sort();
    Ok(directories)
}
