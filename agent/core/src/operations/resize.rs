//! Resizes of running tasks.
//!
//! 1. Store the request as an operation without a status. A reboot ends the task, so this write
//!    needs no sync.
//! 2. Ask the containerizer for the new size. Recovery repeats this step.
//! 3. Sync the result, the task's new description and its status update in a single write.

use std::collections::BTreeMap;

use mezzo_agent_container::{Resize, Size};
use mezzo_proto::internal::v1::AgentOperation;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_types::{Now, Resources, Uuid16, apply_size};

use super::OperationError;
use super::table::Request;
use crate::checks::PENDING_UPDATES_MAX;
use crate::core::Core;
use crate::effect::{Change, Effect};
use crate::tasks::{Task, TaskKey};

/// The resizes that have no result yet.
#[derive(Debug, Default)]
pub(crate) struct Resizes {
    by_task: BTreeMap<TaskKey, PendingResize>,
}

#[derive(Debug)]
struct PendingResize {
    request: Request,
    size: v1::TaskSize,
    /// True once this run of the agent has asked the containerizer.
    has_started: bool,
}

impl Resizes {
    pub(super) fn insert(&mut self, request: Request) {
        let Some(resize) = &request.info.resize else { return };
        let key = key_of(resize);
        let size = resize.size.clone();
        self.by_task.insert(key, PendingResize { request, size, has_started: false });
    }

    pub(super) fn contains(&self, uuid: Uuid16) -> bool {
        self.by_task.values().any(|pending| pending.request.uuid == uuid)
    }

    /// Returns the operations for a registration.
    pub(crate) fn list(&self) -> impl Iterator<Item = AgentOperation> {
        self.by_task.values().map(|pending| pending.request.report(None))
    }
}

impl Core {
    pub(super) fn begin_resize(&mut self, now: Now, request: Request) {
        let Some(resize) = &request.info.resize else { return };
        if let Err(error) = self.check_resize(&key_of(resize), &resize.size) {
            return self.report_resize(now, request, Err(error));
        }
        self.output.persist(vec![self.identity.last_launch_record(), request.record(None)]);
        self.resizes.insert(request);
    }

    fn check_resize(&self, key: &TaskKey, size: &v1::TaskSize) -> Result<(), OperationError> {
        self.resizable_task(key).ok_or(OperationError::NotRunning)?;
        if self.resizes.by_task.contains_key(key) {
            return Err(OperationError::ResizePending);
        }
        if self.updates.pending(key).count() >= PENDING_UPDATES_MAX {
            return Err(OperationError::Backlog);
        }
        if let Some(shortage) = self.problems.full_disk() {
            return Err(OperationError::Host { message: shortage.to_owned() });
        }

        let resources = Resources::from_proto(&size.resources).unwrap_or_default();
        if let Some(unknown) = self.operations.unknown_resources(&resources) {
            return Err(OperationError::UnknownResources(unknown));
        }
        Ok(())
    }

    fn resizable_task(&self, key: &TaskKey) -> Option<&Task> {
        self.tasks.get(key).filter(|task| task.is_command() && task.is_running())
    }

    /// Starts the resizes that can start, and fails the resizes of tasks that have ended.
    pub(crate) fn advance_resizes(&mut self, now: Now) {
        let unsettled =
            self.resizes.by_task.iter().filter(|(key, pending)| {
                !pending.has_started || self.resizable_task(key).is_none()
            });
        for key in Vec::from_iter(unsettled.map(|(key, _)| key.clone())) {
            if self.start_resize(&key).is_none()
                && let Some(pending) = self.resizes.by_task.remove(&key)
            {
                self.report_resize(now, pending.request, Err(OperationError::NotRunning));
            }
        }
    }

