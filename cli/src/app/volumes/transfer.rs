//! Runs tar in the task of an import or an export.

use std::io::{self, Read, Write};
use std::pin::pin;
use std::time::Instant;

use hyper::Method;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::backup::{
    ClientCopy, Operation, OperationKind, OperationPhase, StartTransfer,
};
use mezzo_sdk::Agent;
use mezzo_sdk::v1::Task;
use serde_json::json;
use tokio::task::spawn_blocking;

use super::archive::{self, ArchiveError};
use crate::app::backup::{copy, operations};
use crate::app::client::Client;
use crate::app::progress;
use crate::output::failure::{Failure, note};
use crate::task::session::archive::{Pipe, command, exchange};

const TAR: [&str; 4] = ["/bin/tar", "--file=-", "--numeric-owner", "--directory"];
const CREATE: [&str; 2] = ["--create", "."];
const EXTRACT: [&str; 4] =
    ["--extract", "--same-owner", "--same-permissions", "--warning=no-timestamp"];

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

    let transfer = Transfer::start(client, project, request).await?;
    let copy = async |Mounted { agent, task, path, fixed_mb }| {
        let send = move |pipe: &mut Pipe| {
            archive::copy_complete(source, &mut *pipe, fixed_mb)?;
            pipe.close().map_err(ArchiveError::Write)
        };

        let tar = command(&[&TAR[..], &[&path], &EXTRACT].concat());
        match exchange(&agent, &task, tar, send).await? {
            // tar knows why it has stopped reading.
            (Err(failure), Ok(()) | Err(ArchiveError::Write(_))) => return Err(failure),
            (_, Err(error)) => return Err(Failure::of(&error)),
            (Ok(()), Ok(())) => {}
        }
        copy::sync(&agent, &task, &path).await
    };
    transfer.attend(copy, interrupt).await
}

/// Writes a volume to stdout. The archive gets its end marker only after a success.
pub(super) async fn export(
    client: &Client,
    project: &PathId,
    request: StartTransfer,
    interrupt: impl Future<Output = u8>,
) -> Result<(), Failure> {
    let transfer = Transfer::start(client, project, request).await?;
    let unwritable = |error| Failure::of(&ArchiveError::Write(error));

    let copy = async |Mounted { agent, task, path, .. }| {
        let receive = |pipe: &mut Pipe| archive::copy_without_end(pipe, io::stdout());
        let tar = command(&[&TAR[..], &[&path], &CREATE].concat());
        let (remote, local) = exchange(&agent, &task, tar, receive).await?;
        remote.and(local.map_err(unwritable))
    };
    let end = transfer.attend(copy, interrupt).await?;

    io::stdout().write_all(&end).and_then(|()| io::stdout().flush()).map_err(unwritable)
}

/// The task that has the volume, once no other task is in the way.
struct Mounted {
    agent: Agent,
    task: Task,
    path: String,
    fixed_mb: Option<u64>,
}

/// The operation that locks and mounts the volume.
struct Transfer<'a> {
    client: &'a Client,
    id: String,
    kind: OperationKind,
}

impl<'a> Transfer<'a> {
    async fn start(
        client: &'a Client,
        project: &PathId,
        request: StartTransfer,
    ) -> Result<Transfer<'a>, Failure> {
        let path = format!("{PREFIX}/transfer{project}");
        let [Operation { id, kind, .. }] =
            client.call(Method::POST, &path, Some(json!(request))).await?;
        Ok(Transfer { client, id, kind })
    }

    /// Runs `copy`, and then confirms the transfer. The operation ends in any case.
    async fn attend<T>(
        &self,
        copy: impl AsyncFnOnce(Mounted) -> Result<T, Failure>,
        interrupt: impl Future<Output = u8>,
    ) -> Result<T, Failure> {
        // Each arm ends the transfer, so cancelling the other arms loses nothing.
        let copied = tokio::select! {
            copied = async { copy(self.connect().await?).await } => copied,
            _ = interrupt => Err(Failure::new(format!("the {} was interrupted", self.kind))),
            never = copy::keep_alive(self.client, &self.id) => match never {},
        };

        match copied {
            Ok(value) => self.confirm().await.map(|()| value),
            Err(failure) => Err(self.give_up(failure).await),
        }
    }

    /// Waits until the client may copy, and connects to the task's agent.
    async fn connect(&self) -> Result<Mounted, Failure> {
        let mut is_announced = false;
        let began_at = Instant::now();
        let mut shown_wait = None;
        let operation = progress::watch(self.client, async |client| {
            let operation: Operation = client.get(&operations::path(&self.id)).await?;
            if !operation.stopped.is_empty() && !is_announced {
                let apps = Vec::from_iter(operation.stopped.iter().map(PathId::as_str));
                note(&format!("stopping {} until the {} ends", apps.join(", "), self.kind));
                is_announced = true;
            }
            if began_at.elapsed() >= operations::PATIENCE
                && let Some(wait) = &operation.waiting
                && shown_wait.replace(wait.clone()).as_ref() != Some(wait)
            {
                note(wait);
            }
            Ok((operation.copy.is_some() || operation.phase.has_ended()).then_some(operation))
        })
        .await?;

        let failure = || Failure::new(format!("the {} could not begin", self.kind));
        let ClientCopy { source, target, mut paths, fixed_mb } =
            operation.copy.ok_or_else(failure)?;
        let (step, path) = source.or(target).zip(paths.pop()).ok_or_else(failure)?;
        let (agent, task) = operations::connect(self.client, &step).await?;
        Ok(Mounted { agent, task, path, fixed_mb })
    }

    async fn confirm(&self) -> Result<(), Failure> {
        match copy::confirm(self.client, &self.id).await {
            Ok(Operation { phase: OperationPhase::Succeeded, .. }) => Ok(()),
            Ok(_) => Err(self.give_up(Failure::new(format!("the {} has failed", self.kind))).await),
            Err(failure) if self.kind == OperationKind::Import => {
                Err(failure
                    .hint("the import may have succeeded; `mezzo app operations` shows that"))
            }
            Err(failure) => Err(self.give_up(failure).await),
        }
    }

    /// Ends the operation. Adds its own error, if it has failed first, and the consequence.
    async fn give_up(&self, mut failure: Failure) -> Failure {
        // If the scheduler does not answer, the operation ends for lack of keep-alives.
        if copy::fail(self.client, &self.id, &failure.without_hint()).await.is_err()
            && let Ok(Operation { error: Some(cause), .. }) =
                self.client.get(&operations::path(&self.id)).await
        {
            failure = Failure::new(format!("{}: {cause}", failure.without_hint()));
        }

        failure.hint(match self.kind {
            OperationKind::Import => "nothing was imported, and the volume is unchanged",
            _ => "the archive is incomplete; do not use it",
        })
    }
}
