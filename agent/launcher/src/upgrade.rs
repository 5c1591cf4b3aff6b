//! The agent's side of an in-place upgrade, in which the running launcher executes a new binary.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::client::{ClientError, LauncherClient};
use crate::spawn::Launcher;
use crate::state::parse_formats;

/// Buffer size for comparing binaries.
const CHUNK: usize = 64 * 1024;

/// Outcome of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upgrade {
    /// The launcher already runs this binary.
    Current,
    /// The launcher now runs the new binary.
    Done,
}

/// Failure to upgrade the launcher. Containers are not affected.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    #[error("could not query the running launcher")]
    Query(#[source] ClientError),
    #[error("could not compare the launcher binary {path:?} with the running launcher")]
    Compare { path: PathBuf, source: io::Error },
    #[error("could not run the new launcher binary {path:?}")]
    Run { path: PathBuf, source: io::Error },
    #[error(
        "the new launcher binary {path:?} did not report the state formats that it supports \
         (--formats): {message}"
    )]
    NoFormats { path: PathBuf, message: String },
    #[error(
        "{path:?} cannot replace the running launcher in place: it does not support the launcher's \
         state format {format}"
    )]
    Format { path: PathBuf, format: u32 },
    #[error("could not upgrade the launcher")]
    Upgrade(#[source] ClientError),
}

impl Launcher {
    /// Upgrades the running launcher in place if it differs from `self.program`, keeping all
    /// containers and connections. After an error other than [`ClientError::Disconnected`], the old
    /// launcher keeps running.
    ///
    /// Blocks for milliseconds.
    pub fn upgrade(&self, client: &LauncherClient) -> Result<Upgrade, UpgradeError> {
        let path = || self.program.clone();
        let compare_error = |source| UpgradeError::Compare { path: path(), source };
        let running = client.hello().map_err(UpgradeError::Query)?;
        let program = File::open(&self.program).map_err(compare_error)?;
        // This opens the running binary even if it was replaced or removed on disk.
        let running_program =
            File::open(format!("/proc/{}/exe", running.pid)).map_err(compare_error)?;
        if has_same_content(&program, &running_program).map_err(compare_error)? {
            return Ok(Upgrade::Current);
        }

        // Ask the new binary which state formats it can read. This also proves that the binary can
        // run on this machine.
        let mut command = Command::new(format!("/proc/self/fd/{}", program.as_raw_fd()));
        command.arg("--formats").env_clear().stdin(Stdio::null());
        let output =
            command.output().map_err(|source| UpgradeError::Run { path: path(), source })?;

        let line = String::from_utf8_lossy(&output.stdout);
        let formats = if output.status.success() { parse_formats(&line) } else { None };
        let Some(formats) = formats else {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let message = stderr.lines().next().map_or(output.status.to_string(), str::to_owned);
            return Err(UpgradeError::NoFormats { path: path(), message });
        };
        if !formats.contains(&running.format) {
            return Err(UpgradeError::Format { path: path(), format: running.format });
        }

        client.upgrade(program.as_fd()).map_err(UpgradeError::Upgrade)?;
        Ok(Upgrade::Done)
    }
}

impl UpgradeError {
    /// Returns whether the connection to the launcher was lost.
    pub fn is_disconnected(&self) -> bool {
        matches!(
            self,
            UpgradeError::Query(ClientError::Disconnected)
                | UpgradeError::Upgrade(ClientError::Disconnected)
        )
    }
}

/// Returns whether two files have the same content.
fn has_same_content(mut left: &File, mut right: &File) -> io::Result<bool> {
    if left.metadata()?.len() != right.metadata()?.len() {
        return Ok(false);
    }

    let mut buffers = [vec![0; CHUNK], vec![0; CHUNK]];
    loop {
        let [left_buffer, right_buffer] = &mut buffers;
        let length = left.read(left_buffer)?;
        let left_chunk = &left_buffer[..length];
        let right_chunk = &mut right_buffer[..length];
        right.read_exact(right_chunk)?;
        if left_chunk != right_chunk {
            return Ok(false);
        }
        if length == 0 {
            return Ok(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, Write};

    use super::*;

    #[test]
    fn compares_files_by_content() {
        let file = |content: &[u8]| {
            let mut file = tempfile::tempfile().expect("file");
            file.write_all(content).expect("write");
            file.rewind().expect("rewind");
            file
        };
        let long = vec![7; CHUNK + 1];
        let mut other = long.clone();
        other[CHUNK] = 8;

        assert!(has_same_content(&file(&long), &file(&long)).expect("read"));
        assert!(!has_same_content(&file(&long), &file(&other)).expect("read"));
        assert!(!has_same_content(&file(&long), &file(&long[1..])).expect("read"));
        assert!(has_same_content(&file(b""), &file(b"")).expect("read"));
    }
}
