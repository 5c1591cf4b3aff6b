//! Mailboxes: the message queues of the async tasks that supervise containers.

use std::collections::HashMap;
use std::sync::Arc;

use mezzo_agent_container::{Check, CommandExit, Resize};
use mezzo_agent_launcher::{ClientError, Event, Failure};
use mezzo_types::{ContainerId, ExecutorId, FrameworkId, Resources};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::Process;

/// A message to the async task that supervises a container: a request from the agent, or an event
/// from the launcher.
#[derive(Debug)]
pub(crate) enum Message {
    Signal(i32),
    Check(Box<Check>),
    Update(Box<Update>),
    Resize(Box<Resize>),
    Destroy,
    /// The launcher refused the launch, or did not answer.
    RequestFailed(ClientError),
    Started(Process),
    /// The process ended before it executed the command.
    Failed(Failure),
    Exited(CommandExit),
    LauncherLost,
}

/// The resources that a container may use from now on.
#[derive(Clone, Debug)]
pub(crate) struct Update {
    pub(crate) framework: FrameworkId,
    pub(crate) executor: ExecutorId,
    pub(crate) resources: Resources,
    /// Sequence number of the update, which `ContainerEvent::Updated` repeats.
    pub(crate) resize_seq: u64,
}

/// Capacity of a mailbox. The launcher sends only a few events per container, but a framework can
/// cause any number of signals.
const MAILBOX_SIZE: usize = 64;
/// Number of places in a container's mailbox that signals and checks may not use. They stay free
/// for the messages that must not be lost: launcher events, resource updates and destroy requests.
const RESERVED_FOR_EVENTS: usize = 32;

/// The mailboxes of all containers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mailboxes(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    /// Each container's mailbox, and the token that a destroy request cancels.
    by_container: HashMap<ContainerId, (mpsc::Sender<Message>, CancellationToken)>,
    /// Launcher events that arrived during recovery, for containers that have no mailbox yet.
    early_events: HashMap<ContainerId, Vec<Message>>,
    /// True if the connection to the launcher was lost during recovery. Containers that are
    /// registered later must be notified too.
    launcher_lost: bool,
    recovery_ended: bool,
}

impl Mailboxes {
    /// Creates the mailbox of a container. Returns `None` if it exists already. Sending
    /// [`Message::Destroy`] also cancels `destroy_requested`.
    pub(crate) fn add(
        &self,
        id: ContainerId,
        destroy_requested: CancellationToken,
    ) -> Option<mpsc::Receiver<Message>> {
        let mut table = self.0.lock();
        if table.by_container.contains_key(&id) {
            return None;
        }

        let (mailbox, receiver) = mpsc::channel(MAILBOX_SIZE);
        for message in table.early_events.remove(&id).unwrap_or_default() {
            push(&mailbox, message);
        }
        if table.launcher_lost && !table.recovery_ended {
            push(&mailbox, Message::LauncherLost);
        }
        table.by_container.insert(id, (mailbox, destroy_requested));
        Some(receiver)
    }

    /// Ends recovery. Events for unknown containers are dropped from now on.
    pub(crate) fn end_recovery(&self) {
        let mut table = self.0.lock();
        table.recovery_ended = true;
        table.early_events = HashMap::new();
    }

    /// Returns the token that a destroy request cancels, or `None` if the container is unknown.
    pub(crate) fn destroy_requested(&self, id: &ContainerId) -> Option<CancellationToken> {
        self.0.lock().by_container.get(id).map(|(_, token)| token.clone())
    }

    /// Returns whether a container has yet to be destroyed.
    pub(crate) fn contains(&self, id: &ContainerId) -> bool {
        self.destroy_requested(id).is_some()
    }

    pub(crate) fn remove(&self, id: &ContainerId) {
        self.0.lock().by_container.remove(id);
    }

    /// Returns `false` if the container is unknown or does not accept the message.
    pub(crate) fn send(&self, id: &str, message: Message) -> bool {
        let table = self.0.lock();
        let Some((mailbox, destroy_requested)) = table.by_container.get(id) else { return false };
        if matches!(message, Message::Destroy) {
            destroy_requested.cancel();
        }
        push(mailbox, message)
    }

    /// Sends a launcher event to a container's mailbox. During recovery, keeps the event for later
    /// if the container has no mailbox yet.
    fn send_to(&self, id: String, message: Message) {
        let mut table = self.0.lock();
        match table.by_container.get(id.as_str()) {
            // Ignore the result: `push` fails for a closed mailbox, but then the container has
            // ended and needs no more events.
            Some((mailbox, _)) => {
                push(mailbox, message);
            }
            None if table.recovery_ended => {}
            None => table.early_events.entry(id.into()).or_default().push(message),
        }
    }

    fn report_launcher_lost(&self) {
        let mut table = self.0.lock();
        table.launcher_lost = true;
        for (mailbox, _) in table.by_container.values() {
            push(mailbox, Message::LauncherLost);
        }
    }

    /// Forwards an event of the launcher to the mailbox of the affected container. Runs on the
    /// thread that reads from the connection to the launcher.
    pub(crate) fn deliver(&self, event: Event) {
        match event {
            Event::Started { container, pid, start_time_ticks } => {
                self.send_to(container, Message::Started(Process { pid, start_time_ticks }));
            }
            Event::LaunchFailed { container, failure } => {
                self.send_to(container, Message::Failed(failure));
            }
            Event::Exited { container, status, recorded } => {
                self.send_to(
                    container,
                    Message::Exited(CommandExit::from_wait_status(status, recorded)),
                );
            }
            Event::Disconnected => self.report_launcher_lost(),
        }
    }
}

/// Queues a message in a container's mailbox. If the mailbox is nearly full, the new message is
/// dropped if it is a signal, and rejected if it is a check. Returns `false` if the mailbox is
/// closed or a check was rejected.
fn push(mailbox: &mpsc::Sender<Message>, message: Message) -> bool {
    if matches!(message, Message::Signal(_)) && mailbox.capacity() <= RESERVED_FOR_EVENTS {
        tracing::warn!(?message, "dropped a signal: too many are queued for the container");
        return !mailbox.is_closed();
    }
    // The mailbox is nearly full. Reject the check instead of dropping it silently, so that the
    // caller does not wait for a result.
    if matches!(message, Message::Check(_)) && mailbox.capacity() <= RESERVED_FOR_EVENTS {
        return false;
    }

    match mailbox.try_send(message) {
        Ok(()) => true,
        Err(mpsc::error::TrySendError::Closed(_)) => false,
        Err(mpsc::error::TrySendError::Full(message)) => {
            tracing::error!(
                ?message,
                "dropped an internal message about a container: the agent's queue for it is full"
            );
            true
        }
    }
}
