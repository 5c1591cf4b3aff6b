//! A line of `mezzo agents`.

use mezzo_apps_model::Timestamp;
use mezzo_health::agents::agent_state;
use mezzo_health::{Condition, Suspect, seconds};
use mezzo_sdk::v1::AgentInfo;
use mezzo_sdk::v1::master::response::get_agents::{Agent, Away};
use mezzo_text::{MachineNames, megabytes};
use mezzo_types::AgentProblems;
use serde::Serialize;

use crate::output::machines::short_agent_id;
use crate::output::narrow::{self, NarrowRow};
use crate::output::{Row, json, quantity};
use crate::task::list::amount;

/// The JSON form of an agent.
#[derive(Debug, Serialize)]
pub(crate) struct AgentRow {
    agent_id: String,
    hostname: String,
    /// The machine's own host name; null if the agent has not reported it.
    machine_name: Option<String>,
    port: i32,
    /// True if the leader could not connect to `port` when the agent registered.
    port_blocked: bool,
    /// One of:
    ///
    /// - `active`: connected and accepting tasks
    /// - `deactivated`: connected, but an operator stopped its offers
    /// - `draining`, `drained`: its tasks are being moved or killed, or were killed, at an
    ///   operator's request
    /// - `shutting_down`: its machine has announced a shutdown or reboot
    /// - `suspect`: has stopped answering, so the states of its tasks are unknown
    /// - `disconnected`: not connected, but expected to return
    /// - `recovering`: in the registry, but not re-registered since the last failover
    /// - `unreachable`: unresponsive or disconnected for too long; may still return
    /// - `gone`: marked gone by an operator; not allowed to register again
    state: &'static str,
    /// For a suspect agent: `machine`, `daemon` or `shutdown`.
    cause: Option<&'static str>,
    problems: Vec<Problem>,
    /// Time at which the state was entered, if the master reports it. For a suspect agent, the time
    /// of its last answer, and for a drained agent, the start of the drain.
    changed_at: Option<Timestamp>,
    /// The version of Mesos' API.
    version: Option<String>,
    /// The release of Mezzo; null if unknown.
    release: Option<String>,
    registered_at: Option<Timestamp>,
    cpus: f64,
    cpus_allocated: f64,
    cpus_offered: f64,
    mem_mb: f64,
    mem_mb_allocated: f64,
    mem_mb_offered: f64,
    disk_mb: f64,
    disk_mb_allocated: f64,
    disk_mb_offered: f64,
    ports: String,
    ports_allocated: String,
    /// The resources that the agent can lend. The amounts above exclude them.
    cpus_revocable: f64,
    cpus_revocable_allocated: f64,
    mem_mb_revocable: f64,
    mem_mb_revocable_allocated: f64,

    #[serde(skip)]
    age_seconds: Option<f64>,
}

/// A fault that an agent reports about its machine.
#[derive(Debug, Serialize)]
struct Problem {
    summary: String,
    /// The cause and the remedy.
    message: String,
}

impl AgentRow {
    pub(crate) fn registered(agent: &Agent, now: f64) -> Self {
        let state = agent_state(agent);
        let registered = agent
            .reregistered_time
            .as_ref()
            .or(agent.registered_time.as_ref())
            .map(|time| seconds(*time));
        let since = match state {
            "draining" | "drained" => agent.estimated_drain_start_time.map(seconds),
            "deactivated" => None,
            _ => agent.disconnected_time.map(seconds).or(registered),
        };
        let (total, pool) = &quantity::split_revocable(&agent.total_resources);
        let (allocated, lent) = &quantity::split_revocable(&agent.allocated_resources);
        let (offered, _) = &quantity::split_revocable(&agent.offered_resources);

        AgentRow {
            port_blocked: agent.port_blocked(),
            state,
            version: Some(agent.version.clone()).filter(|version| !version.is_empty()),
            release: agent.release.clone(),
            registered_at: registered.map(json::time),
            cpus: quantity::scalar(total, "cpus"),
            cpus_allocated: quantity::scalar(allocated, "cpus"),
            cpus_offered: quantity::scalar(offered, "cpus"),
            mem_mb: quantity::scalar(total, "mem"),
            mem_mb_allocated: quantity::scalar(allocated, "mem"),
            mem_mb_offered: quantity::scalar(offered, "mem"),
            disk_mb: quantity::scalar(total, "disk"),
            disk_mb_allocated: quantity::scalar(allocated, "disk"),
            disk_mb_offered: quantity::scalar(offered, "disk"),
            ports: quantity::ports(total),
            ports_allocated: quantity::ports(allocated),
            cpus_revocable: quantity::scalar(pool, "cpus"),
            cpus_revocable_allocated: quantity::scalar(lent, "cpus"),
            mem_mb_revocable: quantity::scalar(pool, "mem"),
            mem_mb_revocable_allocated: quantity::scalar(lent, "mem"),
            ..AgentRow::recovered(&agent.agent_info)
        }
        .with_since(since, now)
    }