    /// Returns `None` if the task is not running.
    fn start_resize(&mut self, key: &TaskKey) -> Option<()> {
        let task = self.resizable_task(key)?;
        let container = task.container()?.clone();
        let from = task_size(task.info());
        let to = task_size(&resized(task.info(), &self.resizes.by_task.get(key)?.size));
        self.resizes.by_task.get_mut(key)?.has_started = true;

        // Until the result is known, neither size may be lent.
        let needed = from.resources.clone() + to.resources.without(&from.resources);
        let resize = Box::new(Resize { from, to });
        let after = self.output.position();
        let effect = Effect::Resize { container: container.clone(), resize, after };
        self.lending.submit(&container, &needed, effect, &mut self.output);
        Some(())
    }

    /// Handles the containerizer's answer.
    pub(crate) fn task_resized(
        &mut self,
        now: Now,
        key: &TaskKey,
        result: Result<(), OperationError>,
    ) {
        let Some(pending) = self.resizes.by_task.remove(key) else { return };
        let changes = result.map(|()| self.record_size(now, key, pending.size));
        if let Some(task) = self.tasks.get(key)
            && let Some(container) = task.container()
        {
            self.lending.resize(container, &task_size(task.info()).resources);
        }
        self.report_resize(now, pending.request, changes);
        self.publish_task(key);
    }

    /// Gives the task its new size, and queues a status update. Returns the changes for the next
    /// checkpoint write.
    fn record_size(&mut self, now: Now, key: &TaskKey, size: v1::TaskSize) -> Vec<Change> {
        let Some(task) = self.tasks.get(key) else { return Vec::new() };
        let info = resized(task.info(), &size);
        let container = task.container().cloned();

        // The copy of the latest status keeps the results of the task's checks.
        let running = task
            .latest()
            .filter(|latest| latest.state() == TaskState::TaskRunning && !task.is_abandoned());
        let status = running.map(|latest| v1::TaskStatus {
            reason: None,
            message: Some(format!("Resized from {} to {}", describe(task.info()), describe(&info))),
            timestamp: Some(now.unix_secs_f64()),
            size: Some(Box::new(v1::TaskSize { limits: info.limits.clone(), ..size })),
            ..latest.clone()
        });

        self.update_task(key, |task| task.replace_info(info));
        let mut changes = Vec::from_iter(self.descriptions.remove_task(key));
        changes.extend(container.and_then(|id| self.container_record(&id)));
        if let Some(status) = status {
            let uuid = self.ids.next_uuid();
            self.add_update(now, key, uuid, status, &mut changes);
        }
        self.record_task(key, &mut changes);
        changes
    }

    fn report_resize(
        &mut self,
        now: Now,
        request: Request,
        result: Result<Vec<Change>, OperationError>,
    ) {
        let status = self.operation_status(&request, result.as_ref().err());
        self.operations.store_result(
            now,
            request,
            status,
            result.unwrap_or_default(),
            &self.identity,
            &mut self.output,
        );
        // Send the result ahead of the task's update, so that a framework can resize again as soon
        // as it sees that update.
        self.operations.forward(self.link.registered_id(), &mut self.output);
    }
}

fn key_of(resize: &v1::offer::operation::Resize) -> TaskKey {
    ((&resize.framework_id).into(), (&resize.task_id).into())
}

fn resized(info: &v1::TaskInfo, size: &v1::TaskSize) -> v1::TaskInfo {
    let mut info = info.clone();
    apply_size(&mut info.resources, size);
    info.limits.extend(size.limits.clone());
    info
}

fn task_size(info: &v1::TaskInfo) -> Size {
    Size {
        resources: Resources::from_proto(&info.resources).unwrap_or_default(),
        limits: info.limits.clone(),
    }
}

/// Formats a task's size, such as `0.5 CPUs (limit 2) and 64 MiB`.
fn describe(info: &v1::TaskInfo) -> String {
    let Size { resources, limits } = task_size(info);
    let limit = |name: &str| {
        limits.get(name).map_or(String::new(), |limit| format!(" (limit {})", limit.value))
    };
    format!(
        "{} CPUs{} and {} MiB{}",
        resources.cpus(),
        limit("cpus"),
        resources.mem_mb(),
        limit("mem")
    )
}
