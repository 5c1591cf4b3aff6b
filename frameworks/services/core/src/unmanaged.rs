//! The running tasks of services that have no readable record. The scheduler kills them only on
//! request.

use mezzo_instances::Holds;

use crate::api::{ServiceState, ServiceStatus};
use crate::ids::OwnerId;

/// The role in the status of a service whose role is not known. Only callers with rights in all
/// roles see it.
pub(crate) const UNKNOWN_ROLE: &str = "*";

/// A view of the strays that belong to no recorded service.
#[derive(Clone, Copy)]
pub(crate) struct Unmanaged<'a>(pub &'a Holds<OwnerId>);

impl<'a> Unmanaged<'a> {
    pub fn services(self) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter_map(|(owner, _)| match owner {
            OwnerId::Unmanaged(name) => Some(name.as_str()),
            OwnerId::Service(_) => None,
        })
    }

    pub fn has(self, name: &str) -> bool {
        self.0.contains(&OwnerId::Unmanaged(name.to_owned()))
    }

    fn count_tasks(self, name: &str) -> usize {
        self.0.strays(&OwnerId::Unmanaged(name.to_owned())).count()
    }

    /// Describes the tasks that have the name of a recorded service, but the id of another service.
    pub fn namesake_reason(self, name: &str) -> Option<String> {
        let count = self.count_tasks(name);
        if count == 0 {
            return None;
        }
        Some(format!(
            "{count} tasks belong to another service {name} that the masters' backup lacks; commands for this service leave them running"
        ))
    }

    /// Describes a service that is newer than the masters' backup.
    pub fn status(self, name: &str) -> Option<ServiceStatus> {
        let count = self.count_tasks(name);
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
