//! Follows tasks and volumes, and repeats calls that may have been lost.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_proto::v1::task_status::Reason;
use mezzo_proto::v1::{self, OperationState, TaskState};
use mezzo_toolkit::{BackoffPolicy, Transition, calls};

use super::Service;
use super::hooks::Outcome;
use crate::context::Context;
use crate::definition::{passwords, redact};
use crate::node::{Goal, Mode, Node, Stage, Volume};
use crate::plan::Plan;
use crate::pod::{Readiness, TaskRole};
use crate::{Operation, StepState};

const CRASH_BACKOFF: BackoffPolicy =
    BackoffPolicy { initial: Duration::from_secs(1), factor: 2.0, max: Duration::from_secs(60) };

/// Time after which an unanswered call is repeated.
const AUDIT_INTERVAL: Duration = Duration::from_secs(15);

/// The exit code of `again`: `EX_TEMPFAIL` of sysexits.h.
const EXIT_AGAIN: i32 = 75;

/// Maximum size of a stored output or message.
const LINE_BYTES_MAX: usize = 1024;

impl Service {
    /// Distrusts the states of all tasks, and the gates that were running.
    pub(crate) fn subscribed(&mut self) {
        let pods = self.nodes.values_mut().flat_map(|node| &mut node.pod);
        pods.flat_map(|pod| pod.tasks.values_mut()).for_each(|task| task.is_confirmed = false);
        for step in self.plans.iter_mut().flat_map(Plan::steps_mut) {
            if step.state == StepState::Running
                && !step.is_committed
                && step.operation.is_some_and(Operation::stops)
            {
                step.reset(StepState::Pending);
            }
        }
        self.session.audit_at_ns = Some(0);
    }

    /// Applies the status of a task of the node `name`. Returns `None` if the task is unknown.
    pub(crate) fn task_updated(
        &mut self,
        name: &str,
        status: &v1::TaskStatus,
        cx: &Context,
    ) -> Option<()> {
        let message = self.line(status.message().as_bytes(), cx);
        let node = self.nodes.get_mut(name)?;
        let pod = node.pod.as_mut()?;
        let task = pod.tasks.get_mut(&status.task_id.value)?;
        let transition = task.phase.update(status);
        (task.is_confirmed, task.is_unreachable) = (true, transition == Transition::Unreachable);
        task.is_killed |= status.state() == TaskState::TaskKilling;
        match (transition, status.state(), &status.check_status) {
            (Transition::Ended | Transition::NeverRan, ..) => {
                return self.task_ended(name, status, cx);
            }
            (_, TaskState::TaskStarting, _)
                if status.source() != v1::task_status::Source::Master =>
            {
                node.download = message
            }
            (_, TaskState::TaskRunning, Some(check)) => {
                pod.checked(check.command.and_then(|command| command.exit_code), cx.now.unix_ns)
            }
            _ => {}
        }
        if transition == Transition::Running {
            node.download.clear();
        }
        if pod.readiness > Readiness::Starting {
            node.mode = Mode::Restart;
            node.message.clear();
        }
        Some(())
    }