    pub(crate) fn recovered(info: &AgentInfo) -> Self {
        AgentRow {
            agent_id: info.id.as_ref().map(|id| id.value.clone()).unwrap_or_default(),
            hostname: info.hostname.clone(),
            machine_name: info.machine_name.clone(),
            port: info.port(),
            port_blocked: false,
            state: "recovering",
            cause: None,
            problems: Vec::new(),
            changed_at: None,
            version: None,
            release: None,
            registered_at: None,
            cpus: quantity::scalar(&info.resources, "cpus"),
            cpus_allocated: 0.0,
            cpus_offered: 0.0,
            mem_mb: quantity::scalar(&info.resources, "mem"),
            mem_mb_allocated: 0.0,
            mem_mb_offered: 0.0,
            disk_mb: quantity::scalar(&info.resources, "disk"),
            disk_mb_allocated: 0.0,
            disk_mb_offered: 0.0,
            ports: quantity::ports(&info.resources),
            ports_allocated: String::new(),
            cpus_revocable: 0.0,
            cpus_revocable_allocated: 0.0,
            mem_mb_revocable: 0.0,
            mem_mb_revocable_allocated: 0.0,
            age_seconds: None,
        }
    }

    /// Builds the row of an unreachable or gone agent.
    pub(crate) fn unreachable_or_gone(agent: &Away, state: &'static str, now: f64) -> Self {
        let row = AgentRow { state, ..AgentRow::recovered(&agent.agent_info) };
        row.with_since(agent.since.map(seconds), now)
    }

    fn with_since(self, since: Option<f64>, now: f64) -> Self {
        let age_seconds = since.map(|since| now - since);
        AgentRow { changed_at: since.map(json::time), age_seconds, ..self }
    }

    /// Replaces the state with the agent's condition, which is more urgent than a drain or a lost
    /// connection.
    pub(crate) fn with_condition(self, condition: Option<Condition<'_>>, now: f64) -> Self {
        match condition {
            Some(Condition::Suspect(Suspect { silence, cause, .. })) => {
                AgentRow { state: "suspect", cause: Some(cause.name()), ..self }
                    .with_since(Some(silence.since), now)
            }
            Some(Condition::ShuttingDown) => {
                AgentRow { state: "shutting_down", ..self }.with_since(None, now)
            }
            None => self,
        }
    }

    pub(crate) fn with_problems(self, problems: &AgentProblems) -> Self {
        let problems = problems.iter().map(|(kind, message)| Problem {
            summary: kind.to_string(),
            message: message.to_owned(),
        });
        AgentRow { problems: problems.collect(), ..self }
    }

    pub(crate) fn sort_key(&self) -> (&str, i32) {
        (&self.hostname, self.port)
    }

    /// Formats the default table.
    pub(crate) fn narrow_table(rows: &[Self]) -> String {
        let headings = ["NAME", "ID", "ADDRESS", "STATE", "SINCE", "CPUS", "MEM GiB", "DISK GiB"];
        narrow::table(headings, &Vec::from_iter(rows.iter().map(Self::narrow_row)))
    }

    fn narrow_row(&self) -> NarrowRow<8> {
        let cells = [
            MachineNames::new(&self.hostname, self.machine_name.as_deref()).shown().to_owned(),
            short_agent_id(&self.agent_id).to_owned(),
            self.hostname.clone(),
            self.state_words(),
            self.age_seconds.map_or_else(|| "-".to_owned(), quantity::age),
            format!("{}/{}", amount(self.cpus_allocated), amount(self.cpus)),
            format!("{:.1}/{:.1}", self.mem_mb_allocated / 1024.0, self.mem_mb / 1024.0),
            format!("{:.0}/{:.0}", self.disk_mb_allocated / 1024.0, self.disk_mb / 1024.0),
        ];
        let mut details = self.problem_summaries();
        details.extend(self.lent().map(|lent| format!("lends {lent}")));
        NarrowRow { cells, details: details.join("; ") }
    }

    fn state_words(&self) -> String {
        match self.cause {
            Some(cause) => format!("{} ({cause})", self.state),
            None => self.state.replace('_', " "),
        }
    }

