//! The eBPF toolchain: a rustc with the sources of `core`, its LLVM version, and a linker built
//! with that LLVM.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{apt, cargo, packages};

/// Version of rustc that built the committed object. Preferred if several compilers are installed.
const RUSTC_VERSION: &str = "1.96.0";
/// Version of bpf-linker. Changing it changes the object.
pub const LINKER_VERSION: &str = "0.13.0";
/// LLVM version of Debian's `rustc-web`.
const PACKAGED_LLVM: &str = "22";

/// A compiler and its matching tools.
pub struct Toolchain {
    pub rustc: PathBuf,
    /// Release of rustc, such as "1.96.0".
    pub release: String,
    /// The compiler's LLVM version, such as "22.1.8".
    pub llvm: String,
    /// The standard library's sources.
    pub library: PathBuf,
}

impl Toolchain {
    /// Finds a compiler that has the standard library's sources. Tries `EBPF_RUSTC`, rustup and
    /// `/usr/bin` in this order, and otherwise installs Debian's compiler. Builds `bpf-linker` if
    /// it is missing.
    ///
    /// # Errors
    /// When a tool is missing and cannot be installed.
    pub fn prepare() -> Result<Self> {
        if find().is_none() {
            apt::install(packages::RUSTC_WITH_SOURCES, &[])?;
        }
        let toolchain = find().context(
            "found no rustc with the standard library's sources; install Debian's rustc-web \
             and rust-web-src, run `rustup component add rust-src`, or set EBPF_RUSTC to a \
             suitable compiler",
        )?;

        let major = toolchain.llvm_major();
        if !toolchain.llvm_prefix().join("bin/llvm-config").exists() {
            if major != PACKAGED_LLVM {
                bail!("{:?} is built with LLVM {major}; install llvm-{major}-dev", toolchain.rustc);
            }
            apt::install(packages::LLVM, &[])?;
        }

        toolchain.prepare_linker()?;
        Ok(toolchain)
    }

    /// Returns `PATH` with the linker's directory prepended.
    pub fn path(&self) -> Result<OsString> {
        let old_path = std::env::var_os("PATH").unwrap_or_default();
        let linker_bin = std::iter::once(self.linker_directory()?.join("bin"));
        std::env::join_paths(linker_bin.chain(std::env::split_paths(&old_path)))
            .context("invalid PATH")
    }

    /// Returns the program that strips objects, from the same LLVM version as the compiler.
    pub fn strip_program(&self) -> PathBuf {
        self.llvm_prefix().join("bin/llvm-strip")
    }

    fn prepare_linker(&self) -> Result<()> {
        let linker_directory = self.linker_directory()?;
        if linker_directory.join("bin/bpf-linker").exists() {
            return Ok(());
        }

        // Install bpf-linker into a directory of its own. Unset `RUSTFLAGS`, because flags meant
        // for Mezzo may not suit it.
        let mut install =
            cargo::command(["install", "bpf-linker", "--locked", "--no-default-features"]);
        install
            .args(["--version", LINKER_VERSION, "--features"])
            .arg(format!("llvm-{}", self.llvm_major()));
        install.arg("--root").arg(&linker_directory);
        install.arg("--target-dir").arg(cargo::target()?.join("ebpf/linker"));
        install.env("LLVM_PREFIX", self.llvm_prefix()).env_remove("RUSTFLAGS");
        cargo::run(install)
    }

    /// Returns the linker's directory, which is specific to the linker and LLVM versions.
    fn linker_directory(&self) -> Result<PathBuf> {
        let name = format!("ebpf/bpf-linker-{LINKER_VERSION}-llvm-{}", self.llvm_major());
        Ok(cargo::target()?.join(name))
    }

    fn llvm_prefix(&self) -> PathBuf {
        PathBuf::from(format!("/usr/lib/llvm-{}", self.llvm_major()))
    }

    fn llvm_major(&self) -> &str {
        self.llvm.split('.').next().unwrap_or_default()
    }

    /// Inspects a compiler. Returns `None` if it fails to run or lacks the library sources.
    fn inspect(rustc: PathBuf) -> Option<Self> {
        let run = |arguments: &[&str]| {
            let output = Command::new(&rustc).args(arguments).output().ok()?;
            output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
        };

        let library = Path::new(run(&["--print", "sysroot"])?.trim()).join("lib/rustlib/src/rust");
        // Cargo's `build-std`, which compiles `core` for the eBPF target, needs this file.
        if !library.join("library/Cargo.lock").exists() {
            return None;
        }

        let version = run(&["-vV"])?;
        let field = |name: &str| {
            version.lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()))
        };
        let release = field("release:")?;
        let llvm = field("LLVM version:")?;
        Some(Toolchain { rustc, release, llvm, library })
    }
}

fn find() -> Option<Toolchain> {
    if let Some(rustc) = std::env::var_os("EBPF_RUSTC") {
        return Toolchain::inspect(rustc.into());
    }
    let toolchains = Vec::from_iter(compilers().into_iter().filter_map(Toolchain::inspect));
    let pinned = toolchains.iter().position(|toolchain| toolchain.release == RUSTC_VERSION);
    toolchains.into_iter().nth(pinned.unwrap_or(0))
}

/// Returns the installed compilers of rustup and the system.
fn compilers() -> Vec<PathBuf> {
    let rustup = std::env::var_os("RUSTUP_HOME").map(PathBuf::from);
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".rustup"));
    let toolchains = rustup.or_else(home).map(|rustup| rustup.join("toolchains"));
    let entries = toolchains.and_then(|path| std::fs::read_dir(path).ok()).into_iter().flatten();
    let mut paths = Vec::from_iter(entries.flatten().map(|entry| entry.path().join("bin/rustc")));
    paths.sort();
    paths.push("/usr/bin/rustc".into());
    paths.retain(|rustc| rustc.exists());
    paths
}
