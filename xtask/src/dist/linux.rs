//! The files that the Debian package and the tar archive install.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::libraries;
use super::programs::Programs;
use super::tree::Tree;
use crate::cargo;
use crate::docs::Manual;

/// Shells and the Debian paths of their completion scripts.
const COMPLETIONS: &[(&str, &str)] = &[
    ("bash", "usr/share/bash-completion/completions/mezzo"),
    ("fish", "usr/share/fish/vendor_completions.d/mezzo.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_mezzo"),
];

/// Results of the build, and the directories where they are installed.
const BINARIES: &[(&str, &str)] = &[
    ("mezzo", "usr/bin"),
    ("mezzo-backup", "usr/bin"),
    ("mezzo-build", "usr/bin"),
    ("mezzo-launcher", "usr/bin"),
    ("libmezzo_jni.so", "usr/lib/mezzo"),
];

/// Files of the repository, and where they are installed.
const FILES: &[(&str, &str)] = &[
    ("packaging/mezzo-agent.service", "usr/lib/systemd/system/mezzo-agent.service"),
    ("packaging/mezzo-backup.service", "usr/lib/systemd/system/mezzo-backup.service"),
    ("packaging/mezzo-backup.timer", "usr/lib/systemd/system/mezzo-backup.timer"),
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
    ("packaging/prometheus/mezzo-rules.yml", "usr/share/mezzo/prometheus/mezzo-rules.yml"),
    ("packaging/prometheus/prometheus.yml", "usr/share/mezzo/prometheus/prometheus.yml"),
];

/// The maintainer scripts in `packaging/debian`. The archive's installer runs them as dpkg does.
const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

/// Adds the installed files to `tree`, and returns the paths of the binaries among them.
pub fn add_files(tree: &Tree, programs: &Programs, licenses: &Path) -> Result<Vec<PathBuf>> {
    let mut binaries = Vec::new();
    for (name, directory) in BINARIES {
        let destination = format!("{directory}/{name}");
        let source = programs.directory.join(name);
        let binary = tree.copy_stripped(programs.strip_tool(), &source, &destination)?;
        // A cross build links no prebuilt library.
        if programs.foreign_libraries().is_none() {
            libraries::bundle(tree, &binary)?;
        }
        binaries.push(binary);
    }

    for (source, destination) in FILES {
        tree.copy(source, destination)?;
    }
    tree.copy(licenses, "usr/share/doc/mezzo/third-party-licenses.txt")?;

    for (shell, destination) in COMPLETIONS {
        let mut completion = programs.command(&tree.path("usr/bin/mezzo"));
        completion.args(["completion", shell]);
        tree.write_file(destination, false, cargo::read(completion)?.as_bytes())?;
    }

    let manual = Manual::assemble(&|| programs.command(&tree.path("usr/bin/mezzo")))?;
    for (path, text) in manual.pages() {
        tree.write_file(&format!("usr/share/doc/mezzo/{path}"), false, text.as_bytes())?;
    }
    for file in manual.linked_files() {
        tree.copy(&file, &format!("usr/share/doc/mezzo/{}", file.display()))?;
    }
    Ok(binaries)
}

/// Adds the maintainer scripts to a directory of `tree`.
pub fn add_scripts(tree: &Tree, directory: &str) -> Result<()> {
    for name in SCRIPTS {
        tree.copy(format!("packaging/debian/{name}"), &format!("{directory}/{name}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_packaged_files_exist() {
        for (source, _) in FILES {
            assert!(cargo::root().join(source).is_file(), "{source}");
        }
    }
}
