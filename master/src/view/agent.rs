//! An agent's entry in the view, the copy of the cluster state that serves reads.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use mezzo_master_core::AgentState;
use mezzo_proto::json;
use mezzo_proto::v1;
use mezzo_proto::v1::master::response::get_agents;
use mezzo_types::{FrameworkId, Resources};
use prost::Message;

use super::pages::{Entry, Form};
use super::scan::{put_field_header, put_resources};
use super::sum::Sum;
use mezzo_legacy_json as legacy;
use mezzo_legacy_json::{Object, list, text};

/// Numbers of tasks by state.
pub(super) type Counts = [u32; 14];

pub(super) fn adjust_count(counts: &mut Counts, state: i32, increment: bool) {
    if let Some(count) = usize::try_from(state).ok().and_then(|state| counts.get_mut(state)) {
        *count = if increment { count.saturating_add(1) } else { count.saturating_sub(1) };
    }
}

/// Allocations, offers and task counts of an agent. Changes with every offer and task.
#[derive(Debug, Clone, Default)]
pub(super) struct Load {
    pub(super) allocated: Sum,
    pub(super) offered: Sum,
    /// Task counts by state, including completed tasks.
    pub(super) counts: Counts,
    /// Number of tasks per framework, including completed tasks. A `Vec` suffices, because an agent
    /// serves few frameworks.
    pub(super) frameworks: Vec<(FrameworkId, u32)>,
}

impl Load {
    pub(super) fn is_empty(&self) -> bool {
        self.allocated.is_empty() && self.offered.is_empty() && self.frameworks.is_empty()
    }

    /// Counts a task that was added to the view.
    pub(super) fn add_task(&mut self, framework: &FrameworkId, state: i32) {
        adjust_count(&mut self.counts, state, true);
        match self.frameworks.iter_mut().find(|(id, _)| id == framework) {
            Some((_, tasks)) => *tasks += 1,
            None => self.frameworks.push((framework.clone(), 1)),
        }
    }

    /// Stops counting a task that was removed from the view; the opposite of
    /// [`add_task`](Self::add_task).
    pub(super) fn remove_task(&mut self, framework: &FrameworkId, state: i32) {
        adjust_count(&mut self.counts, state, false);
        if let Some(index) = self.frameworks.iter().position(|(id, _)| id == framework) {
            self.frameworks[index].1 -= 1;
            if self.frameworks[index].1 == 0 {
                self.frameworks.swap_remove(index);
            }
        }
    }

    pub(super) fn change_task_state(&mut self, from: i32, to: i32) {
        adjust_count(&mut self.counts, from, false);
        adjust_count(&mut self.counts, to, true);
    }
}

/// Properties of an agent that change rarely: at registration, on disconnection, or by operator
/// commands.
#[derive(Debug)]
pub(super) struct AgentFacts {
    pub(super) info: v1::AgentInfo,
    pub(super) version: String,
    pub(super) release: String,
    pub(super) state: AgentState,
    pub(super) since_unix_ns: i64,
    pub(super) registered_unix_ns: i64,
    pub(super) total: Resources,
    pub(super) deactivated: bool,
    pub(super) drain: Option<(v1::DrainInfo, i64)>,
    /// `Some` if the agent is suspect or shutting down.
    pub(super) condition: Option<v1::AgentCondition>,
    pub(super) port_blocked: bool,
    pub(super) volume_drivers: Vec<v1::VolumeDriverGrant>,
    pub(super) encoded: OnceLock<Bytes>,
}

#[derive(Debug, Clone)]
pub(super) struct AgentEntry {
    pub(super) facts: Arc<AgentFacts>,
    pub(super) load: Load,
}

impl AgentFacts {
    /// Appends the agent's condition, if it has any, as an element of `GetAgents.conditions`.
    pub(super) fn put_condition(&self, out: &mut Vec<u8>) {
        if let Some(condition) = &self.condition {
            put_field_header(out, 10_003, condition.encoded_len());
            out.extend(condition.encode_to_vec());
        }
    }

    fn pid(&self) -> String {
        format!("slave(1)@{}:{}", self.info.hostname, self.info.port())
    }

    pub(super) fn active(&self) -> bool {
        self.state == AgentState::Active && !self.deactivated
    }

    /// Returns the time of the last re-registration, if any.
    fn reregistered_unix_ns(&self) -> Option<i64> {
        let connected = self.state == AgentState::Active;
        (connected && self.since_unix_ns > self.registered_unix_ns).then_some(self.since_unix_ns)
    }