    fn task_ended(&mut self, name: &str, status: &v1::TaskStatus, cx: &Context) -> Option<()> {
        let output = status.data.as_ref().map(|data| self.line(data, cx));
        let cause = output.clone().filter(|line| !line.is_empty() && status.reason.is_none());
        let cause = cause.unwrap_or_else(|| self.line(status.message().as_bytes(), cx));
        let node = self.nodes.get_mut(name)?;
        let task = node.pod.as_mut()?.tasks.remove(&status.task_id.value)?;
        node.pod.take_if(|pod| pod.tasks.is_empty());
        node.download.clear();
        let has_finished = status.state() == TaskState::TaskFinished;
        match task.role {
            TaskRole::Hook => {
                let outcome = match has_finished {
                    true => Outcome::Succeeded(output),
                    false if has_failed_by_itself(status) && !task.is_killed => {
                        Outcome::Failed(cause)
                    }
                    false => Outcome::Interrupted(cause),
                };
                self.hook_ended(&status.task_id.value, name, outcome, cx);
            }
            _ if task.is_killed => {}
            _ if has_finished && node.claim.is_some_and(|claim| claim.expects_exit) => {
                node.goal = Goal::Held
            }
            _ => {
                node.pod.iter_mut().for_each(|pod| pod.is_broken = true);
                let id = &status.task_id.value;
                node.message = format!("its task ended: {cause}; see `mezzo logs {id}`");
                node.backoff.fail(cx.now, &CRASH_BACKOFF);
            }
        }
        if status.state() == TaskState::TaskGoneByOperator {
            self.volume_lost(&self.nodes.get(name)?.volume.as_ref()?.id.clone());
        }
        Some(())
    }

    /// Makes the text of a task safe to store and to show.
    fn line(&self, bytes: &[u8], cx: &Context) -> String {
        let text = redact(String::from_utf8_lossy(bytes).trim(), self.passwords(cx))
            .replace(char::is_control, " ");
        text[..text.floor_char_boundary(LINE_BYTES_MAX)].to_owned()
    }

    /// Returns the passwords that tasks may know: those of the service, its plans and the services that it uses.
    fn passwords<'a>(&'a self, cx: &'a Context) -> Vec<&'a str> {
        let spec = &self.definition.package.spec;
        let of_plans = self.plans.iter().filter_map(|Plan { header, .. }| {
            Some(passwords(&spec.plans.get(&header.name)?.parameters, &header.arguments))
        });
        let used = self.uses().filter_map(|name| cx.services.get(name));
        passwords(&spec.parameters, &self.definition.parameters)
            .chain(of_plans.flatten())
            .chain(used.flat_map(|service| service.passwords(cx)))
            .collect()
    }

    fn volume_mut(&mut self, id: &str) -> Option<&mut Volume> {
        let of_nodes = self
            .nodes
            .values_mut()
            .flat_map(|node| node.volume.iter_mut().chain(&mut node.retired));
        of_nodes.chain(&mut self.doomed).find(|volume| volume.id == id)
    }

    pub(crate) fn operation_updated(
        &mut self,
        verb: &str,
        id: &str,
        status: &v1::OperationStatus,
        cx: &Context,
    ) {
        use OperationState::*;
        let Some(volume) = self.volume_mut(id) else { return };
        match (verb, volume.stage, status.state()) {
            (_, _, OperationGoneByOperator)
                if status.agent_id == Some(volume.agent.id.to_proto()) =>
            {
                self.volume_lost(id)
            }
            ("destroy", _, OperationFinished) => self.doomed.retain(|volume| volume.id != id),
            ("create", Stage::Requested, OperationFinished) => volume.stage = Stage::Created,
            (
                "create",
                Stage::Requested,
                OperationFailed | OperationError | OperationDropped | OperationUnknown,
            ) => {
                if let Some(node) = self.nodes.values_mut().find(|node| has_volume(node, id)) {
                    node.message = format!("could not create a volume: {}", status.message());
                    node.backoff.fail(cx.now, &CRASH_BACKOFF);
                }
                self.volume_lost(id);
            }
            _ => {}
        }
    }

    fn volume_lost(&mut self, id: &str) {
        let Some(volume) = self.volume_mut(id).filter(|volume| !volume.is_lost) else { return };
        volume.is_lost = true;
        for node in self.nodes.values_mut().filter(|node| has_volume(node, id)) {
            node.volume.take_if(|volume| volume.stage == Stage::Requested);
        }
        if !self.is_deleted() {
            self.plan_lost_nodes(|node| has_volume(node, id));
        }
    }

