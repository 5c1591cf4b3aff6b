//! A line of `mezzo ps`.

use std::collections::{HashMap, HashSet};

use mezzo_apps_model::Timestamp;
use mezzo_health::Silence;
use mezzo_sdk::v1::task_status::Reason;
use mezzo_sdk::v1::{CheckStatusInfo, FrameworkInfo, ResourceStatistics, Task, TaskState};
use mezzo_sdk::{ProcessExit, is_terminal, state_name};
use mezzo_text::{bytes, megabytes};
use mezzo_types::MesosPhrase;
use serde::Serialize;

use crate::client::find::last_status_time;
use crate::cluster::images::short_digest;
use crate::output::narrow::{self, NarrowRow};
use crate::output::task_names::{TaskNames, task_id_prefix};
use crate::output::{Row, json, quantity, truncated};
use crate::task::list::task_network::TaskNetwork;
use crate::task::list::{amount, pod_of};
use crate::task::waiting::WaitingTasks;

/// Maximum length of a message in the table, in characters. `mezzo explain task` shows the full
/// text.
const DETAILS_MAX: usize = 80;

/// The JSON form of a task.
#[derive(Debug, Default, Serialize)]
pub(crate) struct TaskRow {
    task_id: String,
    name: String,
    /// Id of the task's pod.
    pod: Option<String>,
    /// State in Mesos' spelling, such as `TASK_RUNNING`; `waiting` for tasks that wait for an
    /// offer.
    state: &'static str,
    /// Time of the last answer of a suspect agent. `state` is then only the last known state.
    last_answer_at: Option<Timestamp>,
    framework_id: String,
    agent_id: String,
    /// The agent's host name, if it is connected.
    agent: Option<String>,
    user: Option<String>,
    role: Option<String>,
    /// Full name and digest of the task's image, once the agent has pulled it.
    image: Option<String>,
    image_digest: Option<String>,
    cpus: f64,
    mem_mb: f64,
    disk_mb: f64,
    /// Usage and enforced limit of the sandbox and the writable layer, if the task runs and its
    /// agent has answered.
    disk_used_bytes: Option<u64>,
    disk_limit_bytes: Option<u64>,
    /// Port ranges, such as `31000-31002,31007`; empty without ports.
    ports: String,
    #[serde(flatten)]
    network: TaskNetwork,
    /// Latest result of the health check, if any.
    healthy: Option<bool>,
    /// Latest result of the task's Mesos `CheckInfo` check, which is separate from the health
    /// check: the exit code, the HTTP status, or whether TCP connected.
    check: Option<String>,
    /// Time at which the state was entered, in seconds since 1970.
    #[serde(skip)]
    since: Option<f64>,
    changed_at: Option<Timestamp>,
    /// Time of the first `TASK_RUNNING` status.
    started_at: Option<Timestamp>,
    exit_code: Option<u8>,
    signal: Option<u8>,
    reason: Option<&'static str>,
    message: Option<String>,

    /// The cells TASK, ID and NAME of the default table.
    #[serde(skip)]
    short_names: [String; 3],
    #[serde(skip)]
    machine: String,
    #[serde(skip)]
    age_seconds: Option<f64>,
    /// True if the task is running and has a health check. The table then shows `starting` until
    /// the first result.
    #[serde(skip)]
    unknown_health: bool,
}

