//! The eBPF object: built by `cargo xtask build-ebpf`, committed, embedded by every ordinary build.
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
const OBJECT: &str = "agent-ebpf/object/mezzo-agent-ebpf.o";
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

/// Builds the object and writes it with its manifest.
///
/// # Errors
/// When tools are missing and cannot be installed, or the programs do not compile.
pub fn build() -> Result<()> {
    let toolchain = Toolchain::prepare()?;
    let object = compile(&toolchain)?;
    let manifest = Manifest::new(&object, &sources_digest()?, &toolchain);
    let path = cargo::root().join(OBJECT);
    std::fs::write(&path, &object).with_context(|| format!("cannot write {path:?}"))?;
    manifest.write()?;
    println!("{OBJECT}: {} bytes, sha256 {}", object.len(), manifest.object);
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
    let object = compile(&toolchain)?;
    let built = Manifest::new(&object, &sources_digest()?, &toolchain);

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
    let path = cargo::target()?.join("ebpf/fresh.o");
    std::fs::write(&path, &object).with_context(|| format!("cannot write {path:?}"))?;
    let tests = Run::new("default", &Scope::test_program("kernel")?)?;
    tests.variable("MEZZO_EBPF_OBJECT", &path).execute(&[], report)
}

/// Checks that the committed object and its sources match the manifest. Needs no eBPF tools.
///
/// # Errors
/// When a digest differs.
pub fn verify() -> Result<()> {
    let manifest = Manifest::read()?;
    let path = cargo::root().join(OBJECT);
    let object = std::fs::read(&path).with_context(|| format!("cannot read {path:?}"))?;
    if digest(&object) != manifest.object {
        bail!("{OBJECT} does not match its manifest; run `cargo xtask build-ebpf`");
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

/// Compiles the programs and returns the stripped object.
fn compile(toolchain: &Toolchain) -> Result<Vec<u8>> {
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

    let built = target.join(TARGET).join("release/mezzo-agent-ebpf");
    let stripped = cargo::target()?.join("ebpf/stripped.o");
    let mut strip = Command::new(toolchain.strip_program());
    strip.arg("-g").arg("-o").arg(&stripped).arg(&built);
    cargo::run(strip)?;
    std::fs::read(&stripped).with_context(|| format!("cannot read {stripped:?}"))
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
