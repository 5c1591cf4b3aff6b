//! `mezzo ps`, `mezzo agents` and `mezzo frameworks`.

mod agent_row;
mod disk_usage;
mod framework_row;
mod task_network;
mod task_row;

use std::collections::{HashMap, HashSet};

use mezzo_health::Conditions;
pub(crate) use mezzo_health::now_seconds;
use mezzo_sdk::v1::master::response::GetTasks;
use mezzo_sdk::{is_terminal, v1};

use crate::arguments::Global;
use crate::client::find;
use crate::client::impact::Schedulers;
use crate::output::failure::{Failure, note, warn};
use crate::output::machines::Machines;
use crate::output::{self, Format};
use crate::task::list::agent_row::AgentRow;
use crate::task::list::disk_usage::DiskUsage;
use crate::task::list::framework_row::FrameworkRow;
use crate::task::list::task_row::TaskRow;
use crate::task::waiting::WaitingTasks;

#[derive(Debug, clap::Args)]
pub(crate) struct PsArguments {
    /// Also list tasks that have ended.
    #[arg(short, long)]
    all: bool,

    /// List only the tasks of this framework (id or name).
    #[arg(long, value_name = "ID")]
    framework: Option<String>,

    /// List only the tasks of this pod.
    #[arg(long, value_name = "ID")]
    pod: Option<String>,

    /// Also show full ids, pods, resources, addresses and images.
    #[arg(short, long)]
    wide: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct AgentsArguments {
    /// Also show full ids, exact amounts and ports.
    #[arg(short, long)]
    wide: bool,
}

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct FrameworksArguments {
    /// Also list frameworks that have ended.
    #[arg(short, long)]
    all: bool,

    #[command(subcommand)]
    order: Option<FrameworksCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum FrameworksCommand {
    /// Remove a framework and kill all its tasks.
    Remove {
        /// Id or name of the framework, or the beginning of its id.
        framework: String,
    },
}

pub(crate) async fn tasks(global: &Global, arguments: &PsArguments) -> Result<(), Failure> {
    let master = global.connect().await?;
    let (tasks, agents, frameworks) =
        tokio::try_join!(master.tasks(), master.agents(), master.frameworks())?;
    // Reuse the framework list that was just fetched.
    let wanted = arguments.framework.as_deref();
    let framework = wanted.map(|wanted| find::framework_id_in(&frameworks, wanted)).transpose()?;
    let hostnames: HashMap<&str, &str> = agents
        .agents
        .iter()
        .filter_map(|agent| {
            let id = agent.agent_info.id.as_ref()?;
            Some((id.value.as_str(), agent.agent_info.hostname.as_str()))
        })
        .collect();

    let now = now_seconds();
    let listed: Vec<&v1::Task> = all_tasks(&tasks)
        .filter(|task| arguments.all || !is_terminal(task.state()))
        .filter(|task| framework.as_ref().is_none_or(|id| task.framework_id.value == *id))
        .filter(|task| arguments.pod.as_deref().is_none_or(|pod| pod_of(task) == Some(pod)))
        .collect();

    let conditions = Conditions::new(&agents);
    if let Some(unlisted) = conditions.unlisted_tasks() {
        warn(&unlisted);
    }

    let answering = agents.agents.iter().filter(|agent| !conditions.is_suspect(&agent.agent_info));
    let is_narrow = global.output == Format::Table && !arguments.wide;
    let usage = if is_narrow {
        DiskUsage::default()
    } else {
        DiskUsage::fetch(&master, answering, &listed).await
    };

    let machines = Machines::new(&agents);
    let mut rows = Vec::from_iter(listed.into_iter().map(|task| {
        let hostname = hostnames.get(task.agent_id.value.as_str()).copied();
        TaskRow::new(task, hostname, now)
            .with_machine(machines.of_agent(&task.agent_id.value))
            .with_disk_usage(usage.of(task))
            .with_silence(conditions.silence_of_task(task), now)
    }));

    // Tasks that wait for an offer are known only from their framework's labels.
    if arguments.pod.is_none() {
        let connected = frameworks.frameworks.iter().filter(|framework| framework.connected);
        for info in connected.map(|framework| &framework.framework_info) {
            let is_selected = framework
                .as_ref()
                .is_none_or(|id| info.id.as_ref().is_some_and(|info_id| info_id.value == *id));
            if is_selected && let Some(waiting) = WaitingTasks::from_labels(info) {
                rows.push(TaskRow::waiting(info, &waiting, waiting.reason(&agents.agents)));
            }
        }
    }

    rows.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
    if is_narrow {
        return output::print_text(&TaskRow::narrow_table(&rows));
    }
    output::print(global.output, &rows)
}

/// Returns the id of the task's pod, if it runs in a pod.
pub(crate) fn pod_of(task: &v1::Task) -> Option<&str> {
    let id = task.executor_id.as_ref()?;
    task.in_pod().then_some(id.value.as_str())
}

/// Iterates over all tasks. While a task of a removed framework shuts down, the master lists it
/// both as an orphan task and as killed; only the orphan task is returned.
pub(crate) fn all_tasks(tasks: &GetTasks) -> impl Iterator<Item = &v1::Task> {
    fn key(task: &v1::Task) -> (&str, &str) {
        (&task.framework_id.value, &task.task_id.value)
    }
    #[expect(deprecated, reason = "Mezzo lists the tasks of removed frameworks in this field")]
    let orphans = &tasks.orphan_tasks;
    let orphan_keys: HashSet<_> = orphans.iter().map(key).collect();
    let rest = tasks.tasks.iter().chain(&tasks.unreachable_tasks).chain(&tasks.completed_tasks);
    rest.filter(move |task| !orphan_keys.contains(&key(task))).chain(orphans)
}

pub(crate) async fn agents(global: &Global, arguments: &AgentsArguments) -> Result<(), Failure> {
    let master = global.connect().await?;
    let agents = master.agents().await?;
    let now = now_seconds();
    let conditions = Conditions::new(&agents);

    let registered =
        agents.agents.iter().map(|agent| (&agent.agent_info, AgentRow::registered(agent, now)));
    let recovered = agents.recovered_agents.iter().map(|info| (info, AgentRow::recovered(info)));
    let mut rows: Vec<AgentRow> = registered
        .chain(recovered)
        .map(|(info, row)| {
            row.with_condition(conditions.of_agent(info), now)
                .with_problems(&conditions.problems(info))
        })
        .chain(
            agents
                .unreachable_agents
                .iter()
                .map(|a| AgentRow::unreachable_or_gone(a, "unreachable", now)),
        )
        .chain(agents.gone_agents.iter().map(|a| AgentRow::unreachable_or_gone(a, "gone", now)))
        .collect();
    rows.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));

