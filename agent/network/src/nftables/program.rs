//! The program `nft`, which translates between rules and their text.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::process::{Command, Output};

use nix::sys::memfd::{MFdFlags, memfd_create};

use crate::NetworkError;
use crate::config::search_path;
use crate::error::failed_to;

/// Runs an nftables script as one transaction, and returns its output.
pub(crate) fn run_script(script: &str) -> Result<String, NetworkError> {
    let output = run_nft(script).map_err(failed_to(
        "run nft, which the bridge network needs; install the package nftables",
    ))?;
    if !output.status.success() {
        return Err(NetworkError::Rules {
            stderr: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn run_nft(script: &str) -> io::Result<Output> {
    // With a pipe, a crash of the agent could cut the script short, and nft would apply the first
    // part.
    let mut input = File::from(memfd_create("rules.nft", MFdFlags::MFD_CLOEXEC)?);
    input.write_all(script.as_bytes())?;
    input.rewind()?;
    Command::new("nft").args(["--file", "-"]).env("PATH", search_path()).stdin(input).output()
}
