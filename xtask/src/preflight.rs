//! Checks this machine before anything is compiled, and reports the parts of a command that cannot
//! run on it.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, ensure};
use nix::unistd::{AccessFlags, access, geteuid};

use crate::packages::Package;
use crate::{apt, cargo, host, prebuilt};

/// The minor version of Go that the modules require.
const OLDEST_GO: u32 = 27;

/// A property of the machine that some tests or scenarios need.
#[derive(Clone, Copy)]
pub enum Requirement {
    /// Root with the right to create namespaces, mounts and cgroups.
    Privileges,
    /// The right to set the agent's extended attributes. Root uses the namespace `trusted`, which
    /// needs `CAP_SYS_ADMIN`.
    ExtendedAttributes,
    LoopDevices,
    /// The kernel's driver for a type of file system.
    FileSystem(&'static str),
    /// A package that is installed, or that the command can install.
    Package(Package),
    /// A package manager for conda-forge.
    Conda,
    /// A recent Go on the `PATH`. Debian's version is too old.
    Go,
}

impl Requirement {
    /// # Errors
    /// When the machine does not meet the requirement. The message can follow the word "because".
    pub fn check(self) -> Result<()> {
        match self {
            Requirement::Privileges => {
                ensure!(geteuid().is_root(), "this command was not run as root");
                ensure!(
                    can_create_namespaces(),
                    "root cannot create namespaces here, as in a container without privileges"
                );
                ensure!(
                    can_create_cgroups(),
                    "root cannot create cgroups here, as in a container without privileges"
                );
            }
            Requirement::ExtendedAttributes => ensure!(
                !geteuid().is_root() || can_create_namespaces(),
                "root cannot set trusted extended attributes here, as in a container without privileges"
            ),
            Requirement::LoopDevices => {
                ensure!(host::succeeds("losetup", &["--find"]), "no loop device is available");
            }
            Requirement::FileSystem(name) => {
                ensure!(supports_file_system(name), "the kernel has no driver for {name}");
            }
            Requirement::Package(package) => ensure!(
                package.is_present() || apt::can_install(),
                "the package {} is missing",
                package.name
            ),
            Requirement::Conda => {
                ensure!(prebuilt::require_manager().is_ok(), "micromamba is not installed");
            }
            Requirement::Go => ensure!(
                go_version().is_some_and(|version| version >= OLDEST_GO),
                "Go 1.{OLDEST_GO} or newer is not installed"
            ),
        }
        Ok(())
    }
}

/// Returns whether the variable `CI` is `true`.
pub fn is_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| value == "true")
}

/// Returns the minor version of Go.
fn go_version() -> Option<u32> {
    let mut go = cargo::in_workspace("go");
    go.args(["env", "GOVERSION"]);
    let version = cargo::read(go).ok()?;
    version.strip_prefix("go1.")?.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn can_create_namespaces() -> bool {
    // The root of a user namespace can create namespaces, but cannot create devices or load eBPF
    // programs.
    let map = std::fs::read_to_string("/proc/self/uid_map");
    let is_confined = map.is_ok_and(|map| map.split_whitespace().ne(["0", "0", "4294967295"]));
    !is_confined && host::succeeds("unshare", &["--net", "--pid", "--fork", "--mount-proc", "true"])
}

fn can_create_cgroups() -> bool {
    // The roots of cgroup v2, and of the memory controller of cgroup v1.
    ["/sys/fs/cgroup", "/sys/fs/cgroup/memory"]
        .iter()
        .any(|root| access(&Path::new(root).join("cgroup.procs"), AccessFlags::W_OK).is_ok())
}

fn supports_file_system(name: &str) -> bool {
    let loaded = std::fs::read_to_string("/proc/filesystems").unwrap_or_default();
    loaded.split_whitespace().any(|word| word == name)
        || host::succeeds("modprobe", &["--dry-run", name])
}

/// The parts of a command that are left out.
#[derive(Default)]
pub struct Preflight {
    parts_by_reason: BTreeMap<String, Vec<&'static str>>,
}

impl Preflight {
    /// Returns whether `part` can run. Otherwise records it with the reason.
    pub fn allows(&mut self, part: &'static str, requirement: Requirement) -> bool {
        let Err(reason) = requirement.check() else { return true };
        self.parts_by_reason.entry(reason.to_string()).or_default().push(part);
        false
    }

    /// Prints what is left out and why.
    pub fn print(&self) {
        for (reason, parts) in &self.parts_by_reason {
            println!("Left out, because {reason}:");
            for part in parts {
                println!("  - {part}");
            }
        }
    }

    /// Prints what is left out and why, at the start of a command.
    ///
    /// # Errors
    /// When anything is left out and the variable `CI` is `true`.
    pub fn announce(&self) -> Result<()> {
        self.print();
        ensure!(
            self.parts_by_reason.is_empty() || !is_ci(),
            "nothing may be left out with CI=true; remove the causes above, or unset CI to run the rest"
        );
        Ok(())
    }
}
