//! Installs clients for tests: [`python`] and [`installed`].

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cluster::binary;
use crate::timeouts::output;

/// Returns the interpreter of the virtual environment `name`, which is cached in the target
/// directory. The script `install` receives the environment's directory and populates it on first
/// use.
///
/// # Errors
/// Fails with the script's output if the script fails.
pub fn python(name: &str, install: &Path) -> Result<PathBuf> {
    Ok(installed(name, install)?.join("bin/python"))
}

/// Like [`python`], but for any kind of program. Returns the populated directory.
pub fn installed(name: &str, install: &Path) -> Result<PathBuf> {
    let directory = target_directory()?.join(name);
    let output = output(bash_with_downloads().arg(install).arg(&directory))?;
    ensure!(
        output.status.success(),
        "{name} could not be installed: {}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(directory)
}

/// Returns Cargo's target directory, in which tests and benchmarks cache their downloads.
pub(crate) fn target_directory() -> Result<PathBuf> {
    let mezzo = binary("mezzo")?;
    let target = mezzo.ancestors().nth(2).context("mezzo is not in a target directory")?;
    Ok(target.to_owned())
}

/// Returns a `bash` command that leaves the test's own network namespace (`private_network.sh`),
/// from which no package can be downloaded.
pub fn bash_with_downloads() -> Command {
    let Ok(namespace) = std::env::var("MEZZO_TEST_HOST_NETWORK") else {
        return Command::new("bash");
    };
    let mut command = Command::new("nsenter");
    command.args([&format!("--net={namespace}"), "bash"]);
    command
}