impl TaskRow {
    pub(crate) fn new(task: &Task, hostname: Option<&str>, now: f64) -> Self {
        let newest = task.statuses.last();
        let since = Some(last_status_time(task)).filter(|time| *time > 0.0);
        let start = task.statuses.iter().find(|status| status.state() == TaskState::TaskRunning);
        let started = start.and_then(|status| status.timestamp);
        let running = newest.filter(|status| status.state() == TaskState::TaskRunning);
        let expects_health = running.is_some() && task.health_check.is_some();
        let exit = newest.and_then(ProcessExit::of);
        let role = task
            .resources
            .iter()
            .filter_map(|resource| resource.allocation_info.as_ref())
            .find_map(|allocation| allocation.role.clone());
        let mut containers =
            task.statuses.iter().rev().filter_map(|status| status.container_status.as_ref());
        let image = containers.find_map(|container| container.image.as_ref());

        TaskRow {
            task_id: task.task_id.value.clone(),
            name: task.name.clone(),
            pod: pod_of(task).map(str::to_owned),
            state: state_name(task.state),
            last_answer_at: None,
            framework_id: task.framework_id.value.clone(),
            agent_id: task.agent_id.value.clone(),
            agent: hostname.map(str::to_owned),
            user: task.user.clone(),
            role,
            image: image.and_then(|image| image.name.clone()),
            image_digest: image.and_then(|image| image.digest.clone()),
            cpus: quantity::scalar(&task.resources, "cpus"),
            mem_mb: quantity::scalar(&task.resources, "mem"),
            disk_mb: quantity::scalar(&task.resources, "disk"),
            disk_used_bytes: None,
            disk_limit_bytes: None,
            ports: quantity::ports(&task.resources),
            network: TaskNetwork::of(task),
            // Show "healthy" only while the task runs, but keep "unhealthy" after a health check
            // has killed the task.
            healthy: newest
                .and_then(|status| status.healthy)
                .filter(|&healthy| running.is_some() || !healthy),
            check: running.and_then(|status| status.check_status.as_ref()).and_then(check_result),
            since,
            changed_at: since.map(json::time),
            started_at: started.map(json::time),
            exit_code: match exit {
                Some(ProcessExit::Exited(code)) => Some(code),
                _ => None,
            },
            signal: match exit {
                Some(ProcessExit::Signaled(signal)) => Some(signal),
                _ => None,
            },
            reason: newest
                .filter(|status| status.reason.is_some())
                .map(|status| status.reason().as_str_name()),
            message: newest.and_then(|status| status.message.clone()),
            short_names: short_names(task),
            machine: String::new(),
            age_seconds: since.map(|since| now - since),
            unknown_health: expects_health,
        }
    }

    pub(crate) fn with_machine(self, name: &str) -> Self {
        TaskRow { machine: name.to_owned(), ..self }
    }

    pub(crate) fn with_disk_usage(self, statistics: Option<&ResourceStatistics>) -> Self {
        let Some(&ResourceStatistics { disk_used_bytes, disk_limit_bytes, .. }) = statistics else {
            return self;
        };
        TaskRow { disk_used_bytes, disk_limit_bytes, ..self }
    }

    /// Marks the task as unknown if its agent is silent. The results of its checks are then out of
    /// date.
    pub(crate) fn with_silence(self, silence: Option<Silence<'_>>, now: f64) -> Self {
        let Some(silence) = silence else { return self };
        TaskRow {
            last_answer_at: Some(json::time(silence.since)),
            age_seconds: Some(now - silence.since),
            message: Some(silence.to_string()),
            healthy: None,
            check: None,
            unknown_health: false,
            ..self
        }
    }

    /// Builds a single row that stands for all of a framework's tasks that are still waiting for an
    /// offer. `reason` says why they wait.
    pub(crate) fn waiting(info: &FrameworkInfo, waiting: &WaitingTasks, reason: String) -> Self {
        let WaitingTasks { count, demand, .. } = waiting;
        let name = info.name.strip_prefix("mezzo run ").unwrap_or(&info.name);
        let task_id = match count {
            1 => name.to_owned(),
            count => format!("{name} ({count} tasks)"),
        };
        TaskRow {
            short_names: [task_id.clone(), String::new(), String::new()],
            task_id,
            name: name.to_owned(),
            state: "waiting",
            framework_id: info.id.as_ref().map(|id| id.value.clone()).unwrap_or_default(),
            user: Some(info.user.clone()),
            cpus: demand.cpus,
            mem_mb: demand.mem_mb,
            disk_mb: demand.disk_mb,
            message: Some(reason),
            ..TaskRow::default()
        }
    }