    if global.output == Format::Table && !arguments.wide {
        return output::print_text(&AgentRow::narrow_table(&rows));
    }
    output::print(global.output, &rows)
}

pub(crate) async fn frameworks(
    global: &Global,
    arguments: &FrameworksArguments,
) -> Result<(), Failure> {
    let master = global.connect().await?;
    if let Some(FrameworksCommand::Remove { framework }) = &arguments.order {
        let value = find::framework_id(&master, framework).await?;
        let action = mezzo_harms::Action::RemoveFramework { framework_id: value.clone() };
        Schedulers::new(global, &master).confirm(&action, false).await?;

        master.teardown(v1::FrameworkId { value: value.clone() }).await?;
        note(&format!("framework {value} is removed; its tasks are being killed"));
        return Ok(());
    }

    let (frameworks, tasks) = tokio::try_join!(master.frameworks(), master.tasks())?;
    let mut active_tasks: HashMap<&str, usize> = HashMap::new();
    for task in tasks.tasks.iter().filter(|task| !is_terminal(task.state())) {
        *active_tasks.entry(task.framework_id.value.as_str()).or_default() += 1;
    }

    let now = now_seconds();
    let completed: &[_] =
        if arguments.all { frameworks.completed_frameworks.as_slice() } else { &[] };
    let rows: Vec<FrameworkRow> = frameworks
        .frameworks
        .iter()
        .map(|framework| (framework, false))
        .chain(completed.iter().map(|framework| (framework, true)))
        .map(|(framework, completed)| FrameworkRow::new(framework, completed, &active_tasks, now))
        .collect();
    output::print(global.output, &rows)
}

/// Formats an amount with up to three decimals and no trailing zeros.
pub(crate) fn amount(value: f64) -> String {
    format!("{}", (value * 1000.0).round() / 1000.0)
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::TaskState::{TaskKilled, TaskKilling};

    use super::*;

    #[test]
    fn orphan_task_replaces_its_completed_entry() {
        let task = |id: &str, state: v1::TaskState| v1::Task {
            task_id: v1::TaskId { value: id.to_owned() },
            state: state as i32,
            ..v1::Task::default()
        };
        #[expect(deprecated, reason = "Mezzo lists the tasks of removed frameworks in this field")]
        let tasks = GetTasks {
            completed_tasks: vec![task("ended", TaskKilled), task("alive", TaskKilled)],
            orphan_tasks: vec![task("alive", TaskKilling)],
            ..GetTasks::default()
        };

        let listed = all_tasks(&tasks).map(|task| (task.task_id.value.as_str(), task.state()));
        assert_eq!(Vec::from_iter(listed), [("ended", TaskKilled), ("alive", TaskKilling)]);
    }
}
