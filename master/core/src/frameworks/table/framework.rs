//! The master's record of a framework.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_limits::Budget;
use mezzo_proto::storage::v1::FrameworkRecord;
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::scheduler::OfferConstraints;
use mezzo_types::{AgentId, ExecutorId, FrameworkId, Position, Principal, TaskId};

use super::{DemandCost, FrameworkBytes, Frameworks};
use crate::effect::ViewChange;
use crate::frameworks::FrameworkOwner;
use crate::frameworks::generation::Generation;
use crate::input::StreamId;
use crate::offers::OfferIds;
use crate::operations::OperationsOfFramework;
use crate::tasks::{TaskMut, Tasks};
use crate::validation::ConstraintsOfRoles;

/// A framework that is connected, or disconnected within its failover timeout. Only [`Frameworks`]
/// sets the private fields, because its indexes and budgets depend on them.
#[derive(Debug)]
pub(crate) struct Framework {
    pub(in crate::frameworks) id: FrameworkId,
    pub(super) info: v1::FrameworkInfo,
    pub(super) principal: Option<Principal>,
    /// Number of bytes that the framework counts against the memory budget of its principal.
    pub(super) bytes: FrameworkBytes,
    /// Size of the framework's tasks and executors by top-level role. `bytes` includes these sizes.
    pub(super) bytes_by_role: Budget<String>,
    /// The roles to which the framework is subscribed, derived from `info`.
    pub(super) roles: BTreeSet<String>,
    /// The framework's offer constraints. They are not persisted, so they are empty until the
    /// framework subscribes.
    pub(in crate::frameworks) offer_constraints: Arc<OfferConstraints>,
    /// The cost of the framework's demands, by role. The allocator has the demands themselves.
    pub(super) demand_costs: BTreeMap<String, DemandCost>,
    /// Stream of events, while the framework is connected.
    pub(super) stream: Option<StreamId>,
    /// Generation of the latest scheduler that has subscribed to this master.
    pub(in crate::frameworks) generation: Generation,
    /// Monotonic time of the next HEARTBEAT, while the framework is connected.
    pub(in crate::frameworks) heartbeat_due_ns: u64,
    /// Monotonic time at which a disconnected framework is removed.
    pub(in crate::frameworks) failover_due_ns: Option<u64>,
    /// Monotonic time since which the framework is disconnected.
    pub(super) disconnected_ns: Option<u64>,
    /// True if the framework is known from the registry or from an agent, and has not subscribed to
    /// this master yet.
    pub(in crate::frameworks) recovered: bool,
    /// Time of the first subscription, or 0 if the framework has never subscribed.
    pub(in crate::frameworks) registered_unix_ns: i64,
    /// Time of the latest resubscription, if any.
    pub(in crate::frameworks) reregistered_unix_ns: Option<i64>,
    /// Log position that must be committed before SUBSCRIBED is sent.
    pub(in crate::frameworks) admitted_position: Position,
    pub(super) tasks: Tasks,
    pub(super) executors: BTreeSet<(AgentId, ExecutorId)>,
    pub(in crate::frameworks) offers: OfferIds,
    pub(in crate::frameworks) operations: OperationsOfFramework,
}

impl Framework {
    /// Returns a framework that has not subscribed yet and runs nothing.
    pub(crate) fn new(
        id: FrameworkId,
        info: v1::FrameworkInfo,
        principal: Option<Principal>,
        constraints: &ConstraintsOfRoles,
    ) -> Self {
        Self {
            id,
            roles: roles_of(&info),
            bytes: FrameworkBytes::new(&info, constraints),
            bytes_by_role: Budget::default(),
            info,
            principal,
            offer_constraints: Arc::clone(&constraints.original),
            demand_costs: BTreeMap::new(),
            stream: None,
            generation: Generation::default(),
            heartbeat_due_ns: 0,
            failover_due_ns: None,
            disconnected_ns: None,
            recovered: true,
            registered_unix_ns: 0,
            reregistered_unix_ns: None,
            admitted_position: Position(0),
            tasks: Tasks::default(),
            executors: BTreeSet::new(),
            offers: OfferIds::default(),
            operations: OperationsOfFramework::default(),
        }
    }

    /// Moves the tasks from `before`, the framework's previous record, into this record. A follower
    /// master needs this when a log entry replaces the framework's record.
    pub(crate) fn keep_tasks(&mut self, before: Self) {
        self.tasks = before.tasks;
    }

    pub(crate) fn id(&self) -> &FrameworkId {
        &self.id
    }

    /// Returns the log position that must be committed before SUBSCRIBED is sent.
    pub(crate) fn admitted_position(&self) -> Position {
        self.admitted_position
    }

    /// Returns the outstanding offers to the framework.
    pub(crate) fn offers(&self) -> &OfferIds {
        &self.offers
    }

    /// Returns the operations, such as RESERVE, for which the framework set an operation id to get
    /// status updates.
    pub(crate) fn operations(&self) -> &OperationsOfFramework {
        &self.operations
    }

    /// Returns the framework's outstanding offers for modification. Only `Offers` can add or remove
    /// entries.
    pub(crate) fn offers_mut(&mut self) -> &mut OfferIds {
        &mut self.offers
    }

    /// Restores the registration time from the registry.
    pub(crate) fn restore(&mut self, record: &FrameworkRecord) {
        self.registered_unix_ns = record.since_unix_ns;
    }

