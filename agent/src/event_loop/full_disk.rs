//! Decides what happens to the effects that wait for a checkpoint write while the disk is full.
//!
//! A task can keep the disk full for as long as it runs. The agent must therefore be able to
//! register and to kill tasks without writing, and the waiting effects must take bounded memory.
//! The same applies to a disk that has stalled while the master keeps sending. If the agent
//! restarts before the writes finish, it forgets why it has killed a task.

use std::collections::BTreeSet;

use mezzo_agent_core::{Effect, ExecutorEvent, ExecutorStreamId, LinkId};
use mezzo_proto::internal::v1::AgentToMaster;
use mezzo_proto::internal::v1::agent_to_master::Message::Register;
use mezzo_proto::memory_of;
use mezzo_proto::v1::executor::Event;
use mezzo_types::{ContainerId, Uuid16};

use super::Action;

/// Maximum memory of the waiting messages to the master and to executors. Frameworks can cause such
/// messages at any rate. Beyond this limit, the agent discards those whose loss the protocols
/// tolerate.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Estimated memory of a waiting message, in addition to its content.
const OVERHEAD_BYTES: usize = 1 << 10;

/// The decision about one action.
#[derive(Debug)]
pub(super) enum Verdict {
    /// Carry out the action without waiting for the disk.
    Now(Action),
    Wait(Action),
    Discard,
    /// Fail this CREATE operation. Otherwise the messages that wait for it, such as kills, would
    /// wait for the disk too.
    FailCreation(Uuid16),
}

/// A summary of the actions that wait for the full disk.
#[derive(Debug, Default)]
pub(super) struct FullDisk {
    /// Containers whose launch waits. A kill must not overtake the launch.
    pending_launches: BTreeSet<ContainerId>,
    /// The executor's stream and the task id of each waiting KILL event.
    kills: BTreeSet<(ExecutorStreamId, String)>,
    message_bytes: usize,
    /// The link on which a message was discarded. Later messages are discarded too, because the
    /// master expects all messages of a link in order.
    broken_link: Option<LinkId>,
}

impl FullDisk {
    /// Decides about an action. Call this once for each waiting action, oldest first.
    pub(super) fn decide(&mut self, action: Action) -> Verdict {
        let Action::Effect(effect) = &action else { return Verdict::Wait(action) };
        match &**effect {
            Effect::View(_) | Effect::CloseLink { .. } => Verdict::Now(action),
            Effect::Signal { container, .. } | Effect::Destroy { container, .. }
                if !self.pending_launches.contains(container) =>
            {
                Verdict::Now(action)
            }
            Effect::MakeVolumes { operation, .. } => Verdict::FailCreation(*operation),
            Effect::Launch { spec, .. } => {
                self.pending_launches.insert(spec.container_id.clone());
                Verdict::Wait(action)
            }
            Effect::Send { message, .. } if is_reregistration(message) => Verdict::Now(action),
            Effect::Send { link, .. } if self.broken_link == Some(*link) => Verdict::Discard,
            Effect::Send { link, message, .. } if !self.try_reserve(memory_of(&**message)) => {
                // Reconnect, so that the agent resends its updates. This `CloseLink` waits for the
                // disk, unlike those of the core, so kills still arrive until then.
                self.broken_link = Some(*link);
                let reason = "messages to the master were discarded while the disk was full";
                let close = Effect::CloseLink { link: *link, reason: reason.to_owned() };
                Verdict::Wait(Action::Effect(Box::new(close)))
            }
            Effect::ExecutorEvent { stream, event, .. } => match &**event {
                ExecutorEvent::Other(event) if !self.may_wait(*stream, event) => Verdict::Discard,
                _ => Verdict::Wait(action),
            },
            _ => Verdict::Wait(action),
        }
    }

    /// Notes that a container is being launched. Returns whether that launch had waited, and may
    /// have held up a kill.
    pub(super) fn mark_launched(&mut self, container: &ContainerId) -> bool {
        self.pending_launches.remove(container)
    }

    /// Returns whether an event for an executor may wait. Mesos does not guarantee the delivery of
    /// a MESSAGE, and a repeated KILL adds nothing. The number of all other events is bounded by
    /// the agent's tasks.
    fn may_wait(&mut self, stream: ExecutorStreamId, event: &Event) -> bool {
        let is_optional = match &event.kill {
            Some(kill) => !self.kills.insert((stream, kill.task_id.value.clone())),
            None => event.message.is_some(),
        };
        !is_optional || self.try_reserve(memory_of(event))
    }

