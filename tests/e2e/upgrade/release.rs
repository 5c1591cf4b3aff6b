//! The releases, and their installation on a machine.

use std::path::PathBuf;

use anyhow::{Context, Result};
use mezzo_tests_harness::{Machine, binary};

#[derive(Clone, Copy, Debug)]
pub(super) enum Release {
    /// 0.2, whose Compose services have their own volumes.
    Oldest,
    Previous,
    Current,
}

impl Release {
    /// Returns the path of `mezzo`.
    pub(super) fn program(self) -> Result<PathBuf> {
        let variable = match self {
            Self::Oldest => "MEZZO_OLDEST",
            Self::Previous => "MEZZO_PREVIOUS",
            Self::Current => return binary("mezzo"),
        };
        std::env::var_os(variable).map(PathBuf::from).with_context(|| {
            format!("{variable} is not set; run `cargo xtask test --suite upgrade`")
        })
    }

    /// Restarts the daemons of a machine with this release.
    pub(super) fn install(self, machine: &mut Machine) -> Result<()> {
        println!("installing the release {self:?} on {}", machine.ip());
        machine.stop()?;
        machine.set_program(&self.program()?);
        machine.start_again()
    }
}
