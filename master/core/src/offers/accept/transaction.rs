//! Applies the operations of an ACCEPT in order, each to the resources that earlier operations left.

use bytes::Bytes;
use mezzo_proto::internal::v1::master_to_agent;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{OperationPlacement, PlaceTasks, Placement, PutOperations};
use mezzo_proto::v1;
use mezzo_proto::v1::offer::operation::Type as OperationType;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{AgentId, FrameworkId, Now, Position, Resources};

use crate::master::Master;
use crate::size::{self, ACCEPT_BYTES_MAX};
use crate::tasks::LaunchPosition;

/// The state of one ACCEPT while it is processed: the unused resources of its offers, and the records and messages that
/// are committed and sent together after its last operation.
pub(super) struct AcceptTransaction {
    pub(super) framework: FrameworkId,
    pub(super) agent: AgentId,
    /// The role that the offers are allocated to.
    pub(super) role: String,
    /// Offered resources that earlier operations have not used, with `role` as their allocation role.
    pub(super) remaining: Resources,
    /// Shared volumes in the offers, including volumes already in use: any number of tasks in this ACCEPT may use them.
    pub(super) shared: Resources,
    /// Volumes that this ACCEPT has grown or shrunk. Later operations of the same ACCEPT cannot use them; they go back
    /// to the allocator.
    pub(super) resized: Resources,
    /// Resources of the offers before the first operation.
    pub(super) offered: Resources,
    pub(super) operations: Vec<OperationPlacement>,
    pub(super) placements: Vec<Placement>,
    pub(super) messages: Vec<master_to_agent::Message>,
    /// Total encoded size of the tasks launched so far, as they are sent to the agent.
    pub(super) task_bytes: usize,
    /// Size of the FrameworkInfo in memory. Each launch message carries a copy.
    framework_bytes: usize,
}

impl AcceptTransaction {
    pub(super) fn new(
        framework: FrameworkId,
        framework_bytes: usize,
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
            task_bytes: 0,
            framework_bytes,
        }
    }
}

impl AcceptTransaction {
    /// Returns the resources that the next task of this ACCEPT may use: the unused part of the offers, plus all their
    /// shared volumes.
    pub(super) fn available(&self) -> Resources {
        if self.shared.is_empty() {
            return self.remaining.clone();
        }
        self.remaining.non_shared() + self.shared.clone()
    }

    /// Checks the size limits for each task and for all tasks of this ACCEPT together. Each task comes with its encoded
    /// length. Returns the total size.
    pub(super) fn measure<'a>(
        &self,
        tasks: impl IntoIterator<Item = (&'a v1::TaskInfo, usize)>,
    ) -> Result<usize, String> {
        if self.messages.len() * self.framework_bytes > ACCEPT_BYTES_MAX {
            return Err(format!(
                "this ACCEPT has too many launches: each launch carries a copy of the \
                 framework_info ({} bytes), and the copies may total at most {ACCEPT_BYTES_MAX} \
                 bytes; launch the remaining tasks with the next offer",
                self.framework_bytes
            ));
        }
        let mut total = self.task_bytes;
        for (task, bytes) in tasks {
            size::task(task, bytes)?;
            total += bytes;
        }
        if total > ACCEPT_BYTES_MAX {
            return Err(format!(
                "the tasks of this ACCEPT have {total} bytes: they may have at most \
                 {ACCEPT_BYTES_MAX} together; launch the remaining tasks with the next offer"
            ));
        }
        Ok(total)
    }
}

