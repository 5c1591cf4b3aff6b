//! Runs tar in the task of a [`Transfer`].

use std::io::{self, Read, Write};
use std::pin::pin;
use std::time::Duration;

use hyper::Method;
use mezzo_apps_model::api::{PREFIX, StartTransfer};
use mezzo_apps_model::{Direction, PathId, Transfer};
use mezzo_sdk::Agent;
use mezzo_sdk::v1::Task;
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::archive::{self, ArchiveError};
use crate::app::client::Client;
use crate::app::{progress, run};
use crate::client::find;
use crate::output::failure::{Failure, note};
use crate::task::session::archive::{Pipe, command, exchange};

/// Time to wait for the job's task. A user of the volume that crashes cannot restart meanwhile.
const START_TIMEOUT: Duration = Duration::from_secs(120);

const TAR: [&str; 5] = ["/bin/tar", "--file=-", "--numeric-owner", "--directory", Transfer::PATH];
const CREATE: [&str; 2] = ["--create", "."];
const EXTRACT: [&str; 4] =
    ["--extract", "--same-owner", "--same-permissions", "--warning=no-timestamp"];
const SYNC: [&str; 3] = ["/bin/sync", "--file-system", Transfer::PATH];

/// Fills a new volume, which takes the name once all of `source` is on the agent's disk.
pub(super) async fn import(
    client: &Client,
    project: &PathId,
    request: StartTransfer,
    source: impl Read + Send + 'static,
    interrupt: impl Future<Output = u8>,
) -> Result<(), Failure> {
    // Input that is missing or of another format must stop no task.
    let mut interrupt = pin!(interrupt);
    let opened = tokio::select! {
        opened = spawn_blocking(|| archive::open(source)) => opened.map_err(io::Error::from)?,
        _ = &mut interrupt => return Err(Failure::new("the import was interrupted")),
    };
    let source = opened.map_err(|error| Failure::of(&error))?;

    let job = Job::start(client, project, Direction::Import, request).await?;
    let copy = async |agent: &Agent, task: &Task| {
        let size_mb =
            client.status(&job.id).await?.app.mounts().iter().find_map(|mount| mount.size);
        let send = move |pipe: &mut Pipe| {
            archive::copy_complete(source, &mut *pipe, size_mb)?;
            pipe.close().map_err(ArchiveError::Write)
        };

        match exchange(agent, task, command(&[&TAR[..], &EXTRACT].concat()), send).await? {
            // tar knows why it has stopped reading.
            (Err(failure), Ok(()) | Err(ArchiveError::Write(_))) => return Err(failure),
            (_, Err(error)) => return Err(Failure::of(&error)),
            (Ok(()), Ok(())) => {}
        }
        exchange(agent, task, command(&SYNC), Pipe::close).await?.0
    };
    job.attend(copy, interrupt).await
}

/// Writes a volume to stdout. The archive gets its end marker only after a success.
pub(super) async fn export(
    client: &Client,
    project: &PathId,
    request: StartTransfer,
    interrupt: impl Future<Output = u8>,
) -> Result<(), Failure> {
    let job = Job::start(client, project, Direction::Export, request).await?;
    let unwritable = |error| Failure::of(&ArchiveError::Write(error));

    let copy = async |agent: &Agent, task: &Task| {
        let receive = |pipe: &mut Pipe| archive::copy_without_end(pipe, io::stdout());
        let (remote, local) =
            exchange(agent, task, command(&[&TAR[..], &CREATE].concat()), receive).await?;
        remote.and(local.map_err(unwritable))
    };
    let end = job.attend(copy, interrupt).await?;

    io::stdout().write_all(&end).and_then(|()| io::stdout().flush()).map_err(unwritable)
}

/// The job that locks and mounts the volume.
struct Job<'a> {
    client: &'a Client,
    id: PathId,
    direction: Direction,
}

impl<'a> Job<'a> {
    async fn start(
        client: &'a Client,
        project: &PathId,
        direction: Direction,
        request: StartTransfer,
    ) -> Result<Job<'a>, Failure> {
        let path = format!("{PREFIX}/{direction}{project}");
        let id = client.call(Method::POST, &path, Some(json!(request))).await?;
        Ok(Job { client, id, direction })
    }

    /// Runs `copy` while no other task is in the way, and then confirms the transfer. The job ends
    /// in any case.
    async fn attend<T>(
        &self,
        copy: impl AsyncFnOnce(&Agent, &Task) -> Result<T, Failure>,
        interrupt: impl Future<Output = u8>,
    ) -> Result<T, Failure> {
        let copying = async {
            let (agent, task) = self.connect().await?;
            self.wait_for_lock().await?;
            let value = copy(&agent, &task).await?;
            // The scheduler may have a new leader, and the confirmation cannot be repeated.
            self.wait_for_lock().await?;
            Ok(value)
        };
        // Each arm ends the transfer, so cancelling the other arms loses nothing.
        let copied = tokio::select! {
            copied = copying => copied,
            _ = interrupt => Err(Failure::new(format!("the {} was interrupted", self.direction))),
            never = run::keep_alive(self.client, &self.id) => match never {},
        };

        let outcome = match copied {
            Ok(value) => self.confirm().await.map(|()| value),
            Err(failure) => Err(self.explain(failure).await),
        };
        if outcome.is_err() {
            run::remove(self.client, &self.id).await;
        }
        outcome
    }

    /// Waits for the job's task, and connects to its agent.
    async fn connect(&self) -> Result<(Agent, Task), Failure> {
        let Ok(status) = timeout(START_TIMEOUT, run::wait_for_start(self.client, &self.id)).await
        else {
            let seconds = START_TIMEOUT.as_secs();
            return Err(Failure::new(format!("{} did not start within {seconds} s", self.id)));
        };

        let task = run::last_task(self.client, &status?).await?;
        let master = self.client.global.connect().await?;
        let agent = master.agent(&find::agent(&master, &task.agent_id).await?).await?;
        Ok((agent, task))
    }

    async fn wait_for_lock(&self) -> Result<(), Failure> {
        let mut is_announced = false;
        progress::watch(self.client, async |client| {
            let apps: Vec<String> = client.get(&self.path()).await?;
            if !apps.is_empty() && !is_announced {
                note(&format!("stopping {} until the {} ends", apps.join(", "), self.direction));
                is_announced = true;
            }
            Ok(apps.is_empty().then_some(()))
        })
        .await
    }

    async fn confirm(&self) -> Result<(), Failure> {
        match self.client.call(Method::POST, &self.path(), None).await {
            Err(error) if error.is_temporary() && self.direction == Direction::Import => {
                Err(Failure::from(error)
                    .hint("the import may have succeeded; `mezzo app volumes ls` shows that"))
            }
            answer => Ok(answer?),
        }
    }

    /// Adds the consequence to a failure, and prints the cause if the job's task has failed.
    async fn explain(&self, failure: Failure) -> Failure {
        if let Ok(status) = self.client.status(&self.id).await
            && let Some(cause) = status.last_failure
        {
            note(&format!("{} has failed: {}", self.id, cause.message));
        }
        failure.hint(match self.direction {
            Direction::Import => "nothing was imported, and the volume is unchanged",
            Direction::Export => "the archive is incomplete; do not use it",
        })
    }

    fn path(&self) -> String {
        format!("{PREFIX}/transfers{}", self.id)
    }
}
