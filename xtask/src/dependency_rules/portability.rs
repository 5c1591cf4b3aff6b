//! Checks that the client, which is `mezzo` without the feature `daemons`, depends only on portable
//! crates. The check compiles nothing; the suite `client` does.

use std::collections::BTreeSet;

use anyhow::Result;

use crate::cargo;
use crate::client::{MACOS, SELECTION, WINDOWS};

/// The crates of the workspace that the client may use. Run the suite `client` after adding a
/// crate.
const PORTABLE: &[&str] = &[
    "mezzo-access",
    "mezzo-apps-compose",
    "mezzo-apps-model",
    "mezzo-apps-notifications",
    "mezzo-atomic-file",
    "mezzo-authorization",
    "mezzo-backups",
    "mezzo-builds",
    "mezzo-discovery",
    "mezzo-enrollment",
    "mezzo-harms",
    "mezzo-health",
    "mezzo-instances",
    "mezzo-journal",
    "mezzo-legacy-json",
    "mezzo-format",
    "mezzo-free-text",
    "mezzo-limits",
    "mezzo-net",
    "mezzo-proto",
    "mezzo-router-protocol",
    "mezzo-sdk",
    "mezzo-services-core",
    "mezzo-telemetry",
    "mezzo-text",
    "mezzo-tls",
    "mezzo-toolkit",
    "mezzo-types",
];

/// Beginnings of the names of libraries for Linux.
const LINUX_ONLY: &[&str] = &["aya", "cgroups", "inotify", "netlink", "nvml", "procfs"];
/// Beginnings of the names of libraries for Linux and macOS.
const UNIX_ONLY: &[&str] = &["nix", "signal-hook"];
/// The bindings that the client may use. Other `-sys` crates, such as that of RocksDB, need a
/// native library.
const SYSTEM_BINDINGS: &[&str] =
    &["core-foundation-sys", "system-configuration-sys", "windows-sys"];

pub(super) fn violations() -> Result<Vec<String>> {
    let mut violations = Vec::new();
    for target in [WINDOWS, MACOS] {
        let mut tree =
            cargo::command(["tree", "--target", target, "--edges", "normal,no-proc-macro"]);
        tree.args(SELECTION).args(["--prefix", "none", "--format", "{p} {f}"]);
        violations.extend(unportable(&cargo::read(tree)?, target).iter().map(|name| {
            format!(
                "the client for {target} must not depend on {name}; put it behind the feature \
                 `daemons`"
            )
        }));
    }
    Ok(violations)
}

/// Each line of `tree` has the name of a crate, its version and its features.
fn unportable<'a>(tree: &'a str, target: &str) -> BTreeSet<&'a str> {
    let check = |line: &'a str| {
        let mut words = line.split([' ', ',']);
        match words.next()? {
            "mezzo-access" if words.any(|word| word == "server") => Some("mezzo-access/server"),
            name => (!is_portable(name, target)).then_some(name),
        }
    };
    tree.lines().filter_map(check).collect()
}

fn is_portable(name: &str, target: &str) -> bool {
    let lacks = |list: &[&str]| !list.iter().any(|start| name.starts_with(start));
    if name.starts_with("mezzo-") {
        PORTABLE.contains(&name)
    } else if name.ends_with("-sys") {
        SYSTEM_BINDINGS.contains(&name)
    } else {
        lacks(LINUX_ONLY) && (target != WINDOWS || lacks(UNIX_ONLY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_unportable_crates_and_features() {
        let portable =
            "mezzo v1\nmezzo-access v1\nhyper v1 client,server\nwindows-sys v1\nnix v1 fs";
        assert_eq!(unportable(portable, MACOS), [].into());
        assert_eq!(unportable(portable, WINDOWS), ["nix"].into());
        for line in
            ["mezzo-store v1", "mezzo-access v1 a,server (*)", "librocksdb-sys v1", "aya-obj v1"]
        {
            assert_eq!(unportable(line, MACOS).len(), 1, "{line}");
        }
    }
}
