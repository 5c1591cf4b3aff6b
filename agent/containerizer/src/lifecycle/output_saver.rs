//! Saves the last output of a container that is being killed, without blocking the agent.
//!
//! Opening, reading and closing a pipe all wait for the pipe's lock in the kernel, even with
//! `O_NONBLOCK`. A task can hold that lock until it is killed, by calling splice(2) from a silent
//! socket into the pipe. Each container therefore gets its own thread for these calls, instead of a
//! thread of the runtime.

use std::io;
use std::thread;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::Process;

/// Maximum time by which opening the pipes delays the kill.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

/// Handle to the thread that holds a container's output pipes and log files open.
pub(super) struct OutputSaver {
    exit_sender: oneshot::Sender<()>,
    saved_receiver: oneshot::Receiver<io::Result<()>>,
}

impl OutputSaver {
    /// Starts the thread, and waits at most [`OPEN_TIMEOUT`] until it has opened the pipes of
    /// `process`.
    pub(super) async fn start(process: Process) -> io::Result<Self> {
        let (opened_sender, opened_receiver) = oneshot::channel();
        let (exit_sender, exit_receiver) = oneshot::channel();
        let (saved_sender, saved_receiver) = oneshot::channel();

        thread::Builder::new().name("last-output".to_owned()).spawn(move || {
            let output = process.last_output().ok().flatten();
            // The sends fail only if the container's supervisor no longer waits.
            let _ = opened_sender.send(());
            if let Some(output) = output
                && exit_receiver.blocking_recv().is_ok()
            {
                let _ = saved_sender.send(output.flush_to_logs());
            }
        })?;

        // If the thread does not open the pipes in time, let the kill proceed anyway. The output
        // that is left in the pipes may then be lost.
        let _ = tokio::time::timeout(OPEN_TIMEOUT, opened_receiver).await;
        Ok(OutputSaver { exit_sender, saved_receiver })
    }

    /// Writes the remaining output to the log files. Call it after the container's processes have
    /// exited.
    ///
    /// Waits without a time limit until the saver's thread has finished. The thread thus never
    /// outlives its container, so blocked threads cannot pile up.
    pub(super) async fn finish(self) -> io::Result<()> {
        // The thread has already ended if it found no pipes to open.
        let _ = self.exit_sender.send(());
        self.saved_receiver.await.unwrap_or(Ok(()))
    }
}
