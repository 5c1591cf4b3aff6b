//! Copies the volumes of a move whose role has no storage: tar runs in a task on each agent, and
//! the archive passes through this client.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use hyper::Method;
use mezzo_apps_model::backup::{ClientCopy, Operation, OperationPhase};
use mezzo_sdk::Agent;
use mezzo_sdk::v1::Task;
use tokio::time::sleep;

use super::operations;
use crate::app::client::{Client, RequestError};
use crate::app::progress;
use crate::output::failure::Failure;
use crate::task::session::archive::{Pipe, command, exchange};

/// The scheduler gives a copy up after a minute without a sign of life.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// A task cannot set the labels of SELinux, which belong to the agent's machine.
const TAR: [&str; 6] = [
    "/bin/tar",
    "--file=-",
    "--numeric-owner",
    "--xattrs",
    "--xattrs-include=*",
    "--xattrs-exclude=security.selinux",
];
const CREATE: [&str; 4] = ["--create", "--format=posix", "--sparse", "."];
const EXTRACT: [&str; 4] =
    ["--extract", "--same-owner", "--same-permissions", "--warning=no-timestamp"];
/// Leaves out the agent's directory in a project's volume, which is closed to tasks.
const WITHOUT_STAGING: [&str; 2] = ["--anchored", "--exclude=./.staging"];

/// Copies all volumes of a move, and confirms that. A failure comes with the id of the move.
pub(super) async fn run(client: &Client, operation: Operation) -> Result<(), (String, Failure)> {
    let Operation { id, set, copy: Some(work), .. } = operation else { return Ok(()) };
    let filter: &[&str] = if set.of_project { &WITHOUT_STAGING } else { &[] };

    let outcome = tokio::select! {
        outcome = copy_and_confirm(client, &id, &work, filter) => outcome,
        never = keep_alive(client, &id) => match never {},
    };
    outcome.map_err(|failure| (id, failure))
}

async fn copy_and_confirm(
    client: &Client,
    id: &str,
    work: &ClientCopy,
    filter: &[&str],
) -> Result<(), Failure> {
    let (Some(source), Some(target)) = (&work.source, &work.target) else {
        return Err(Failure::new("the scheduler has not named both tasks of the move"));
    };
    let source = operations::connect(client, source).await?;
    let target = operations::connect(client, target).await?;

    for path in &work.paths {
        copy_volume(&source, &target, path, filter).await?;

        sync(&target.0, &target.1, path).await?;
    }

    confirm(client, id).await.map(drop)
}

/// Waits until the files below `path` are on the agent's disk.
pub(in crate::app) async fn sync(agent: &Agent, task: &Task, path: &str) -> Result<(), Failure> {
    let sync = command(&["/bin/sync", "--file-system", path]);
    exchange(agent, task, sync, Pipe::close).await?.0
}

/// Reports that all data has been copied, and returns the operation's state afterwards.
pub(in crate::app) async fn confirm(client: &Client, id: &str) -> Result<Operation, Failure> {
    // The scheduler may have a new leader by now.
    let path = format!("{}/confirm", operations::path(id));
    progress::watch(client, async |client| {
        let operation: Operation = client.get(&operations::path(id)).await?;
        if operation.phase == OperationPhase::Copying {
            return client.call(Method::POST, &path, None).await.map(Some);
        }
        Ok(Some(operation))
    })
    .await
}

/// Ends the operation `id`, because this client cannot copy its data.
pub(in crate::app) async fn fail(
    client: &Client,
    id: &str,
    cause: &str,
) -> Result<Operation, RequestError> {
    client.call(Method::POST, &format!("{}/fail", operations::path(id)), Some(cause.into())).await
}

pub(in crate::app) async fn keep_alive(client: &Client, id: &str) -> Infallible {
    loop {
        sleep(KEEP_ALIVE_INTERVAL).await;
        if report_presence(client, id).await.is_err() {
            client.relocate().await;
        }
    }
}

/// Tells the scheduler that this client is there to copy the data of the operation `id`.
pub(super) async fn report_presence(client: &Client, id: &str) -> Result<Operation, RequestError> {
    client.call(Method::POST, &format!("{}/keep-alive", operations::path(id)), None).await
}

async fn copy_volume(
    (source_agent, source_task): &(Agent, Task),
    (target_agent, target_task): &(Agent, Task),
    path: &str,
    filter: &[&str],
) -> Result<(), Failure> {
    let tar = |action: &[&str]| command(&[&TAR[..], &["--directory", path], action].concat());
    let (mut reader, mut writer) = io::pipe()?;

    let receive = move |pipe: &mut Pipe| io::copy(pipe, &mut writer).map(drop);
    let send = move |pipe: &mut Pipe| io::copy(&mut reader, pipe).and_then(|_| pipe.close());
    let (packing, unpacking) = tokio::join!(
        exchange(source_agent, source_task, tar(&[filter, &CREATE].concat()), receive),
        exchange(target_agent, target_task, tar(&EXTRACT), send),
    );

    // The receiving tar accepts an archive that breaks off between two files, so all four parts
    // must have succeeded. The errors of tar come first, because they name the cause.
    let (packed, received) = packing?;
    let (unpacked, sent) = unpacking?;
    packed.and(unpacked)?;
    received.and(sent).map_err(|error| Failure::from_error("the archive broke off", &error))
}
