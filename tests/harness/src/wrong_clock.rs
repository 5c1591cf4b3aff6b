//! A wall clock that a test can set for chosen processes.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::output;

/// The clock of all processes that have its [`environment`](Self::environment).
pub struct WrongClock {
    directory: TempDir,
    library: String,
    link: String,
}

impl WrongClock {
    /// Creates a clock that is ahead by `hours`.
    pub fn new(hours: i32) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let [library, link] =
            ["clock.so", "hours"].map(|name| directory.path().join(name).display().to_string());
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/src/wrong_clock.c");
        let compiled =
            output(Command::new("cc").args(["-shared", "-fPIC", source, "-o", &library]))?;
        ensure!(compiled.status.success(), "{compiled:?}");
        let clock = Self { directory, library, link };
        clock.set(hours)?;
        Ok(clock)
    }

    /// Changes the offset, also for running processes.
    pub fn set(&self, hours: i32) -> Result<()> {
        let draft = self.directory.path().join("draft");
        symlink(hours.to_string(), &draft)?;
        Ok(fs::rename(draft, &self.link)?)
    }

    /// Returns the variables that make a process use this clock.
    pub fn environment(&self) -> [(&str, &str); 2] {
        [("LD_PRELOAD", &self.library), ("CLOCK_OFFSET_LINK", &self.link)]
    }
}
