//! Lists, follows and cancels operations on volumes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hyper::Method;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::backup::{Operation, OperationKind, OperationPhase, StepTask};
use mezzo_sdk::Agent;
use mezzo_sdk::v1::{AgentId, Task, TaskId};

use super::copy;
use crate::app::client::{Client, RequestError};
use crate::app::deploy::WaitFlags;
use crate::app::list::{or_dash, relative, word};
use crate::app::progress::{self, Lines};
use crate::app::{logs, show};
use crate::client::find;
use crate::output::Row;
use crate::output::failure::{Failure, note, warn};
use crate::output::machines::Machines;

/// Time after which the reason for a wait is printed. Most phases begin with a short wait.
pub(in crate::app) const PATIENCE: Duration = Duration::from_secs(3);

/// Returns the running and the recent operations of an app or a group.
pub(super) async fn list(client: &Client, id: &PathId) -> Result<Vec<Operation>, RequestError> {
    client.get(&format!("{PREFIX}/operations{id}")).await
}

pub(in crate::app) fn path(id: &str) -> String {
    format!("{PREFIX}/operation/{id}")
}

pub(super) async fn cancel(client: &Client, id: &str) -> Result<Operation, RequestError> {
    client.call(Method::DELETE, &path(id), None).await
}

/// Connects to the agent of a step. The returned task has only its ids.
pub(in crate::app) async fn connect(
    client: &Client,
    step: &StepTask,
) -> Result<(Agent, Task), Failure> {
    let task = Task {
        framework_id: logs::framework_id(client).await?,
        task_id: TaskId { value: step.task_id.clone() },
        agent_id: AgentId { value: step.agent_id.clone() },
        ..Task::default()
    };

    let master = client.global.connect().await?;
    let agent = master.agent(&find::agent(&master, &task.agent_id).await?).await?;
    Ok((agent, task))
}

/// Cancels each operation that can still be cancelled.
pub(super) async fn cancel_all(client: &Client, id: &PathId) -> Result<(), Failure> {
    let mut running = list(client, id).await?;
    running.retain(|operation| !operation.phase.has_ended());
    if running.is_empty() {
        return Err(Failure::new(format!(
            "{id} has no running backup, restore, move, import or export"
        ))
        .hint(format!("`mezzo app rollback {id}` undoes a deployment")));
    }

    // Begin with the queued operations, which would otherwise start.
    running.sort_by_key(|operation| operation.phase != OperationPhase::Queued);
    let mut cancelled = Vec::new();
    let mut outcome = Ok(());
    for operation in &running {
        match cancel(client, &operation.id).await {
            Ok(operation) => cancelled.push(operation),
            Err(error) => outcome = Err(error.into()),
        }
    }

    let lines = cancelled.iter().map(|operation| format!("cancelled {}\n", title(operation)));
    show::print(client, &cancelled, &String::from_iter(lines))?;
    outcome
}

/// Follows operations if the flags ask for that, and prints their states.
pub(super) async fn finish(
    client: &Client,
    started: Vec<Operation>,
    flags: &WaitFlags,
) -> Result<(), Failure> {
    if flags.is_given() {
        return flags.run(async { conclude(client, &follow(client, started).await?).await }).await;
    }

    let lines = started.iter().map(|operation| match operation.phase {
        OperationPhase::Queued => format!("queued {} behind another operation\n", title(operation)),
        _ => format!("started {}\n", title(operation)),
    });
    show::print(client, &started, &String::from_iter(lines))?;
    note("`mezzo app operations` shows the progress and the result");
    Ok(())
}

/// Prints the results of operations that have ended. Fails if an operation has failed.
pub(super) async fn conclude(client: &Client, ended: &[Operation]) -> Result<(), Failure> {
    let succeeded = ended.iter().filter(|operation| operation.phase == OperationPhase::Succeeded);
    let machines = client.machines().await;
    let lines = succeeded.map(|operation| summary(operation, machines) + "\n");
    show::print(client, &ended, &String::from_iter(lines))?;

    for operation in ended {
        if let Some(warning) = operation.backup.as_ref().and_then(|backup| backup.warning.as_ref())
        {
            warn(&format!("{}: {warning}", operation.set));
        }
    }
    check(ended)
}