    /// Returns the update that writes the framework's current state to the API view (the copy of
    /// the state that serves reads).
    pub(crate) fn to_view(&self) -> ViewChange {
        let connected = self.stream.is_some();
        let mut info = self.info.clone();
        let owner = self.owner();
        if owner == FrameworkOwner::Unknown {
            // Clients of Mesos take this field for authenticated if the masters require
            // authentication.
            info.principal = None;
        }

        ViewChange::Framework {
            info,
            owner,
            offer_constraints: Arc::clone(&self.offer_constraints),
            connected,
            active: connected,
            recovered: self.recovered,
            registered_unix_ns: self.registered_unix_ns,
            reregistered_unix_ns: self.reregistered_unix_ns,
        }
    }

    pub(crate) fn info(&self) -> &v1::FrameworkInfo {
        &self.info
    }

    /// Returns the roles that the framework is subscribed in.
    pub(crate) fn roles(&self) -> &BTreeSet<String> {
        &self.roles
    }

    #[cfg(test)]
    pub(crate) fn set_roles(&mut self, roles: BTreeSet<String>) {
        self.roles = roles;
    }

    /// Returns the principal that subscribed the framework, if callers are authenticated.
    pub(crate) fn principal(&self) -> Option<&Principal> {
        self.principal.as_ref()
    }

    /// Returns the stream, if the framework is connected.
    pub(crate) fn stream(&self) -> Option<StreamId> {
        self.stream
    }

    /// Returns the monotonic time since which the framework is disconnected.
    pub(crate) fn disconnected_ns(&self) -> Option<u64> {
        self.disconnected_ns
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    pub(crate) fn task_mut(&mut self, id: &TaskId) -> Option<TaskMut<'_>> {
        self.tasks.get_mut(id)
    }

    /// Removes and returns all tasks. Used when the framework is removed.
    pub(crate) fn take_tasks(&mut self) -> Tasks {
        std::mem::take(&mut self.tasks)
    }

    /// Returns the executors with the agents that they are on.
    pub(crate) fn executors(&self) -> &BTreeSet<(AgentId, ExecutorId)> {
        &self.executors
    }

    pub(crate) fn has_capability(&self, capability: Capability) -> bool {
        has_capability(&self.info, capability)
    }

    pub(crate) fn partition_aware(&self) -> bool {
        self.has_capability(Capability::PartitionAware)
    }

    /// Returns the agents that run the framework's tasks and executors.
    pub(crate) fn agents(&self) -> BTreeSet<&AgentId> {
        let task_agents = self.tasks.iter().map(|task| &task.agent);
        task_agents.chain(self.executors.iter().map(|(agent, _)| agent)).collect()
    }

    /// Returns the memory that the FrameworkInfo uses, in bytes.
    pub(crate) fn info_bytes(&self) -> usize {
        self.bytes.info
    }
}

/// The parts of a framework that an update changed.
pub(crate) struct FrameworkChanges {
    pub(crate) info: bool,
    pub(crate) offer_constraints: bool,
}

impl Frameworks {
    /// Replaces the `FrameworkInfo` and the offer constraints of a known framework.
    pub(crate) fn replace_info(
        &mut self,
        id: &FrameworkId,
        info: &v1::FrameworkInfo,
        offer_constraints: Arc<OfferConstraints>,
        bytes: FrameworkBytes,
    ) -> Option<FrameworkChanges> {
        let framework = self.by_id.get_mut(id)?;
        self.budgets.replace(framework, bytes);

        let before = std::mem::replace(&mut framework.offer_constraints, offer_constraints);
        let changes = FrameworkChanges {
            info: framework.info != *info,
            offer_constraints: before != framework.offer_constraints,
        };
        if changes.info {
            framework.roles = roles_of(info);
            framework.info = info.clone();
            self.release_ended_demands(id);
        }
        Some(changes)
    }

    /// Sets the framework's principal, if it has none yet.
    pub(crate) fn assign_principal(
        &mut self,
        id: &FrameworkId,
        principal: &str,
    ) -> Option<&mut Framework> {
        let framework = self.by_id.get_mut(id).filter(|framework| framework.principal.is_none())?;
        let since = framework.disconnected_ns;
        self.disconnected.remove(framework);
        self.budgets.remove(framework);
        framework.principal = Some(Principal::new(principal));
        framework.info.principal = Some(principal.to_owned());
        self.budgets.add(framework);
        if let Some(since) = since {
            self.disconnected.add(since, framework);
        }
        Some(framework)
    }
}

pub(crate) fn has_capability(info: &v1::FrameworkInfo, capability: Capability) -> bool {
    info.capabilities.iter().any(|c| c.r#type == Some(capability as i32))
}

/// Returns the roles of a framework: the field `roles` if it has the MULTI_ROLE capability,
/// otherwise the field `role` (`*` if unset).
pub(crate) fn roles_of(info: &v1::FrameworkInfo) -> BTreeSet<String> {
    if has_capability(info, Capability::MultiRole) {
        info.roles.iter().cloned().collect()
    } else {
        #[expect(deprecated, reason = "Mesos clients without MULTI_ROLE use the old field")]
        let role = info.role.clone();
        BTreeSet::from([role.unwrap_or_else(|| "*".to_owned())])
    }
}