    fn try_reserve(&mut self, bytes: usize) -> bool {
        let total = self.message_bytes + bytes + OVERHEAD_BYTES;
        let fits = total <= MESSAGE_BYTES_MAX;
        if fits {
            self.message_bytes = total;
        }
        fits
    }
}

/// Returns whether `message` registers an agent that already has an id. A new agent has no tasks to
/// kill.
fn is_reregistration(message: &AgentToMaster) -> bool {
    let Some(Register(register)) = &message.message else { return false };
    register.agent_info.as_ref().is_some_and(|info| info.id.is_some())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mezzo_agent_container::{ContainerSpec, Workload};
    use mezzo_proto::v1::executor::event;
    use mezzo_types::{Position, Resources};

    use super::*;

    fn to_executor(event: Event) -> Action {
        let stream = ExecutorStreamId(1);
        let event = Box::new(ExecutorEvent::Other(event));
        Action::Effect(Box::new(Effect::ExecutorEvent { stream, event, after: Position(1) }))
    }

    fn to_master(link: u64) -> Action {
        let link = LinkId(link);
        let message = Box::default();
        Action::Effect(Box::new(Effect::Send { link, message, after: Position(1) }))
    }

    /// The attack: a framework sends messages to its executor without end. Returns the state at the
    /// memory limit.
    fn flooded() -> FullDisk {
        let mut full_disk = FullDisk::default();
        let message = || Event { message: Some(event::Message::default()), ..Event::default() };
        let verdicts = std::iter::repeat_with(|| full_disk.decide(to_executor(message())));
        let limit = MESSAGE_BYTES_MAX / OVERHEAD_BYTES;
        let kept =
            verdicts.take(limit + 1).filter(|verdict| matches!(verdict, Verdict::Wait(_))).count();
        assert!((1..limit).contains(&kept), "{kept} messages wait");
        // Use up the rest of the limit, into which a smaller message could fit.
        full_disk.message_bytes = MESSAGE_BYTES_MAX;
        full_disk
    }

    /// The attack: a framework starts a CREATE just before its task fills the disk, so that its
    /// kills are deferred.
    #[test]
    fn fails_creation_of_volumes() {
        let operation = Uuid16::from_slice(&[7; 16]).expect("16 bytes");
        let volumes = Resources::default();
        let make = Effect::MakeVolumes { operation, volumes, after: Position(1) };
        let verdict = FullDisk::default().decide(Action::Effect(Box::new(make)));
        assert!(matches!(verdict, Verdict::FailCreation(failed) if failed == operation));
    }

    /// A kill that overtook the launch would find no container, and the task would then start and
    /// keep running.
    #[test]
    fn kill_waits_only_for_the_launch_of_its_own_container() {
        let spec = Box::new(ContainerSpec {
            container_id: "new".into(),
            agent_id: "a".into(),
            framework_id: "f".into(),
            framework: Arc::default(),
            executor_id: "e".into(),
            workload: Workload::Task(Arc::default()),
            user: "nobody".to_owned(),
            resources: Resources::default(),
            viewed_volumes: Resources::new(),
        });
        let mut full_disk = FullDisk::default();
        let after = Position(1);
        let launch = Action::Effect(Box::new(Effect::Launch { spec, after }));
        let kill =
            |id: &str| Action::Effect(Box::new(Effect::Destroy { container: id.into(), after }));

        assert!(matches!(full_disk.decide(launch), Verdict::Wait(_)));
        assert!(matches!(full_disk.decide(kill("new")), Verdict::Wait(_)));
        assert!(matches!(full_disk.decide(kill("running")), Verdict::Now(_)));

        assert!(full_disk.mark_launched(&"new".into()));
        assert!(matches!(full_disk.decide(kill("new")), Verdict::Now(_)));
    }

    #[test]
    fn keeps_only_the_first_kill_of_a_task_beyond_the_limit() {
        let mut full_disk = flooded();
        let kill = || to_executor(Event { kill: Some(event::Kill::default()), ..Event::default() });
        assert!(matches!(full_disk.decide(kill()), Verdict::Wait(_)));
        assert!(matches!(full_disk.decide(kill()), Verdict::Discard));
    }

    #[test]
    fn replaces_discarded_messages_to_the_master_with_one_reconnection() {
        let mut full_disk = flooded();
        for link in [1, 2] {
            let Verdict::Wait(Action::Effect(effect)) = full_disk.decide(to_master(link)) else {
                panic!("the link should stay open while the disk is full");
            };
            assert!(matches!(*effect, Effect::CloseLink { link: closed, .. } if closed.0 == link));
            assert!(matches!(full_disk.decide(to_master(link)), Verdict::Discard));
        }
    }
}
