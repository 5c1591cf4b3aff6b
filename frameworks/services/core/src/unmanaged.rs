//! The running tasks of services that have no readable record. The scheduler kills them only on
//! request.

use std::collections::BTreeMap;

use mezzo_proto::v1::{self, TaskState};
use mezzo_types::{AgentId, is_terminal};

use crate::api::{ServiceState, ServiceStatus};
use crate::ids::TaskName;

/// Maximum number of remembered tasks. Further tasks also keep running, but are listed only once
/// there is room.
const TASKS_MAX: usize = 10_000;

/// The role in the status of a service whose role is not known. Only callers with rights in all
/// roles see it.
pub(crate) const UNKNOWN_ROLE: &str = "*";

/// The agent of each task.
#[derive(Default)]
pub(crate) struct Unmanaged(BTreeMap<String, Option<AgentId>>);

impl Unmanaged {
    pub fn update(&mut self, status: &v1::TaskStatus) {
        let id = &status.task_id.value;
        if is_terminal(status.state()) || status.state() == TaskState::TaskUnknown {
            self.0.remove(id);
        } else if self.0.len() < TASKS_MAX {
            self.0.insert(id.clone(), status.agent_id.as_ref().map(AgentId::from));
        }
    }

    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(|id| TaskName::parse(id).service)
    }

    pub fn tasks_of(&self, service: &str) -> impl Iterator<Item = &String> {
        self.0.keys().filter(move |id| TaskName::parse(id).service == service)
    }

    pub fn has(&self, service: &str) -> bool {
        self.tasks_of(service).next().is_some()
    }

    pub fn runs_on(&self, agent: &AgentId) -> bool {
        self.0.values().flatten().any(|other| other == agent)
    }

    /// Describes the tasks that have the name of a recorded service, but the id of another service.
    pub fn namesake_reason(&self, name: &str) -> Option<String> {
        let count = self.tasks_of(name).count();
        if count == 0 {
            return None;
        }
        Some(format!(
            "{count} tasks belong to another service {name} that the masters' backup lacks; commands for this service leave them running"
        ))
    }

    /// Describes a service that is newer than the masters' backup.
    pub fn status(&self, name: &str) -> Option<ServiceStatus> {
        let count = self.tasks_of(name).count();
        if count == 0 {
            return None;
        }

        let reason = format!(
            "the masters' backup lacks this service; its {count} tasks run until `mezzo service delete {name}` kills them"
        );
        Some(ServiceStatus {
            problems: vec!["it is newer than the masters' backup".to_owned()],
            reasons: vec![reason],
            ..ServiceStatus::empty(name, UNKNOWN_ROLE.to_owned(), ServiceState::Degraded)
        })
    }
}
