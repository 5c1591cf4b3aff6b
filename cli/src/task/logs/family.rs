//! Finds the tasks of an app, project or service, also after the master has forgotten them.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use mezzo_apps_model::Timestamp;
use mezzo_sdk::v1::agent::EndedTasksRequest;
use mezzo_sdk::v1::master::response::GetTasks;
use mezzo_sdk::v1::{FrameworkId, Task};
use mezzo_sdk::{Agent, is_terminal};

use super::LogOptions;
use super::connections::{AGENTS_AT_ONCE, CallError, Connections};
use crate::client::find::{self, QUERIED_AGENTS_MAX, last_status_time};
use crate::output::failure::warn;

/// Maximum number of ended tasks in one log. Each takes a request, and a page in memory. The oldest
/// tasks are left out, with a warning.
const ENDED_TASKS_MAX: usize = 2000;

/// The tasks of one framework whose ids have the prefix, and that `accepts` selects.
pub(crate) struct Family<'a> {
    pub(crate) framework: FrameworkId,
    pub(crate) prefix: String,
    pub(crate) accepts: &'a dyn Fn(&Task) -> bool,
}

impl Family<'_> {
    pub(super) fn contains(&self, task: &Task) -> bool {
        task.framework_id == self.framework
            && task.task_id.value.starts_with(&self.prefix)
            && (self.accepts)(task)
    }

    /// Returns the members in a list of the master.
    pub(crate) fn among(&self, all: &GetTasks) -> Vec<Task> {
        find::listed_tasks(all, None).filter(|task| self.contains(task)).cloned().collect()
    }

    /// Returns the `listed` members and those that only their agents remember, as far as they can
    /// have output since `--since`. Warns if members may be missing.
    ///
    /// The agents are always asked: the tasks of all roles share the master's history, so a caller
    /// cannot tell whether it is complete.
    pub(crate) async fn history(
        &self,
        connections: &Connections,
        listed: &[Task],
        options: &LogOptions,
    ) -> Vec<Task> {
        let since_unix_ms = options.since_unix_ms();
        let is_recent = |task: &Task| last_status_time(task) * 1e3 >= since_unix_ms as f64;
        let (mut ended, active): (Vec<Task>, Vec<Task>) =
            listed.iter().cloned().partition(|task| is_terminal(task.state()));
        ended.retain(is_recent);
        let known = BTreeSet::from_iter(listed.iter().map(|task| &task.task_id.value));

        let mut agents = connections.agent_ids();
        if agents.len() > QUERIED_AGENTS_MAX {
            warn("the cluster has too many agents to ask for tasks that the master has forgotten");
            agents.clear();
        }
        let request = EndedTasksRequest {
            framework_id: Some(self.framework.clone()),
            task_id_prefixes: vec![self.prefix.clone()],
        };
        let list = async |agent: &Agent| agent.ended_tasks(request.clone()).await;
        let mut answers = stream::iter(agents)
            .map(async |id| connections.call(id, &list).await)
            .buffer_unordered(AGENTS_AT_ONCE);

        let mut complete_since_unix_ms = keep_newest(&mut ended);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(answer) => {
                    ended.extend(answer.tasks.into_iter().filter(|task| {
                        !known.contains(&task.task_id.value)
                            && self.contains(task)
                            && is_recent(task)
                    }));
                    let cut_unix_ms = keep_newest(&mut ended).max(answer.complete_since_unix_ms);
                    complete_since_unix_ms = complete_since_unix_ms.max(cut_unix_ms);
                }
                Err(CallError::Unreachable) => {}
                Err(CallError::Refused(error)) => {
                    warn(&format!("ended tasks may be missing: {error}"));
                }
            }
        }

        if complete_since_unix_ms > since_unix_ms {
            let time = Timestamp::from_unix_ms(complete_since_unix_ms.cast_signed());
            warn(&format!(
                "the history is incomplete: tasks that ended before {time} may be missing"
            ));
        }
        ended.extend(active);
        ended
    }
}

/// Applies [`ENDED_TASKS_MAX`]. Returns the end of the newest removed task in Unix milliseconds, or
/// 0 if all tasks stay.
fn keep_newest(ended: &mut Vec<Task>) -> u64 {
    ended.sort_by(|left, right| last_status_time(left).total_cmp(&last_status_time(right)));
    let newest = ended.drain(..ended.len().saturating_sub(ENDED_TASKS_MAX)).next_back();
    newest.map_or(0, |task| (last_status_time(&task) * 1e3) as u64)
}
