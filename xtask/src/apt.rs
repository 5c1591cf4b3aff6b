//! Installs Debian packages without enabling or starting their services.

use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use anyhow::{Context, Result, bail, ensure};
use nix::unistd::{AccessFlags, access};

use crate::packages::Package;
use crate::{cargo, host};

/// Directory with replacements for the programs through which packages enable and start their
/// services.
const SERVICE_GUARDS: &str = "xtask/no-services";

/// Returns whether this process can install packages, as root or through `sudo` without a password.
pub fn can_install() -> bool {
    static CAN_INSTALL: LazyLock<bool> = LazyLock::new(|| {
        host::on_path("apt-get") && (can_write_database() || has_sudo_without_password())
    });
    *CAN_INSTALL
}

fn can_write_database() -> bool {
    access("/var/lib/dpkg", AccessFlags::W_OK).is_ok()
}

fn has_sudo_without_password() -> bool {
    host::succeeds("sudo", &["--non-interactive", "env", "true"])
}

/// Installs the missing packages. Without the permission to do so, names them all in one `apt-get`
/// command.
///
/// # Errors
/// When the installation fails, or when it is not permitted and a package in `required` is missing.
pub fn install(required: &[Package], optional: &[Package]) -> Result<()> {
    let mut missing = [required, optional].concat();
    missing.sort_by_key(|package| package.name);
    missing.dedup_by_key(|package| package.name);
    missing.retain(|package| !package.is_present());
    if missing.is_empty() {
        return Ok(());
    }

    for package in &missing {
        println!("missing: {} ({})", package.name, package.purpose);
    }
    let names = Vec::from_iter(missing.iter().map(|package| package.name));
    let advice = manual_advice(&names);
    if !can_install() {
        ensure!(
            required.iter().all(Package::is_present),
            "cannot continue without the missing packages; {advice}"
        );
        println!("Continuing without the missing packages. To install them, {advice}");
        return Ok(());
    }

    // The package lists may be outdated, and a fresh image often has no lists. One broken source
    // must not stop the installation from the other sources.
    if let Err(error) = apt_get(&["update"]) {
        eprintln!("warning: {error:#}");
    }
    let arguments = [&["install", "--yes", "--no-install-recommends"], names.as_slice()].concat();
    if let Err(error) = apt_get(&arguments) {
        bail!("{error:#}; fix the cause above and try again, or {advice}");
    }

    if let Some(package) = missing.iter().find(|package| !package.is_present()) {
        bail!(
            "installed {0}, but its files are missing; run `apt-get reinstall {0}`",
            package.name
        );
    }
    Ok(())
}

/// Returns the end of a sentence that tells the user how to install the packages `names`.
fn manual_advice(names: &[&str]) -> String {
    let mut command = format!("apt-get install --no-install-recommends {}", names.join(" "));
    if !host::on_path("apt-get") {
        return format!("run your system's equivalent of this command:\n\n    {command}\n");
    }
    // The registry would listen on all addresses. An administrator must not use `SERVICE_GUARDS`
    // against that, because root would run scripts that the owner of the checkout can change.
    if names.contains(&"docker-registry") {
        command.insert_str(0, "systemctl mask docker-registry   # keeps its service off\n    ");
    }
    format!("run this as root, after `apt-get update`:\n\n    {command}\n")
}

fn apt_get(arguments: &[&str]) -> Result<()> {
    let mut command = if can_write_database() {
        Command::new("env")
    } else {
        let mut sudo = Command::new("sudo");
        sudo.args(["--non-interactive", "env"]);
        sudo
    };

    command.args(["DEBIAN_FRONTEND=noninteractive", "NEEDRESTART_SUSPEND=1", "apt-get", "--quiet"]);
    // Another installation may hold apt's lock.
    command.args(["-o", "DPkg::Lock::Timeout=600"]);
    // Unlike a `policy-rc.d`, a search path also keeps services disabled, and leaves nothing behind
    // after Ctrl-C.
    let guards = cargo::root().join(SERVICE_GUARDS);
    command.arg("-o").arg(format!("DPkg::Path={}:/usr/sbin:/usr/bin:/sbin:/bin", guards.display()));
    command.args(arguments);
    cargo::run(command)
}

/// Returns the path of a program. If the program is not on `PATH`, unpacks its Debian package in
/// the target directory. Unlike an installation, unpacking needs no root.
///
/// # Errors
/// When the package cannot be downloaded, or lacks the program.
pub fn find_or_unpack(program: &str, package: &str) -> Result<PathBuf> {
    if let Some(path) = host::find(program) {
        return Ok(path);
    }

    let directory = cargo::binaries()?.join(package);
    let path = directory.join("usr/bin").join(program);
    if !path.exists() {
        std::fs::create_dir_all(&directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        // Keep apt from switching to its unprivileged user `_apt`, which cannot write below
        // `target`.
        let script = format!(
            "apt-get --quiet -o APT::Sandbox::User=root download {package} && dpkg-deb --extract {package}_*.deb ."
        );
        let mut unpack = Command::new("sh");
        unpack.current_dir(&directory).args(["-c", &script]);
        cargo::run(unpack).with_context(|| {
            format!("cannot unpack {package}; run `apt-get update`, or put {program} on the PATH")
        })?;
    }

    if !path.exists() {
        bail!("the package {package} lacks {program}; put {program} on the PATH");
    }
    Ok(path)
}
