//! The local protocol with which `mezzo agent prepare-shutdown` announces a shutdown of the
//! machine.
//!
//! The command connects to a Unix socket in the runtime directory, so it needs no credentials and
//! no master. It sends one line with its request. Each line of the agent's answer is a status word
//! and a text for the user. The command does not interpret the text, so it also works with an agent
//! of another version.

pub(crate) mod client;
pub(crate) mod server;

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

/// File in the runtime directory that holds the boot id while a shutdown is announced.
pub(crate) const MARKER: &str = "shutdown";

// The requests.
const PREPARE: &str = "prepare";
const CANCEL: &str = "cancel";

// The status words. Further lines follow only after `WAITING`.
const WAITING: &str = "waiting";
const DONE: &str = "done";
const FAILED: &str = "failed";

/// Returns a path of the socket that fits into a socket address, however long the directory's path
/// is. The path is valid while `runtime_dir` is open.
fn socket_path(runtime_dir: &File) -> PathBuf {
    format!("/proc/self/fd/{}/shutdown.sock", runtime_dir.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mezzo_agent_core::ShutdownProgress;

    use super::client::{ShutdownError, cancel_shutdown, prepare_shutdown};
    use super::server::ShutdownServer;

    /// Answers the next request as an agent whose task does not stop.
    async fn answer(server: &mut ShutdownServer) {
        let request = server.next_request().await.unwrap();
        server.publish(Some(ShutdownProgress::Stopping { tasks: 1 }));
        server.answer(request);
    }

    #[tokio::test]
    async fn announcement_outlasts_command_and_agent_but_not_boot() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let mut server = ShutdownServer::start(path, "boot-1");
        let command = prepare_shutdown(path, Duration::ZERO, |_| {});
        let (result, ()) = tokio::join!(command, answer(&mut server));
        assert!(matches!(result, Err(ShutdownError::Timeout(_))), "{result:?}");
        assert!(ShutdownServer::start(path, "boot-1").was_announced());
        assert!(!ShutdownServer::start(path, "boot-2").was_announced());
    }

    #[tokio::test]
    async fn waiting_command_fails_if_shutdown_is_cancelled() {
        let directory = tempfile::tempdir().unwrap();
        let mut server = ShutdownServer::start(directory.path(), "boot-1");
        let command = prepare_shutdown(directory.path(), Duration::MAX, |_| {});
        let (result, ()) = tokio::join!(command, async {
            answer(&mut server).await;
            server.publish(None);
        });
        assert_eq!(result.unwrap_err().to_string(), "the shutdown was cancelled");
    }

    #[tokio::test]
    async fn cancels_announcement_of_stopped_agent() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join(super::MARKER), "boot-1").unwrap();
        cancel_shutdown(directory.path()).await.unwrap();
        let repeated = cancel_shutdown(directory.path()).await;
        assert!(matches!(repeated, Err(ShutdownError::NoAgent(_))), "{repeated:?}");
    }
}
