//! Follows and kills tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_instances::{Stop, TaskRelation};
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_proto::v1::{self, TaskState};
use mezzo_text::OutOfMemory;
use mezzo_toolkit::{BackoffPolicy, Transition};

use super::Service;
use super::hooks::Outcome;
use crate::context::Context;
use crate::definition::{passwords, redact};
use crate::ids::TaskName;
use crate::node::{Goal, Mode, Node, Starts};
use crate::plan::Plan;
use crate::pod::{Readiness, TaskRole};
use crate::{Operation, StepState};

pub(super) const CRASH_BACKOFF: BackoffPolicy =
    BackoffPolicy { initial: Duration::from_secs(1), factor: 2.0, max: Duration::from_secs(60) };

/// The exit code of `again`: `EX_TEMPFAIL` of sysexits.h.
const EXIT_AGAIN: i32 = 75;

/// Maximum size of a stored output or message.
const LINE_BYTES_MAX: usize = 1024;

impl Service {
    /// Distrusts the states of all tasks, and the gates that were running.
    pub(crate) fn subscribed(&mut self) {
        let pods = self.nodes.values_mut().flat_map(|node| &mut node.pod);
        for task in pods.flat_map(|pod| pod.tasks.values_mut()) {
            task.is_confirmed = false;
        }

        for step in self.plans.iter_mut().flat_map(Plan::steps_mut) {
            if step.state == StepState::Running
                && !step.is_committed
                && step.operation.is_some_and(Operation::stops)
            {
                step.reset(StepState::Pending);
            }
        }

        self.session.audit_at_ns = Some(0);
        self.session.offering_agents.clear();
    }

    /// Applies the status of a task. Returns false if the task may belong to another service with
    /// the same name, which the backup lacks.
    pub(crate) fn task_updated(
        &mut self,
        task: TaskName,
        status: &v1::TaskStatus,
        cx: &mut Context,
    ) -> bool {
        let relation = if self.update_node(task.node, status, cx) {
            TaskRelation::Recorded
        } else if cx.was_restored && self.definition.id.launch_serial(task).is_none() {
            return false;
        } else if self.is_stray(task) {
            TaskRelation::Stray
        } else {
            TaskRelation::Obsolete
        };

        cx.engine.update(cx.now, &self.owner(), status, relation);
        // An agent that returns late can reveal a stray after the service has resumed.
        self.record_hold(cx);
        true
    }

    /// Applies the status of a task of the node `name`. Returns false if the task is unknown.
    fn update_node(&mut self, name: &str, status: &v1::TaskStatus, cx: &mut Context) -> bool {
        let owner = self.owner();
        let message = self.line(status.message().as_bytes(), cx);
        let Some(node) = self.nodes.get_mut(name) else { return false };
        let Some(pod) = &mut node.pod else { return false };
        let Some(task) = pod.tasks.get_mut(&status.task_id.value) else { return false };

        let transition = task.phase.update(status);
        task.is_confirmed = true;
        task.is_unreachable = transition == Transition::Unreachable;
        if matches!(transition, Transition::Ended | Transition::NeverRan) {
            self.task_ended(name, status, cx);
            return true;
        }

        // The kill may have been lost with a subscription, or while the agent was unreachable.
        if task.is_killed {
            cx.engine.kill(&owner, (&status.task_id).into(), Stop::Decided);
        }

        match status.state() {
            TaskState::TaskKilling => task.apply_killing(status),
            TaskState::TaskStarting if status.source() != Source::Master => node.download = message,
            TaskState::TaskRunning => pod.apply_check(status, cx.now.unix_ns),
            _ => {}
        }

        if transition == Transition::Running {
            self.session.has_failed_launch = false;
            node.download.clear();
        }
        if pod.readiness > Readiness::Starting {
            node.mode = Mode::Restart;
            node.message.clear();
        }
        if !pod.is_broken && node.is_ready() {
            node.applied.has_worked = true;
            node.starts = Starts::default();
        }
        true
    }

    fn task_ended(&mut self, name: &str, status: &v1::TaskStatus, cx: &Context) {
        let id = &status.task_id.value;
        let output = status.data.as_ref().map(|data| self.line(data, cx));
        let cause = match &output {
            Some(line) if !line.is_empty() && status.reason.is_none() => line.clone(),
            _ if let Some(end) = OutOfMemory::of(status) => format!(
                "{end}; run `mezzo service update {} --set PARAMETER=SIZE` with a parameter from \
                 `mezzo service packages {}`",
                self.name(),
                self.definition.package.spec.name
            ),
            _ if has_vanished(status) => {
                "the task ended while its agent or the master was down".to_owned()
            }
            _ => self.line(status.message().as_bytes(), cx),
        };
        self.session.has_failed_launch |= status.reason() == Reason::ContainerLaunchFailed;

        let pod = self.nodes.get(name).and_then(|node| node.pod.as_ref());
        let Some(task) = pod.and_then(|pod| pod.tasks.get(id)).cloned() else { return };
        self.blame_step(name, &task, status, &cause, cx.now);

        let Some(node) = self.nodes.get_mut(name) else { return };
        let Some(pod) = &mut node.pod else { return };
        pod.tasks.remove(id);
        // The first task that ends breaks the pod, so the other tasks end for the same cause.
        let is_news = !pod.is_broken
            && (!task.is_killed || status.reason() == Reason::ContainerLimitationDisk);
        node.pod.take_if(|pod| pod.tasks.is_empty());
        node.download.clear();

        let volume = node.volume.as_ref().map(|volume| volume.id);
        if task.role == TaskRole::Hook {
            let outcome = if status.state() == TaskState::TaskFinished {
                Outcome::Succeeded(output)
            } else if has_failed_by_itself(status) && !task.is_killed {
                Outcome::Failed(cause)
            } else {
                Outcome::Interrupted(cause)
            };
            self.hook_ended(id, name, outcome, cx);
        } else if is_news {
            server_ended(node, status, &cause, cx);
        }

        if let Some(volume) = volume
            && status.state() == TaskState::TaskGoneByOperator
        {
            self.volume_lost(volume);
        }
        if is_on(Bug::DeletesIdleVolumes) && task.role == TaskRole::Server {
            self.delete_node(name);
        }
    }

