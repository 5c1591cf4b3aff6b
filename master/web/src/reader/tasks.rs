//! The table of tasks, and the details of a task.

use mezzo_proto::v1;
use mezzo_types::is_terminal;
use serde_json::{Value, json};

use super::selection::{Selection, SortKey};
use super::task_list::{Found, TaskList, start_order};
use super::{Reader, allocation_role};
use crate::cluster::{AgentState, Task};
use crate::content::{amounts, shortened};
use crate::query::{Column, Ids, Window};

/// Maximum number of tasks that are sorted by another column than the start time. Such an order needs a visit to
/// every task for each update.
const SORTED_MAX: usize = 20_000;
/// Maximum number of ports in a row. A task can hold thousands of ports.
const PORTS_MAX: usize = 8;

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection {
    let list = TaskList::new(reader, &window.filter);
    let total = list.len();
    let sortable = total <= SORTED_MAX;
    let order = window.order.filter(|order| sortable || order.by == Column::Time);
    let window = Window { order, ..window.clone() };
    let candidates = match window.order().by {
        Column::Time => list.leading(window.end(), window.order().descending),
        _ => list.iter().collect(),
    };
    let selection = Selection::new(&window, &candidates, sort_key, |found| row(reader, *found));
    Selection { total, sortable, ..selection }
}

fn sort_key<'a>(
    &(framework, task): &Found<'a>,
    column: Column,
) -> (SortKey<'a>, (&'a str, &'a str, u64)) {
    let value = match column {
        Column::Time => SortKey::Number(start_order(task)),
        Column::Name => SortKey::Text(shortened(task.name())),
        Column::State => SortKey::Text(task.state().as_str_name()),
        _ => SortKey::amount(column, &task.resources().quantities()),
    };
    (value, (task.id(), framework.id(), start_order(task).to_bits()))
}

fn row(reader: &Reader<'_>, (framework, task): Found<'_>) -> Value {
    let (resources, status) = (task.resources(), task.last_status().unwrap_or_default());
    json!({
        "key": format!("{}/{}", framework.id(), task.id()),
        "frameworkId": framework.id(),
        "taskId": task.id(),
        "name": shortened(task.name()),
        "state": task.state().as_str_name(),
        "healthy": status.healthy,
        "silentSince": silent_since(reader, task),
        "frameworkName": shortened(&framework.info().name),
        "agentId": task.agent_id(),
        "hostname": reader.hostname(task.agent_id()),
        "ports": Vec::from_iter(resources.ports().values().take(PORTS_MAX)),
        "role": allocation_role(&resources),
        "resources": amounts(&resources.quantities()),
        "startedAt": task.started_at(),
        "endedAt": status.timestamp.filter(|_| is_terminal(status.state())),
        "message": shortened(status.message()),
    })
}

/// Returns the time of the agent's last answer, if that agent is suspect and the task may still be running.
fn silent_since(reader: &Reader<'_>, task: &dyn Task) -> Option<f64> {
    let agent = reader.cluster.agent(task.agent_id())?;
    (agent.state() == AgentState::Suspect && !is_terminal(task.state())).then(|| agent.since())
}

pub(super) fn detail(reader: &Reader<'_>, ids: &Ids) -> Option<Value> {
    let (framework, task) = reader.cluster.task(&ids.framework_id, &ids.task_id)?;
    if !reader.viewer.sees_task(&*framework, &*task) {
        return None;
    }
    let mut detail = row(reader, (&*framework, &*task));
    detail["borrowed"] = amounts(&task.resources().revocable().quantities());
    detail["pod"] = task.pod().into();
    let task = task.decode();
    let labels = task.labels.iter().flat_map(|labels| &labels.labels);
    let limits = task.limits.iter().filter(|(_, limit)| limit.value.is_finite());
    detail["user"] = task.user.as_deref().unwrap_or(&framework.info().user).into();
    detail["image"] = task.container.as_ref().and_then(image).into();
    detail["labels"] = labels.map(|label| (&label.key, label.value())).collect();
    detail["limits"] = limits.map(|(name, limit)| (name, limit.value)).collect();
    detail["ipAddresses"] = ip_addresses(&task).collect();
    detail["statuses"] = task.statuses.iter().map(status).collect();
    detail["frameworkPrincipal"] = framework.info().principal().into();
    Some(detail)
}

fn image(container: &v1::ContainerInfo) -> Option<&str> {
    if let Some(docker) = &container.docker {
        return Some(&docker.image);
    }
    let image = container.mesos.as_ref()?.image.as_ref()?;
    let docker = image.docker.as_ref().map(|docker| docker.name.as_str());
    docker.or(image.appc.as_ref().map(|appc| appc.name.as_str()))
}

fn ip_addresses(task: &v1::Task) -> impl Iterator<Item = &str> {
    let container = task.statuses.iter().rev().find_map(|status| status.container_status.as_ref());
    let networks = container.into_iter().flat_map(|container| &container.network_infos);
    networks
        .flat_map(|network| &network.ip_addresses)
        .filter_map(|address| address.ip_address.as_deref())
}

fn status(status: &v1::TaskStatus) -> Value {
    let termination = status.termination.unwrap_or_default();
    json!({
        "state": status.state().as_str_name(),
        "time": status.timestamp,
        "message": status.message(),
        "reason": status.reason.map(|_| status.reason().as_str_name()),
        "source": status.source.map(|_| status.source().as_str_name()),
        "healthy": status.healthy,
        "exitCode": termination.exit_code,
        "signal": termination.signal,
        "outOfMemory": termination.oom(),
    })
}
