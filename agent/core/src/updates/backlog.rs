//! [`Updates`]: the unacknowledged status updates of tasks, their memory limits and their
//! checkpoint records.
//!
//! A task's first few updates and its terminal update are stored inside the task's record. Any
//! further update gets a separate record. The task record is always rewritten as a whole, so
//! storing all updates in it would make each update cost more than the previous one.

use std::collections::BTreeMap;

use mezzo_proto::internal::v1::{LaunchPosition, StatusUpdate, agent_to_master};
use mezzo_proto::storage::v1::UpdateRecord;
use mezzo_proto::{memory_of, v1};
use mezzo_status_updates::{
    AcknowledgeOutcome, Backoff, Effect as StreamEffect, PushOutcome, Update, UpdateStreams,
};
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{FrameworkId, Now, Position, TaskId, Uuid16, is_terminal};
use prost::Message;

use crate::admission::AdmissionError;
use crate::effect::Change;
use crate::input::LinkId;
use crate::invariants::Violation;
use crate::memory_budget::FrameworkBudget;
use crate::output::Output;
use crate::role_shares::{RoleShares, TopLevelRole};
use crate::tasks::{Task, TaskKey, Tasks};

/// Memory limit for the updates of a single framework. It holds about 20,000 typical updates, so an
/// executor can report for days while its framework is disconnected. Each role has a share of it. A
/// full backlog makes the agent refuse new tasks, and answer non-terminal updates with 503.
///
/// At the limit, the agent still accepts a terminal update, but removes its `message`, `data` and
/// `labels`.
const FRAMEWORK_BYTES_MAX: usize = 32 << 20;
/// Memory limit for the unacknowledged status updates of all frameworks together. Once it is
/// reached, the agent refuses further updates for frameworks that use more than an equal share of
/// it.
const ALL_BYTES_MAX: usize = 128 << 20;
/// Estimated memory of the status updates that the agent itself generates for one task. A launch is
/// accepted only if this much fits into the framework's memory limit for unacknowledged updates.
const TASK_BYTES: usize = 16 << 10;
/// Maximum total size of the non-terminal status updates that are stored inside a task's checkpoint
/// record. Further updates get separate records.
const TASK_RECORD_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct Updates {
    streams: UpdateStreams<TaskKey, PendingUpdate>,
    memory: FrameworkBudget,
    memory_by_role: RoleShares,
}

/// The principal and the role that a task's updates are charged to.
#[derive(Clone, Copy)]
pub(crate) struct UpdateOwner<'a> {
    pub(crate) principal: Option<&'a str>,
    pub(crate) role: &'a TopLevelRole,
}

#[derive(Clone, Debug)]
struct PendingUpdate {
    status: Box<v1::TaskStatus>,
    /// Number of the checkpoint write that stores the update. The update is sent only after that
    /// write is durable.
    after: Position,
    /// Number that identifies the update's separate checkpoint record; `None` if the update is
    /// stored inside the task's record.
    number: Option<u64>,
    /// Memory that the update uses.
    bytes: usize,
    role: TopLevelRole,
}

impl Updates {
    pub(crate) fn new(backoff: Backoff) -> Self {
        Updates {
            streams: UpdateStreams::new(backoff),
            memory: FrameworkBudget::new(ALL_BYTES_MAX, FRAMEWORK_BYTES_MAX),
            memory_by_role: RoleShares::default(),
        }
    }

    /// Returns the unacknowledged updates of a task, oldest first.
    pub(crate) fn pending(&self, key: &TaskKey) -> impl Iterator<Item = &v1::TaskStatus> {
        self.streams.pending(key).map(|update| &*update.body.status)
    }

    pub(crate) fn is_duplicate(&self, key: &TaskKey, uuid: Uuid16) -> bool {
        self.streams.has_seen(key, uuid)
    }

    pub(crate) fn backlog_bytes(&self, framework: &FrameworkId) -> usize {
        self.memory.usage(framework)
    }

    pub(crate) fn fits(
        &self,
        framework: &FrameworkId,
        owner: UpdateOwner<'_>,
        status: &v1::TaskStatus,
    ) -> bool {
        self.has_room(framework, owner, memory_of(status))
    }

    fn has_room(&self, framework: &FrameworkId, owner: UpdateOwner<'_>, bytes: usize) -> bool {
        let free = FRAMEWORK_BYTES_MAX.saturating_sub(self.memory.usage(framework));
        self.memory.fits(framework, owner.principal, bytes)
            && self.memory_by_role.fits(framework, owner.role, bytes, free)
    }