    /// Returns the types that a deletion does not stop yet, because a later type may need them for a clean shutdown.
    fn lingering_types(&self) -> Vec<String> {
        let types = &self.definition.package.types;
        let is_up = |node: &Node| node.pod.is_some() && !node.is_unreachable();
        let last =
            types.iter().rposition(|kind| self.is_deleted() && self.of_type(kind).any(is_up));
        types[..last.unwrap_or(0)].to_vec()
    }

    pub(super) fn kill_unwanted_tasks(&mut self, cx: &mut Context) {
        let attempts = BTreeSet::from_iter(self.steps().filter_map(|step| step.attempt.clone()));
        let lingering = self.lingering_types();
        for node in self.nodes.values_mut() {
            // A step that waits for a server with a bad configuration can only continue with the new configuration.
            let is_awaited =
                node.claim.is_some_and(|claim| !claim.expects_exit) && node.is_confirmed();
            let is_superseded = is_awaited && node.is_outdated();
            let Some(pod) = &mut node.pod else { continue };
            pod.is_broken |= is_superseded && pod.readiness == Readiness::Starting;
            // A new server needs a new pod.
            pod.is_broken |= node.goal == Goal::Running && pod.server().is_none();
            for (id, task) in pod.tasks.iter_mut().filter(|(_, task)| !task.is_killed) {
                let is_wanted = if task.role == TaskRole::Hook {
                    attempts.contains(id)
                } else {
                    node.goal == Goal::Running || lingering.contains(&node.kind)
                };
                if pod.is_broken || !is_wanted {
                    task.is_killed = true;
                    cx.call(calls::kill(&id.as_str().into()));
                }
            }
        }
    }

    /// Repeats the calls whose effects are outstanding. A service whose nodes all run sets no timer.
    pub(super) fn audit(&mut self, cx: &mut Context) {
        let mut calls =
            Vec::from_iter(self.needs_offers().then(|| calls::revive(vec![self.role()])));
        for (node, agent) in self.nodes.values().filter_map(|node| Some((node, node.agent()?))) {
            for (id, task) in
                node.tasks().filter(|(_, task)| !task.is_confirmed || !task.is_running())
            {
                calls.push(calls::reconcile(&[(id.as_str().into(), agent.clone())]));
                calls.extend(task.is_killed.then(|| calls::kill(&id.as_str().into())));
            }
        }
        // Without a task, only this question reveals that a volume's agent is gone.
        let idle = self
            .nodes
            .values()
            .filter(|node| node.pod.is_none() && !self.is_deleted())
            .flat_map(|node| &node.volume);
        for volume in idle.chain(&self.doomed).filter(|volume| !volume.is_lost) {
            calls.push(calls::reconcile_operation(
                self.operation_id("create", &volume.id),
                &volume.agent.id,
            ));
        }
        // An abandoned task may still hold a doomed volume.
        calls.extend((!self.doomed.is_empty()).then(|| calls::reconcile(&[])));

        if calls.is_empty() {
            self.session.audit_at_ns = None;
            return;
        }
        if self.session.audit_at_ns.take_if(|deadline| cx.now.reached(*deadline)).is_some() {
            calls.into_iter().for_each(|call| cx.call(call));
        }
        cx.wake_at(*self.session.audit_at_ns.get_or_insert(cx.now.plus(AUDIT_INTERVAL)));
    }
}

fn has_volume(node: &Node, id: &str) -> bool {
    node.volume.as_ref().is_some_and(|volume| volume.id == id)
}

/// Returns whether a command reported an error or exceeded a limit, and so would probably fail again.
fn has_failed_by_itself(status: &v1::TaskStatus) -> bool {
    let exit_code = status.termination.and_then(|termination| termination.exit_code);
    let is_over_limit = matches!(
        status.reason(),
        Reason::MaxCompletionTimeReached | Reason::ContainerLimitationMemory
    );
    status.state() == TaskState::TaskFailed
        && (is_over_limit || exit_code.is_some_and(|code| code != EXIT_AGAIN))
}
