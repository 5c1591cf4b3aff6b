//! The table of tasks, and the details of a task.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_text::status_message;
use mezzo_types::is_terminal;
use serde::Serialize;

use super::selection::{Selection, SortKey};
use super::task_list::{Found, TaskList, start_order};
use super::{Reader, allocation_role};
use crate::cluster::{AgentState, Task};
use crate::content::{Amounts, Labels, shortened};
use crate::query::{Column, Ids, Window};

/// Maximum number of tasks that are sorted by another column than the start time. Such an order
/// needs a visit to every task for each update. More tasks are sorted by start time.
const SORTED_MAX: usize = 20_000;
/// Maximum number of ports in a row. A task can hold thousands of ports.
const PORTS_MAX: usize = 8;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct TaskRow {
    pub(super) key: String,
    pub(super) framework_id: String,
    pub(super) task_id: String,
    pub(super) name: String,
    /// For example `TASK_RUNNING`.
    pub(super) state: &'static str,
    healthy: Option<bool>,
    /// Time of the last answer of a suspect agent. `state` and `healthy` are then out of date.
    pub(super) silent_since: Option<f64>,
    framework_name: String,
    agent_id: String,
    hostname: String,
    ports: Vec<u64>,
    role: String,
    resources: Amounts,
    started_at: Option<f64>,
    ended_at: Option<f64>,
    /// The beginning of the last status message.
    message: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct TaskDetail {
    #[serde(flatten)]
    row: TaskRow,
    /// The revocable part of `resources`.
    borrowed: Amounts,
    pod: Option<String>,
    user: String,
    image: Option<String>,
    labels: Labels,
    /// Finite limits only.
    limits: BTreeMap<String, f64>,
    ip_addresses: Vec<String>,
    /// Oldest first.
    statuses: Vec<TaskStatus>,
    /// The object of `teardown_frameworks`, the permission to kill the task.
    framework_principal: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct TaskStatus {
    state: &'static str,
    time: Option<f64>,
    message: String,
    reason: Option<&'static str>,
    source: Option<&'static str>,
    healthy: Option<bool>,
    exit_code: Option<i32>,
    signal: Option<i32>,
    out_of_memory: bool,
}

pub(super) fn select(reader: &Reader<'_>, window: &Window) -> Selection<TaskRow> {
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

fn row(reader: &Reader<'_>, (framework, task): Found<'_>) -> TaskRow {
    let resources = task.resources();
    let mut status = task.last_status().unwrap_or_default();
    reader.viewer.values(framework, task).apply(&mut status);

    TaskRow {
        key: format!("{}/{}", framework.id(), task.id()),
        framework_id: framework.id().to_owned(),
        task_id: task.id().to_owned(),
        name: shortened(task.name()).to_owned(),
        state: task.state().as_str_name(),
        healthy: status.healthy,
        silent_since: silent_since(reader, task),
        framework_name: shortened(&framework.info().name).to_owned(),
        agent_id: task.agent_id().to_owned(),
        hostname: reader.hostname(task.agent_id()),
        ports: resources.ports().values().take(PORTS_MAX).collect(),
        role: allocation_role(&resources).to_owned(),
        resources: Amounts(resources.quantities()),
        started_at: task.started_at(),
        ended_at: if is_terminal(status.state()) { status.timestamp } else { None },
        message: shortened(&status_message(&status)).to_owned(),
    }
}

/// Returns the time of the agent's last answer, if that agent is suspect and the task may still be
/// running.
fn silent_since(reader: &Reader<'_>, task: &dyn Task) -> Option<f64> {
    let agent = reader.cluster.agent(task.agent_id())?;
    (agent.state() == AgentState::Suspect && !is_terminal(task.state())).then(|| agent.since())
}

pub(super) fn detail(reader: &Reader<'_>, ids: &Ids) -> Option<TaskDetail> {
    let (framework, task) = reader.cluster.task(&ids.framework_id, &ids.task_id)?;
    if !reader.viewer.sees_task(&*framework, &*task) {
        return None;
    }

    let mut decoded = task.decode();
    reader.viewer.values(&*framework, &*task).apply(&mut decoded);

    let labels = decoded.labels.iter().flat_map(|labels| &labels.labels);
    let limits = decoded.limits.iter().filter(|(_, limit)| limit.value.is_finite());
    Some(TaskDetail {
        row: row(reader, (&*framework, &*task)),
        borrowed: Amounts(task.resources().revocable().quantities()),
        pod: task.pod().map(str::to_owned),
        user: decoded.user.as_ref().unwrap_or(&framework.info().user).clone(),
        image: decoded.container.as_ref().and_then(image).map(str::to_owned),
        labels: Labels(labels.map(|label| (label.key.clone(), label.value().to_owned())).collect()),
        limits: limits.map(|(name, limit)| (name.clone(), limit.value)).collect(),
        ip_addresses: ip_addresses(&decoded).map(str::to_owned).collect(),
        statuses: decoded.statuses.iter().map(status).collect(),
        framework_principal: framework.info().principal().to_owned(),
    })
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

fn status(status: &v1::TaskStatus) -> TaskStatus {
    let termination = status.termination.unwrap_or_default();
    TaskStatus {
        state: status.state().as_str_name(),
        time: status.timestamp,
        message: status_message(status).into_owned(),
        reason: status.reason.map(|_| status.reason().as_str_name()),
        source: status.source.map(|_| status.source().as_str_name()),
        healthy: status.healthy,
        exit_code: termination.exit_code,
        signal: termination.signal,
        out_of_memory: termination.oom(),
    }
}
