//! `cargo xtask dist`: the files of a release (`docs/develop/release.md`).
//!
//! - `programs`: builds the programs for Linux.
//! - `linux`: the files that the Debian package and the tar archive install; `libraries` handles
//!   their shared libraries.
//! - `debian`, `archives`: the formats, each packed from a `tree`.
//! - `licenses`: the licences of the dependencies.
//! - `pgo`: profile-guided optimisation.

mod archives;
mod debian;
mod libraries;
mod licenses;
mod linux;
mod pgo;
mod programs;
mod tree;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use self::programs::Programs;
use crate::architecture::Architecture;
use crate::digest::digest;
use crate::packages::WINDOWS_PACKAGING;
use crate::{apt, cargo, client};

/// The version of all crates in the workspace.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Flags of `cargo xtask dist`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Formats to build
    #[arg(value_name = "FORMAT", default_values = ["deb", "tar", "windows"])]
    formats: Vec<Format>,

    /// Architecture of the formats for Linux [default: that of this machine]
    #[arg(long, conflicts_with = "pgo")]
    arch: Option<Architecture>,

    /// Cargo profile of the binaries; `dev` reuses the test build
    #[arg(long, default_value = "release")]
    profile: String,

    /// Use profile-guided optimisation for Linux, which builds twice (needs root and micromamba)
    #[arg(long, conflicts_with = "profile")]
    pgo: bool,

    /// Debian revision of the package version
    #[arg(long, default_value_t = 1)]
    revision: u32,

    /// Output directory [default: target/dist]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

impl Options {
    /// Selects both formats for Linux, with the profile `dev`.
    pub fn for_tests(architecture: Architecture, output: &Path) -> Self {
        Self {
            formats: vec![Format::Deb, Format::Tar],
            arch: Some(architecture),
            profile: "dev".to_owned(),
            pgo: false,
            revision: 1,
            output: Some(output.to_owned()),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Format {
    /// Debian package
    Deb,
    /// Archive with an installer, for other Linux distributions
    Tar,
    /// Zip archive of the client for Windows
    Windows,
}

/// Builds the selected formats, their lists of licences and the checksums, and prints their paths.
///
/// # Errors
/// When a step fails.
pub fn run(options: &Options) -> Result<()> {
    let wants = |format| options.formats.contains(&format);
    let release = Release::new(options)?;

    // The client comes first, so that a missing tool shows before the long build of the daemons.
    if wants(Format::Windows) {
        apt::install(WINDOWS_PACKAGING, &[])?;
        let program = client::build_windows(&options.profile)?;
        let name = format!("mezzo-{VERSION}-windows-x86_64");
        let licenses = release.write(&format!("{name}-licenses.txt"), &licenses::windows()?)?;
        archives::zip(&release, &name, &program, &licenses)?;
    }

    if wants(Format::Deb) || wants(Format::Tar) {
        let programs = Programs::build(options)?;
        let name = format!("mezzo-{VERSION}-linux-{}", programs.architecture().linux_name());
        let licenses = licenses::linux(&programs)?;
        let licenses = release.write(&format!("{name}-licenses.txt"), &licenses)?;
        if wants(Format::Deb) {
            debian::package(&release, &programs, options.revision, &licenses)?;
        }
        if wants(Format::Tar) {
            archives::tar(&release, &programs, &name, &licenses)?;
        }
    }

    release.write_checksums()
}

/// The settings that all formats share.
struct Release {
    output: PathBuf,
    /// Modification time of the packaged files, in seconds since 1970.
    epoch: String,
}

impl Release {
    fn new(options: &Options) -> Result<Self> {
        let output = match &options.output {
            Some(directory) => std::path::absolute(directory)?,
            None => cargo::target()?.join("dist"),
        };
        fs::create_dir_all(&output).with_context(|| format!("cannot create {output:?}"))?;

        let epoch = std::env::var("SOURCE_DATE_EPOCH").or_else(|_| commit_time())?;
        Ok(Self { output, epoch: epoch.trim().to_owned() })
    }

    /// Writes a file in the output directory, and returns its path.
    fn write(&self, name: &str, content: &str) -> Result<PathBuf> {
        let path = self.output.join(name);
        fs::write(&path, content).with_context(|| format!("cannot write {path:?}"))?;
        Ok(path)
    }

    /// Writes `SHA256SUMS` for all files of this version, including the formats of earlier runs,
    /// and prints their paths.
    fn write_checksums(&self) -> Result<()> {
        let debian_version = debian::upstream_version(VERSION);
        let prefixes = [format!("mezzo-{VERSION}-"), format!("mezzo_{debian_version}-")];
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.output).context("cannot list the output directory")? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.path().is_file() && prefixes.iter().any(|prefix| name.starts_with(prefix)) {
                names.push(name);
            }
        }
        names.sort_unstable();

        let mut sums = String::new();
        for name in names {
            let path = self.output.join(&name);
            sums.push_str(&format!("{}  {name}\n", digest(&read(&path)?)));
            println!("{}", path.display());
        }
        println!("{}", self.write("SHA256SUMS", &sums)?.display());
        Ok(())
    }
}

fn commit_time() -> Result<String> {
    let mut log = command("git", &["log", "-1", "--format=%ct"]);
    log.current_dir(cargo::root());
    cargo::read(log)
        .context("cannot read the commit time from git; set SOURCE_DATE_EPOCH to build without git")
}

/// Reads a file. A relative path begins at the repository's root.
fn read(path: impl AsRef<Path>) -> Result<Vec<u8>> {
    let path = cargo::root().join(path);
    fs::read(&path).with_context(|| format!("cannot read {path:?}"))
}

fn command(program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changelog_describes_this_version() {
        let changelog = String::from_utf8(read("CHANGELOG.md").unwrap()).unwrap();
        assert!(changelog.contains(&format!("\n## {VERSION}\n")));
    }
}
