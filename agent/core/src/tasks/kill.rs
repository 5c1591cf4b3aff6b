//! Kills: SIGTERM, a grace period, then the destruction of the container.

use std::time::Duration;

use mezzo_proto::internal::v1::KillTask;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::framework_info::capability;
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_types::{Now, Position};

use super::{Failure, KillCause, Task, TaskKey};
use crate::core::Core;
use crate::effect::Effect;
use crate::time::grace_period;

const SIGTERM: i32 = 15;

impl Core {
    pub(crate) fn kill_requested(&mut self, now: Now, request: KillTask) {
        let key: TaskKey = (request.framework_id.into(), request.task_id.into());
        if self.tasks.contains(&key) {
            self.kill_task(now, &key, grace_period(request.kill_policy), KillCause::Requested);
            return;
        }

        let message = format!(
            "task '{}' cannot be killed: the agent does not know it; either the task has ended \
             and its terminal status update was acknowledged, or its launch never reached the \
             agent",
            key.1
        );
        let status =
            self.failure_status(now, &key, &Failure::dropped(Reason::ExecutorTerminated, message));
        // This status update is not retried: if it is lost, the framework repeats the kill.
        self.send_status_once(&key, status, Position::NONE);
    }

    /// Kills a task; `grace` overrides its kill policy. Repeating the kill of a command can only
    /// shorten the grace period.
    pub(crate) fn kill_task(
        &mut self,
        now: Now,
        key: &TaskKey,
        grace: Option<Duration>,
        cause: KillCause,
    ) {
        let Some(task) = self.tasks.live(key) else { return };
        if let Some(executor) = task.executor_key(key)
            && !task.is_command()
        {
            self.kill_in_executor(now, &executor, key, grace, cause);
        } else if !task.is_being_killed() {
            self.kill_command(now, key, grace.unwrap_or_else(|| self.kill_grace(key)), cause);
        } else if let Some(grace) = grace
            && self.update_task(key, |task| task.shorten_grace_period(grace)) == Some(true)
        {
            self.persist_task(key, Vec::new());
        }
    }

    fn kill_command(&mut self, now: Now, key: &TaskKey, grace: Duration, cause: KillCause) {
        self.update_task(key, |task| task.begin_kill(now, grace, cause));
        let Some(task) = self.tasks.get(key) else { return };
        if !task.is_running() {
            // The command has not started, so there is no process to signal. Abort the launch by
            // destroying the container.
            self.persist_task(key, Vec::new());
            self.publish_task(key);
            self.destroy_task_container(key);
            return;
        }

        let has_killing_capability =
            self.frameworks.has_capability(&key.0, capability::Type::TaskKillingState);
        // Mesos' executor sends no TASK_KILLING when `max_completion_time` expires.
        if has_killing_capability && !task.is_abandoned() && cause != KillCause::CompletionTime {
            let mut status = self.status(now, key, TaskState::TaskKilling, Source::Executor);
            status.reason = (cause == KillCause::Draining).then_some(Reason::AgentDraining as i32);
            self.report(now, key, status, Vec::new());
        } else {
            self.persist_task(key, Vec::new());
        }

        match self.tasks.get(key).and_then(|task| task.pre_stop(&key.0, grace)) {
            Some(effect) => self.output.push(effect),
            None => self.send_sigterm(key),
        }
    }

    /// Kills a task whose framework was removed or whose agent is leaving. The grace period is
    /// capped at the agent's default, because clients can no longer see such a task or shorten its
    /// grace period with another kill.
    pub(crate) fn kill_abandoned(&mut self, now: Now, key: &TaskKey) {
        let grace = self.kill_grace(key).min(self.config.kill_grace);
        self.kill_task(now, key, Some(grace), KillCause::Requested);
    }

    /// Returns the grace period of the task's kill policy, or the agent's default.
    pub(crate) fn kill_grace(&self, key: &TaskKey) -> Duration {
        let policy = self.tasks.get(key).and_then(|task| task.info().kill_policy);
        grace_period(policy).unwrap_or(self.config.kill_grace)
    }

    pub(super) fn send_sigterm(&mut self, key: &TaskKey) {
        if let Some(container) = self.tasks.get(key).and_then(Task::container).cloned() {
            self.output.when_durable(|after| Effect::Signal { container, signal: SIGTERM, after });
        }
    }

    pub(super) fn destroy_task_container(&mut self, key: &TaskKey) {
        if let Some(container) = self.tasks.get(key).and_then(Task::container) {
            self.containers.destroy(container, &mut self.output);
        }
    }
}
