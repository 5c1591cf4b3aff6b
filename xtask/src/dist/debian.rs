//! The Debian package.

use std::path::Path;

use anyhow::Result;

use super::programs::Programs;
use super::tree::Tree;
use super::{Release, VERSION, command, libraries, linux};
use crate::cargo;

/// `mezzo` has packed relocations (`cli/build.rs`), and `dpkg-shlibdeps` overlooks that they need
/// this version.
const OLDEST_LIBC: &str = "libc6 (>= 2.36)";

/// Returns `version` in Debian's notation, in which `0.3.0~dev` sorts before `0.3.0`.
pub fn upstream_version(version: &str) -> String {
    version.replace('-', "~")
}

/// Writes the package. The same inputs give the same bytes.
pub fn package(
    release: &Release,
    programs: &Programs,
    revision: u32,
    licenses: &Path,
) -> Result<()> {
    let version = format!("{}-{revision}", upstream_version(VERSION));
    let tree = Tree::new("package")?;
    let binaries = linux::add_files(&tree, programs, licenses)?;
    tree.copy("packaging/debian/copyright", "usr/share/doc/mezzo/copyright")?;
    tree.compress("usr/share/doc/mezzo/changelog.Debian", &changelog(&version, &release.epoch)?)?;

    linux::add_scripts(&tree, "DEBIAN")?;
    tree.copy("packaging/debian/conffiles", "DEBIAN/conffiles")?;
    let depends = libraries::dependencies(&tree, programs, &binaries)?;
    tree.write_file("DEBIAN/md5sums", false, tree.md5sums()?.as_bytes())?;
    let architecture = programs.architecture().debian_name();
    let control = control(&version, architecture, &depends, tree.kilobytes()?);
    tree.write_file("DEBIAN/control", false, control.as_bytes())?;

    let package = release.output.join(format!("mezzo_{version}_{architecture}.deb"));
    // xz is too slow for the large programs of a development build.
    let compression = if programs.directory.ends_with("debug") { "-Zgzip" } else { "-Zxz" };
    let mut build = command("dpkg-deb", &["--root-owner-group", compression, "-z3", "--build"]);
    // dpkg-deb clamps modification times to this value.
    build.env("SOURCE_DATE_EPOCH", &release.epoch).arg(tree.root()).arg(&package);
    cargo::run(build)
}

fn control(version: &str, architecture: &str, depends: &str, kilobytes: u64) -> String {
    format!(
        "Package: mezzo\n\
         Version: {version}\n\
         Architecture: {architecture}\n\
         Maintainer: The Mezzo authors <mezzo@localhost>\n\
         Installed-Size: {kilobytes}\n\
         Depends: {depends}, {OLDEST_LIBC}, systemd\n\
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
         enabled by the installation: see /usr/share/doc/mezzo/docs/operate/install.md.\n"
    )
}

fn changelog(version: &str, epoch: &str) -> Result<Vec<u8>> {
    let mut date = command("date", &["--utc", "--rfc-email"]);
    date.env("LC_ALL", "C").arg(format!("--date=@{epoch}"));
    let date = cargo::read(date)?;
    let text = format!(
        "mezzo ({version}) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n \
         -- The Mezzo authors <mezzo@localhost>  {}\n",
        date.trim()
    );
    Ok(text.into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prerelease_gets_a_tilde() {
        assert_eq!(upstream_version("1.2.3-dev"), "1.2.3~dev");
        assert_eq!(upstream_version("1.2.3"), "1.2.3");
    }

    #[test]
    fn control_file_has_fields_and_folded_description() {
        let text = control("1.2.3-2", "amd64", "libseccomp2", 12_345);
        assert!(text.contains("\nVersion: 1.2.3-2\n"));
        assert!(text.contains("\nDepends: libseccomp2, libc6 (>= 2.36), systemd\n"));
        let (_, description) =
            text.split_once("\nDescription: ").expect("the control file should have a description");
        assert!(description.lines().skip(1).all(|line| line.starts_with(' ')), "{description}");
    }
}