    /// Returns the sort key: active tasks by id, then ended tasks in the order in which they ended.
    pub(crate) fn sort_key(&self) -> (Option<u64>, &str, &str) {
        let has_ended = TaskState::from_str_name(self.state).is_some_and(is_terminal);
        let ended_us = has_ended.then(|| (self.since.unwrap_or_default() * 1e6) as u64);
        (ended_us, &self.task_id, &self.framework_id)
    }

    /// Formats the default table.
    pub(crate) fn narrow_table(rows: &[Self]) -> String {
        let mut ids = HashMap::<&str, HashSet<&str>>::new();
        for row in rows {
            ids.entry(&row.short_names[0]).or_default().insert(&row.task_id);
        }

        let rows = Vec::from_iter(rows.iter().map(|row| {
            let [mut task, id, name] = row.short_names.clone();
            if id.is_empty() && ids[task.as_str()].len() > 1 {
                task.clone_from(&row.task_id);
            }
            let cells = [
                task,
                id,
                name,
                row.state_word(),
                row.health(),
                row.age_seconds.map_or_else(|| "-".to_owned(), quantity::age),
                row.machine.clone(),
                row.network.port_mappings().unwrap_or_else(|| row.ports.clone()),
            ];
            NarrowRow { cells, details: row.details() }
        }));
        narrow::table(["TASK", "ID", "NAME", "STATE", "HEALTH", "SINCE", "AGENT", "PORTS"], &rows)
    }

    fn state_word(&self) -> String {
        match self.last_answer_at {
            Some(_) => "unknown".to_owned(),
            None => self.state.trim_start_matches("TASK_").to_lowercase(),
        }
    }

    /// Formats the result of the health check: `healthy`, `unhealthy` or, before the first result,
    /// `starting`. Appends the result of the task's `CheckInfo` check, a separate Mesos check that
    /// only reports and never kills the task.
    fn health(&self) -> String {
        let health = match self.healthy {
            Some(true) => Some("healthy"),
            Some(false) => Some("unhealthy"),
            None if self.unknown_health => Some("starting"),
            None => None,
        };
        let parts: Vec<&str> = health.into_iter().chain(self.check.as_deref()).collect();
        parts.join(", ")
    }

    /// Formats disk usage and limit, as in `12.0 MiB of 100 MiB`.
    fn disk(&self) -> String {
        match (self.disk_used_bytes.map(bytes), self.disk_limit_bytes.map(bytes)) {
            (Some(used), Some(limit)) => format!("{used} of {limit}"),
            (Some(used), None) => used,
            (None, Some(limit)) => format!("- of {limit}"),
            (None, None) if self.disk_mb > 0.0 => format!("- of {}", megabytes(self.disk_mb)),
            (None, None) => "-".to_owned(),
        }
    }

    /// Returns why the agent killed the task. The exit status of such a task shows only how it
    /// reacted to the signal.
    fn kill_cause(&self) -> Option<&'static str> {
        match self.reason.and_then(Reason::from_str_name) {
            Some(Reason::ContainerLimitationMemory) => Some("out of memory"),
            Some(Reason::ContainerLimitationDisk) => Some("out of disk space"),
            Some(Reason::AgentDraining) => Some("agent drained"),
            Some(Reason::MaxCompletionTimeReached) => Some("time limit reached"),
            _ if self.state == "TASK_KILLED" && self.healthy == Some(false) => {
                Some("health check failed")
            }
            _ => None,
        }
    }

    /// Returns why the task waits or is unknown, or how it ended.
    fn details(&self) -> String {
        let message = || shortened(self.message.as_deref().unwrap_or_default());
        let has_ended = TaskState::from_str_name(self.state).is_some_and(is_terminal);
        if self.last_answer_at.is_some() {
            return self.message.clone().unwrap_or_default();
        }
        if let Some(cause) = self.kill_cause() {
            return cause.to_owned();
        }

        match (self.exit_code, self.signal) {
            (Some(code), _) => format!("exit {code}"),
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) if has_ended || matches!(self.state, "waiting" | "TASK_STARTING") => {
                message()
            }
            (None, None) => String::new(),
        }
    }

    /// Returns the details, or else the image with its digest.
    fn details_or_image(&self) -> String {
        let details = self.details();
        match self.image.as_ref().zip(self.image_digest.as_ref()) {
            Some((name, digest)) if details.is_empty() => {
                format!("{}@{}", name.split('@').next().unwrap_or(name), short_digest(digest))
            }
            _ => details,
        }
    }
}