    /// Makes the text of a task safe to store and to show.
    fn line(&self, bytes: &[u8], cx: &Context) -> String {
        let text = redact(String::from_utf8_lossy(bytes).trim(), self.passwords(cx))
            .replace(char::is_control, " ");
        text[..text.floor_char_boundary(LINE_BYTES_MAX)].to_owned()
    }

    /// Returns the passwords that tasks may know: those of the service, its plans and the services
    /// that it uses.
    fn passwords<'a>(&'a self, cx: &'a Context) -> Vec<&'a str> {
        let spec = &self.definition.package.spec;
        let of_plans = self.plans.iter().filter_map(|Plan { header, .. }| {
            Some(passwords(&spec.plans.get(&header.name)?.parameters, &header.arguments))
        });
        let used = self.uses().filter_map(|name| cx.services.get(name));
        self.definition
            .known_passwords()
            .chain(of_plans.flatten())
            .chain(used.flat_map(|service| service.passwords(cx)))
            .collect()
    }

    /// Returns the types that a deletion does not stop yet, because a later type may need them for
    /// a clean shutdown.
    fn lingering_types(&self) -> Vec<String> {
        let types = &self.definition.package.types;
        let is_up = |node: &Node| node.pod.is_some() && !node.is_unreachable();
        let last =
            types.iter().rposition(|kind| self.is_deleted() && self.of_type(kind).any(is_up));
        types[..last.unwrap_or(0)].to_vec()
    }

    pub(super) fn kill_unwanted_tasks(&mut self, cx: &mut Context) {
        let owner = self.owner();
        let attempts = BTreeSet::from_iter(self.steps().filter_map(|step| step.attempt.clone()));
        let lingering = self.lingering_types();
        for node in self.nodes.values_mut() {
            let Some(pod) = &mut node.pod else { continue };
            // A new server needs a new pod.
            if node.goal == Goal::Running && pod.server().is_none() {
                pod.is_broken = true;
            }

            let reason = if node.condition.shutting_down {
                Stop::Shutdown
            } else if pod.is_broken {
                Stop::Failed
            } else {
                Stop::Retire
            };
            let wants_server = node.goal == Goal::Running || lingering.contains(&node.kind);
            for (id, task) in &mut pod.tasks {
                let is_wanted = match task.role {
                    TaskRole::Hook => attempts.contains(id),
                    TaskRole::Server | TaskRole::Sidecar => wants_server,
                };
                if !task.is_killed
                    && (pod.is_broken || !is_wanted)
                    && cx.engine.check_stop(&owner, reason).is_ok()
                {
                    task.is_killed = true;
                    cx.engine.kill(&owner, id.as_str().into(), Stop::Decided);
                }
            }
        }
    }
}

/// Handles the end of a server or sidecar that the scheduler did not ask for.
fn server_ended(node: &mut Node, status: &v1::TaskStatus, cause: &str, cx: &Context) {
    let expects_exit = node.claim.is_some_and(|claim| claim.expects_exit);
    if expects_exit && status.state() == TaskState::TaskFinished {
        node.goal = Goal::Held;
        return;
    }

    if let Some(pod) = &mut node.pod {
        pod.is_broken = true;
    }
    // A rescinded offer, an eviction and a shutdown say nothing about the server.
    if matches!(status.reason(), Reason::InvalidOffers | Reason::ContainerPreempted)
        || node.condition.shutting_down
    {
        return;
    }

    if has_vanished(status) {
        node.message = format!("starting again, because {cause}");
    } else {
        node.message =
            format!("its task ended: {cause}; see `mezzo logs {}`", status.task_id.value);
        node.starts.failed_task = Some(status.task_id.value.clone());
    }
    node.starts.failures += 1;
    node.backoff.fail(cx.now, &CRASH_BACKOFF);
}

/// Returns whether the master has no record of the task, as after a restart of `mezzo dev`.
fn has_vanished(status: &v1::TaskStatus) -> bool {
    status.reason() == Reason::Reconciliation
        && matches!(status.state(), TaskState::TaskUnknown | TaskState::TaskGone)
}

/// Returns whether a command reported an error or exceeded a limit, and so would probably fail
/// again.
fn has_failed_by_itself(status: &v1::TaskStatus) -> bool {
    let exit_code = status.termination.and_then(|termination| termination.exit_code);
    let is_over_limit = matches!(
        status.reason(),
        Reason::MaxCompletionTimeReached | Reason::ContainerLimitationMemory
    );
    status.state() == TaskState::TaskFailed
        && (is_over_limit || exit_code.is_some_and(|code| code != EXIT_AGAIN))
}
