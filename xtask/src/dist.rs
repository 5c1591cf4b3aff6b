//! `cargo xtask dist`: the Debian package.
//!
//! The binaries are optimised (`docs/decisions/0002-two-profiles.md`) and stripped. The other files come from
//! `packaging/` and `docs/`. The build is reproducible.

mod libraries;
mod tree;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use self::tree::Tree;
use crate::cargo::{self, Cache};
use crate::{host, packages};

/// Shells and the Debian paths of their completion scripts.
const COMPLETIONS: &[(&str, &str)] = &[
    ("bash", "usr/share/bash-completion/completions/mezzo"),
    ("fish", "usr/share/fish/vendor_completions.d/mezzo.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_mezzo"),
];

/// Results of the build, and the directories where they are installed.
const BINARIES: &[(&str, &str)] =
    &[("mezzo", "usr/bin"), ("mezzo-launcher", "usr/bin"), ("libmezzo_jni.so", "usr/lib/mezzo")];

/// Files of the repository, and where they are installed.
const FILES: &[(&str, &str)] = &[
    ("packaging/mezzo-agent.service", "usr/lib/systemd/system/mezzo-agent.service"),
    ("packaging/mezzo-marathon.service", "usr/lib/systemd/system/mezzo-marathon.service"),
    ("packaging/mezzo-master.service", "usr/lib/systemd/system/mezzo-master.service"),
    ("packaging/mezzo-router.service", "usr/lib/systemd/system/mezzo-router.service"),
    ("packaging/mezzo-services.service", "usr/lib/systemd/system/mezzo-services.service"),
    ("packaging/mezzo-shutdown.service", "usr/lib/systemd/system/mezzo-shutdown.service"),
    ("packaging/mezzo.sysusers", "usr/lib/sysusers.d/mezzo.conf"),
    ("packaging/mezzo-agent.default", "etc/default/mezzo-agent"),
    ("packaging/mezzo-marathon.default", "etc/default/mezzo-marathon"),
    ("packaging/mezzo-master.default", "etc/default/mezzo-master"),
    ("packaging/mezzo-router.default", "etc/default/mezzo-router"),
    ("packaging/mezzo-services.default", "etc/default/mezzo-services"),
    ("packaging/grafana-dashboard.json", "usr/share/mezzo/grafana-dashboard.json"),
    ("packaging/debian/copyright", "usr/share/doc/mezzo/copyright"),
    ("docs/operations/install.md", "usr/share/doc/mezzo/install.md"),
];

/// Control files for dpkg, each with its executable flag.
const CONTROL: &[(&str, bool)] =
    &[("conffiles", false), ("postinst", true), ("prerm", true), ("postrm", true)];

/// Flags of `cargo xtask dist`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Cargo profile of the binaries; `dev` reuses the test build
    #[arg(long, default_value = "release")]
    profile: String,

    /// Debian revision of the package version
    #[arg(long, default_value_t = 1)]
    revision: u32,

    /// Output directory [default: target/dist]
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
}

/// Builds the binaries and the package, and prints the package's path.
///
/// # Errors
/// When a step fails.
pub fn run(options: &Options) -> Result<()> {
    host::prepare(&[packages::PACKAGING])?;
    match options.profile.as_str() {
        "dev" => cargo::build_all(Cache::Incremental)?,
        // Build only the binaries, without test-only features.
        profile => {
            cargo::compile(cargo::release_command(["build", "--locked", "--profile", profile]))?
        }
    }

    let project = Project::read(&options.profile)?;
    let output = match &options.output {
        Some(directory) => directory.clone(),
        None => project.target.join("dist"),
    };
    std::fs::create_dir_all(&output).with_context(|| format!("cannot create {output:?}"))?;
    let package = package(&project, options.revision, &output)?;
    println!("{}", package.display());
    Ok(())
}

/// Project metadata from cargo and git.
struct Project {
    version: String,
    target: PathBuf,
    binaries: PathBuf,
    /// Upper limit for the modification times of the packaged files, in seconds since 1970. It comes from
    /// `SOURCE_DATE_EPOCH`, or else from the last commit.
    epoch: String,
}

impl Project {
    fn read(profile: &str) -> Result<Self> {
        let metadata =
            cargo::read(cargo::command(["metadata", "--no-deps", "--format-version=1"]))?;
        let metadata: Value =
            serde_json::from_str(&metadata).context("cargo printed invalid JSON")?;
        let target =
            metadata["target_directory"].as_str().context("cargo metadata has no target dir")?;
        let packages = metadata["packages"].as_array().context("cargo metadata has no packages")?;
        let mezzo = packages.iter().find(|package| package["name"] == "mezzo");
        let version = mezzo.and_then(|package| package["version"].as_str());
        let version = version.context("cargo metadata has no version of mezzo")?.to_owned();
        let target = PathBuf::from(target);
        let binaries = target.join(if profile == "dev" { "debug" } else { profile });
        let epoch = match std::env::var("SOURCE_DATE_EPOCH") {
            Ok(epoch) => epoch,
            Err(_) => {
                let mut log = Command::new("git");
                log.args(["log", "-1", "--format=%ct"]).current_dir(cargo::root());
                cargo::read(log).context(
                    "cannot read the commit time from git; set \
                 SOURCE_DATE_EPOCH to build without git",
                )?
            }
        };
        Ok(Self { version, target, binaries, epoch: epoch.trim().to_owned() })
    }
}