/// Resources that an ACCEPT has not used.
pub(super) struct UnusedResources {
    pub(super) agent: AgentId,
    /// Resources that the operations of the ACCEPT created, such as new reservations and volumes, and that no task
    /// uses.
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
        let task_count = count_tasks(&operations);
        let mut encoded_tasks =
            if task_infos.len() == task_count { task_infos } else { Default::default() }.iter();
        for operation in operations {
            // `encoded_tasks` has the bytes of every task in the call, in order. Take this operation's share whatever
            // its type, because an operation that is not a launch can still contain tasks. Otherwise the bytes of such
            // an unvalidated task would be sent to the agent in place of a later, validated task.
            let (launch_count, group_count) = tasks_in(&operation);
            let launch_infos: Vec<Bytes> =
                encoded_tasks.by_ref().take(launch_count).cloned().collect();
            let group_infos: Vec<Bytes> =
                encoded_tasks.by_ref().take(group_count).cloned().collect();
            match operation_type(&operation) {
                Some(OperationType::Launch | OperationType::LaunchGroup)
                    if operation.id.is_some() =>
                {
                    self.refuse_launch_id(now, transaction, &operation);
                }
                Some(OperationType::Launch) => {
                    let tasks = operation.launch.map(|l| l.task_infos).unwrap_or_default();
                    let mut bytes = launch_infos.into_iter();
                    for mut task in tasks {
                        // The agent normally gets the task in the encoding that the framework sent. If
                        // `infer_health_check` changes the task, that encoding is outdated, so discard it.
                        let encoded = bytes.next();
                        let encoded = if infer_health_check(&mut task) { None } else { encoded };
                        self.launch(now, transaction, task, encoded);
                    }
                }
                Some(OperationType::LaunchGroup) => {
                    let group = operation.launch_group.unwrap_or_default();
                    self.launch_group(now, transaction, *group, group_infos);
                }
                Some(
                    OperationType::Reserve
                    | OperationType::Unreserve
                    | OperationType::Create
                    | OperationType::Destroy
                    | OperationType::GrowVolume
                    | OperationType::ShrinkVolume
                    | OperationType::CreateDisk
                    | OperationType::DestroyDisk
                    | OperationType::Resize
                    | OperationType::Unknown,
                )
                | None => self.operate(now, transaction, operation),
            }
        }
    }

    /// Subtracts `wanted`, which must be available, from the unused resources of the offers. A shared volume is
    /// allocated once for each task that uses it. If the offers have no copy of the volume left, an additional copy is
    /// allocated to the framework.
    pub(super) fn take(&mut self, transaction: &mut AcceptTransaction, wanted: &Resources) {
        let extra_shared = wanted.shared().without(&transaction.remaining.shared());
        if !extra_shared.is_empty() {
            self.allocator.charge(&transaction.framework, &transaction.agent, &extra_shared);
        }
        transaction.remaining = transaction.remaining.without(wanted);
    }

    /// Commits the results of an ACCEPT together, then sends the messages to the agent. Returns the unused resources.
    pub(super) fn commit_transaction(&mut self, transaction: AcceptTransaction) -> UnusedResources {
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
        // The agent is always connected here, because its offers are rescinded when its connection closes. Even if a
        // launch were not sent, the task is in the registry, so the framework would be notified of its loss.
        if let Some(link) = self.agents.get(&agent).and_then(|a| a.link()) {
            for message in messages {
                self.output.send_agent(link, message, position);
            }
        }
        if changed {
            self.view_agent(&agent);
        }
        let created = (&remaining + &resized).without(&offered);
        let declined = remaining.without(&created);
        UnusedResources { agent, created, declined }
    }

    /// Returns the sequence number for the agent's next launch or operation. The agent uses the number to apply each
    /// message only once.
    pub(crate) fn next_launch_position(&mut self, agent: &AgentId) -> Option<LaunchPosition> {
        Some(self.agents.get_mut(agent)?.next_launch(self.term))
    }
}

fn operation_type(operation: &v1::offer::Operation) -> Option<OperationType> {
    OperationType::try_from(operation.r#type?).ok()
}

/// Infers a missing health check type from the fields that are set, for frameworks that predate the type. Mesos does
/// this for LAUNCH only. Returns whether the task changed.
fn infer_health_check(task: &mut v1::TaskInfo) -> bool {
    use v1::health_check::Type;
    let Some(check) = task.health_check.as_mut().filter(|check| check.r#type.is_none()) else {
        return false;
    };
    let kind = match (&check.command, &check.http) {
        (Some(_), None) => Type::Command,
        (None, Some(_)) => Type::Http,
        _ => return false,
    };
    check.r#type = Some(kind as i32);
    true
}

pub(super) fn count_tasks(operations: &[v1::offer::Operation]) -> usize {
    operations
        .iter()
        .map(tasks_in)
        .map(|(launch_count, group_count)| launch_count + group_count)
        .sum()
}

/// Returns the numbers of tasks in the operation's `launch` and `launch_group` fields. The list of encoded tasks that
/// accompanies an ACCEPT has the tasks of `launch` first, then those of `launch_group`.
fn tasks_in(operation: &v1::offer::Operation) -> (usize, usize) {
    let launch_count = operation.launch.as_ref().map_or(0, |l| l.task_infos.len());
    let group_count = operation.launch_group.as_ref().map_or(0, |l| l.task_group.tasks.len());
    (launch_count, group_count)
}
