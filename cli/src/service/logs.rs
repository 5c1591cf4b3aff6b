//! `mezzo service logs`.

use mezzo_access::SchedulerKind;
use mezzo_sdk::{is_terminal, scheduler_candidates};

use super::show;
use crate::client::scheduler::Client;
use crate::output::failure::Failure;
use crate::task::logs::{self, Arrivals, Connections, Family, LogOptions};

/// Prints the output of all nodes of a service, or of one node.
pub(super) async fn print(
    client: &Client,
    service: &str,
    node: Option<&str>,
    options: &LogOptions,
) -> Result<(), Failure> {
    let nodes = show::fetch(client, service).await?.nodes;
    let prefix = match node {
        None => format!("{service}."),
        Some(name) if nodes.iter().any(|node| node.name == name) => format!("{service}.{name}."),
        Some(name) => {
            return Err(Failure::new(format!("the service {service} has no node {name:?}"))
                .hint(format!("`mezzo service status {service}` lists the nodes")));
        }
    };

    let connections = Connections::new(client.global.connect().await?).await?;
    let frameworks = connections.master.frameworks().await?;
    let [scheduler] = scheduler_candidates(SchedulerKind::SERVICES, &frameworks)[..] else {
        return Err(Failure::new("the master does not list exactly one service scheduler")
            .hint("run `mezzo logs` with a task from `mezzo ps`"));
    };
    let framework = scheduler.framework_info.id.clone().unwrap_or_default();
    let family = Family { framework, prefix, accepts: &|_| true };

    let listed = family.among(&connections.master.tasks().await?);
    let tasks = if options.includes_ended() {
        family.history(&connections, &listed, options).await
    } else {
        let failed = Vec::from_iter(nodes.iter().filter_map(|node| node.failed_task.as_ref()));
        let current = listed
            .iter()
            .filter(|task| !is_terminal(task.state()) || failed.contains(&&task.task_id.value));
        current.cloned().collect()
    };
    if tasks.is_empty() && !options.follow && !options.includes_ended() {
        return Err(Failure::new(format!("no such task of {service} is running"))
            .hint("--all or --since includes the ended tasks"));
    }

    let arrivals = options.follow.then(|| Arrivals::new(family, &listed));
    logs::print(&connections, tasks, arrivals, &[], options).await
}
