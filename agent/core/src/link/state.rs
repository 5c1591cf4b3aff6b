//! [`Link`]: the connection to the master, its timeout, and its deferred messages.

use std::time::Duration;

use mezzo_proto::internal::v1::{ExecutorExited, LaunchPosition, MasterToAgent, Registered};
use mezzo_types::Now;

use super::deferred::DeferredMessages;
use crate::effect::ViewChange;
use crate::input::LinkId;
use crate::invariants::Violation;
use crate::operations::Operations;
use crate::output::Output;
use crate::tasks::TaskKey;

/// Time that a master has to confirm a registration. That normally takes milliseconds. A master
/// that misses this deadline is probably hung or partitioned, so the agent reconnects to find a
/// working master.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Link {
    connection: Option<Connection>,
    /// True if the master of the last registration announced that it accepts a hash of the tasks
    /// instead of the task list. This flag is not checkpointed.
    takes_digests: bool,
}

#[derive(Debug)]
struct Connection {
    id: LinkId,
    register_sent: bool,
    /// The master's term, once it has confirmed the registration.
    term: Option<u64>,
    /// True if the master has confirmed the registration, and supports `MachineShutdown`.
    takes_shutdowns: bool,
    /// Longest silence before the master is considered dead.
    timeout: Duration,
    /// Monotonic time at which the latest message from the master arrived.
    last_message_ns: u64,
    /// Monotonic time of the next check whether the master has been silent for too long. An
    /// incoming message updates only `last_message_ns`, not this time.
    due_ns: Option<u64>,
    deferred: DeferredMessages,
    /// Executor exits to report once the master has confirmed the registration. The agent starts no
    /// new executors until then, so the list cannot grow beyond the number of executors that were
    /// already running.
    held_exits: Vec<ExecutorExited>,
}

impl Link {
    pub(crate) fn id(&self) -> Option<LinkId> {
        Some(self.connection.as_ref()?.id)
    }

    /// Returns the id of the link if the master has confirmed the registration.
    pub(crate) fn registered_id(&self) -> Option<LinkId> {
        self.term().and(self.id())
    }

    pub(super) fn term(&self) -> Option<u64> {
        self.connection.as_ref()?.term
    }

    pub(super) fn takes_digests(&self) -> bool {
        self.takes_digests
    }

    pub(crate) fn takes_shutdowns(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.takes_shutdowns)
    }

    pub(super) fn has_sent_register(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.register_sent)
    }

    pub(super) fn connect(&mut self, now: Now, id: LinkId) {
        self.connection = Some(Connection {
            id,
            register_sent: false,
            term: None,
            takes_shutdowns: false,
            timeout: REGISTRATION_TIMEOUT,
            last_message_ns: now.mono_ns,
            due_ns: Some(now.plus(REGISTRATION_TIMEOUT)),
            deferred: DeferredMessages::default(),
            held_exits: Vec::new(),
        });
    }

    pub(super) fn disconnect(&mut self, output: &mut Output) {
        if self.connection.take().is_some_and(|connection| connection.term.is_some()) {
            output.view(ViewChange::Registered(None));
        }
    }

    /// Marks `Register` as sent, and returns the connection to send it on. Returns `None` if there
    /// is no connection, or if `Register` was already sent on it.
    pub(super) fn begin_registration(&mut self) -> Option<LinkId> {
        let connection = self.connection.as_mut().filter(|connection| !connection.register_sent)?;
        connection.register_sent = true;
        Some(connection.id)
    }

    pub(super) fn confirm_registration(
        &mut self,
        now: Now,
        message: Registered,
        output: &mut Output,
    ) {
        let Some(connection) = &mut self.connection else { return };
        let timeout = Duration::from_millis(message.ping_timeout_ms);
        connection.term = Some(message.term);
        connection.takes_shutdowns = message.heartbeat_interval_ms > 0;
        connection.timeout = timeout;
        connection.due_ns = (!timeout.is_zero()).then(|| now.plus(timeout));
        self.takes_digests = message.takes_digests;

        output.view(ViewChange::Registered(Some(message.term)));
        output.view(ViewChange::TokenKey(message.token_key));
    }

    /// Keeps an executor's exit until the master confirms the registration. Drops it if there is no
    /// connection.
    pub(crate) fn hold_exit(&mut self, exited: ExecutorExited) {
        if let Some(connection) = &mut self.connection {
            connection.held_exits.push(exited);
        }
    }

    pub(super) fn take_held_exits(&mut self) -> Vec<ExecutorExited> {
        let Some(connection) = &mut self.connection else { return Vec::new() };
        std::mem::take(&mut connection.held_exits)
    }

    pub(super) fn note_message(&mut self, now: Now) {
        if let Some(connection) = &mut self.connection {
            connection.last_message_ns = now.mono_ns;
        }
    }

    pub(super) fn deferred_mut(&mut self) -> Option<&mut DeferredMessages> {
        Some(&mut self.connection.as_mut()?.deferred)
    }

    /// Returns the position of the last launch or operation that was deferred on this connection.
    pub(super) fn last_deferred_position(&self) -> LaunchPosition {
        let connection = self.connection.as_ref();
        connection.map(|connection| connection.deferred.last_position()).unwrap_or_default()
    }

    pub(crate) fn discard_deferred_kills(&mut self, task: &TaskKey) {
        if let Some(deferred) = self.deferred_mut() {
            deferred.discard_kills(task);
        }
    }

    pub(super) fn pop_deferred(&mut self) -> Option<(LinkId, MasterToAgent)> {
        let connection = self.connection.as_mut()?;
        Some((connection.id, connection.deferred.pop()?))
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        self.connection.as_ref()?.due_ns
    }

    /// Returns the link and its timeout if no message arrived from the master within that timeout.
    /// Otherwise schedules the next check.
    pub(super) fn check_silence(&mut self, now: Now) -> Option<(LinkId, Duration)> {
        let connection = self.connection.as_mut()?;
        let due_ns = Now { mono_ns: connection.last_message_ns, ..now }.plus(connection.timeout);
        let expired = now.reached(due_ns);
        connection.due_ns = (!expired).then_some(due_ns);
        expired.then_some((connection.id, connection.timeout))
    }

    pub(crate) fn check_invariants(&self, operations: &Operations) -> Result<(), Violation> {
        let deferred = self.connection.as_ref().map_or(0, |connection| connection.deferred.len());
        if deferred > 0 && !operations.is_creating_volumes() {
            return Err(Violation::StrayDeferredMessages(deferred));
        }
        Ok(())
    }
}