/// Fails with the error of each operation that has not succeeded.
pub(super) fn check(ended: &[Operation]) -> Result<(), Failure> {
    let failed = ended.iter().filter(|operation| operation.phase != OperationPhase::Succeeded);
    let errors = Vec::from_iter(failed.map(|operation| {
        let reason = operation.error.as_deref().unwrap_or("it was cancelled");
        format!("{} failed: {reason}", title(operation))
    }));

    if errors.is_empty() {
        return Ok(());
    }
    Err(Failure::new(errors.join("\n")))
}

/// Prints the progress of operations on stderr, and returns them once all have ended.
pub(super) async fn follow(
    client: &Client,
    started: Vec<Operation>,
) -> Result<Vec<Operation>, Failure> {
    let mut tracker = Tracker::new(started);
    progress::watch(client, async |client| {
        tracker.refresh(client).await?;
        Ok(tracker.have_ended().then_some(()))
    })
    .await?;
    Ok(tracker.operations)
}

/// Like [`follow`], and also copies the data of the moves that have no storage. Only the client
/// that has started a move may do that.
pub(super) async fn attend(
    client: &Client,
    started: Vec<Operation>,
) -> Result<Vec<Operation>, Failure> {
    let mut tracker = Tracker::new(started);
    let mut copies = FuturesUnordered::new();

    while !tracker.have_ended() {
        let watching = progress::watch(client, async |client| {
            tracker.refresh(client).await?;
            for operation in
                tracker.operations.iter().filter(|own| own.phase == OperationPhase::Stopping)
            {
                // The scheduler stops no set for an absent client. The next round tries again.
                let _ = copy::report_presence(client, &operation.id).await;
            }

            let work = tracker.take_copy();
            Ok((work.is_some() || tracker.have_ended()).then_some(work))
        });

        // `watch` keeps its findings in the tracker, so cancelling it loses nothing.
        tokio::select! {
            work = watching => {
                copies.extend(work?.map(|work| copy::run(client, work)));
            }
            Some(outcome) = copies.next() => {
                if let Err((id, failure)) = outcome {
                    // If this request fails, the move has ended, or ends for lack of keep-alives.
                    let cause = format!("could not copy the volumes: {}", failure.without_hint());
                    if copy::fail(client, &id, &cause).await.is_err() {
                        warn(&cause);
                    }
                }
            }
        }
    }
    Ok(tracker.operations)
}

/// The latest known states of operations.
struct Tracker {
    operations: Vec<Operation>,
    printed: Vec<Printed>,
    /// The ids of the operations whose copying has begun.
    copying: BTreeSet<String>,
    lines: Lines,
}

impl Tracker {
    fn new(operations: Vec<Operation>) -> Tracker {
        let printed = Vec::from_iter(operations.iter().map(|_| Printed::new()));
        Tracker { operations, printed, copying: BTreeSet::new(), lines: Lines::new() }
    }

    async fn refresh(&mut self, client: &Client) -> Result<(), RequestError> {
        for (operation, printed) in self.operations.iter_mut().zip(&mut self.printed) {
            if !operation.phase.has_ended() {
                *operation = client.get(&path(&operation.id)).await?;
            }

            if let Some(line) = printed.news(operation, Instant::now()) {
                self.lines.print(&line);
            }
        }
        Ok(())
    }

    fn have_ended(&self) -> bool {
        self.operations.iter().all(|operation| operation.phase.has_ended())
    }

    /// Returns an operation that waits for this client, at most once.
    fn take_copy(&mut self) -> Option<Operation> {
        for operation in self.operations.iter().filter(|operation| operation.copy.is_some()) {
            if self.copying.insert(operation.id.clone()) {
                return Some(operation.clone());
            }
        }
        None
    }
}