/// Returns the instance, the short id and the container of an app's task. For another task, returns
/// the beginning of its id, and its name unless the id already shows it.
fn short_names(task: &Task) -> [String; 3] {
    if let Some(names) = TaskNames::of(task) {
        return [names.instance(), names.short_id(), names.container().unwrap_or("").to_owned()];
    }
    let id = task_id_prefix(&task.task_id.value);
    let name = if id.starts_with(&task.name) { "" } else { &task.name };
    [id.to_owned(), String::new(), name.to_owned()]
}

/// Returns the first line of a message, truncated to fit the table.
fn shortened(message: &str) -> String {
    let message = MesosPhrase::LaunchFailed.details(message).unwrap_or(message);
    truncated(message.lines().next().unwrap_or_default(), DETAILS_MAX)
}

/// Formats the result of a check, if the check has run.
fn check_result(status: &CheckStatusInfo) -> Option<String> {
    if let Some(code) = status.command.and_then(|command| command.exit_code) {
        return Some(format!("exit {code}"));
    }
    if let Some(code) = status.http.and_then(|http| http.status_code) {
        return Some(format!("HTTP {code}"));
    }
    let succeeded = status.tcp.and_then(|tcp| tcp.succeeded)?;
    Some(if succeeded { "connected" } else { "not connected" }.to_owned())
}

