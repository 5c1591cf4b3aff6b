//! The link to the master: connecting, disconnecting, and dispatching the master's messages.

mod deferred;
mod dependencies;
mod headroom;
mod listing;
mod registration;
mod state;

use mezzo_proto::internal::v1::{
    LaunchPosition, MasterToAgent, Pong, agent_to_master, master_to_agent,
};
use mezzo_proto::v1::offer::operation;
use mezzo_types::{Now, Position, Resources};

use self::dependencies::{Dependencies, plain_resources};
pub(crate) use self::state::Link;
use crate::core::Core;
use crate::effect::Effect;
use crate::identity::launch_order;
use crate::input::LinkId;
use crate::operations::OperationError;

impl Core {
    pub(crate) fn link_up(&mut self, now: Now, id: LinkId) {
        if !self.departure.is_member() {
            // The agent has left the cluster and is about to exit. If it registered now, the master
            // would add it as a new agent, only to lose it at once.
            return self.close_link(id, "the agent left the cluster");
        }
        if let Some(old) = self.link.id() {
            self.close_link(old, "a newer link to the master is in use");
        }
        self.link.connect(now, id);
        self.register_if_ready();
    }

    pub(crate) fn link_down(&mut self, id: LinkId) {
        if self.link.id() == Some(id) {
            self.updates.pause();
            self.operations.pause_updates();
            self.link.disconnect(&mut self.output);
        }
    }

    pub(crate) fn close_link(&mut self, id: LinkId, reason: impl Into<String>) {
        self.link_down(id);
        self.output.push(Effect::CloseLink { link: id, reason: reason.into() });
    }

    pub(crate) fn link_timeout(&mut self, now: Now) {
        if let Some((id, timeout)) = self.link.check_silence(now) {
            self.close_link(id, format!("the master was silent for {} s", timeout.as_secs_f64()));
        }
    }

    pub(crate) fn master_message(&mut self, now: Now, id: LinkId, message: MasterToAgent) {
        if self.departure.has_left() || self.link.id() != Some(id) {
            return;
        }

        self.link.note_message(now);
        if self.link.registered_id().is_none() || is_never_deferred(&message) {
            self.dispatch(now, id, message);
            return;
        }
        if !self.accept_position(id, &message) {
            return;
        }

        // A CREATE passes through the queue even if the queue is empty. The queue needs the
        // dependencies of the CREATE to decide which later messages must wait.
        if is_create(&message) || self.operations.is_creating_volumes() {
            self.overtake_or_defer(now, id, message);
        } else {
            self.dispatch(now, id, message);
        }
    }

    fn overtake_or_defer(&mut self, now: Now, id: LinkId, message: MasterToAgent) {
        let Some(deferred) = self.link.deferred_mut() else { return };
        let dependencies = Dependencies::of(&message);
        let used = || {
            let tasks = self.tasks.iter().filter(|(_, task)| !task.has_ended());
            let tasks = tasks.map(|(_, task)| plain_resources(&task.info().resources));
            let executors = self.executors.iter().map(|(_, executor)| executor.info());
            tasks.chain(executors.map(|info| plain_resources(&info.resources))).sum::<Resources>()
        };
        if deferred.try_overtake(&dependencies, used) {
            self.dispatch(now, id, message);
            return;
        }

        deferred.push(&message, dependencies, self.operations.total());
        self.dispatch_deferred(now);
        self.limit_deferred(now);
    }

    /// Fails the CREATE operations that the deferred messages wait for, until the remaining
    /// messages fit their memory limit. This loses no message and keeps their order. Closing the
    /// link would drop the messages of all frameworks.
    fn limit_deferred(&mut self, now: Now) {
        while self.link.deferred_mut().is_some_and(|deferred| deferred.is_over_limit())
            && let Some(operation) = self.operations.creating_uuid()
        {
            self.volumes_made(now, operation, Err(OperationError::TooManyDeferred));
        }
    }

    /// Handles the master's messages that were queued while an operation was creating volumes.
    /// Stops when one of these messages starts creating volumes too.
    pub(crate) fn dispatch_deferred(&mut self, now: Now) {
        while !self.operations.is_creating_volumes()
            && let Some((id, message)) = self.link.pop_deferred()
        {
            self.dispatch(now, id, message);
        }
    }

