//! A builder for `FrameworkInfo`, with defaults suited to new frameworks.

use std::time::Duration;

use crate::task::Demand;
use crate::v1::{self, framework_info::capability::Type as Capability};

/// Describes a framework. These capabilities are enabled by default:
/// - `MULTI_ROLE`: the framework may have several roles.
/// - `PARTITION_AWARE`: `TASK_UNREACHABLE`, `TASK_GONE` and similar states replace `TASK_LOST`.
/// - `TASK_KILLING_STATE`: a kill in progress is reported as `TASK_KILLING`.
/// - `RESERVATION_REFINEMENT`: resources carry a stack of reservations.
#[derive(Debug, Clone, PartialEq)]
pub struct Framework {
    info: v1::FrameworkInfo,
}

impl Framework {
    /// Creates a framework. `user` is the default operating-system user of its tasks.
    pub fn new(name: impl Into<String>, user: impl Into<String>) -> Self {
        let capabilities = [
            Capability::MultiRole,
            Capability::PartitionAware,
            Capability::TaskKillingState,
            Capability::ReservationRefinement,
        ];
        Framework {
            info: v1::FrameworkInfo {
                name: name.into(),
                user: user.into(),
                checkpoint: Some(true),
                roles: vec!["*".to_owned()],
                capabilities: capabilities
                    .into_iter()
                    .map(|capability| v1::framework_info::Capability {
                        r#type: Some(capability as i32),
                    })
                    .collect(),
                ..Default::default()
            },
        }
    }

    /// Sets the roles to receive offers for. The default is `*`.
    pub fn roles<R: Into<String>>(mut self, roles: impl IntoIterator<Item = R>) -> Self {
        self.info.roles = roles.into_iter().map(Into::into).collect();
        self
    }

    /// Sets how long tasks keep running without a connected scheduler before the master kills them.
    /// The default is zero: tasks are killed immediately.
    pub fn failover_timeout(mut self, timeout: Duration) -> Self {
        self.info.failover_timeout = Some(timeout.as_secs_f64());
        self
    }

    /// Sets whether tasks and executors survive restarts of a Mesos agent. The default is true. On
    /// Mezzo they always survive.
    pub fn checkpoint(mut self, checkpoint: bool) -> Self {
        self.info.checkpoint = Some(checkpoint);
        self
    }

    /// Sets the framework id from an earlier subscription, to take over that framework's tasks.
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.info.id = Some(v1::FrameworkId { value: id.into() });
        self
    }

    /// Adds a capability.
    pub fn capability(mut self, capability: Capability) -> Self {
        let number = Some(capability as i32);
        if self.info.capabilities.iter().all(|known| known.r#type != number) {
            self.info.capabilities.push(v1::framework_info::Capability { r#type: number });
        }
        self
    }

    /// Removes a capability. This also works for the default capabilities.
    pub fn without_capability(mut self, capability: Capability) -> Self {
        let number = Some(capability as i32);
        self.info.capabilities.retain(|known| known.r#type != number);
        self
    }

    /// Asks only for offers to `role` that cover `demand`, not counting its ports. Each call adds
    /// an alternative.
    ///
    /// Unless the framework uses [`Calls::demand`](crate::Calls::demand), the minimum also counts
    /// as a demand that may preempt. Call [`suppress`](crate::Calls::suppress) before launching the
    /// last task, or the master makes room for a further task.
    pub fn min_offer(mut self, role: impl Into<String>, demand: Demand) -> Self {
        let quantities = demand.scalars();
        let filters = self.info.offer_filters.entry(role.into()).or_default();
        let minimum = filters.min_allocatable_resources.get_or_insert_default();
        minimum.quantities.push(v1::offer_filters::ResourceQuantities { quantities });
        self
    }

    /// Adds a label, replacing any label with the same key.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        let key = key.into();
        let value = Some(value.into());
        let labels = &mut self.info.labels.get_or_insert_default().labels;
        labels.retain(|label| label.key != key);
        labels.push(v1::Label { key, value });
        self
    }

    /// Lets the framework's tasks run to completion without a scheduler. While the framework is
    /// disconnected, the master acknowledges the status updates itself, and removes the framework
    /// when its last task has ended. Launch all tasks first, then send this setting with
    /// [`update_framework`](crate::Calls::update_framework).
    pub fn unattended(self) -> Self {
        self.label(mezzo_types::UNATTENDED, "true")
    }

    /// Sets the scheduler's host name, for display.
    pub fn hostname(mut self, hostname: impl Into<String>) -> Self {
        self.info.hostname = Some(hostname.into());
        self
    }
}

impl From<Framework> for v1::FrameworkInfo {
    fn from(framework: Framework) -> Self {
        framework.info
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_replace_and_capabilities_do_not_repeat() {
        let info: v1::FrameworkInfo = Framework::new("f", "u")
            .roles(["a", "b"])
            .capability(Capability::MultiRole)
            .capability(Capability::GpuResources)
            .without_capability(Capability::TaskKillingState)
            .failover_timeout(Duration::from_millis(1500))
            .into();
        assert_eq!(info.roles, ["a", "b"]);
        assert_eq!(info.failover_timeout, Some(1.5));
        let types: Vec<_> = info.capabilities.iter().filter_map(|c| c.r#type).collect();
        assert_eq!(types, [6, 5, 7, 3]);
    }
}
