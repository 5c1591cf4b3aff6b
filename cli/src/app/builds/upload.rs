//! Sends the sources of a build to the standard input of its task.

use std::future::pending;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::time::Duration;

use mezzo_sdk::v1::agent::session_response::Message;
use mezzo_sdk::v1::agent::start_session::{Attach, Kind};
use mezzo_sdk::{OperatorError, SessionInput, SessionOutput};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::archive::Summary;
use super::build_input::BuildInput;
use crate::output::failure::{Failure, warn};
use crate::task::session::{CHUNK_BYTES, Target};

/// Time to wait for a new session. It covers a restart of the agent, and a failover of the master
/// that relays the session.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(20);
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);

/// Options for attaching to the build task. With `replay`, the agent also accepts a task that has
/// ended, and the task's status gives the reason.
const ATTACH: Attach = Attach { stdin: true, replay: true, no_output: true };

/// The way to a running build task.
pub(super) struct Upload<'u> {
    pub(super) target: Target,
    /// The name of the task's agent.
    pub(super) host: &'u str,
}

impl Upload<'_> {
    /// Sends `sources` while it waits for `build` to succeed. Returns the summary of the files as
    /// they were sent.
    pub(super) async fn run(
        &self,
        sources: Arc<BuildInput>,
        build: impl Future<Output = Result<(), Failure>>,
    ) -> Result<Summary, Failure> {
        let (input, output) = self.target.open(Kind::Attach(ATTACH)).await.map_err(|error| {
            Failure::from_error(format!("could not send the sources to {}", self.host), &error)
        })?;

        let sending = async {
            let stdin = BufWriter::with_capacity(CHUNK_BYTES, TaskInput(input));
            let written = spawn_blocking(move || sources.write(stdin)).await;
            written.map_err(|error| Failure::of(&error))?.map_err(Failure::from)
        };

        // Either arm ends the build, so cancelling the other arm loses nothing.
        tokio::select! {
            done = futures::future::try_join(sending, build) => done.map(|(summary, ())| summary),
            failure = self.watch(output) => Err(failure),
        }
    }

    /// Returns only if the agent stays out of reach.
    ///
    /// A broken session may have lost the last sources, for which the task would wait forever. So a
    /// new session closes the input, which does not disturb a task that has all its sources.
    async fn watch(&self, mut output: SessionOutput) -> Failure {
        let host = self.host;
        loop {
            let error = connection_failure(&mut output).await;
            warn(&format!("lost the connection to {host}; reconnecting"));

            let Ok((input, next)) = timeout(RECONNECT_TIMEOUT, self.reconnect()).await else {
                return Failure::from_error(format!("lost the agent {host}"), &error)
                    .hint("run the command again; `mezzo agents` shows the state of the agents");
            };
            input.close().await;
            output = next;
        }
    }

    async fn reconnect(&self) -> (SessionInput, SessionOutput) {
        loop {
            sleep(RECONNECT_PAUSE).await;
            if let Ok(session) = self.target.open(Kind::Attach(ATTACH)).await {
                return session;
            }
        }
    }
}

/// Returns only if the session breaks before the task has ended.
async fn connection_failure(output: &mut SessionOutput) -> OperatorError {
    loop {
        match output.next().await {
            Ok(Message::Exited(_)) => return pending().await,
            Ok(_) => {}
            Err(error) => return error,
        }
    }
}

/// The standard input of a task, for one of Tokio's blocking threads.
struct TaskInput(SessionInput);

impl Write for TaskInput {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        Handle::current().block_on(self.0.write(data));
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
