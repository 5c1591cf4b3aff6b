//! Applies the operations of an ACCEPT in order, each to the resources that earlier operations
//! left.

use bytes::Bytes;
use mezzo_proto::internal::v1::master_to_agent;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{OperationPlacement, PlaceTasks, Placement, PutOperations};
use mezzo_proto::v1;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, FrameworkId, Now, Position, Resources};

use crate::master::Master;
use crate::offers::launch::{EarlierLaunches, EncodedTasks, is_launch};
use crate::tasks::LaunchPosition;

/// The state of one ACCEPT while it is processed: the unused resources of its offers, and the
/// records and messages that are committed and sent together after its last operation.
pub(super) struct AcceptTransaction {
    pub(super) framework: FrameworkId,
    pub(super) agent: AgentId,
    /// The role that the offers are allocated to.
    pub(super) role: String,
    /// Offered resources that earlier operations have not used, with `role` as their allocation
    /// role.
    pub(super) remaining: Resources,
    /// Shared volumes in the offers, including volumes already in use: any number of tasks in this
    /// ACCEPT may use them.
    pub(super) shared: Resources,
    /// Volumes that this ACCEPT has grown or shrunk. Later operations of the same ACCEPT cannot use
    /// them; they go back to the allocator.
    pub(super) resized: Resources,
    /// Resources of the offers before the first operation.
    pub(super) offered: Resources,
    pub(super) operations: Vec<OperationPlacement>,
    pub(super) placements: Vec<Placement>,
    pub(super) messages: Vec<master_to_agent::Message>,
    pub(super) launches: EarlierLaunches,
}

impl AcceptTransaction {
    pub(super) fn new(
        framework: FrameworkId,
        agent: AgentId,
        role: String,
        remaining: Resources,
    ) -> Self {
        Self {
            framework,
            agent,
            role,
            offered: remaining.clone(),
            shared: remaining.shared(),
            remaining,
            resized: Resources::default(),
            operations: Vec::new(),
            placements: Vec::new(),
            messages: Vec::new(),
            launches: EarlierLaunches::default(),
        }
    }

    /// Returns the resources that the next task of this ACCEPT may use: the unused part of the
    /// offers, plus all their shared volumes.
    pub(super) fn available(&self) -> Resources {
        if self.shared.is_empty() {
            return self.remaining.clone();
        }
        self.remaining.non_shared() + self.shared.clone()
    }
}

/// Resources that an ACCEPT has not used.
pub(super) struct Leftovers {
    pub(super) agent: AgentId,
    /// Resources that the operations of the ACCEPT created, such as new reservations and volumes,
    /// and that no task uses.
    pub(super) created: Resources,
    /// Offered resources that no operation used or changed.
    pub(super) declined: Resources,
}

impl Master {
    pub(super) fn apply_operations(
        &mut self,
        now: Now,
        transaction: &mut AcceptTransaction,
        operations: Vec<v1::offer::Operation>,
        task_infos: &[Bytes],
    ) {
        let mut encoded = EncodedTasks::new(task_infos, &operations);
        for mut operation in operations {
            let has_launch_id = is_launch(&operation) && operation.id.is_some();
            if has_launch_id {
                self.refuse_launch_id(now, transaction, &operation);
            }

            let launches = encoded.take_launches(&mut operation);
            if !is_launch(&operation) {
                self.operate(now, transaction, operation);
            } else if !has_launch_id {
                for launch in launches {
                    self.launch(now, transaction, launch);
                }
            }
        }
    }

    /// Subtracts `wanted`, which must be available, from the unused resources of the offers. A
    /// shared volume is allocated once for each task that uses it. If the offers have no copy of
    /// the volume left, an additional copy is allocated to the framework.
    pub(super) fn take(&mut self, transaction: &mut AcceptTransaction, wanted: &Resources) {
        let extra_shared = wanted.shared().without(&transaction.remaining.shared());
        if !extra_shared.is_empty() {
            self.allocator.charge(&transaction.framework, &transaction.agent, &extra_shared);
        }
        transaction.remaining = transaction.remaining.without(wanted);
    }

    /// Commits the results of an ACCEPT together, then sends the messages to the agent. Returns the
    /// unused resources.
    pub(super) fn commit_transaction(&mut self, transaction: AcceptTransaction) -> Leftovers {
        let AcceptTransaction {
            agent,
            remaining,
            resized,
            offered,
            operations,
            placements,
            messages,
            ..
        } = transaction;

        let changed = !operations.is_empty();
        let mut position = Position(0);
        if !placements.is_empty() {
            position = self.output.persist(CommandKind::PlaceTasks(PlaceTasks { placements }));
        }
        if changed {
            position =
                self.output.persist(CommandKind::PutOperations(PutOperations { operations }));
            self.offer_after(&agent, position);
        }
        if is_on(Bug::MasterLaunchesEarly) {
            position = Position(0);
        }

        self.send_to_agent(&agent, messages, position);
        if changed {
            self.view_agent(&agent);
        }

        let created = (&remaining + &resized).without(&offered);
        let declined = remaining.without(&created);
        Leftovers { agent, created, declined }
    }

    /// Sends launches and operations once `position` is committed.
    pub(crate) fn send_to_agent(
        &mut self,
        agent: &AgentId,
        messages: Vec<master_to_agent::Message>,
        position: Position,
    ) {
        // The agent is always connected here, because its offers are rescinded when its connection
        // closes. Even if a launch were not sent, the task is in the registry, so the framework
        // would be notified of its loss.
        if let Some(link) = self.agents.get(agent).and_then(|a| a.link()) {
            for message in messages {
                self.output.send_agent(link, message, position);
            }
        }
    }

    /// Returns the sequence number for the agent's next launch or operation. The agent uses the
    /// number to apply each message only once.
    pub(crate) fn next_launch_position(&mut self, agent: &AgentId) -> Option<LaunchPosition> {
        Some(self.agents.get_mut(agent)?.next_launch(self.term))
    }
}