fn package(project: &Project, revision: u32, output: &Path) -> Result<PathBuf> {
    let version = format!("{}-{revision}", project.version);
    let staging = tempfile::tempdir().context("cannot create a temporary directory")?;
    let tree = Tree::new(staging.path().join("package"))?;

    let mut binaries = Vec::new();
    for (name, directory) in BINARIES {
        let built_binary = project.binaries.join(name);
        let mut strip = Command::new("strip");
        let installed =
            tree.write_file(&format!("{directory}/{name}"), !name.ends_with(".so"), b"")?;
        strip
            .args(["--strip-unneeded", "--remove-section=.comment", "-o"])
            .arg(&installed)
            .arg(&built_binary);
        cargo::run(strip)?;
        binaries.push(installed);
    }
    for (source, destination) in FILES {
        let path = cargo::root().join(source);
        let content = std::fs::read(&path).with_context(|| format!("cannot read {path:?}"))?;
        tree.write_file(destination, false, &content)?;
    }
    let mezzo = tree.path("usr/bin/mezzo");
    for (shell, destination) in COMPLETIONS {
        let mut completion = Command::new(&mezzo);
        completion.args(["completion", shell]);
        tree.write_file(destination, false, cargo::read(completion)?.as_bytes())?;
    }
    // Bundle the libraries only after the last use of the binary above. Bundling makes the binary load its libraries
    // from paths that exist only once the package is installed.
    for binary in &binaries {
        libraries::bundle(&tree, binary)?;
    }
    tree.compress("usr/share/doc/mezzo/changelog.Debian", &changelog(&version, &project.epoch)?)?;

    let depends = libraries::dependencies(staging.path(), &tree, &binaries)?;
    for (name, executable) in CONTROL {
        let path = cargo::root().join("packaging/debian").join(name);
        let content = std::fs::read(&path).with_context(|| format!("cannot read {path:?}"))?;
        tree.write_file(&format!("DEBIAN/{name}"), *executable, &content)?;
    }
    tree.write_file("DEBIAN/md5sums", false, tree.md5sums()?.as_bytes())?;
    let architecture = cargo::read(command("dpkg", &["--print-architecture"]))?;
    let architecture = architecture.trim();
    let control = control(&version, architecture, &depends, tree.kilobytes()?);
    tree.write_file("DEBIAN/control", false, control.as_bytes())?;

    let package = output.join(format!("mezzo_{version}_{architecture}.deb"));
    // xz is too slow for the large programs of a development build.
    let compression = if project.binaries.ends_with("debug") { "-Zgzip" } else { "-Zxz" };
    let mut build = command("dpkg-deb", &["--root-owner-group", compression, "-z3", "--build"]);
    // dpkg-deb clamps modification times to this value.
    build.env("SOURCE_DATE_EPOCH", &project.epoch).arg(tree.root()).arg(&package);
    cargo::run(build)?;
    Ok(package)
}

fn command(program: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(program);
    command.args(arguments);
    command
}

fn control(version: &str, architecture: &str, depends: &str, kilobytes: u64) -> String {
    format!(
        "Package: mezzo\n\
         Version: {version}\n\
         Architecture: {architecture}\n\
         Maintainer: The Mezzo authors <mezzo@localhost>\n\
         Installed-Size: {kilobytes}\n\
         Depends: {depends}, systemd\n\
         Recommends: nftables\n\
         Suggests: containernetworking-plugins\n\
         Section: admin\n\
         Priority: optional\n\
         Description: datacenter kernel with two-level scheduling\n \
         A master offers the resources of many machines to frameworks, frameworks decide\n \
         what runs where, and an agent on each machine isolates and runs it. Clients of\n \
         Apache Mesos' v1 HTTP API work unchanged.\n \
         .\n \
         The package holds the master, the agent and the command line. Neither daemon is\n \
         enabled by the installation: see /usr/share/doc/mezzo/install.md.\n"
    )
}

fn changelog(version: &str, epoch: &str) -> Result<Vec<u8>> {
    let mut date = command("date", &["--utc", "--rfc-email"]);
    date.env("LC_ALL", "C").arg(format!("--date=@{epoch}"));
    let date = cargo::read(date)?;
    let text = format!(
        "mezzo ({version}) stable; urgency=medium\n\n  * Built from the sources of this version.\n\n \
         -- The Mezzo authors <mezzo@localhost>  {}\n",
        date.trim()
    );
    Ok(text.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_file_has_fields_and_folded_description() {
        let text = control("0.1.0-2", "amd64", "libc6 (>= 2.34)", 12_345);
        assert!(text.contains("\nVersion: 0.1.0-2\n"));
        assert!(text.contains("\nDepends: libc6 (>= 2.34), systemd\n"));
        let (_, description) =
            text.split_once("\nDescription: ").expect("the control file should have a description");
        assert!(description.lines().skip(1).all(|line| line.starts_with(' ')), "{description}");
    }

    #[test]
    fn all_packaged_files_exist() {
        let control = CONTROL.iter().map(|(name, _)| format!("packaging/debian/{name}"));
        for source in FILES.iter().map(|(source, _)| (*source).to_owned()).chain(control) {
            assert!(cargo::root().join(&source).is_file(), "{source}");
        }
    }
}
