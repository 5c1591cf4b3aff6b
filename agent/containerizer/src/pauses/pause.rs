//! One pause, from the freeze to the thaw.

use std::io;
use std::process::Command;
use std::time::Duration;

use mezzo_agent_launcher::FreezeList;
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::pause::Failure;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, ChildStdin};
use tokio::time::{Instant, sleep_until};

use super::{PauseError, Ticket};
use crate::cgroups::{CgroupError, Freezer};

/// Frozen containers. Dropping the pause thaws them.
#[derive(Debug)]
pub(crate) struct Pause {
    freezers: Vec<Freezer>,
    list: FreezeList,
    /// Precedes the start of the guard, so the guard never thaws before `limit` is over.
    began: Instant,
    limit: Duration,
    guard: Option<Guard>,
    /// Dropped last, so that the next pause cannot begin while this pause's guard is alive.
    ticket: Ticket,
}

/// A running [`ThawGuard`](mezzo_agent_launcher::ThawGuard), which is killed when it is dropped.
#[derive(Debug)]
struct Guard {
    process: Child,
    /// The kernel closes this pipe when the agent dies.
    _stdin: Option<ChildStdin>,
}

impl Guard {
    /// Returns once the guard is ready.
    async fn start(command: Command) -> io::Result<Self> {
        let mut process = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
        let mut stdout = process.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        stdout.read_u8().await?;
        Ok(Guard { _stdin: process.stdin.take(), process })
    }
}

impl Pause {
    /// Starts the `guard` of `list`, and returns once all processes are frozen.
    pub(super) async fn begin(
        ticket: Ticket,
        freezers: Vec<Freezer>,
        list: FreezeList,
        guard: Command,
        limit: Duration,
    ) -> Result<Self, PauseError> {
        let began = Instant::now();
        let mut pause =
            Pause { freezers: freezers.clone(), list, began, limit, guard: None, ticket };
        pause.guard = Some(Guard::start(guard).await?);

        let failure = tokio::select! {
            biased;
            failure = pause.wait_for_failure() => Some(failure),
            frozen = freeze_all(&freezers) => frozen.map(|()| None)?,
        };
        match failure {
            None => {}
            Some(Failure::TimeOver) => return Err(PauseError::TooSlow(limit)),
            Some(_) => return Err(PauseError::Interrupted),
        }

        tracing::info!(containers = freezers.len(), ?limit, "paused the writers of volumes");
        Ok(pause)
    }

    /// Waits until the pause must end before its task does. Cancel-safe.
    pub(crate) async fn wait_for_failure(&mut self) -> Failure {
        if let Some(guard) = &mut self.guard {
            tokio::select! {
                () = sleep_until(self.began + self.limit) => {}
                () = self.ticket.interrupted() => {}
                _ = guard.process.wait() => {}
            }
        }
        if self.began.elapsed() >= self.limit { Failure::TimeOver } else { Failure::Interrupted }
    }

    /// Thaws the containers. The result has a failure unless they were frozen until now, and the
    /// caller knows of no `failure` either.
    pub(crate) fn end(self, failure: Option<Failure>) -> v1::task_status::Pause {
        let is_thawed = self.freezers.iter().any(Freezer::is_thawed);
        let elapsed = self.began.elapsed();
        let failure = if elapsed >= self.limit {
            Some(Failure::TimeOver)
        } else {
            failure.or(is_thawed.then_some(Failure::Interrupted))
        };

        let duration = elapsed.min(self.limit);
        tracing::info!(?duration, ?failure, "ended the pause of the writers of volumes");
        let nanoseconds = i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
        v1::task_status::Pause {
            duration: Some(v1::DurationInfo { nanoseconds }),
            failure: failure.map(i32::from),
        }
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        if let Err(error) = self.list.thaw() {
            tracing::error!(%error, "could not thaw the writers of volumes; restart the agent");
        }
    }
}

/// Starts all freezers before it waits for any, which shortens the pause.
async fn freeze_all(freezers: &[Freezer]) -> Result<(), CgroupError> {
    for freezer in freezers {
        freezer.freeze()?;
    }
    for freezer in freezers {
        freezer.wait_until_frozen().await?;
    }
    Ok(())
}