    /// Formats the use of the resources that the agent can lend, if there are any.
    fn lent(&self) -> Option<String> {
        let cpus = usage(self.cpus_revocable_allocated, self.cpus_revocable);
        let memory = size_usage(self.mem_mb_revocable_allocated, self.mem_mb_revocable);
        (self.cpus_revocable + self.mem_mb_revocable > 0.0)
            .then(|| format!("{cpus} CPUs, {memory}"))
    }

    fn problem_summaries(&self) -> Vec<String> {
        self.problems.iter().map(|problem| problem.summary.clone()).collect()
    }
}

fn usage(used: f64, total: f64) -> String {
    format!("{} of {}", amount(used), amount(total))
}

fn size_usage(used_mb: f64, total_mb: f64) -> String {
    format!("{} of {}", megabytes(used_mb), megabytes(total_mb))
}

impl Row for AgentRow {
    const HEADINGS: &'static [&'static str] = &[
        "AGENT", "HOST", "STATE", "SINCE", "CPUS", "MEM", "DISK", "PORTS", "RELEASE", "LENT",
        "PROBLEMS",
    ];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["LENT", "PROBLEMS"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.agent_id.clone(),
            format!("{}:{}", self.hostname, self.port),
            self.state_words(),
            self.age_seconds.map_or_else(|| "-".to_owned(), quantity::age),
            usage(self.cpus_allocated, self.cpus),
            size_usage(self.mem_mb_allocated, self.mem_mb),
            size_usage(self.disk_mb_allocated, self.disk_mb),
            self.ports.clone(),
            self.release.as_deref().unwrap_or("-").to_owned(),
            self.lent().unwrap_or_default(),
            self.problem_summaries().join("; "),
        ]
    }
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1;

    use super::*;

    fn cpus(value: f64) -> v1::Resource {
        v1::Resource {
            name: "cpus".to_owned(),
            scalar: Some(v1::value::Scalar { value }),
            ..Default::default()
        }
    }

    fn agent() -> Agent {
        Agent {
            agent_info: AgentInfo {
                hostname: "node1".to_owned(),
                id: Some(v1::AgentId { value: "a-1".to_owned() }),
                ..Default::default()
            },
            active: true,
            version: "1.11.0".to_owned(),
            registered_time: Some(v1::TimeInfo { nanoseconds: 5_000_000_000 }),
            total_resources: vec![cpus(4.0)],
            allocated_resources: vec![cpus(0.5)],
            ..Default::default()
        }
    }

    #[test]
    fn shows_active_agent() {
        let row = AgentRow::registered(&agent(), 17.0);
        let cells = row.cells();
        assert_eq!(cells.len(), AgentRow::HEADINGS.len());
        assert_eq!(&cells[..5], ["a-1", "node1:5051", "active", "12s", "0.5 of 4"]);
        let json = serde_json::to_value(&row).expect("json");
        assert_eq!((&json["cpus"], &json["cpus_allocated"]), (&4.0.into(), &0.5.into()));
        assert_eq!(json["registered_at"], "1970-01-01T00:00:05.000Z");
    }

    #[test]
    fn drain_resets_the_age() {
        let drain = v1::DrainInfo { state: v1::DrainState::Draining as i32, ..Default::default() };
        let draining = Agent {
            drain_info: Some(drain),
            estimated_drain_start_time: Some(v1::TimeInfo { nanoseconds: 15_000_000_000 }),
            ..agent()
        };
        assert_eq!(AgentRow::registered(&draining, 17.0).age_seconds, Some(2.0));
    }

    #[test]
    fn derives_agent_state() {
        let deactivated = Agent { deactivated: Some(true), ..agent() };
        assert_eq!(AgentRow::registered(&deactivated, 0.0).state, "deactivated");

        for (state, name) in
            [(v1::DrainState::Draining, "draining"), (v1::DrainState::Drained, "drained")]
        {
            let info = v1::DrainInfo { state: state as i32, config: v1::DrainConfig::default() };
            let drained = Agent { drain_info: Some(info), ..deactivated.clone() };
            assert_eq!(AgentRow::registered(&drained, 0.0).state, name);
        }

        let disconnected_time = Some(v1::TimeInfo { nanoseconds: 9_000_000_000 });
        let disconnected = Agent { active: false, disconnected_time, ..agent() };
        let row = AgentRow::registered(&disconnected, 10.0);
        assert_eq!((row.state, row.age_seconds), ("disconnected", Some(1.0)));

        let unreachable = Away { agent_info: agent().agent_info, since: disconnected_time };
        let row = AgentRow::unreachable_or_gone(&unreachable, "unreachable", 10.0);
        assert_eq!((row.state, row.age_seconds), ("unreachable", Some(1.0)));
        assert_eq!(AgentRow::recovered(&agent().agent_info).state, "recovering");
    }
}
