//! The privileges with which the demo's cluster runs.

use std::fs::{DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use nix::unistd::geteuid;

use crate::preflight::Requirement;

/// User and group id of `nobody`.
const NOBODY: u32 = 65534;
/// Data directory of `mezzo dev`, relative to the cluster's directory.
pub const ROOTLESS_DATA: &str = "data";

#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    /// Separate daemons run as root, and isolate the tasks.
    Isolated,
    /// `mezzo dev` runs as the current user (`docs/operate/install.md`).
    Rootless,
    /// `mezzo dev` runs as `nobody`, because root has no privileges here and root's agent always
    /// isolates its tasks.
    RootlessAsNobody,
}

impl Mode {
    /// Returns the mode that this machine allows.
    ///
    /// # Errors
    /// When root can neither isolate tasks nor become another user.
    pub fn detect() -> Result<Mode> {
        if Requirement::Privileges.check().is_ok() {
            return Ok(Mode::Isolated);
        }
        if !geteuid().is_root() {
            return Ok(Mode::Rootless);
        }
        let mode = Mode::RootlessAsNobody;
        mode.command(Path::new("/bin/true")).status().context(
            "cannot switch to the user nobody for the rootless mode; run the demo as an ordinary user",
        )?;
        Ok(mode)
    }

    /// Builds a command that runs as the cluster's user.
    pub fn command(self, program: &Path) -> Command {
        let mut command = Command::new(program);
        if self == Mode::RootlessAsNobody {
            command.uid(NOBODY).gid(NOBODY).current_dir("/");
        }
        command
    }

    /// Makes the programs in `binaries` and a data directory in `directory` available to the
    /// cluster's user. Returns the path of `mezzo`.
    ///
    /// # Errors
    /// When a program cannot be copied, or the directory cannot change its owner.
    pub fn provide_programs(self, binaries: &Path, directory: &Path) -> Result<PathBuf> {
        if self != Mode::RootlessAsNobody {
            return Ok(binaries.join("mezzo"));
        }

        // The build may be in root's home directory, which is private.
        for name in ["mezzo", "mezzo-launcher"] {
            let copy = directory.join(name);
            std::fs::copy(binaries.join(name), &copy)
                .and_then(|_| std::fs::set_permissions(&copy, Permissions::from_mode(0o755)))
                .with_context(|| format!("cannot create {}", copy.display()))?;
        }

        // Root writes its logs into `directory`, so the user must not be able to put symbolic links
        // there.
        let data = directory.join(ROOTLESS_DATA);
        DirBuilder::new()
            .mode(0o700)
            .create(&data)
            .and_then(|()| chown(&data, Some(NOBODY), Some(NOBODY)))
            .with_context(|| format!("cannot give {} to the user nobody", data.display()))?;
        Ok(directory.join("mezzo"))
    }
}