impl Row for TaskRow {
    const HEADINGS: &'static [&'static str] = &[
        "TASK", "NAME", "POD", "STATE", "HEALTH", "SINCE", "AGENT", "CPUS", "MEM", "DISK",
        "ADDRESS", "PORTS", "DETAILS",
    ];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["POD"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.task_id.clone(),
            self.name.clone(),
            self.pod.clone().unwrap_or_default(),
            self.state_word(),
            self.health(),
            self.age_seconds.map_or_else(|| "-".to_owned(), quantity::age),
            self.machine.clone(),
            amount(self.cpus),
            megabytes(self.mem_mb),
            self.disk(),
            self.network.addresses(),
            self.network.port_mappings().unwrap_or_else(|| self.ports.clone()),
            self.details_or_image(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::{self, TaskStatus, task_status};

    use super::*;

    fn scalar(name: &str, value: f64) -> v1::Resource {
        v1::Resource {
            name: name.to_owned(),
            scalar: Some(v1::value::Scalar { value }),
            allocation_info: Some(v1::resource::AllocationInfo { role: Some("ads".to_owned()) }),
            ..Default::default()
        }
    }

    fn failed_task() -> Task {
        let status = |state: TaskState, timestamp: f64| TaskStatus {
            state: state as i32,
            timestamp: Some(timestamp),
            ..Default::default()
        };
        Task {
            name: "web".to_owned(),
            task_id: v1::TaskId { value: "web.1".to_owned() },
            framework_id: v1::FrameworkId { value: "f".to_owned() },
            agent_id: v1::AgentId { value: "a".to_owned() },
            state: TaskState::TaskFailed as i32,
            resources: vec![scalar("cpus", 0.1), scalar("mem", 32.0)],
            statuses: vec![
                status(TaskState::TaskRunning, 10.0),
                TaskStatus {
                    reason: Some(task_status::Reason::ContainerLimitationMemory as i32),
                    message: Some("out of memory".to_owned()),
                    termination: Some(task_status::Termination {
                        signal: Some(9),
                        ..Default::default()
                    }),
                    ..status(TaskState::TaskFailed, 30.0)
                },
            ],
            ..Default::default()
        }
    }

    #[test]
    fn cells_match_headings() {
        let row = TaskRow::new(&failed_task(), None, 95.0).with_machine("node1");
        let cells = row.cells();
        assert_eq!(cells.len(), TaskRow::HEADINGS.len());
        assert_eq!(
            cells,
            [
                "web.1",
                "web",
                "",
                "failed",
                "",
                "1m05s",
                "node1",
                "0.1",
                "32.0 MiB",
                "-",
                "",
                "",
                "out of memory"
            ]
        );
    }

    #[test]
    fn names_failed_health_check_as_cause_of_kill() {
        let mut task = failed_task();
        task.state = TaskState::TaskKilled as i32;
        task.statuses[1].set_state(TaskState::TaskKilled);
        task.statuses[1].reason = None;
        assert_eq!(TaskRow::new(&task, None, 95.0).details(), "signal 9");
        task.statuses[1].healthy = Some(false);
        assert_eq!(TaskRow::new(&task, None, 95.0).details(), "health check failed");
    }

    #[test]
    fn says_why_a_task_never_ran() {
        let mut task = failed_task();
        task.statuses.remove(0);
        task.statuses[0].termination = None;
        task.statuses[0].reason = None;
        let message =
            format!("Failed to launch container: failed to fetch `x`: {}\nmore", "é".repeat(99));
        task.statuses[0].message = Some(message);

        let details = TaskRow::new(&task, None, 95.0).details();
        assert!(
            details.starts_with("failed to fetch `x`: é") && details.ends_with("é…"),
            "{details}"
        );
        assert_eq!(details.chars().count(), DETAILS_MAX + 1);
    }

    #[test]
    fn shows_latest_health_while_task_runs() {
        let health = |task: &Task| TaskRow::new(task, None, 95.0).health();
        let mut task = failed_task();
        task.health_check = Some(v1::HealthCheck::default());
        assert_eq!(health(&task), "");

        task.statuses.truncate(1);
        assert_eq!(health(&task), "starting");

        task.statuses[0].healthy = Some(true);
        let http = Some(v1::check_status_info::Http { status_code: Some(503) });
        task.statuses[0].check_status = Some(v1::CheckStatusInfo { http, ..Default::default() });
        assert_eq!(health(&task), "healthy, HTTP 503");

        task.statuses[0].healthy = Some(false);
        let tcp = Some(v1::check_status_info::Tcp { succeeded: Some(false) });
        task.statuses[0].check_status = Some(v1::CheckStatusInfo { tcp, ..Default::default() });
        assert_eq!(health(&task), "unhealthy, not connected");

        task.statuses[0].set_state(TaskState::TaskKilled);
        assert_eq!(health(&task), "unhealthy");
    }

    #[test]
    fn json_members_are_flat_and_complete() {
        let row = TaskRow::new(&failed_task(), None, 95.0);
        let json = serde_json::to_string(&row).expect("json");
        assert_eq!(
            json,
            concat!(
                r#"{"task_id":"web.1","name":"web","pod":null,"state":"TASK_FAILED","#,
                r#""last_answer_at":null,"framework_id":"f","#,
                r#""agent_id":"a","agent":null,"user":null,"role":"ads","#,
                r#""image":null,"image_digest":null,"cpus":0.1,"mem_mb":32.0,"#,
                r#""disk_mb":0.0,"disk_used_bytes":null,"disk_limit_bytes":null,"ports":"","addresses":[],"port_mappings":[],"#,
                r#""healthy":null,"check":null,"changed_at":"1970-01-01T00:00:30.000Z","#,
                r#""started_at":"1970-01-01T00:00:10.000Z","exit_code":null,"#,
                r#""signal":9,"reason":"REASON_CONTAINER_LIMITATION_MEMORY","#,
                r#""message":"out of memory"}"#
            )
        );
    }
}
