//! One run of a plugin, with limits for its time and output.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, getpgid};
use serde::Deserialize;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use crate::PluginError;

/// Maximum size of each output stream that is kept. A result has a few hundred bytes.
const MAX_OUTPUT_BYTES: u64 = 256 << 10;

/// Maximum length of a plugin's error message, which becomes part of a status update.
const MAX_MESSAGE_CHARS: usize = 1000;

/// The environment variable by which a restarted agent recognises its plugins.
const OWNER_VARIABLE: &str = "MEZZO_CNI_OWNER";

/// A plugin and its children, such as an IPAM plugin. Dropping it kills them, unless the plugin has
/// been waited for.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if let Some(leader) = self.0.id() {
            // The processes may have ended already.
            let _ = killpg(Pid::from_raw(leader.cast_signed()), Signal::SIGKILL);
        }
    }
}

/// Runs a plugin and returns its standard output. `owner` is a path that identifies the agent.
pub(super) async fn run(
    mut command: Command,
    owner: &Path,
    input: &str,
    timeout: Duration,
) -> Result<Vec<u8>, PluginError> {
    command.env(OWNER_VARIABLE, owner).process_group(0);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut group = ProcessGroup(command.spawn()?);
    tokio::time::timeout(timeout, communicate(&mut group.0, input))
        .await
        .map_err(|_| PluginError::Timeout(timeout))?
}

/// Kills all plugins that [`run`] has started for `owner`, with their children.
pub(super) fn kill_all(owner: &Path) {
    let marker = [OWNER_VARIABLE.as_bytes(), b"=", owner.as_os_str().as_encoded_bytes()].concat();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Ok(pid) = process.file_name().to_string_lossy().parse() else { continue };
        // Any user can set the variable, and must not get other processes killed that way.
        if !process.metadata().is_ok_and(|metadata| metadata.uid() == 0) {
            continue;
        }

        let environment = fs::read(process.path().join("environ")).unwrap_or_default();
        if environment.split(|byte| *byte == 0).any(|variable| variable == marker) {
            // The process may have ended meanwhile.
            let _ =
                getpgid(Some(Pid::from_raw(pid))).and_then(|group| killpg(group, Signal::SIGKILL));
        }
    }
}

async fn communicate(plugin: &mut Child, input: &str) -> Result<Vec<u8>, PluginError> {
    let write = async {
        if let Some(mut stdin) = plugin.stdin.take() {
            // If the plugin stops reading, its exit status and message say why.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
    };
    let ((), stdout, stderr) =
        futures::future::join3(write, read(plugin.stdout.take()), read(plugin.stderr.take())).await;

    let status = plugin.wait().await?;
    if status.success() {
        return Ok(stdout?);
    }
    Err(PluginError::Failed { status, message: error_message(&stdout?, &stderr?) })
}

/// Reads a stream to its end, and returns its beginning.
async fn read(stream: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(mut stream) = stream {
        (&mut stream).take(MAX_OUTPUT_BYTES).read_to_end(&mut bytes).await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await?;
    }
    Ok(bytes)
}

fn error_message(stdout: &[u8], stderr: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Reported {
        msg: String,
        details: Option<String>,
    }
    let message = match serde_json::from_slice(stdout) {
        Ok(Reported { msg, details: Some(details) }) => format!("{msg}: {details}"),
        Ok(Reported { msg, details: None }) => msg,
        Err(_) if stderr.is_empty() => "the plugin gave no reason".to_owned(),
        Err(_) => String::from_utf8_lossy(stderr).into_owned(),
    };
    message.trim().chars().take(MAX_MESSAGE_CHARS).collect()
}