    fn dispatch(&mut self, now: Now, id: LinkId, message: MasterToAgent) {
        use master_to_agent::Message;
        let registered = self.link.registered_id().is_some();
        match message.message {
            Some(Message::Registered(_)) if registered => {
                self.close_link(id, "the master confirmed the registration twice");
            }
            Some(Message::Registered(confirmation)) => {
                self.handle_registered(now, id, confirmation);
            }
            Some(Message::Refused(refused)) => self.handle_refused(now, id, refused),
            Some(Message::ListTasks(request)) => self.list_tasks(now, id, request),
            _ if !registered => {
                self.close_link(
                    id,
                    "the master sent a request before it confirmed the registration",
                );
            }
            Some(Message::RunTask(run)) => self.run_task(now, id, *run),
            Some(Message::RunTaskGroup(run)) => self.run_task_group(now, id, *run),
            Some(Message::Preempt(request)) => self.preempt(now, request),
            Some(Message::KillTask(kill)) => self.kill_requested(now, kill),
            Some(Message::Acknowledge(acknowledge)) => self.acknowledge(now, acknowledge),
            Some(Message::UpdateFramework(update)) => {
                self.update_framework(update.framework_info.unwrap_or_default());
            }
            Some(Message::ShutdownFramework(shutdown)) => {
                self.shut_down_framework(now, &shutdown.framework_id.into());
            }
            Some(Message::ShutdownExecutor(shutdown)) => {
                let key = (shutdown.framework_id.into(), shutdown.executor_id.into());
                self.shut_down_executor(now, &key);
            }
            Some(Message::ExecutorMessage(message)) => self.message_to_executor(message),
            Some(Message::ApplyOperation(apply)) => self.apply_operation(now, id, *apply),
            Some(Message::AcknowledgeOperation(acknowledge)) => {
                self.acknowledge_operation(now, &acknowledge);
            }
            Some(Message::Drain(drain)) => self.drain_requested(now, drain),
            Some(Message::Ping(_)) => {
                self.output.send_after(id, agent_to_master::Message::Pong(Pong {}), Position::NONE);
            }
            // The shell answers these messages.
            Some(Message::Heartbeat(_) | Message::PrepareImage(_)) => {}
            // Ignore an unknown message type. A newer master sends such a message only if older
            // agents may safely ignore it.
            None => {}
        }
    }

    /// Returns `false` for a duplicate launch or operation. If its term is not the term of the
    /// connected master, closes the link and returns `false` too. Positions are checked on arrival,
    /// because deferring can reorder messages later.
    fn accept_position(&mut self, link: LinkId, message: &MasterToAgent) -> bool {
        let Some(position) = position_of(message) else { return true };
        let (message_kind, duplicate_count) = if is_operation(message) {
            ("an operation", &mut self.statistics.operations_repeated)
        } else {
            ("a launch", &mut self.statistics.launches_repeated)
        };

        let term = self.link.term();
        if term != Some(position.term) {
            let reason = format!(
                "{message_kind} of term {} arrived from the master of term {}",
                position.term,
                term.unwrap_or_default()
            );
            self.close_link(link, reason);
            return false;
        }

        let last = [self.identity.last_launch(), self.link.last_deferred_position()];
        let is_new = last.into_iter().all(|last| launch_order(position) > launch_order(last));
        if !is_new {
            *duplicate_count += 1;
        }
        is_new
    }

    /// Skips a malformed launch or operation, and closes the connection to the master. The agent
    /// then registers again without listing that task or operation, which makes the master mark it
    /// as ended.
    pub(crate) fn skip_malformed(&mut self, link: LinkId, reason: &str) {
        self.output.persist(vec![self.identity.last_launch_record()]);
        self.close_link(link, reason);
    }
}

/// Returns the position of a launch or an operation, and `None` for any other message.
fn position_of(message: &MasterToAgent) -> Option<LaunchPosition> {
    use master_to_agent::Message;
    let position = match message.message.as_ref()? {
        Message::RunTask(run) => run.position,
        Message::RunTaskGroup(run) => run.position,
        Message::ApplyOperation(apply) => apply.position,
        _ => return None,
    };
    Some(position.unwrap_or_default())
}

fn is_operation(message: &MasterToAgent) -> bool {
    matches!(message.message, Some(master_to_agent::Message::ApplyOperation(_)))
}

fn is_create(message: &MasterToAgent) -> bool {
    let Some(master_to_agent::Message::ApplyOperation(apply)) = &message.message else {
        return false;
    };
    apply.info.as_ref().is_some_and(|info| info.r#type() == operation::Type::Create)
}

/// Returns whether a message is independent of all earlier messages that the agent has not handled
/// yet.
fn is_never_deferred(message: &MasterToAgent) -> bool {
    use master_to_agent::Message;
    matches!(
        message.message,
        Some(
            Message::Ping(_)
                | Message::Registered(_)
                | Message::Refused(_)
                | Message::Acknowledge(_)
                | Message::AcknowledgeOperation(_)
        ) | None
    )
}
