//! Resizes of running tasks.
//!
//! A resize is an operation, but unlike the other operations it is not speculative. Until the agent
//! answers, the task holds the larger of its old and new amounts, so that either outcome fits.
//!
//! A resize needs no offer, never moves the task, and does not wait for room. It obeys quotas. A
//! task with reserved and unreserved parts changes its unreserved part first. Revocable tasks and
//! tasks of custom executors cannot be resized.
//!
//! Each successful resize sends `TASK_RUNNING` with the field `size`, so a task with 16
//! unacknowledged updates cannot be resized. Nothing acknowledges the updates after `mezzo run
//! --detach`. If a master or the agent fails meanwhile, the task ends up with either size, and the
//! call can be repeated.

mod plan;

use std::collections::BTreeMap;

use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{EndResize, OperationPlacement};
use mezzo_proto::v1;
use mezzo_proto::v1::OperationState;
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{Resources, TaskId, Uuid16, is_resizable};

pub(crate) use self::plan::{could_not_resize, disconnected, not_running, plan};
use super::Operation;
use crate::effect::{Answer, ViewChange};
use crate::frameworks::Frameworks;
use crate::input::RequestId;
use crate::output::Output;
use crate::refusal::Refusal;
use crate::tasks::{Task, TaskMut};

/// The origin of a resize, which decides how the result is reported.
pub(crate) enum Requester<'a> {
    /// The task's framework. It receives an operation status if it has set an id.
    Framework(Option<v1::OperationId>),
    /// An operator, whose request is answered when the resize has ended.
    Operator { request: RequestId, principal: Option<&'a str> },
}

/// The resizes that wait for their agents, by the UUIDs of their operations.
#[derive(Default)]
pub(crate) struct Resizes {
    /// The task's resources before the resize.
    previous: BTreeMap<Uuid16, Resources>,
    requests: BTreeMap<Uuid16, RequestId>,
}

impl Resizes {
    /// Makes the task of a pending resize hold the larger amounts. Returns the task's role and the
    /// added resources, which the caller must account for in the allocator. Idempotent, and does
    /// nothing for any other operation.
    pub(super) fn hold(
        &mut self,
        operation: &Operation,
        frameworks: &mut Frameworks,
        output: &mut Output,
    ) -> Option<(String, Resources)> {
        let (mut task, size) = task_of(operation, frameworks)?;
        if operation.ended() {
            return None;
        }

        self.previous.entry(operation.uuid).or_insert_with(|| task.resources.clone());
        task.is_resizing = true;

        let target = resized(&task, size);
        let growth = target.without(&task.resources);
        task.resources =
            if is_on(Bug::MasterShrinksEarly) { target } else { &task.resources + &growth };
        output.view(view_of(&task));
        Some((task.role.clone(), growth))
    }

    pub(super) fn answer_later(&mut self, uuid: Uuid16, request: RequestId) {
        self.requests.insert(uuid, request);
    }

    /// Applies and stores the outcome of a resize that has ended. Returns the resources that the
    /// task no longer holds.
    pub(super) fn end(
        &mut self,
        operation: &Operation,
        frameworks: &mut Frameworks,
        output: &mut Output,
    ) -> Resources {
        let mut released = Resources::new();
        let mut placement = None;
        let Some(resize) = &operation.info.resize else { return released };
        let status = operation.latest();
        let has_finished = status.state() == OperationState::OperationFinished;

        if let Some(previous) = self.previous.remove(&operation.uuid)
            && let Some((mut task, size)) = task_of(operation, frameworks)
        {
            let kept = if has_finished { resized(&task, size) } else { previous };
            if task.holds_resources {
                released = task.resources.without(&kept);
            }
            task.resources = kept;
            task.is_resizing = false;
            if has_finished {
                task.limits.extend(size.limits.clone());
                placement = Some(task.placement());
            }
            output.view(view_of(&task));
        }

        let record = OperationPlacement { outcome: Some(status.state), ..operation.placement() };
        let position = output
            .persist(CommandKind::EndResize(EndResize { operation: Some(record), placement }));

        if let Some(request) = self.requests.remove(&operation.uuid) {
            let result = if has_finished {
                Ok(Answer::Resized(resize.size.clone()))
            } else {
                let failure = Refusal::conflict(status.message());
                Err(could_not_resize(&(&resize.task_id).into(), failure))
            };
            output.reply_after(request, result, position);
        }
        released
    }

    /// Answers the operators who wait for these operations, because the agent may not return for a
    /// long time.
    pub(crate) fn agent_disconnected<'a>(
        &mut self,
        uuids: impl Iterator<Item = &'a Uuid16>,
        output: &mut Output,
    ) {
        for request in uuids.filter_map(|uuid| self.requests.remove(uuid)) {
            let message = "the agent disconnected during the resize, which may still take effect; run `mezzo ps` after the agent has returned";
            output.reply(request, Err(Refusal::conflict(message)));
        }
    }

    /// Forgets an operation, which is still pending if its agent was removed.
    pub(super) fn forget(&mut self, uuid: &Uuid16, output: &mut Output) {
        self.previous.remove(uuid);
        self.agent_disconnected(std::iter::once(uuid), output);
    }
}

/// Returns the task of a resize and its new size, unless a later task has taken over the id.
fn task_of<'a>(
    operation: &'a Operation,
    frameworks: &'a mut Frameworks,
) -> Option<(TaskMut<'a>, &'a v1::TaskSize)> {
    let resize = operation.info.resize.as_ref()?;
    let task =
        frameworks.task_mut(&(&resize.framework_id).into(), &TaskId::from(&resize.task_id))?;
    (task.agent == operation.agent && task.launch < operation.order).then_some((task, &resize.size))
}

/// Returns all resources of the task after a resize to `size`.
pub(super) fn resized(task: &Task, size: &v1::TaskSize) -> Resources {
    let unchanged = task.resources.filter(|resource| !is_resizable(resource.name.as_str()));
    unchanged + Resources::from_proto(&size.resources).unwrap_or_default()
}

fn view_of(task: &Task) -> ViewChange {
    ViewChange::TaskResized {
        framework: task.framework.clone(),
        task: task.id.clone(),
        resources: task.resources.to_proto(),
        limits: task.limits.clone(),
    }
}
