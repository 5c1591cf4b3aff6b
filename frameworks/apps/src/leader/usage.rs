//! Reads the CPU counters of tasks from their agents, beside the leader's loop.
//!
//! With custom ACLs, the scheduler needs `view_containers` on the agents.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use mezzo_apps_core::{TaskUsage, Usage};
use mezzo_scheduler_shell::Term;
use mezzo_sdk::v1::agent::TaskStatistics;
use mezzo_sdk::{Agent, Master, OperatorError};
use mezzo_telemetry::chain;
use mezzo_types::{AgentId, FrameworkId, TaskId};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::directory::{Directory, DirectoryError};

/// Time after which an agent is left out of a reading. Its apps then do not scale down.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of agents that are asked at once.
const CONCURRENCY: usize = 64;

#[derive(Debug, thiserror::Error)]
enum UsageError {
    #[error("no answer within {} s", READ_TIMEOUT.as_secs())]
    Timeout(#[from] Elapsed),
    #[error(transparent)]
    Connect(#[from] DirectoryError),
    #[error(transparent)]
    Request(#[from] OperatorError),
}

/// The agents of the last reading.
#[derive(Default)]
struct UsageAgents {
    connections: BTreeMap<AgentId, Agent>,
    /// The agents whose failure has been logged.
    failed: BTreeSet<AgentId>,
}

/// Runs at most one reading at a time.
pub(super) struct UsageReader {
    directory: Arc<Directory>,
    agents: UsageAgents,
    running: Option<oneshot::Receiver<(UsageAgents, Usage)>>,
}

impl UsageReader {
    pub(super) fn new(directory: Arc<Directory>) -> UsageReader {
        UsageReader { directory, agents: UsageAgents::default(), running: None }
    }

    /// Begins a reading, whose end starts a round.
    pub(super) fn start(&mut self, framework: FrameworkId, wanted: BTreeSet<AgentId>, term: &Term) {
        if self.running.is_some() {
            return;
        }

        let (sender, receiver) = oneshot::channel();
        self.running = Some(receiver);

        let mut agents = take(&mut self.agents);
        let directory = Arc::clone(&self.directory);
        let master = term.master.clone();
        let wakeup = Arc::clone(&term.wakeup);
        tokio::spawn(async move {
            let usage = agents.read(&directory, &master, &framework, wanted).await;
            if sender.send((agents, usage)).is_ok() {
                wakeup.notify_one();
            }
        });
    }

    /// Returns the result of a reading that has ended.
    pub(super) fn take(&mut self) -> Option<Usage> {
        let result = self.running.as_mut()?.try_recv();
        if !matches!(result, Err(TryRecvError::Empty)) {
            self.running = None;
        }
        let (agents, usage) = result.ok()?;
        self.agents = agents;
        Some(usage)
    }
}

impl UsageAgents {
    async fn read(
        &mut self,
        directory: &Directory,
        master: &Master,
        framework: &FrameworkId,
        wanted: BTreeSet<AgentId>,
    ) -> Usage {
        if !wanted.iter().all(|id| directory.contains(id)) {
            // The reading of each missing agent reports the failure.
            let _ = timeout(READ_TIMEOUT, directory.refresh(master)).await;
        }

        let mut connections = take(&mut self.connections);
        let mut readings = Vec::new();
        for id in wanted {
            let connection = connections.remove(&id);
            readings.push(async move {
                let result = timeout(READ_TIMEOUT, read(directory, master, &id, connection)).await;
                (id, result)
            });
        }

        let failed_before = take(&mut self.failed);
        let mut usage = Usage::new();
        let mut results = stream::iter(readings).buffer_unordered(CONCURRENCY);
        while let Some((id, result)) = results.next().await {
            match result.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok((connection, tasks)) => {
                    for (task, counters) in
                        tasks.iter().filter_map(|task| counters(task, framework))
                    {
                        usage.insert((id.clone(), task), counters);
                    }
                    self.connections.insert(id, connection);
                }
                Err(error) => {
                    if !failed_before.contains(&id) {
                        tracing::warn!(
                            agent = %id,
                            error = %chain(&error),
                            "could not read the usage for autoscaling"
                        );
                    }
                    self.failed.insert(id);
                }
            }
        }
        usage
    }
}

/// Reconnects at once if the connection fails. Tokens for agents expire, and each gap in the data
/// delays scaling down.
async fn read(
    directory: &Directory,
    master: &Master,
    id: &AgentId,
    connection: Option<Agent>,
) -> Result<(Agent, Vec<TaskStatistics>), UsageError> {
    if let Some(connection) = connection
        && let Ok(answer) = connection.statistics(None).await
    {
        return Ok((connection, answer.tasks));
    }
    let connection = directory.connect(master, id).await?;
    let answer = connection.statistics(None).await?;
    Ok((connection, answer.tasks))
}

/// Returns `None` for the task of another framework, which may have chosen the id of an app's task.
fn counters(task: &TaskStatistics, framework: &FrameworkId) -> Option<(TaskId, TaskUsage)> {
    if task.framework_id.as_ref()?.value != framework.as_str() {
        return None;
    }

    let seconds = |seconds| Duration::try_from_secs_f64(seconds).ok();
    let statistics = task.statistics.as_ref()?;
    let cpu_times = statistics.cpus_user_time_secs.zip(statistics.cpus_system_time_secs);
    let scheduler = task.kernel.as_ref().and_then(|kernel| kernel.scheduler.as_ref());

    let usage = TaskUsage {
        time: seconds(statistics.timestamp)?,
        cpu_time: cpu_times.and_then(|(user, system)| seconds(user + system)),
        run_queue_delay: scheduler.map(|scheduler| Duration::from_nanos(scheduler.run_delay_ns)),
    };
    Some((task.task_id.as_ref()?.into(), usage))
}