    /// Checks that the framework's memory limit for unacknowledged status updates has room for the
    /// updates of one more task.
    pub(crate) fn check_capacity(
        &self,
        framework: &FrameworkId,
        owner: UpdateOwner<'_>,
    ) -> Result<(), AdmissionError> {
        if self.has_room(framework, owner, TASK_BYTES) {
            return Ok(());
        }
        Err(AdmissionError::FullBacklog { bytes: self.backlog_bytes(framework) })
    }

    /// Returns the task's unacknowledged updates that are stored inside the task record, not in
    /// separate records.
    pub(crate) fn for_task_record(&self, key: &TaskKey) -> Vec<v1::TaskStatus> {
        let inline = self.streams.pending(key).filter(|update| update.body.number.is_none());
        inline.map(|update| (*update.body.status).clone()).collect()
    }

    /// Queues an update, to be sent once the checkpoint write at position `after` is durable.
    /// Returns the change that stores the update in a separate record, or `None` if the update
    /// belongs in the task record.
    pub(super) fn push(
        &mut self,
        now: Now,
        key: &TaskKey,
        owner: UpdateOwner<'_>,
        status: v1::TaskStatus,
        after: Position,
    ) -> Option<Change> {
        let number = self.next_record_number(key, &status);
        let record = number.map(|number| UpdateRecord {
            framework_id: key.0.to_string(),
            number,
            status: Some(status.clone()),
        });

        let was_evicted = status.reason() == v1::task_status::Reason::ContainerPreempted;
        let queued = self.enqueue(now, key, owner, status, after, number);
        if was_evicted {
            // Each update carries the task's latest state. Without this retry, a framework could
            // delay a preemption by not acknowledging an earlier update.
            self.streams.retry_now(now, key);
        }
        debug_assert!(
            queued,
            "a status update must have a unique uuid and must not follow a terminal update"
        );
        record.map(|record| Change::PutUpdate(Box::new(record)))
    }

    fn next_record_number(&self, key: &TaskKey, status: &v1::TaskStatus) -> Option<u64> {
        if is_terminal(status.state()) {
            return None;
        }

        let mut bytes = status.encoded_len();
        let mut newest = None;
        for update in self.streams.pending(key) {
            bytes += update.body.bytes;
            newest = update.body.number;
        }
        match newest {
            Some(number) => Some(number + 1),
            None => (bytes > TASK_RECORD_BYTES_MAX).then_some(0),
        }
    }

    /// Queues a status update for sending. Returns `false` if the update has no valid uuid, is a
    /// duplicate, or follows a terminal update.
    fn enqueue(
        &mut self,
        now: Now,
        key: &TaskKey,
        owner: UpdateOwner<'_>,
        status: v1::TaskStatus,
        after: Position,
        number: Option<u64>,
    ) -> bool {
        let Some(uuid) = status.uuid.as_deref().and_then(Uuid16::from_slice) else { return false };
        let terminal = is_terminal(status.state());
        let bytes = memory_of(&status);
        let body = PendingUpdate {
            status: Box::new(status),
            after,
            number,
            bytes,
            role: owner.role.clone(),
        };

        let queued = self.streams.push(now, key.clone(), Update { uuid, terminal, body })
            == Ok(PushOutcome::Queued);
        if queued {
            self.memory.take(&key.0, owner.principal, bytes);
            self.memory_by_role.take(&key.0, owner.role, bytes);
        }
        queued
    }

    /// Queues the checkpointed updates of a task in their original order. Returns the number of
    /// invalid updates.
    pub(crate) fn recover(
        &mut self,
        now: Now,
        key: &TaskKey,
        owner: UpdateOwner<'_>,
        inline: Vec<v1::TaskStatus>,
        records: &mut UpdateRecords,
    ) -> u64 {
        let separate = records.0.remove(key).unwrap_or_default();
        if is_on(Bug::AgentForgetsUpdates) {
            return 0;
        }

        let separate = separate.into_iter().map(|(number, status)| (Some(number), status));
        let inline = inline.into_iter().map(|status| (None, status));
        let (terminal, non_terminal): (Vec<_>, Vec<_>) =
            inline.partition(|(_, status)| is_terminal(status.state()));

        let mut invalid = 0;
        for (number, status) in non_terminal.into_iter().chain(separate).chain(terminal) {
            if !self.enqueue(now, key, owner, status, Position::NONE, number) {
                invalid += 1;
            }
        }
        invalid
    }

