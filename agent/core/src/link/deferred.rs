//! [`DeferredMessages`]: the messages from the master that wait while an operation creates volumes.
//!
//! Operations are applied one at a time, in the master's order. Another message overtakes the
//! waiting messages, unless:
//!
//! - its framework has a waiting message, because the order of each framework's messages is kept;
//! - it or a waiting message concerns the whole agent, as a drain does;
//! - it is a launch that uses the reservations or volumes of a role for which an operation waits;
//! - it is a launch that needs resources that a waiting operation releases (see [`Headroom`]).
//!
//! The operation that is creating volumes counts as waiting. These conditions are checked with
//! running totals, so the cost of the check does not depend on the length of the queue.
//!
//! If the agent restarts or loses its connection, it drops the waiting messages. A waiting
//! operation then gets `OPERATION_DROPPED`. A waiting task gets `TASK_DROPPED` or `TASK_GONE`, or
//! `TASK_LOST` if its framework is not partition-aware.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_limits::Budget;
use mezzo_proto::internal::v1::master_to_agent::Message;
use mezzo_proto::internal::v1::{LaunchPosition, MasterToAgent};
use mezzo_types::{FrameworkId, Resources};
use prost::Message as _;

use super::dependencies::{Dependencies, ResourceUse};
use super::headroom::Headroom;
use super::position_of;
use crate::tasks::TaskKey;

/// Maximum memory of the waiting messages, enough for the largest ACCEPT. Beyond this limit, the
/// agent fails the CREATE that they wait for.
const DEFERRED_BYTES_MAX: usize = 128 << 20;
/// Bytes added to the size of a message for each task that it launches, and at least once. This way
/// the memory limit also bounds the number of status updates that the waiting messages cause at
/// once.
const OVERHEAD_BYTES: usize = 2 << 10;

#[derive(Debug)]
struct Entry {
    /// A decoded message would take more memory, and would keep the connection's whole receive
    /// buffer allocated.
    encoded: Vec<u8>,
    dependencies: Dependencies,
    /// The amount that counts towards [`DEFERRED_BYTES_MAX`].
    bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct DeferredMessages {
    /// The messages, numbered in the order of their arrival.
    queue: BTreeMap<u64, Entry>,
    /// Sum of the `bytes` of all entries.
    bytes: usize,
    next_number: u64,
    /// The task and the number of each kill in `queue`.
    kills: BTreeSet<(TaskKey, u64)>,
    /// The dependencies of the message that is being handled. That message counts as waiting until
    /// the next call of [`Self::pop`].
    current: Option<Dependencies>,
    /// Number of messages for each framework. The key `None` counts the messages that concern the
    /// whole agent.
    frameworks: Budget<Option<FrameworkId>>,
    /// Number of operations that change the reservations or volumes of each role.
    roles: Budget<String>,
    headroom: Headroom,
    last_position: LaunchPosition,
}

impl DeferredMessages {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_over_limit(&self) -> bool {
        self.bytes > DEFERRED_BYTES_MAX
    }

    /// Returns the term and sequence number that the master gave to the most recently queued launch
    /// or operation.
    pub(super) fn last_position(&self) -> LaunchPosition {
        self.last_position
    }

    /// Returns whether a message may be handled before the waiting messages. If so, the caller must
    /// handle it. `used` returns the plain resources of live tasks and executors.
    pub(super) fn try_overtake(
        &mut self,
        dependencies: &Dependencies,
        used: impl FnOnce() -> Resources,
    ) -> bool {
        if dependencies.framework.is_none()
            || self.frameworks.usage(&None) > 0
            || self.frameworks.usage(&dependencies.framework) > 0
            || dependencies.roles.iter().any(|role| self.roles.usage(role) > 0)
        {
            return false;
        }
        match &dependencies.usage {
            ResourceUse::None => true,
            ResourceUse::Launch(resources) => self.headroom.try_take(resources, used),
            ResourceUse::Operation { .. } => false,
        }
    }

    /// Queues a message. `total` is the agent's current resources.
    pub(super) fn push(
        &mut self,
        message: &MasterToAgent,
        dependencies: Dependencies,
        total: &Resources,
    ) {
        if self.queue.is_empty() && self.current.is_none() {
            self.headroom = Headroom::new(total);
        }
        self.headroom.add(&dependencies.usage);
        self.frameworks.take(&dependencies.framework, 1);
        for role in changed_roles(&dependencies) {
            self.roles.take(role, 1);
        }

        self.last_position = position_of(message).unwrap_or(self.last_position);
        if let Some(task) = task_to_kill(message) {
            self.kills.insert((task, self.next_number));
        }

        let encoded = message.encode_to_vec();
        let bytes = encoded.len() + overhead_bytes(message);
        self.bytes += bytes;
        self.queue.insert(self.next_number, Entry { encoded, dependencies, bytes });
        self.next_number += 1;
    }

    /// Removes the queued kills of a task.
    pub(super) fn discard_kills(&mut self, task: &TaskKey) {
        let kills = self.kills.range((task.clone(), 0)..=(task.clone(), u64::MAX));
        for kill @ (_, number) in &Vec::from_iter(kills.cloned()) {
            self.kills.remove(kill);
            if let Some(entry) = self.queue.remove(number) {
                self.bytes -= entry.bytes;
                self.frameworks.release(&entry.dependencies.framework, 1);
            }
        }
    }

    /// Marks the previously returned message as handled, and returns the next message.
    pub(super) fn pop(&mut self) -> Option<MasterToAgent> {
        if let Some(handled) = self.current.take() {
            self.headroom.remove(&handled.usage);
            self.frameworks.release(&handled.framework, 1);
            for role in changed_roles(&handled) {
                self.roles.release(role, 1);
            }
        }

        let (number, Entry { encoded, dependencies, bytes }) = self.queue.pop_first()?;
        self.bytes -= bytes;
        // Decoding cannot fail, because `push` encoded the message.
        let message = MasterToAgent::decode(encoded.as_slice()).unwrap_or_default();
        if let Some(task) = task_to_kill(&message) {
            self.kills.remove(&(task, number));
        }
        self.current = Some(dependencies);
        Some(message)
    }
}

fn overhead_bytes(message: &MasterToAgent) -> usize {
    match &message.message {
        Some(Message::RunTaskGroup(run)) => OVERHEAD_BYTES * run.task_infos.len().max(1),
        _ => OVERHEAD_BYTES,
    }
}

fn task_to_kill(message: &MasterToAgent) -> Option<TaskKey> {
    let Some(Message::KillTask(kill)) = &message.message else { return None };
    Some((kill.framework_id.as_str().into(), kill.task_id.as_str().into()))
}

/// Returns the roles whose reservations or volumes a message changes.
fn changed_roles(dependencies: &Dependencies) -> Vec<&String> {
    match dependencies.usage {
        ResourceUse::Operation { .. } => dependencies.roles.iter().collect(),
        _ => Vec::new(),
    }
}
