//! The two releases, and their installation on a machine.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Machine, binary, retry};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Release {
    Previous,
    Current,
}

impl Release {
    /// Returns the path of `mezzo`.
    pub(super) fn program(self) -> Result<PathBuf> {
        match self {
            Self::Previous => std::env::var_os("MEZZO_PREVIOUS")
                .map(PathBuf::from)
                .context("MEZZO_PREVIOUS is not set; run `cargo xtask test --suite upgrade`"),
            Self::Current => binary("mezzo"),
        }
    }

    /// Returns the newest registry format that the release supports.
    fn format(self) -> u32 {
        match self {
            Self::Previous => 4,
            Self::Current => 6,
        }
    }

    /// Restarts the daemons of a machine with this release.
    pub(super) fn install(self, machine: &mut Machine) -> Result<()> {
        println!("installing the release {self:?} on {}", machine.ip());
        machine.stop()?;
        if self == Self::Previous {
            retry("the launcher to close its DNS sockets", || {
                let sockets =
                    machine.host().shell("ss --no-header --udp --listening sport = 53")?;
                ensure!(sockets.is_empty(), "{sockets}");
                Ok(())
            })?;
        }
        machine.set_program(&self.program()?);
        machine.start_again()
    }

    /// Limits a master to this release's registry format, from its next start.
    pub(super) fn hold_format(self, master: &mut Machine) {
        master.set_variable("MEZZO_MASTER_CLUSTER_FORMAT_MAX", &self.format().to_string());
    }

    /// Waits until the cluster uses this release's registry format.
    pub(super) fn wait_for_format(self, operator: &Machine) -> Result<()> {
        retry(&format!("the registry format {}", self.format()), || {
            let rows = operator.rows(&["masters"])?;
            ensure!(rows.iter().any(|row| row["cluster_format"] == self.format()), "{rows:#?}");
            Ok(())
        })
    }
}