/// The progress of one operation, as far as it has been printed.
struct Printed {
    phase: Option<OperationPhase>,
    /// The time at which that phase was first seen.
    since: Instant,
    waiting: Option<String>,
}

impl Printed {
    fn new() -> Printed {
        Printed { phase: None, since: Instant::now(), waiting: None }
    }

    /// Returns the line for a new phase, or for the reason of a long wait.
    fn news(&mut self, operation: &Operation, now: Instant) -> Option<String> {
        let Operation { set, phase, waiting, .. } = operation;
        if self.phase != Some(*phase) {
            *self = Printed { phase: Some(*phase), since: now, waiting: None };
            // An operation without volumes has only one short step.
            return (!set.volumes.is_empty()).then(|| format!("{set}: {phase}"));
        }

        if now - self.since < PATIENCE || self.waiting == *waiting {
            return None;
        }
        self.waiting.clone_from(waiting);
        waiting.as_ref().map(|reason| format!("{} waits: {reason}", title(operation)))
    }
}

/// Returns `the backup of data of /shop`.
fn title(Operation { kind, set, .. }: &Operation) -> String {
    if set.volumes.is_empty() { format!("the {kind}") } else { format!("the {kind} of {set}") }
}

/// Describes an operation that has succeeded.
fn summary(operation: &Operation, machines: &Machines) -> String {
    let Operation { kind, set, from, to, backup, downtime, .. } = operation;
    let host =
        |host: &Option<String>| or_dash(host.as_deref().map(|host| machines.at(host).to_owned()));

    let mut text = match kind {
        OperationKind::Backup => format!("backed up {set}"),
        OperationKind::Restore => format!("restored {set} on {}", host(to)),
        OperationKind::Move => format!("moved {set} from {} to {}", host(from), host(to)),
        _ => format!("finished {}", title(operation)),
    };

    if let Some(backup) = backup {
        text += &format!(": snapshot {}, {}", backup.id, mezzo_text::bytes(backup.bytes));
        if *kind != OperationKind::Restore {
            text += &format!(", {} uploaded", mezzo_text::bytes(backup.added_bytes));
        }
    }
    if let Some(downtime) = downtime.filter(|time| !time.0.is_zero()) {
        text += &format!("; interrupted for {:.1}s", downtime.0.as_secs_f64());
    }
    text
}

impl Row for Operation {
    const HEADINGS: &'static [&'static str] =
        &["KIND", "OWNER", "VOLUMES", "STARTED", "FROM", "TO", "PHASE", "DETAILS"];

    fn cells(&self) -> Vec<String> {
        let snapshot = self.backup.as_ref().map(|backup| format!("snapshot {}", backup.id));
        vec![
            word(self.kind),
            or_dash((!self.set.volumes.is_empty()).then(|| self.set.owner.to_string())),
            or_dash(Some(self.set.volumes.join(","))),
            relative(self.started_at),
            or_dash(self.from.clone()),
            or_dash(self.to.clone()),
            word(self.phase),
            or_dash(self.error.clone().or_else(|| self.waiting.clone()).or(snapshot)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reason_is_printed_once_and_only_for_a_long_wait() {
        let operation: Operation = serde_json::from_value(json!({
            "id": "1",
            "kind": "move",
            "set": { "owner": "/shop", "ofProject": true, "role": "a", "volumes": ["db"], "apps": [] },
            "phase": "uploading",
            "startedAt": "2027-01-01T00:00:00Z",
            "waiting": "no room",
        }))
        .unwrap();
        let start = Instant::now();
        let mut printed = Printed::new();

        let delays = [Duration::ZERO, PATIENCE / 2, PATIENCE, PATIENCE * 2];
        let lines = delays.map(|delay| printed.news(&operation, start + delay).unwrap_or_default());

        assert_eq!(
            lines,
            ["db of /shop: uploading", "", "the move of db of /shop waits: no room", ""]
        );
    }
}
