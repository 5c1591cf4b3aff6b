//! Names the tasks that use more memory than they have reserved, on the agents that are short of
//! memory. The figures come from the agents, so the caller sees only the tasks that it may view.

use std::cmp::Reverse;

use futures::future::join_all;
use mezzo_sdk::Master;
use mezzo_sdk::v1::agent::TaskStatistics;
use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_sdk::v1::master::response::get_agents::Agent;
use mezzo_text::bytes;
use mezzo_types::ProblemKind;
use tokio::time::timeout;

use crate::volumes::AGENT_TIMEOUT;
use crate::{Check, Conditions, Facts, Finding};

/// Maximum numbers of called agents, and of named tasks per agent. They keep the report on one
/// screen.
const AGENTS_MAX: usize = 3;
const TASKS_MAX: usize = 3;

/// An agent that is short of memory, and its tasks.
pub struct ShortAgent {
    name: String,
    tasks: Vec<TaskStatistics>,
}

pub async fn fetch(
    master: &Master,
    list: &GetAgents,
    conditions: &Conditions<'_>,
) -> Vec<ShortAgent> {
    let is_short = |agent: &&Agent| {
        let problems = conditions.problems(&agent.agent_info);
        problems.iter().any(|(kind, _)| *kind == ProblemKind::Memory)
    };
    let agents = list.agents.iter().filter(is_short).take(AGENTS_MAX);
    join_all(agents.map(|agent| ask(master, agent))).await.into_iter().flatten().collect()
}

/// Returns `None` for a silent agent, whose shortage is reported with its other problems.
async fn ask(master: &Master, agent: &Agent) -> Option<ShortAgent> {
    let call = async { master.agent(agent).await.ok()?.statistics(None).await.ok() };
    let response = timeout(AGENT_TIMEOUT, call).await.ok()??;
    let name = crate::agents::name_of(&agent.agent_info).to_owned();
    Some(ShortAgent { name, tasks: response.tasks })
}

pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    Some(facts.short_agents.iter().filter_map(|agent| finding(&agent.name, &agent.tasks)).collect())
}

fn finding(host: &str, tasks: &[TaskStatistics]) -> Option<Finding> {
    let mut exceeding = Vec::new();
    for task in tasks {
        let Some(statistics) = &task.statistics else { continue };
        // The statistics count shared memory as cache.
        let used = statistics.mem_total_bytes().saturating_sub(statistics.mem_cache_bytes());
        let reserved = statistics.mem_soft_limit_bytes();
        if used > reserved {
            exceeding.push((&task.name, used, reserved));
        }
    }
    if exceeding.is_empty() {
        return None;
    }
    exceeding.sort_by_key(|(_, used, reserved)| Reverse(used - reserved));

    let mut names = Vec::new();
    for (name, used, reserved) in exceeding.iter().take(TASKS_MAX) {
        names.push(format!("{name} ({} of {})", bytes(*used), bytes(*reserved)));
    }
    if exceeding.len() > TASKS_MAX {
        names.push(format!("and {} more", exceeding.len() - TASKS_MAX));
    }
    Some(Check("memory-use").warning(
        format!("above their reservation on {host}: {}", names.join(", ")),
        "reserve the memory that these tasks need, with --mem or `mem_reservation`, or limit it \
         with `mem_limit`",
    ))
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::ResourceStatistics;

    use super::*;

    fn task(name: &str, used_mb: u64, reserved_mb: u64) -> TaskStatistics {
        let statistics = ResourceStatistics {
            mem_total_bytes: Some(used_mb << 20),
            mem_soft_limit_bytes: Some(reserved_mb << 20),
            ..ResourceStatistics::default()
        };
        TaskStatistics { name: name.to_owned(), statistics: Some(statistics), ..Default::default() }
    }

    #[test]
    fn names_the_largest_excess_first_and_no_task_within_its_reservation() {
        let tasks = [task("within", 900, 900), task("small", 600, 512), task("large", 500, 128)];
        let message = finding("a", &tasks).unwrap().message;
        assert!(message.contains("on a: large (") && message.contains(", small ("), "{message}");
        assert!(!message.contains("within"), "{message}");
        assert!(finding("a", &tasks[..1]).is_none());
    }
}
