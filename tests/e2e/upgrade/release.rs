//! The two releases, and their installation on a machine.

use std::path::PathBuf;

use anyhow::{Context, Result};
use mezzo_tests_harness::{Machine, binary};

#[derive(Clone, Copy, Debug)]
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

    /// Restarts the daemons of a machine with this release.
    pub(super) fn install(self, machine: &mut Machine) -> Result<()> {
        println!("installing the release {self:?} on {}", machine.ip());
        machine.stop()?;
        machine.set_program(&self.program()?);
        machine.start_again()
    }
}
