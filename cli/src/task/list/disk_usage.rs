//! The disk usage for `mezzo ps`, which only the agents know.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::time::Duration;

use futures::{StreamExt, stream};
use mezzo_sdk::Master;
use mezzo_sdk::v1::master::response::get_agents::Agent;
use mezzo_sdk::v1::{ResourceStatistics, Task, TaskState};

/// Time for all agents together. The list of tasks must not wait long for agents that are down or
/// behind a firewall.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Number of agents that are called concurrently.
const AGENTS_AT_ONCE: usize = 64;

/// The statistics of containers, by agent id, framework id and executor id.
#[derive(Debug, Default)]
pub(super) struct DiskUsage(HashMap<[String; 3], ResourceStatistics>);

impl DiskUsage {
    /// Calls the agents that run `tasks`. Leaves out the agents that refuse or are slow.
    pub(super) async fn fetch(
        master: &Master,
        agents: impl Iterator<Item = &Agent>,
        tasks: &[&Task],
    ) -> Self {
        let running = tasks.iter().filter(|task| task.state() == TaskState::TaskRunning);
        let wanted: HashSet<_> = running.map(|task| &task.agent_id.value).collect();
        let call = async |agent: &Agent| {
            let id = agent.agent_info.id.clone().filter(|id| wanted.contains(&id.value))?;
            Some((id.value, master.agent(agent).await.ok()?.statistics(None).await.ok()?.tasks))
        };
        let answers = stream::iter(agents).map(call).buffer_unordered(AGENTS_AT_ONCE);
        let mut answers = pin!(answers.take_until(tokio::time::sleep(TIMEOUT)));

        let mut usage = DiskUsage::default();
        while let Some(answer) = answers.next().await {
            let Some((agent_id, containers)) = answer else { continue };
            usage.0.extend(containers.into_iter().filter_map(|container| {
                let key =
                    [agent_id.clone(), container.framework_id?.value, container.executor_id?.value];
                Some((key, container.statistics?))
            }));
        }
        usage
    }

    /// Returns the statistics of a running task's container, which the tasks of a custom executor
    /// share.
    pub(super) fn of(&self, task: &Task) -> Option<&ResourceStatistics> {
        if task.state() != TaskState::TaskRunning {
            return None;
        }

        let executor = match &task.executor_id {
            Some(id) if !task.in_pod() => &id.value,
            _ => &task.task_id.value,
        };
        let key = [&task.agent_id.value, &task.framework_id.value, executor].map(String::clone);
        self.0.get(&key)
    }
}