    /// Converts the agent to protobuf, without allocated and offered resources.
    fn to_proto(&self) -> get_agents::Agent {
        let time = |nanoseconds| v1::TimeInfo { nanoseconds };
        let disconnected = self.state == AgentState::Disconnected;
        get_agents::Agent {
            agent_info: self.info.clone(),
            active: self.active(),
            deactivated: Some(self.deactivated),
            version: self.version.clone(),
            release: (!self.release.is_empty()).then(|| self.release.clone()),
            pid: Some(self.pid()),
            registered_time: Some(time(self.registered_unix_ns)),
            reregistered_time: self.reregistered_unix_ns().map(time),
            total_resources: legacy::to_endpoint_format(&self.total),
            capabilities: legacy::AGENT_CAPABILITIES
                .iter()
                .map(|kind| v1::agent_info::Capability { r#type: Some(*kind as i32) })
                .collect(),
            drain_info: self.drain.as_ref().map(|(info, _)| *info),
            estimated_drain_start_time: self.drain.as_ref().map(|(_, since)| time(*since)),
            disconnected_time: disconnected.then(|| time(self.since_unix_ns)),
            port_blocked: self.port_blocked.then_some(true),
            volume_drivers: self.volume_drivers.clone(),
            ..get_agents::Agent::default()
        }
    }

    fn to_away_proto(&self) -> get_agents::Away {
        get_agents::Away {
            agent_info: self.info.clone(),
            since: Some(v1::TimeInfo { nanoseconds: self.since_unix_ns }),
        }
    }
}

impl AgentEntry {
    pub(super) fn to_proto(&self) -> get_agents::Agent {
        get_agents::Agent {
            allocated_resources: legacy::to_endpoint_format(&self.load.allocated.total()),
            offered_resources: legacy::to_endpoint_format(&self.load.offered.total()),
            ..self.facts.to_proto()
        }
    }

    fn write_legacy_fields(&self, object: &mut Object<'_>) {
        let AgentFacts { info, total, .. } = &*self.facts;
        legacy::agent_info(object, info);
        object.text("pid", &self.facts.pid());
        legacy::time(object, "registered_time", self.facts.registered_unix_ns);
        if let Some(since) = self.facts.reregistered_unix_ns() {
            legacy::time(object, "reregistered_time", since);
        }

        object.field("resources", |out| legacy::resources(out, total));
        object.field("used_resources", |out| {
            legacy::resources(out, &self.load.allocated.total());
        });
        object.field("offered_resources", |out| {
            legacy::resources(out, &self.load.offered.total());
        });
        legacy::by_role(object, "reserved_resources", total, legacy::resources);
        object.field("unreserved_resources", |out| legacy::resources(out, &total.unreserved()));

        object.boolean("active", self.facts.active());
        object.boolean("deactivated", self.facts.deactivated);
        object.text("version", &self.facts.version);
        object.list("capabilities", legacy::AGENT_CAPABILITIES, |out, kind| {
            text(out, kind.as_str_name());
        });
        if let Some((info, since)) = &self.facts.drain {
            object.message("drain_info", info);
            legacy::time(object, "estimated_drain_start_time_seconds", *since);
        }
    }

    fn write_full_resources(&self, object: &mut Object<'_>) {
        let total = &self.facts.total;
        legacy::by_role(object, "reserved_resources_full", total, legacy::full_resources);
        object.field("unreserved_resources_full", |out| {
            legacy::full_resources(out, &total.unreserved());
        });
        object.field("used_resources_full", |out| {
            legacy::full_resources(out, &self.load.allocated.total());
        });
        object.field("offered_resources_full", |out| {
            legacy::full_resources(out, &self.load.offered.total());
        });
    }
}

/// Writes one field per task state, such as `"TASK_RUNNING":3`. The states and their order are
/// those of Mesos.
pub(super) fn write_state_counts(object: &mut Object<'_>, counts: &Counts) {
    use v1::TaskState::{
        TaskError, TaskFailed, TaskFinished, TaskKilled, TaskKilling, TaskLost, TaskRunning,
        TaskStaging, TaskStarting, TaskUnreachable,
    };
    for state in [
        TaskStaging,
        TaskStarting,
        TaskRunning,
        TaskKilling,
        TaskFinished,
        TaskKilled,
        TaskFailed,
        TaskLost,
        TaskError,
        TaskUnreachable,
    ] {
        object.integer(state.as_str_name(), counts.get(state as usize).copied().unwrap_or(0));
    }
}

impl Entry for Arc<AgentEntry> {
    fn protobuf<'a>(&'a self, scratch: &'a mut Vec<u8>) -> &'a [u8] {
        match self.facts.state {
            AgentState::Active | AgentState::Disconnected => {
                // Start with the cached encoding of the fields that rarely change. The other fields
                // can be appended, because protobuf fields may come in any order.
                let facts = &self.facts;
                let encoded = facts.encoded.get_or_init(|| facts.to_proto().encode_to_vec().into());
                scratch.extend_from_slice(encoded);
                // Append only the allocated and offered resources (fields 8 and 9). The cached
                // encoding already has all other fields.
                let load = &self.load;
                for (number, sum) in [(8, &load.allocated), (9, &load.offered)] {
                    put_resources(scratch, number, &sum.total());
                }
            }
            AgentState::Recovered => {
                self.facts.info.encode(scratch).ok();
            }
            AgentState::Unreachable | AgentState::Gone => {
                self.facts.to_away_proto().encode(scratch).ok();
            }
        }
        scratch
    }

    fn json(&self, form: Form, out: &mut Vec<u8>) {
        let recovered = self.facts.state == AgentState::Recovered;
        match form {
            Form::Json => match self.facts.state {
                AgentState::Active | AgentState::Disconnected => {
                    out.extend_from_slice(&json::to_vec(&self.to_proto()));
                }
                AgentState::Recovered => out.extend_from_slice(&json::to_vec(&self.facts.info)),
                AgentState::Unreachable | AgentState::Gone => {
                    out.extend_from_slice(&json::to_vec(&self.facts.to_away_proto()));
                }
            },
            Form::Legacy | Form::Summary | Form::Full if recovered => {
                let mut object = Object::begin(out);
                legacy::agent_info(&mut object, &self.facts.info);
                object.end();
            }
            Form::Legacy | Form::Full => {
                let mut object = Object::begin(out);
                self.write_legacy_fields(&mut object);
                if form == Form::Full {
                    self.write_full_resources(&mut object);
                }
                object.end();
            }
            Form::Summary => {
                let mut object = Object::begin(out);
                self.write_legacy_fields(&mut object);
                write_state_counts(&mut object, &self.load.counts);
                object.field("framework_ids", |out| {
                    list(out, &self.load.frameworks, |out, (id, _)| text(out, id.as_str()));
                });
                object.end();
            }
            Form::Protobuf => {}
        }
    }
}