    /// Removes the task's oldest update, which the framework has acknowledged. If that update has a
    /// separate checkpoint record, adds the record's deletion to `changes`. Returns `None` for a
    /// wrong uuid.
    pub(super) fn acknowledge(
        &mut self,
        now: Now,
        key: &TaskKey,
        uuid: &[u8],
        changes: &mut Vec<Change>,
    ) -> Option<AcknowledgeOutcome> {
        let first = self.streams.pending(key).next().map(|update| &update.body);
        let first = first.map(|first| (first.number, first.bytes, first.role.clone()));
        let outcome = self.streams.acknowledge(now, key, Uuid16::from_slice(uuid)?).ok()?;
        if outcome != AcknowledgeOutcome::Duplicate
            && let Some((number, bytes, role)) = first
        {
            self.memory.release(&key.0, bytes);
            self.memory_by_role.release(&key.0, &role, bytes);
            changes.extend(number.map(|number| delete_update(key, number)));
        }
        Some(outcome)
    }

    /// Discards the updates of a task. Returns the changes that delete their separate checkpoint
    /// records, if any.
    pub(crate) fn discard(&mut self, key: &TaskKey) -> Vec<Change> {
        let mut bytes = 0;
        let mut changes = Vec::new();
        for update in self.streams.pending(key) {
            bytes += update.body.bytes;
            self.memory_by_role.release(&key.0, &update.body.role, update.body.bytes);
            changes.extend(update.body.number.map(|number| delete_update(key, number)));
        }
        self.streams.forget(key);
        self.memory.release(&key.0, bytes);
        changes
    }

    pub(crate) fn pause(&mut self) {
        self.streams.disconnected();
    }

    /// Resends the updates that were sent but not acknowledged. Call it after reconnecting to the
    /// master.
    pub(crate) fn resume(&mut self, now: Now) {
        self.streams.connected(now);
    }

    pub(crate) fn handle_timeout(&mut self, now: Now) {
        self.streams.handle_timeout(now);
    }

    pub(crate) fn next_retry(&self) -> Option<u64> {
        self.streams.poll_timeout()
    }

    /// Sends the updates that are due, each with the latest state of its task.
    pub(crate) fn forward(
        &mut self,
        link: Option<LinkId>,
        last_launch: LaunchPosition,
        tasks: &Tasks,
        output: &mut Output,
    ) {
        while let Some(StreamEffect::Send { stream, update }) = self.streams.poll_effect() {
            let Some(link) = link else { continue };
            let PendingUpdate { status, after, .. } = update.body;
            let latest_state = tasks.get(&stream).and_then(Task::latest).unwrap_or(&status).state;
            let update = StatusUpdate {
                framework_id: stream.0.to_string(),
                status: Some(*status),
                latest_state,
                last_launch: Some(last_launch),
            };
            output.send_after(
                link,
                agent_to_master::Message::StatusUpdate(Box::new(update)),
                after,
            );
        }
    }

    pub(crate) fn check_invariants(&self, tasks: &Tasks) -> Result<(), Violation> {
        self.streams.check_invariants()?;

        let mut used: BTreeMap<&FrameworkId, usize> = BTreeMap::new();
        for (key, task) in tasks.iter() {
            match self.pending(key).last() {
                None if task.has_ended() => return Err(Violation::EndedWithoutUpdate(key.clone())),
                Some(last) if task.latest().is_none_or(|latest| latest.uuid != last.uuid) => {
                    return Err(Violation::NewestUpdate(key.clone()));
                }
                _ => {}
            }
            let bytes: usize = self.streams.pending(key).map(|update| update.body.bytes).sum();
            *used.entry(&key.0).or_default() += bytes;
        }

        for (id, bytes) in used {
            let counted = self.memory.usage(id);
            if counted != bytes {
                return Err(Violation::Memory {
                    item_kind: "updates",
                    framework: id.to_string(),
                    counted,
                    bytes,
                });
            }
        }
        Ok(())
    }
}

/// The update records of a checkpoint, by task and number.
pub(crate) struct UpdateRecords(BTreeMap<TaskKey, BTreeMap<u64, v1::TaskStatus>>);

impl UpdateRecords {
    pub(crate) fn new(records: Vec<UpdateRecord>) -> Self {
        let mut by_task: BTreeMap<TaskKey, BTreeMap<_, _>> = BTreeMap::new();
        for UpdateRecord { framework_id, number, status } in records {
            let status = status.unwrap_or_default();
            let key = (framework_id.into(), TaskId::from(&status.task_id));
            by_task.entry(key).or_default().insert(number, status);
        }
        UpdateRecords(by_task)
    }

    /// Returns the changes that delete the remaining update records. Call this after recovery, when
    /// these records belong to no task.
    pub(crate) fn into_deletions(self) -> Vec<Change> {
        let tasks = self.0.iter();
        tasks
            .flat_map(|(key, updates)| updates.keys().map(|number| delete_update(key, *number)))
            .collect()
    }
}

fn delete_update(key: &TaskKey, number: u64) -> Change {
    Change::DeleteUpdate(key.0.clone(), key.1.clone(), number)
}
